//! Lets a replica forget producers, and keeps a replay of its log from bringing them all back.
//!
//! `producer_pool.rs` decides when memory is short.

use std::sync::atomic::Ordering;

use strandline_log::PartitionLog;
use strandline_metadata::ClusterImage;
use strandline_types::{MonotonicMs, Offset};

use super::mirrored::PRODUCER_EXPIRATION_MS;
use super::owned::OwnedPartition;

impl OwnedPartition {
    /// Forgets producers that have been silent for too long.
    pub fn expire_producers(&mut self, now: MonotonicMs) {
        self.forget_silent_producers(now);
        self.roll_past_forgotten_producers();
    }

    /// The part of [`Self::expire_producers`] that touches no file.
    pub(crate) fn forget_silent_producers(&mut self, now: MonotonicMs) {
        if self.handle.mirror().is_some() {
            self.log.expire_producers_after(now, PRODUCER_EXPIRATION_MS);
        } else {
            self.log.expire_producers(now);
        }
        if self.producer_account.is_crowded() {
            self.log.expire_idle_producers(now);
        }
    }

    pub(crate) fn has_many_forgotten_producers(&mut self) -> bool {
        self.settle_producers();
        self.producer_account.must_roll() && !self.handle.is_offline()
    }

    /// Precedes each expiry. A producer that retries in vain writes nothing, but is not idle.
    pub(crate) fn check_for_outage(&mut self, image: &ClusterImage, now: MonotonicMs) {
        let is_writable = image.partition(self.handle.id()).is_some_and(|state| {
            let needed = self.min_insync_replicas.min(state.replicas.len());
            self.handle.role().leader.is_some() && state.isr.len() >= needed
        });
        let earlier_end = std::mem::replace(&mut self.end_at_expiry, self.log.log_end_offset());
        if !is_writable || self.log.high_watermark() < earlier_end {
            self.log.postpone_early_expiry(now);
        }
    }

    /// Follows each change of the log.
    pub(super) fn settle_producers(&mut self) {
        if self.producer_account.settle(&mut self.log) && !self.handle.is_leader() {
            let has_surplus = &self.handle.has_surplus_producers;
            has_surplus.store(true, Ordering::Relaxed);
        }
    }

    /// See [`PartitionLog::forget_unknown_producers`].
    pub(crate) fn forget_unknown_producers(&mut self, known: &[i64], offset: Offset) {
        self.log.forget_unknown_producers(known, offset);
        self.roll_past_forgotten_producers();
    }

    /// A start and an upload load every producer of a segment. The next segment begins with a
    /// snapshot that lacks the forgotten ones.
    pub(crate) fn roll_past_forgotten_producers(&mut self) {
        if !self.has_many_forgotten_producers() {
            return;
        }
        // An empty segment does not roll, and its count must not make other replicas roll.
        self.producer_account.clear_forgotten();
        if let Err(error) = self.change_log(PartitionLog::seal_active) {
            let partition = &self.handle.topic_partition;
            tracing::warn!(%partition, %error, "a segment with many expired producers was not rolled");
        }
    }
}
