//! Derives the transaction indexes of consecutive segments from their batches.
//!
//! The batches may show less than an index does: compaction or retention may have removed the first records of a
//! transaction. An entry of the index therefore stays if it hides the same local records as the derived entry.

use std::collections::HashMap;
use std::io;

use strandline_types::Offset;
use strandline_wire::batch::{BatchHeader, EndTransactionMarker, TransactionResult};
use tracing::warn;

use crate::error::LogError;
use crate::producer_state::ProducerState;
use crate::segment::Segment;
use crate::transaction_index::AbortedTransaction;

#[cfg(test)]
thread_local! {
    /// Whether a scan of this thread has warned of an index.
    pub(crate) static REPORTED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// A replay of batches in order.
pub(crate) struct AbortedScan {
    pub producers: ProducerState,
    /// No batch below was replayed; 0 where the local log has none.
    unseen_below: Offset,
    /// The last marker of each producer.
    markers: HashMap<i64, Offset>,
    /// The markers of the current segment that abort, or may.
    aborts: Vec<Abort>,
}

struct Abort {
    /// The narrowest entry that hides the transaction's records.
    entry: AbortedTransaction,
    /// Without records, the marker needs no entry.
    has_records: bool,
    /// A cleaner has found no records of the transaction, and has dropped its entry. A snapshot may still have it open.
    is_cleaned: bool,
    /// An entry that begins below might hide records of the producer's previous transaction.
    earliest_offset: Offset,
}

impl Abort {
    fn accepts(&self, known: &AbortedTransaction) -> bool {
        known.producer_id == self.entry.producer_id
            && (self.earliest_offset..=self.entry.first_offset).contains(&known.first_offset)
            && known.last_stable_offset <= self.entry.last_stable_offset
    }
}

impl AbortedScan {
    /// Begins with the producers in front of the segment at `index` of its log.
    pub fn begin(producers: ProducerState, index: usize, base_offset: Offset) -> Self {
        Self {
            producers,
            unseen_below: if index == 0 { 0 } else { base_offset },
            markers: HashMap::new(),
            aborts: Vec::new(),
        }
    }

    pub fn note(&mut self, header: &BatchHeader, marker: Option<&EndTransactionMarker>) {
        let aborted = self.producers.update(header, marker);
        if !header.is_control() {
            return;
        }
        let last_offset = header.last_offset();
        let previous = self.markers.insert(header.producer_id, last_offset);
        // A marker that cannot be decoded keeps the entry that it has.
        let may_abort = marker.map_or(header.record_count > 0, |marker| {
            marker.result == TransactionResult::Abort
        });
        if !may_abort {
            return;
        }
        let entry = aborted.unwrap_or_else(|| {
            let open = self.producers.active();
            let open = open.filter_map(|producer| producer.current_transaction_first_offset);
            AbortedTransaction {
                producer_id: header.producer_id,
                first_offset: last_offset,
                last_offset,
                last_stable_offset: open.min().unwrap_or(header.end_offset()),
            }
        });
        let earliest_offset = previous.map_or(self.unseen_below, |at| at.saturating_add(1));
        self.aborts.push(Abort {
            entry,
            has_records: aborted.is_some(),
            is_cleaned: header.delete_horizon_ms().is_some(),
            earliest_offset: earliest_offset.min(entry.first_offset),
        });
    }

    /// Makes the index of `segment` fit the batches that were noted since the previous segment.
    pub fn finish_segment(&mut self, segment: &Segment) -> Result<(), LogError> {
        let index = &segment.transaction_index;
        let known = match index.read() {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
            read => Some(read.map_err(LogError::io(&index.path))?),
        };
        let by_marker = known.iter().flatten();
        let by_marker: HashMap<_, _> = by_marker.map(|known| (known.last_offset, *known)).collect();
        let (mut entries, mut expected) = (Vec::new(), Vec::new());
        for abort in self.aborts.drain(..) {
            let known = by_marker.get(&abort.entry.last_offset).copied();
            let fitting = known.filter(|known| abort.accepts(known));
            let entry = fitting.or(abort.has_records.then_some(abort.entry));
            // The cleaner may have been the leader's, so the entry is written in any case.
            entries.extend(entry);
            expected.extend(entry.filter(|_| known.is_some() || !abort.is_cleaned));
        }
        if known.as_ref() != Some(&expected) {
            warn!(path = %index.path.display(), "the transaction index of a segment is rebuilt");
            #[cfg(test)]
            REPORTED.set(true);
        }
        if known.as_ref() != Some(&entries) {
            index.replace(&entries).map_err(LogError::io(&index.path))?;
        }
        Ok(())
    }
}
