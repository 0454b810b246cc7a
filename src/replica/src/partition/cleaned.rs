//! How far the log cleaner has come in a replica.
//!
//! An ordinary round leaves segments with a copy in the cold tier alone, so they keep values that newer records have replaced. Such a round
//! counts only while the cold tier lasts. Otherwise a later round would remove a tombstone and leave its value.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use strandline_log::DeleteHorizons;
use strandline_types::Offset;

use super::handle::Partition;

/// The part of a log that a round cleans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    Whole,
    /// The segments without a copy in the cold tier.
    BehindCopies,
}

/// Where the dirty part begins, for each [`Reach`]; −1 before the first round. The checkpoint has the offset of the whole log.
#[derive(Debug)]
pub struct CleanedOffsets {
    whole: AtomicI64,
    behind_copies: AtomicI64,
    /// Up to where another replica waits for this one to clean; 0 if none does.
    requested: AtomicI64,
    /// Of the whole clean part; `None` until a round or a scan has found them.
    horizons: Mutex<Option<DeleteHorizons>>,
}

impl Default for CleanedOffsets {
    fn default() -> Self {
        Self {
            whole: AtomicI64::new(-1),
            behind_copies: AtomicI64::new(-1),
            requested: AtomicI64::new(0),
            horizons: Mutex::default(),
        }
    }
}

impl CleanedOffsets {
    pub fn get(&self, reach: Reach) -> Option<Offset> {
        let offset = match reach {
            Reach::Whole => &self.whole,
            Reach::BehindCopies => &self.behind_copies,
        };
        Some(offset.load(Ordering::Acquire)).filter(|offset| *offset >= 0)
    }

    pub fn set(&self, reach: Reach, offset: Offset) {
        self.behind_copies.fetch_max(offset, Ordering::AcqRel);
        if reach == Reach::Whole {
            self.whole.store(offset, Ordering::Release);
        }
    }

    pub fn horizons(&self) -> MutexGuard<'_, Option<DeleteHorizons>> {
        self.horizons.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the log cleaner for a round up to `offset` at its next look.
    pub fn request(&self, offset: Offset) {
        self.requested.fetch_max(offset, Ordering::AcqRel);
    }

    /// The largest offset that was requested since the last call.
    pub fn take_request(&self) -> Option<Offset> {
        Some(self.requested.swap(0, Ordering::AcqRel)).filter(|offset| *offset > 0)
    }

    /// Other records take the place of those that were cleaned and truncated.
    pub(super) fn truncate(&self, log_end_offset: Offset) {
        self.whole.fetch_min(log_end_offset, Ordering::AcqRel);
        self.behind_copies
            .fetch_min(log_end_offset, Ordering::AcqRel);
    }
}

impl Partition {
    /// Whether compaction may have removed records from this log or from another replica's.
    pub fn is_or_was_compacted(&self) -> bool {
        self.config().cleanup_policy.compact || self.cleaned.get(Reach::BehindCopies).is_some()
    }
}
