//! The check of a replica: runs the timer of its state machine, and rolls an overdue segment. A
//! replica is checked within a second of a message, and else at its next deadline (`deadlines.rs`).

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use strandline_log::PartitionLog;
use strandline_node::runtime::clock::monotonic;
use strandline_replication::LeaderState;
use strandline_replication::machine::{Event, FollowerPoll, Timeouts};
use strandline_types::{MonotonicMs, Now};

use super::owned::OwnedPartition;

/// The inputs of a check.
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

/// The deadlines of all replicas hold only while these inputs of a check stay the same.
pub(super) type CheckInputs = (i64, Option<i64>, bool);

impl PeriodicCheck {
    pub(super) fn inputs(&self) -> CheckInputs {
        (self.max_lag_ms, self.cut_off_ms, self.has_level_3)
    }

    fn timeouts(&self) -> Timeouts {
        Timeouts {
            max_lag_ms: self.max_lag_ms,
            max_silence_ms: self.cut_off_ms,
        }
    }
}

impl OwnedPartition {
    /// Precedes each message that may change the replica.
    pub(super) fn wake(&mut self) {
        if std::mem::take(&mut self.is_idle) {
            // After an append, these followers would no longer count as caught up.
            self.note_polls();
            self.handle.deadlines.schedule_now(self.handle.key());
        }
    }

    /// Does the work that is due, and leaves the replica idle until its next deadline.
    pub(super) fn check(&mut self, check: &PeriodicCheck) {
        let has_changed = self.run_check(check);
        if has_changed {
            self.after_change();
        }
        if has_changed || !self.is_idle {
            self.handle.deadlines.note_change();
        }
        self.is_idle = true;
        if self.handle.is_offline() {
            return;
        }
        // A change can make more work due, as a roll does for the checksums.
        if has_changed || self.probation.is_some() {
            self.handle.deadlines.schedule_now(self.handle.key());
        } else if let Some(deadline) = self.next_deadline(check) {
            self.handle.deadlines.schedule(self.handle.key(), deadline);
        }
    }

    fn next_deadline(&mut self, check: &PeriodicCheck) -> Option<MonotonicMs> {
        let log = self.log_state();
        let timer = self.machine.deadline(check.timeouts(), &log, monotonic());
        let roll = self.log.roll_deadline(check.now);
        // The disk may fill, or the setting change, without a message.
        let review = self.log.is_recycling().then_some(check.now.monotonic);
        timer.into_iter().chain(roll).chain(review).min()
    }

    pub(super) fn check_may_flush(&mut self, check: &PeriodicCheck) -> bool {
        !self.handle.is_offline()
            && (self.review_recycling()
                || self.handle.misses_file.load(Ordering::Acquire)
                || check.has_level_3 && self.log.has_outdated_checksums()
                || self.log.is_roll_overdue(check.now))
    }

    /// Returns whether [`OwnedPartition::after_change`] must follow.
    fn run_check(&mut self, check: &PeriodicCheck) -> bool {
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
        self.note_polls();
        self.step(Event::Timer(check.timeouts()));
        changed | self.remove_expired_bytes() | self.roll_if_overdue(check.now)
    }

    /// Precedes each check. Only a check on a disk thread removes bytes, so the result is kept.
    fn review_recycling(&mut self) -> bool {
        let max_age = self.recycling_age();
        self.has_expired_bytes = self.log.review_recycling(max_age, Instant::now());
        self.has_expired_bytes
    }

    /// How long the bytes of deleted segments may stay. `None`: not at all.
    pub(super) fn recycling_age(&self) -> Option<Duration> {
        let partition = &self.handle;
        // The deadline for the erasure of a value has no place for old bytes.
        let max_age = partition.health.recycling_age(partition.log_dir());
        max_age.filter(|_| !partition.config().cleanup_policy.compact)
    }

    fn remove_expired_bytes(&mut self) -> bool {
        let is_due = std::mem::take(&mut self.has_expired_bytes);
        if is_due
            && let Err(error) = self.change_log(|log| log.remove_expired_bytes(Instant::now()))
        {
            let partition = &self.handle.topic_partition;
            tracing::warn!(%partition, %error, "the bytes of a deleted segment were not removed");
        }
        is_due
    }

    pub(super) fn checkpoint_transaction_indexes(&mut self) {
        if let Err(error) = self.change_log(PartitionLog::checkpoint_transaction_indexes) {
            let partition = &self.handle.topic_partition;
            tracing::warn!(%partition, %error, "the checksums of the transaction indexes were not written");
        }
    }

    fn note_polls(&mut self) {
        if !self
            .machine
            .leader()
            .is_some_and(LeaderState::has_followers)
        {
            return;
        }
        let waiting = self.handle.waiting_followers().into_iter();
        let polls = waiting.map(|follower| FollowerPoll {
            follower: follower.id,
            broker_epoch: follower.broker_epoch,
            at: follower.at,
        });
        self.step(Event::FollowersPolled(polls.collect()));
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
