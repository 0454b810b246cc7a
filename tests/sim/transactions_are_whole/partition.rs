//! The leader of one partition: a log in memory, with the producers' state and the rules of production.

use std::collections::BTreeSet;

use strandline_coordinator::Token;
use strandline_log::{AbortedTransaction, ProducerState, SequenceError, Verifications};
use strandline_tiering::restore_point::Capture;
use strandline_types::Offset;
use strandline_wire::ErrorCode;
use strandline_wire::batch::{
    BatchHeader, BatchOrigin, EndTransactionMarker, TransactionResult, ValidatedBatch,
};

use super::markers::Letter;
use super::replication::Replication;

/// A batch of one record: the number of its transaction, and its own number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Written {
    pub transaction: usize,
    pub number: usize,
}

/// A batch in the log. Each takes one offset.
#[derive(Clone, Copy, Debug)]
struct Entry {
    header: BatchHeader,
    /// `None` in a marker.
    written: Option<Written>,
    marker: Option<EndTransactionMarker>,
}

/// A request that is answered once its batch is committed.
#[derive(Debug)]
pub enum Waiter {
    Batch(Token),
    Marker(Letter),
}

#[derive(Debug, Default)]
pub struct Partition {
    entries: Vec<Entry>,
    producers: ProducerState,
    verifications: Verifications,
    aborted: Vec<AbortedTransaction>,
    pub replication: Replication,
    /// As readers saw it last.
    last_stable_offset: Offset,
    pub is_paused: bool,
}

impl Partition {
    pub fn end_offset(&self) -> Offset {
        self.entries.len() as Offset
    }

    pub fn high_watermark(&self) -> Offset {
        self.replication.log.high_watermark
    }

    pub fn capture(&self) -> Capture {
        Capture {
            leader_epoch: self.replication.machine.leader_epoch(),
            last_stable_offset: self.last_stable_offset,
            high_watermark: self.high_watermark(),
            log_end_offset: self.end_offset(),
            ..Capture::default()
        }
    }

    pub fn restore(&mut self, end_offset: Offset) {
        self.replication.log.high_watermark = end_offset;
        self.last_stable_offset = 0;
        self.change_leader(end_offset);
    }

    pub fn begin(
        &mut self,
        header: &BatchHeader,
        adds: bool,
    ) -> Result<Option<u64>, SequenceError> {
        let producers = &self.producers;
        self.verifications
            .begin_batch(producers, header, adds, false)
    }

    /// Appends a batch, or finds the first copy of it. Returns the end offset of the batch.
    pub fn append(
        &mut self,
        batch: &ValidatedBatch,
        written: Option<Written>,
    ) -> Result<Offset, ErrorCode> {
        match self
            .verifications
            .check_batch(&self.producers, batch, false)
        {
            Ok(()) => {}
            Err(SequenceError::Duplicate { base_offset, .. }) => return Ok(base_offset + 1),
            Err(error) => return Err(error.code()),
        }
        if let BatchOrigin::Marker { .. } = batch.origin {
            self.check_epoch_of(&batch.header);
        }
        let header = BatchHeader {
            base_offset: self.end_offset(),
            ..batch.header
        };
        let entry = Entry {
            header,
            written,
            marker: EndTransactionMarker::decode(&header, &batch.bytes),
        };
        self.apply(&entry);
        self.verifications.appended(&header, batch.origin);
        self.entries.push(entry);
        self.replication.grow_to(self.end_offset());
        Ok(self.end_offset())
    }

    fn apply(&mut self, entry: &Entry) {
        let aborted = self.producers.update(&entry.header, entry.marker.as_ref());
        self.aborted.extend(aborted);
    }

    /// A marker has the epoch of its transaction's records, or the next one.
    fn check_epoch_of(&self, marker: &BatchHeader) {
        let mut open = self.producers.open_transactions();
        if let Some((id, epoch)) = open.find(|(id, _)| *id == marker.producer_id) {
            let rise = i32::from(marker.producer_epoch) - i32::from(epoch);
            assert!(
                (0..=1).contains(&rise),
                "the epoch of producer {id} rises by {rise} at the end of a transaction"
            );
        }
    }

    /// The follower fetches from `end_offset`. Returns the requests that can be answered.
    pub fn commit(&mut self, end_offset: Offset) -> Vec<Waiter> {
        let done = self.replication.fetch(end_offset);
        self.producers.committed(self.high_watermark());
        done
    }

    /// Another replica leads, whose log ends at `end_offset`. Returns the requests that are not answered.
    pub fn change_leader(&mut self, end_offset: Offset) -> Vec<Waiter> {
        assert!(end_offset >= self.high_watermark());
        let mut entries = std::mem::take(&mut self.entries);
        entries.truncate(end_offset as usize);
        self.producers = ProducerState::default();
        self.verifications = Verifications::default();
        self.aborted.clear();
        for entry in &entries {
            self.apply(entry);
        }
        self.producers.committed(self.high_watermark());
        self.entries = entries;
        self.replication.change_leader(end_offset)
    }

    /// A `read_committed` consumer reads what is new. Every record that it can see is decided, and the decision is committed.
    pub fn read(&mut self) {
        let unstable = self.producers.first_unstable_offset(self.high_watermark());
        let end = unstable.map_or(self.high_watermark(), |first| {
            first.min(self.high_watermark())
        });
        assert!(
            end >= self.last_stable_offset,
            "the last stable offset moves back from {} to {end}",
            self.last_stable_offset
        );
        for offset in self.last_stable_offset..end {
            let entry = &self.entries[offset as usize];
            if entry.written.is_none() {
                continue;
            }
            let id = entry.header.producer_id;
            let behind = &self.entries[offset as usize..self.high_watermark() as usize];
            let mut markers = behind.iter().filter(|e| e.header.producer_id == id);
            let marker = markers.find_map(|e| e.marker);
            let marker = marker.unwrap_or_else(|| panic!("offset {offset} is read undecided"));
            let is_aborted = marker.result == TransactionResult::Abort;
            assert_eq!(self.is_aborted(entry), is_aborted, "offset {offset}");
        }
        self.last_stable_offset = end;
    }

    /// As a consumer finds it in the answer to a fetch.
    fn is_aborted(&self, entry: &Entry) -> bool {
        let BatchHeader {
            producer_id,
            base_offset,
            ..
        } = entry.header;
        self.aborted.iter().any(|aborted| {
            aborted.producer_id == producer_id
                && (aborted.first_offset..=aborted.last_offset).contains(&base_offset)
        })
    }

    /// The records that a `read_committed` consumer gets, once everything is decided.
    pub fn visible(&self) -> Vec<Written> {
        assert_eq!(
            self.last_stable_offset,
            self.end_offset(),
            "a transaction is left open"
        );
        let mut seen = BTreeSet::new();
        for written in self.entries.iter().filter_map(|entry| entry.written) {
            assert!(seen.insert(written), "{written:?} is there twice");
        }
        let visible = self.entries.iter().filter(|entry| !self.is_aborted(entry));
        visible.filter_map(|entry| entry.written).collect()
    }
}
