//! Decides what becomes of each batch when a log is written again.
//!
//! | batch | becomes |
//! |---|---|
//! | data of an aborted transaction | empty at once |
//! | other data | its records that no newer one replaces; tombstones until their delete horizon |
//! | marker, the log still had data of its transaction | the same |
//! | marker without data | stamped with a delete horizon; empty in a round after that |
//!
//! An empty batch goes, unless the producer state depends on its header: the last batch of a live producer, and the marker of a
//! transaction that is open in a snapshot. Without that marker, a replay from the snapshot would leave the transaction open.

use std::collections::HashSet;

use strandline_types::{Offset, TimestampMs};
use strandline_wire::batch::{
    BatchHeader, Compacted, DeleteHorizon, RecordError, RecordView, compacted, compacted_with,
};

use super::cleaner::CleaningRound;
use super::delete_horizons::DeleteHorizons;
use super::offset_map::OffsetMap;
use super::transactions::{MarkerUse, Transactions};
use crate::error::LogError;
use crate::producer_state::load_snapshot;
use crate::segment::{Segment, file_name};
use crate::transaction_index::AbortedTransaction;

pub(super) struct Filter<'a> {
    pub round: &'a CleaningRound<'a>,
    pub map: &'a OffsetMap,
    /// Records from here on stay.
    pub end_offset: Offset,
    pub stamps_tombstones: bool,
    pub transactions: Transactions,
    /// Producers with a transaction that is open in a snapshot, until its marker is met.
    pub open_in_snapshots: HashSet<i64>,
    /// Of the batches that stay because of their horizon or of the removal limit.
    pub horizons: DeleteHorizons,
}

/// The fate of a batch.
pub(super) struct Decision {
    pub batch: Compacted,
    /// Whether the header stays if the batch is empty.
    pub keeps_header: bool,
    /// The transaction that this marker aborts, if the index must go on to name it.
    pub aborted: Option<AbortedTransaction>,
}

impl Filter<'_> {
    pub fn begin_segment(&mut self, index: usize, segment: &Segment) -> Result<(), LogError> {
        let path = file_name(segment.directory(), segment.base_offset, "snapshot");
        let snapshot = load_snapshot(&path)?.unwrap_or_default();
        self.open_in_snapshots
            .extend(snapshot.open_transactions().map(|(id, _)| id));
        if index == 0 && segment.base_offset > self.round.view.log_start_offset {
            self.transactions
                .note_remote_data(self.open_in_snapshots.iter().copied());
        }
        self.transactions.begin_segment(self.round.view, index)
    }

    /// Whether a batch goes because newer records have replaced all of its own. Such a batch need not be read again.
    pub fn drops_unread(&mut self, header: &BatchHeader) -> bool {
        let is_mapped = header.base_offset >= self.round.plan.first_dirty_offset
            && header.last_offset() < self.end_offset;
        let drops = is_mapped
            && !header.is_control()
            && self
                .map
                .has_replaced(header.base_offset, header.last_offset())
            && !self.is_last_of_producer(header);
        if drops {
            self.transactions.note_data(header);
        }
        drops
    }

    pub fn decide(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<Decision, RecordError> {
        let mut aborted = None;
        let batch = if header.is_control() {
            match self.transactions.note_marker(header, batch) {
                MarkerUse::Needed(transaction) => {
                    aborted = transaction;
                    Compacted::Unchanged
                }
                MarkerUse::Unneeded => self.unneeded(header, batch)?,
            }
        } else if self.transactions.note_data(header) {
            Compacted::Empty
        } else {
            self.data(header, batch)?
        };
        self.note_horizon(header, &batch);
        let ends_open = header.is_control() && self.open_in_snapshots.remove(&header.producer_id);
        let keeps_header = ends_open || self.is_last_of_producer(header);
        Ok(Decision {
            batch,
            keeps_header,
            aborted,
        })
    }

    fn note_horizon(&mut self, before: &BatchHeader, batch: &Compacted) {
        let header = match batch {
            Compacted::Unchanged => Some(*before),
            Compacted::Changed(new) => BatchHeader::decode(new).ok(),
            Compacted::Empty => None,
        };
        // A batch that stays past its horizon is needed, and another round would not remove it.
        if let Some(horizon_ms) = header.and_then(|header| header.delete_horizon_ms())
            && !self.is_past_horizon(before)
        {
            self.horizons.note(before.last_offset(), horizon_ms);
        }
    }

    fn unneeded(&self, header: &BatchHeader, batch: &[u8]) -> Result<Compacted, RecordError> {
        if header.record_count == 0 || self.is_past_horizon(header) {
            return Ok(Compacted::Empty);
        }
        let horizon = DeleteHorizon::OfMarker(self.horizon_ms());
        compacted(header, batch, horizon, |_| true)
    }

    fn data(&self, header: &BatchHeader, batch: &[u8]) -> Result<Compacted, RecordError> {
        let is_removable = self.is_past_horizon(header);
        let stays = |record: &RecordView<'_>| {
            if record.offset >= self.end_offset {
                return true;
            }
            // Produce refuses records without a key; a topic may have some from before it was compacted.
            let Some(key) = record.key else {
                return false;
            };
            let newest = self.map.get(key);
            newest.is_none_or(|newest| record.offset >= newest)
                && (record.value.is_some() || !is_removable)
        };
        // The values of a tombstone in the dirty part may still be in the log.
        let is_stamped = self.stamps_tombstones && header.last_offset() < self.end_offset;
        let horizon = is_stamped.then(|| DeleteHorizon::OfTombstones(self.horizon_ms()));
        compacted_with(header, batch, horizon, stays)
    }

    /// The time after which tombstones and markers that are stamped now may go.
    fn horizon_ms(&self) -> TimestampMs {
        let retention_ms = self.round.rules.delete_retention_ms.max(0);
        self.round.now_ms.saturating_add(retention_ms)
    }

    fn is_past_horizon(&self, header: &BatchHeader) -> bool {
        let horizon = header.delete_horizon_ms();
        horizon.is_some_and(|horizon| horizon <= self.round.now_ms)
            && header.last_offset() < self.round.plan.removal_limit
    }

    /// The last batch of a live producer says which sequence comes next, so that its header stays.
    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        let last = self.round.producers.get(&header.producer_id);
        // A snapshot does not say where the last marker of a producer is, so any of its markers may be the last.
        let is_last =
            |last: &Offset| *last == header.last_offset() || *last < 0 && header.is_control();
        header.has_producer_id() && last.is_some_and(is_last)
    }
}
