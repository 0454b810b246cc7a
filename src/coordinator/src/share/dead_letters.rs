//! Records that a member has rejected, or that have reached the delivery limit, wait in the window
//! until their dead letters are durable (KIP-1191).
//!
//! Crash consistency: the next leader finds such records in the stored state, and writes their dead
//! letters again. So a dead letter may be repeated, and is never missing.

use std::ops::Range;

use strandline_types::Offset;

use super::partition::{Delivery, DeliveryConfig, SharePartition};

/// Consecutive records with one fate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadRecords {
    pub offsets: Range<Offset>,
    pub delivery_count: i16,
    /// Otherwise the records have reached the delivery limit.
    pub is_rejected: bool,
}

impl SharePartition {
    /// From now on, a failed record is archived only by [`Self::archive_below`].
    pub fn keep_dead_records(&mut self) {
        self.keeps_dead_letters = true;
    }

    pub fn has_dead_records(&self) -> bool {
        let mut runs = self.deliveries.iter();
        runs.any(|(_, delivery)| matches!(delivery, Delivery::Archiving { .. }))
    }

    /// In the order of their offsets.
    pub fn dead_records(&self, config: &DeliveryConfig) -> Vec<DeadRecords> {
        let runs = self.deliveries.iter();
        let dead = runs.filter_map(|(offsets, delivery)| match *delivery {
            Delivery::Archiving { count, is_rejected } => Some(DeadRecords {
                offsets,
                delivery_count: count,
                is_rejected: is_rejected || count < config.delivery_limit,
            }),
            _ => None,
        });
        dead.collect()
    }

    /// Archives those of `dead` that lie below `end_offset`. Their dead letters are durable, or the
    /// group has no dead-letter topic.
    pub fn archive_below(&mut self, dead: &[DeadRecords], end_offset: Offset) {
        let archive = |delivery: Option<&Delivery>| {
            matches!(delivery, Some(Delivery::Archiving { .. })).then_some(Delivery::Complete)
        };
        let mut has_changed = false;
        for DeadRecords { offsets, .. } in dead {
            has_changed |= self.update(offsets.start..offsets.end.min(end_offset), archive);
        }
        if has_changed {
            self.changed();
        }
    }
}
