//! The model: every record that was sent, where it landed, and which removals were permitted. Pure.
//!
//! A record is registered before it is sent. Its offset is known once a response acknowledges it or a reader gets it,
//! and from then on the record must stay. A record without an offset (a time-out, a kill) may appear at any time, once.
//! A permission to remove is registered before the request that grants it, and is never withdrawn. The checks
//! therefore hold under any schedule.
//!
//! `fetches` checks responses, `share` checks deliveries to the share group, `removal` says which records may be gone, and `timestamps` checks look-ups.

mod clones;
mod fetches;
mod removal;
mod share;
#[cfg(test)]
mod tests;
mod timestamps;

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;

pub use clones::ClonedTopic;
pub use fetches::{Content, Fetched, FetchedRecord, Isolation};
pub use share::{DeadLetter, Delivered};
pub use timestamps::{Lookup, check_lookup_against_scans};

use crate::violation::{Rule, Violation};

/// Index of a topic in the run. Every topic has one partition.
/// The number of a partition's log: see `layout.rs`.
pub type TopicId = usize;

/// The identity of a record, which travels in a record header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordId(pub usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionId(usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Open,
    /// A commit was requested, and neither a response nor a reader has shown the result.
    InDoubt,
    Committed,
    Aborted,
}

/// A record as the producer sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payload {
    pub key: Bytes,
    /// `None` is a tombstone.
    pub value: Option<Bytes>,
    pub timestamp_ms: i64,
}

struct SentRecord {
    topic: TopicId,
    payload: Payload,
    transaction: Option<TransactionId>,
    sent_ms: i64,
    offset: Option<i64>,
    /// No response has acknowledged the last request that carried the record.
    unacknowledged: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Entry {
    Record(RecordId),
    Marker,
}

#[derive(Default)]
struct Log {
    entries: BTreeMap<i64, Entry>,
    /// Every record that was sent, by key.
    by_key: HashMap<Bytes, Vec<RecordId>>,
    permissions: removal::Permissions,
    /// The highest offset of an acknowledged DeleteRecords.
    deleted_below: i64,
    /// The highest log start offset that passed its check.
    checked_log_start: i64,
    /// The highest log start offset in a response.
    reported_log_start: i64,
    /// Per key: the offset of a tombstone that compaction removed, and the tick at which a reader saw that.
    removed_tombstones: HashMap<Bytes, (i64, u64)>,
    /// The offsets that a share consumer has accepted or rejected, each with the tick of the confirmation.
    share_settled: HashMap<i64, Option<u64>>,
    /// The records that members have only rejected, or `None` after another acknowledgement.
    share_rejected: HashMap<i64, Option<Payload>>,
}

impl Log {
    fn end_offset(&self) -> i64 {
        self.entries.last_key_value().map_or(0, |(o, _)| o + 1)
    }
}

/// The facts that held before a request was sent, which its response must reflect.
#[derive(Clone, Copy, Debug)]
pub struct Before {
    pub topic: TopicId,
    pub end_offset: i64,
    deleted_below: i64,
    pub log_start_offset: i64,
    tick: u64,
}

pub struct Model {
    records: Vec<SentRecord>,
    transactions: Vec<Outcome>,
    logs: Vec<Log>,
    committed_offsets: BTreeMap<(String, TopicId), i64>,
    acknowledged_records: usize,
    tick: u64,
    /// No request is in flight, and readers have seen every record that landed.
    settled: bool,
}

impl Model {
    pub fn new(topics: usize) -> Self {
        Self {
            records: Vec::new(),
            transactions: Vec::new(),
            logs: (0..topics).map(|_| Log::default()).collect(),
            committed_offsets: BTreeMap::new(),
            acknowledged_records: 0,
            tick: 0,
            settled: false,
        }
    }

    pub fn before(&mut self, topic: TopicId) -> Before {
        self.tick += 1;
        Before {
            topic,
            end_offset: self.logs[topic].end_offset(),
            deleted_below: self.logs[topic].deleted_below,
            log_start_offset: self.logs[topic].reported_log_start,
            tick: self.tick,
        }
    }

    /// Registers a record that is about to be sent.
    pub fn send(
        &mut self,
        topic: TopicId,
        payload: Payload,
        transaction: Option<TransactionId>,
        now_ms: i64,
    ) -> RecordId {
        let id = RecordId(self.records.len());
        let by_key = &mut self.logs[topic].by_key;
        by_key.entry(payload.key.clone()).or_default().push(id);
        self.records.push(SentRecord {
            topic,
            payload,
            transaction,
            sent_ms: now_ms,
            offset: None,
            unacknowledged: true,
        });
        id
    }

    /// Registers that an acknowledged batch is about to be sent again.
    pub fn resend(&mut self, batch: &[RecordId]) {
        for id in batch {
            self.records[id.0].unacknowledged = true;
        }
        self.acknowledged_records -= batch.len();
    }

    pub fn acknowledge(
        &mut self,
        batch: &[RecordId],
        base_offset: i64,
        now_ms: i64,
    ) -> Result<(), Violation> {
        for (id, offset) in batch.iter().zip(base_offset..) {
            self.place(*id, offset, now_ms)?;
            self.records[id.0].unacknowledged = false;
        }
        self.acknowledged_records += batch.len();
        Ok(())
    }

    pub fn acknowledged_records(&self) -> usize {
        self.acknowledged_records
    }

    pub fn begin_transaction(&mut self) -> TransactionId {
        self.transactions.push(Outcome::Open);
        TransactionId(self.transactions.len() - 1)
    }

    /// Registers that a commit is about to be requested.
    pub fn request_commit(&mut self, transaction: TransactionId) {
        let outcome = &mut self.transactions[transaction.0];
        if *outcome == Outcome::Open {
            *outcome = Outcome::InDoubt;
        }
    }

    pub fn confirm_commit(&mut self, transaction: TransactionId) -> Result<(), Violation> {
        let outcome = &mut self.transactions[transaction.0];
        if *outcome == Outcome::Aborted {
            let detail = format!("{transaction:?} was committed after a reader saw it aborted");
            return Err(Rule::CommittedHidden.broken(detail));
        }
        *outcome = Outcome::Committed;
        Ok(())
    }

    /// Registers that no commit will be requested.
    pub fn abort(&mut self, transaction: TransactionId) {
        self.transactions[transaction.0] = Outcome::Aborted;
    }

    /// Registers an acknowledged offset commit. A consumer group has one writer, which also does the checks.
    pub fn commit_offset(&mut self, group: &str, topic: TopicId, offset: i64) {
        self.committed_offsets
            .insert((group.to_owned(), topic), offset);
    }

    pub fn groups_and_topics(&self) -> Vec<(String, TopicId)> {
        self.committed_offsets.keys().cloned().collect()
    }

    pub fn check_committed_offset(
        &self,
        group: &str,
        topic: TopicId,
        fetched: i64,
    ) -> Result<(), Violation> {
        let expected = self.committed_offsets.get(&(group.to_owned(), topic));
        let expected = expected.copied().unwrap_or(-1);
        if fetched == expected {
            return Ok(());
        }
        let detail = format!("group {group} has {fetched} for t{topic}, and committed {expected}");
        Err(Rule::CommittedOffset.broken(detail))
    }

    /// Checks the high watermark that ListOffsets returned.
    pub fn check_end_offset(&self, before: Before, end_offset: i64) -> Result<(), Violation> {
        if end_offset >= before.end_offset {
            return Ok(());
        }
        let (topic, known) = (before.topic, before.end_offset);
        let detail = format!("t{topic} ends at {end_offset}, and had reached {known}");
        let lost = self.records_in(topic, end_offset, known).count();
        Err(Rule::MissingRecord.broken(detail).losing(lost))
    }

    /// Notes the offset of a record. An offset has one record, and a record has one offset.
    fn place(&mut self, id: RecordId, offset: i64, now_ms: i64) -> Result<(), Violation> {
        let topic = self.records[id.0].topic;
        if !self.occupy(topic, offset, Entry::Record(id))? {
            return Ok(());
        }
        let earlier = self.records[id.0].offset;
        self.records[id.0].offset = earlier.max(Some(offset));
        match earlier {
            // A broker may forget a producer whose records were deleted, and then appends a retry again.
            Some(earlier) if earlier.min(offset) >= self.deletable_below(topic, now_ms) => {
                let detail = format!("t{topic} has {id:?} at offsets {earlier} and {offset}");
                Err(Rule::DuplicateRecord.broken(detail))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the entry is new.
    fn occupy(&mut self, topic: TopicId, offset: i64, entry: Entry) -> Result<bool, Violation> {
        match self.logs[topic].entries.insert(offset, entry) {
            Some(other) if other != entry => {
                let detail =
                    format!("t{topic} has {entry:?} at offset {offset}, and had {other:?}");
                let lost = usize::from(other != Entry::Marker);
                Err(Rule::WrongRecord.broken(detail).losing(lost))
            }
            other => Ok(other.is_none()),
        }
    }

    /// A record outside a transaction counts as committed.
    fn outcome(&self, record: &SentRecord) -> Outcome {
        let transaction = record.transaction;
        transaction.map_or(Outcome::Committed, |t| self.transactions[t.0])
    }

    /// The records with known offsets in `start..end`.
    fn records_in(
        &self,
        topic: TopicId,
        start: i64,
        end: i64,
    ) -> impl DoubleEndedIterator<Item = (i64, &SentRecord)> {
        let entries = self.logs[topic].entries.range(start..end.max(start));
        entries.filter_map(|(offset, entry)| match entry {
            Entry::Record(id) => Some((*offset, &self.records[id.0])),
            Entry::Marker => None,
        })
    }
}
