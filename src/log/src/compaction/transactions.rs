//! Which transactions were aborted, and which markers are still needed, while a log is read in order.
//!
//! A marker is needed as long as a batch of its transaction is in the log: the pass that still meets the data keeps the
//! marker, though it drops aborted data itself. The state is carried from segment to segment, because a transaction may
//! reach over several.

use std::collections::{HashMap, HashSet};

use strandline_types::Offset;
use strandline_wire::batch::{BatchHeader, EndTransactionMarker, TransactionResult};

use crate::error::LogError;
use crate::transaction_index::AbortedTransaction;
use crate::view::LogView;

/// Whether a marker is still needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MarkerUse {
    /// The log had records of the transaction. The index keeps its entry for an aborted one.
    Needed(Option<AbortedTransaction>),
    /// No batch of the transaction is left.
    Unneeded,
}

#[derive(Debug)]
struct Aborted {
    transaction: AbortedTransaction,
    has_batches: bool,
}

/// The transactions around the batch that was read last.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// Aborted transactions of this segment that have not begun yet; the first one is the last.
    ahead: Vec<AbortedTransaction>,
    /// By producer id.
    aborted: HashMap<i64, Aborted>,
    /// Producers with batches of a transaction that was not aborted, and whose marker follows.
    committed: HashSet<i64>,
}

impl Transactions {
    /// Finds the aborted transactions with records in the segment at `index`, the whole of it, even where only a part is
    /// mapped. Their entries lie in the segments of their markers, which may come later.
    pub fn begin_segment(&mut self, view: &LogView, index: usize) -> Result<(), LogError> {
        let base_offset = view.segments.get(index).map_or(0, |s| s.base_offset);
        let end_offset = view.segment_end_offset(index);
        self.ahead = view.aborted_transactions(base_offset, end_offset)?;
        self.ahead
            .sort_unstable_by_key(|entry| std::cmp::Reverse(entry.first_offset));
        Ok(())
    }

    fn begin_until(&mut self, last_offset: Offset) {
        while let Some(next) = self.ahead.pop_if(|next| next.first_offset <= last_offset) {
            let known = self.aborted.get(&next.producer_id);
            if known.is_none_or(|known| known.transaction.last_offset < next.first_offset) {
                let aborted = Aborted {
                    transaction: next,
                    has_batches: false,
                };
                self.aborted.insert(next.producer_id, aborted);
            }
        }
    }

    /// Notes producers whose open transactions have records in remote segments, so that their markers stay.
    pub fn note_remote_data(&mut self, producers: impl Iterator<Item = i64>) {
        self.committed.extend(producers);
    }

    /// Notes a batch of data. Returns whether its transaction was aborted.
    pub fn note_data(&mut self, header: &BatchHeader) -> bool {
        self.begin_until(header.last_offset());
        if !header.is_transactional() {
            return false;
        }
        let aborted = self.aborted.get_mut(&header.producer_id);
        let is_part = |a: &&mut Aborted| header.last_offset() < a.transaction.last_offset;
        if let Some(aborted) = aborted.filter(is_part) {
            aborted.has_batches = true;
            return true;
        }
        self.committed.insert(header.producer_id);
        false
    }

    /// Notes a control batch.
    pub fn note_marker(&mut self, header: &BatchHeader, batch: &[u8]) -> MarkerUse {
        self.begin_until(header.last_offset());
        if header.record_count == 0 {
            return MarkerUse::Unneeded;
        }
        // A control record of a type that is not known is kept.
        let Some(marker) = EndTransactionMarker::decode(header, batch) else {
            return MarkerUse::Needed(None);
        };
        let had_others = self.committed.remove(&header.producer_id);
        let aborted = match marker.result {
            TransactionResult::Abort => self.aborted.remove(&header.producer_id),
            TransactionResult::Commit => None,
        };
        match aborted.filter(|aborted| aborted.has_batches) {
            Some(aborted) => MarkerUse::Needed(Some(aborted.transaction)),
            None if had_others => MarkerUse::Needed(None),
            None => MarkerUse::Unneeded,
        }
    }
}
