//! The progress of the log cleaner in one replica.
//!
//! An ordinary round skips segments with a remote copy, so they keep values that newer records have
//! replaced. Such a round counts only while tiered storage is enabled. Otherwise a later round
//! would remove a tombstone and leave its value.

#![expect(
    clippy::disallowed_types,
    reason = "a released signature has the standard lock's guard"
)]

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use strandline_log::DeleteHorizons;
use strandline_types::Offset;
use strandline_types::sync::Mutex;

use super::handle::Partition;

/// Further rounds are merged, which delays the removal of tombstones a little.
const MAX_ROUNDS: usize = 32;

/// The part of a log that a round cleans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleaningScope {
    Whole,
    /// The segments without a remote copy.
    BehindCopies,
}

/// Where the dirty part begins, for each [`CleaningScope`]; −1 before the first round. The
/// checkpoint has the offset of the whole log.
#[derive(Debug)]
pub struct CleanedOffsets {
    whole: AtomicI64,
    behind_copies: AtomicI64,
    /// Up to where another replica waits for this one to clean; 0 if none does.
    requested: AtomicI64,
    /// Of the whole clean part; `None` until a round or a scan has found them.
    horizons: std::sync::Mutex<Option<DeleteHorizons>>,
    /// The recent rounds over the whole log: the end of each, and the first dirty offset before it.
    rounds: Mutex<Vec<(Instant, Offset)>>,
    replaced_at: Mutex<Option<Instant>>,
}

impl Default for CleanedOffsets {
    fn default() -> Self {
        Self {
            whole: AtomicI64::new(-1),
            behind_copies: AtomicI64::new(-1),
            requested: AtomicI64::new(0),
            horizons: std::sync::Mutex::default(),
            rounds: Mutex::default(),
            replaced_at: Mutex::default(),
        }
    }
}

impl CleanedOffsets {
    pub fn get(&self, scope: CleaningScope) -> Option<Offset> {
        let offset = match scope {
            CleaningScope::Whole => &self.whole,
            CleaningScope::BehindCopies => &self.behind_copies,
        };
        Some(offset.load(Ordering::Acquire)).filter(|offset| *offset >= 0)
    }

    pub fn set(&self, scope: CleaningScope, offset: Offset) {
        self.behind_copies.fetch_max(offset, Ordering::AcqRel);
        if scope == CleaningScope::Whole {
            self.whole.store(offset, Ordering::Release);
        }
    }

    /// As [`Self::set`], for a round that has just ended.
    pub(crate) fn note_round(&self, scope: CleaningScope, offset: Offset, now: Instant) {
        let before = self.get(CleaningScope::Whole).unwrap_or(0);
        let mut rounds = self.rounds.lock();
        if scope == CleaningScope::Whole && offset > before {
            rounds.push((now, before));
        }
        let spans = rounds
            .array_windows()
            .map(|[first, _, third]| third.0.duration_since(first.0));
        let closest = spans
            .zip(1_usize..)
            .min()
            .filter(|_| rounds.len() > MAX_ROUNDS);
        if let Some((_, index)) = closest
            && let Some([earlier, later]) = rounds.get_mut(index..index + 2)
        {
            earlier.0 = later.0;
            *later = *earlier;
            rounds.dedup();
        }
        self.set(scope, offset);
    }

    /// The first dirty offset of the whole log as it was `age` ago. Earlier processes count as
    /// older.
    pub(crate) fn as_of(&self, age: Duration, now: Instant) -> Offset {
        let mut rounds = self.rounds.lock();
        rounds.retain(|(ended, _)| now.duration_since(*ended) < age);
        let present = self.get(CleaningScope::Whole).unwrap_or(0);
        rounds
            .iter()
            .map(|(_, offset)| *offset)
            .fold(present, Offset::min)
    }

    pub(crate) fn note_replacement(&self) {
        *self.replaced_at.lock() = Some(Instant::now());
    }

    /// Whether a round has replaced segments.
    pub fn has_replaced_since(&self, time: Instant) -> bool {
        *self.replaced_at.lock() >= Some(time)
    }

    /// The released signature fixes the type of this lock.
    pub fn horizons(&self) -> std::sync::MutexGuard<'_, Option<DeleteHorizons>> {
        self.horizons
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Asks the log cleaner for a round up to `offset` when it next plans its work.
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
        self.config().cleanup_policy.compact
            || self.cleaned.get(CleaningScope::BehindCopies).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offset_of_an_earlier_time_is_never_too_high_and_keeps_rising() {
        let cleaned = CleanedOffsets::default();
        let start = Instant::now();
        for second in 1..=5000 {
            let now = start + Duration::from_secs(second as u64);
            cleaned.note_round(CleaningScope::Whole, second, now);
            let exact = (second - 1000).max(0);
            let found = cleaned.as_of(Duration::from_secs(1000), now);
            assert!(
                (exact - 150..=exact).contains(&found),
                "{found} at {second}"
            );
            assert!(cleaned.rounds.lock().len() <= MAX_ROUNDS);
        }
    }
}
