//! Forgets producers of a crowded partition before `producer.id.expiration.ms`.
//!
//! A producer expires early only when this process has seen it idle for longer than clients retry.
//! The timestamps of its records do not count, because a live producer may copy old records.
//! Nor does an outage count, during which a producer may retry without end.
//! A producer with an open transaction always stays. The broker decides when memory is short.

use strandline_types::{MonotonicMs, Offset};
use strandline_wire::batch::BatchHeader;

use super::{Producer, ProducerState};

/// Of the producers whose transactions have ended, all but this many expire early, however much
/// memory is free. Flink's sink leaves one behind for each checkpoint and subtask. A late batch of
/// such a producer is still rejected, because its coordinator must verify it.
pub(super) const CROWDED_PRODUCERS: usize = 1000;
/// So many producers always stay.
pub(super) const KEPT_PRODUCERS: usize = 16;
/// The default of `transaction.max.timeout.ms`, and three times librdkafka's delivery timeout.
pub(super) const CROWDED_EXPIRATION_MS: i64 = 15 * 60 * 1000;

impl Producer {
    fn is_idle(&self, now: MonotonicMs) -> bool {
        self.unchanged.is_some_and(|(offset, since)| {
            offset == self.last_offset && now.ms_since(since) > CROWDED_EXPIRATION_MS
        })
    }

    fn has_continued(&self) -> bool {
        self.batches.back().is_some_and(|b| b.first_sequence() > 0)
    }

    /// The lowest rank goes first: producers of a single batch, then the oldest. The id breaks
    /// ties, because a snapshot has no offset for a producer whose marker began an epoch.
    fn rank(&self, id: i64) -> (bool, Offset, i64) {
        (self.has_continued(), self.last_offset, id)
    }
}

impl ProducerState {
    /// Whether the batch's producer may have expired. After [`Self::expire_ended`], the
    /// [`CROWDED_PRODUCERS`] that stay show that others may be missing.
    pub(super) fn may_have_forgotten(&self, header: &BatchHeader) -> bool {
        self.has_expired
            || self.lacks_idle
            || header.is_transactional() && self.len() >= CROWDED_PRODUCERS
    }

    /// For a state from another process's snapshot, which does not say whether producers have
    /// expired.
    #[doc(hidden)]
    pub fn note_foreign(&mut self) {
        self.lacks_idle = true;
        self.is_inherited = true;
    }

    #[doc(hidden)]
    pub fn is_inherited(&self) -> bool {
        self.is_inherited
    }

    pub(crate) fn note_outage(&mut self, now: MonotonicMs) {
        self.outage_at = Some(now);
    }

    /// Forgets the producers that end below `offset` and are not in `known`, which is sorted.
    pub(crate) fn forget_unknown(&mut self, known: &[i64], offset: Offset) {
        let before = self.len();
        self.producers.retain(|id, producer| {
            producer.last_offset >= offset
                || producer.current_transaction_first_offset.is_some()
                || known.binary_search(id).is_ok()
        });
        self.producers.shrink_to_fit();
        self.lacks_idle |= self.len() < before;
    }

    /// Forgets the producers that [`ProducerState::expire`] has found idle for long enough.
    pub(crate) fn expire_idle(&mut self, now: MonotonicMs) {
        let before = self.len();
        self.forget_crowd(KEPT_PRODUCERS, |_| true, now);
        self.lacks_idle |= self.len() < before;
    }

    /// See [`CROWDED_PRODUCERS`].
    pub(super) fn expire_ended(&mut self, now: MonotonicMs) {
        let has_marker = |producer: &Producer| producer.coordinator_epoch >= 0;
        self.forget_crowd(CROWDED_PRODUCERS, has_marker, now);
    }

    /// Keeps the `kept` members of the highest rank, and forgets the other members that are idle.
    fn forget_crowd(&mut self, kept: usize, is_member: fn(&Producer) -> bool, now: MonotonicMs) {
        let is_recent = |at| now.ms_since(at) <= CROWDED_EXPIRATION_MS;
        if self.len() <= kept || self.outage_at.is_some_and(is_recent) {
            return;
        }
        let may_go = |p: &Producer| p.current_transaction_first_offset.is_none() && is_member(p);
        let members = self.producers.iter().filter(|(_, p)| may_go(p));
        let mut ranks: Vec<_> = members.map(|(id, p)| p.rank(*id)).collect();
        let Some(surplus) = ranks.len().checked_sub(kept) else {
            return;
        };
        let kept_from = *ranks.select_nth_unstable(surplus).1;
        self.producers
            .retain(|id, p| !(may_go(p) && p.rank(*id) < kept_from && p.is_idle(now)));
        self.producers.shrink_to_fit();
        debug_assert!(self.len() >= KEPT_PRODUCERS);
    }
}
