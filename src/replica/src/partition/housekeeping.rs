//! The periodic check of a replica, once a second: shrinks the ISR, detects an isolated leader, and
//! rolls overdue segments.

use std::sync::atomic::Ordering;

use strandline_log::PartitionLog;
use strandline_replication::LeaderState;
use strandline_replication::machine::Event;
use strandline_types::Now;

use super::owned::OwnedPartition;

/// The inputs of one periodic check of all replicas.
#[derive(Clone, Copy, Debug)]
pub struct PeriodicCheck {
    pub now: Now,
    /// `replica.lag.time.max.ms`
    pub max_lag_ms: i64,
    /// `Some` if the controller has not responded for longer than this, so that other brokers may
    /// lead by now.
    pub cut_off_ms: Option<i64>,
    /// `strandline.version` 3 is finalised.
    pub has_level_3: bool,
}

impl OwnedPartition {
    pub(super) fn check_may_flush(&mut self, check: &PeriodicCheck) -> bool {
        !self.handle.is_offline()
            && (self.handle.misses_file.load(Ordering::Acquire)
                || check.has_level_3 && self.log.has_outdated_checksums()
                || self.log.is_roll_overdue(check.now))
    }

    /// Does the work that is due. Returns whether [`OwnedPartition::after_change`] must follow.
    pub(super) fn run_check(&mut self, check: &PeriodicCheck) -> bool {
        if self.handle.is_offline() {
            return false;
        }
        if self.handle.take_missed_file() && self.change_log(|log| log.check_files()).is_err() {
            return true;
        }
        if check.has_level_3 {
            self.checkpoint_transaction_indexes();
        }
        let changed = self.review_probation(check);
        self.check_followers(check);
        let may_flush = self.log.flushed_offset() < self.log.log_end_offset()
            && self.log.config.flush_ms < i64::MAX;
        changed | may_flush | self.roll_if_overdue(check.now)
    }

    pub(super) fn checkpoint_transaction_indexes(&mut self) {
        if let Err(error) = self.change_log(PartitionLog::checkpoint_transaction_indexes) {
            let partition = &self.handle.topic_partition;
            tracing::warn!(%partition, %error, "the checksums of the transaction indexes were not written");
        }
    }

    fn check_followers(&mut self, check: &PeriodicCheck) {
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
            max_lag_ms: check.max_lag_ms,
        });
        let is_isolated = check
            .cut_off_ms
            .is_some_and(|silence_ms| !self.hears_from_followers(silence_ms));
        if is_isolated != self.machine.serving_leader().is_none() {
            self.set_isolated(is_isolated);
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
