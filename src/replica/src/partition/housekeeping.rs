//! The work of every second on each partition, in the hands of its owner: who is in sync, segments that are overdue.

use std::sync::atomic::Ordering;

use strandline_log::PartitionLog;
use strandline_replication::LeaderState;
use strandline_replication::machine::Event;
use strandline_types::Now;

use super::owned::OwnedPartition;

/// A look at all partitions.
#[derive(Clone, Copy, Debug)]
pub struct Look {
    pub now: Now,
    /// `replica.lag.time.max.ms`
    pub max_lag_ms: i64,
    /// The controller has not answered for longer than this: other brokers may lead by now. `None` if it has answered.
    pub cut_off_ms: Option<i64>,
    /// `strandline.version` 3 is finalised.
    pub has_level_3: bool,
}

impl OwnedPartition {
    pub(super) fn look_may_flush(&mut self, look: &Look) -> bool {
        !self.handle.is_offline()
            && (self.handle.misses_file.load(Ordering::Acquire)
                || look.has_level_3 && self.log.has_outdated_checksums()
                || self.log.is_roll_overdue(look.now))
    }

    /// Does what is due. Returns whether [`OwnedPartition::after_change`] is.
    pub(super) fn look(&mut self, look: &Look) -> bool {
        if self.handle.is_offline() {
            return false;
        }
        if self.handle.take_missed_file() && self.change_log(|log| log.check_files()).is_err() {
            return true;
        }
        if look.has_level_3 {
            self.checkpoint_transaction_indexes();
        }
        let changed = self.review_probation(look);
        self.look_at_followers(look);
        let may_flush = self.log.flushed_offset() < self.log.log_end_offset()
            && self.log.config.flush_ms < i64::MAX;
        changed | may_flush | self.roll_if_overdue(look.now)
    }

    pub(super) fn checkpoint_transaction_indexes(&mut self) {
        if let Err(error) = self.change_log(PartitionLog::checkpoint_transaction_indexes) {
            let partition = &self.handle.topic_partition;
            tracing::warn!(%partition, %error, "the checksums of the transaction indexes were not written");
        }
    }

    fn look_at_followers(&mut self, look: &Look) {
        if !self
            .machine
            .leader()
            .is_some_and(LeaderState::has_followers)
        {
            return;
        }
        for follower in self.handle.waiting_followers() {
            self.step(Event::FollowerPolled(
                follower.id,
                follower.broker_epoch,
                follower.at,
            ));
        }
        self.step(Event::CheckIsr {
            max_lag_ms: look.max_lag_ms,
        });
        let is_cut_off = look
            .cut_off_ms
            .is_some_and(|silence_ms| !self.hears_from_followers(silence_ms));
        if is_cut_off != self.machine.serving_leader().is_none() {
            self.set_cut_off(is_cut_off);
        }
    }

    fn roll_if_overdue(&mut self, now: Now) -> bool {
        if self.log.active_bytes() == 0 {
            return false;
        }
        match self.change_log(|log| log.roll_if_overdue(now)) {
            Ok(rolled) => rolled,
            Err(error) => {
                let partition = &self.handle.topic_partition;
                tracing::error!(%partition, %error, "a segment was not rolled");
                true
            }
        }
    }
}
