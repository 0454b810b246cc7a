//! The state machine of one replica. Pure: it takes an event, the log's offsets and the time, and
//! returns effects.
//!
//! The machine has the role, the flush in flight, the waiting requests and the deadlines, and
//! decides when the flushed offset and the high watermark rise. The log keeps both, because recovery
//! and truncation lower them. The broker executes the effects on files, and the simulation in memory.

mod event;
mod purgatory;
#[cfg(test)]
mod tests;

use strandline_types::{
    BrokerId, LeaderEpoch, MonotonicMs, Mutant, Offset, is_mutant, is_named_mutant,
};

pub use self::event::{
    Effect, Event, Flush, FlushResult, FollowerFetch, FollowerPoll, LeaderOffsets, LogState,
    Rejection, RequiredAcks, Timeouts,
};
use self::purgatory::{Purgatory, complete_up_to};
use crate::{LeaderState, Leadership};

/// With this lag, followers can only join the ISR.
const ANY_LAG: i64 = i64::MAX;

#[derive(Debug)]
enum Role {
    Leader(LeaderState),
    Follower(LeaderOffsets),
}

#[derive(Debug)]
pub struct ReplicaMachine<W> {
    id: BrokerId,
    /// The appends of a coordinator belong to one leader epoch.
    is_internal: bool,
    leader_epoch: LeaderEpoch,
    role: Role,
    is_isolated: bool,
    /// The next flush begins when this one has ended.
    flush: Option<Flush>,
    flushes: u64,
    last_flush: MonotonicMs,
    purgatory: Purgatory<W>,
    effects: Vec<Effect<W>>,
}

impl<W> ReplicaMachine<W> {
    pub fn new(id: BrokerId, is_internal: bool, now: MonotonicMs) -> Self {
        Self {
            id,
            is_internal,
            leader_epoch: LeaderEpoch(-1),
            role: Role::Follower(LeaderOffsets::default()),
            is_isolated: false,
            flush: None,
            flushes: 0,
            last_flush: now,
            purgatory: Purgatory::new(),
            effects: Vec::new(),
        }
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The leader's state, also while the leader is isolated.
    pub fn leader(&self) -> Option<&LeaderState> {
        match &self.role {
            Role::Leader(state) => Some(state),
            Role::Follower(_) => None,
        }
    }

    pub fn serving_leader(&self) -> Option<&LeaderState> {
        self.leader().filter(|_| !self.is_isolated)
    }

    pub fn leads_in(&self, epoch: LeaderEpoch) -> bool {
        self.leader().is_some() && self.leader_epoch == epoch
    }

    /// Whether a producer's batches may be appended.
    pub fn admit(&self, acks: RequiredAcks, log: &LogState) -> Result<(), Rejection> {
        match self.serving_leader() {
            _ if log.is_offline => Err(Rejection::Offline),
            None => Err(Rejection::NotLeader),
            Some(state) if acks == RequiredAcks::All && !state.has_enough_replicas() => {
                Err(Rejection::NotEnoughReplicas)
            }
            Some(_) => Ok(()),
        }
    }

    /// Whether a fetch response of this epoch may change the log.
    pub fn admit_fetched(&self, epoch: LeaderEpoch, log: &LogState) -> Result<(), Rejection> {
        if self.leader().is_some() || self.leader_epoch != epoch {
            Err(Rejection::NotLeader)
        } else if log.is_offline {
            Err(Rejection::Offline)
        } else {
            Ok(())
        }
    }

    /// `acks=1` waits if the leader is alone in the ISR, so that a client can read its own write
    /// (ADR 36).
    pub fn awaits_commit(&self, acks: RequiredAcks) -> bool {
        match acks {
            RequiredAcks::None => false,
            RequiredAcks::Leader => self.leader().is_some_and(|state| state.isr().len() == 1),
            RequiredAcks::All => !is_mutant(Mutant::AcknowledgeBeforeIsr),
        }
    }

    /// The leader's log start offset, if this follower's is lower.
    pub fn log_start_to_follow(&self, log: &LogState) -> Option<Offset> {
        let Role::Follower(leader) = &self.role else {
            return None;
        };
        (leader.log_start_offset > log.start_offset && !log.is_offline)
            .then_some(leader.log_start_offset)
    }

    /// Whether this fetch moves no offset and advances no deadline.
    pub fn is_repeated(&self, fetch: &FollowerFetch) -> bool {
        self.leader().is_some_and(|state| state.is_repeated(fetch))
    }

    /// Keeps only the deletions whose clients still wait.
    pub fn retain_deletions(&mut self, still_waits: impl Fn(&W) -> bool) {
        self.purgatory
            .deleted
            .retain(|(_, waiter)| still_waits(waiter));
    }

    /// After a timer: the time before which another one would have no effect, unless another event
    /// comes first. `None` if the machine only waits for events.
    pub fn deadline(
        &self,
        timeouts: Timeouts,
        log: &LogState,
        now: MonotonicMs,
    ) -> Option<MonotonicMs> {
        let followers = self.replicated_leader().and_then(|state| {
            // Polls are no events of their own, so a leader in doubt keeps looking at them.
            if timeouts.max_silence_ms.is_some() {
                Some(now)
            } else {
                state.lag_deadline(timeouts.max_lag_ms, now)
            }
        });
        followers.into_iter().chain(self.flush_deadline(log)).min()
    }

    #[must_use]
    pub fn handle(&mut self, event: Event<W>, log: &LogState, now: MonotonicMs) -> Vec<Effect<W>> {
        if let Role::Leader(state) = &mut self.role {
            state.set_min_insync_replicas(log.required_replicas());
            state.local_starts_at(log.start_offset);
        }
        match (event, &mut self.role) {
            (Event::Lead(leadership), _) => self.lead(leadership, log, now),
            (Event::Follow(epoch), _) => self.follow(epoch, log),
            (Event::Isolated(is_isolated), _) => self.set_isolated(is_isolated),
            (
                Event::Appended {
                    end_offset,
                    acks,
                    waiter,
                },
                _,
            ) => {
                if self.awaits_commit(acks) && end_offset > log.high_watermark {
                    self.purgatory
                        .produced
                        .push_back((end_offset, acks, waiter));
                } else {
                    self.effects.push(Effect::Complete(waiter, Ok(end_offset)));
                }
            }
            (Event::Deleted { offset, waiter }, _) => self.purgatory.deleted.push((offset, waiter)),
            (Event::FollowerFetched(fetch), _) => self.follower_fetched(fetch, log, now),
            (Event::FollowersPolled(polls), Role::Leader(state)) => {
                state.followers_polled(&polls, log.end_offset, now);
            }
            (Event::Timer(timeouts), _) => self.timer(timeouts, log, now),
            (Event::CheckIsr { max_lag_ms }, _) => self.check_isr(max_lag_ms, now),
            (Event::AlterPartitionRejected(epoch), Role::Leader(state)) => {
                state.alter_partition_rejected(epoch);
                self.changed(log, now);
            }
            (Event::AlterPartitionLost(epoch), Role::Leader(state)) => {
                state.alter_partition_lost(epoch);
                self.check_isr(ANY_LAG, now);
            }
            (Event::LeaderResponded(offsets), Role::Follower(known)) => *known = offsets,
            (Event::Replicated(waiter), _) => {
                self.purgatory.replicated.push((log.end_offset, waiter));
            }
            (Event::Flushed(flush, result), _) => self.flushed(flush, result, *log, now),
            (Event::Moved, _) => self.flush = None,
            (Event::Changed, _) => self.changed(log, now),
            (Event::RejectWaiters(rejection), _) => self.reject(rejection),
            // The role has changed since.
            (
                Event::FollowersPolled(_)
                | Event::AlterPartitionRejected(_)
                | Event::AlterPartitionLost(_)
                | Event::LeaderResponded(_),
                _,
            ) => {}
        }
        std::mem::take(&mut self.effects)
    }

    fn reject(&mut self, rejection: Rejection) {
        self.purgatory.reject(rejection, &mut self.effects);
    }

    fn replicated_leader(&self) -> Option<&LeaderState> {
        self.leader().filter(|state| state.has_followers())
    }

    /// When `flush.ms` ends for records that no flush covers.
    fn flush_deadline(&self, log: &LogState) -> Option<MonotonicMs> {
        let waits = log.flushed_offset < log.end_offset && self.flush.is_none();
        (waits && log.flush_ms < i64::MAX).then(|| self.last_flush.plus_ms(log.flush_ms))
    }

    fn timer(&mut self, timeouts: Timeouts, log: &LogState, now: MonotonicMs) {
        let mut has_changed = self.flush_deadline(log).is_some_and(|due| due <= now);
        if let Some(state) = self.replicated_leader() {
            let is_isolated = timeouts
                .max_silence_ms
                .is_some_and(|silence_ms| !state.hears_from_followers(now, silence_ms));
            self.check_isr(timeouts.max_lag_ms, now);
            if is_isolated != self.is_isolated {
                self.set_isolated(is_isolated);
                has_changed = true;
            }
        }
        if has_changed {
            self.changed(log, now);
        }
    }

    fn set_isolated(&mut self, is_isolated: bool) {
        self.is_isolated = is_isolated;
        if is_isolated {
            self.reject(Rejection::NotLeader);
        }
    }

    fn lead(&mut self, leadership: Leadership, log: &LogState, now: MonotonicMs) {
        let epoch = leadership.leader_epoch;
        match &mut self.role {
            Role::Leader(state) if self.leader_epoch == epoch => {
                return state.update(leadership, now);
            }
            // A reassignment begins an epoch under the same leader. Waiting requests stay, as in
            // Kafka, because an error would make a producer without idempotence write its batch
            // twice.
            Role::Leader(_)
                if self.leader_epoch.0.checked_add(1) == Some(epoch.0) && !self.is_internal => {}
            _ => self.reject(Rejection::NotLeader),
        }
        // A new epoch comes from a live controller.
        self.is_isolated = false;
        self.leader_epoch = epoch;
        self.role = Role::Leader(LeaderState::new(
            self.id,
            leadership,
            log.required_replicas(),
            log.end_offset,
            log.high_watermark,
            now,
        ));
    }

    fn follow(&mut self, epoch: LeaderEpoch, log: &LogState) {
        self.reject(Rejection::NotLeader);
        self.is_isolated = false;
        let is_new = std::mem::replace(&mut self.leader_epoch, epoch) != epoch;
        match &mut self.role {
            Role::Leader(_) => self.role = Role::Follower(LeaderOffsets::default()),
            // The next leader's log may start lower.
            Role::Follower(leader) if is_new => leader.log_start_offset = 0,
            Role::Follower(_) => {}
        }
        if is_new && is_mutant(Mutant::TruncateToHighWatermark) {
            self.effects.push(Effect::Truncate(log.high_watermark));
        }
    }

    fn follower_fetched(&mut self, fetch: FollowerFetch, log: &LogState, now: MonotonicMs) {
        let state = match &mut self.role {
            Role::Leader(state) if self.leader_epoch == fetch.leader_epoch => state,
            _ => return,
        };
        let before = state.high_watermark();
        let after = state.follower_fetched(
            fetch.follower,
            fetch.broker_epoch,
            fetch.fetch_offset,
            log.end_offset,
            now,
        );
        state.follower_starts_at(fetch.follower, fetch.broker_epoch, fetch.log_start_offset);
        let is_in_sync = state.isr().contains(&fetch.follower);
        if after > before {
            self.advance_offsets(log);
        } else {
            self.complete_deletions(log);
        }
        if !is_in_sync {
            self.check_isr(ANY_LAG, now);
        }
    }

    fn check_isr(&mut self, max_lag_ms: i64, now: MonotonicMs) {
        if let Role::Leader(state) = &mut self.role {
            self.effects.extend(
                state
                    .next_alter_partition(now, max_lag_ms)
                    .map(Effect::AlterPartition),
            );
        }
    }

    fn flushed(&mut self, flush: Flush, result: FlushResult, mut log: LogState, now: MonotonicMs) {
        if self
            .flush
            .take_if(|own| own.number == flush.number)
            .is_none()
        {
            return;
        }
        if result == FlushResult::Failed {
            self.effects.push(Effect::GoOffline);
            return self.reject(Rejection::Offline);
        }
        // After a truncation, other records may have the flushed offsets.
        let is_current = flush.truncations == log.truncations;
        if result == FlushResult::Durable && is_current {
            log.flushed_offset = log.flushed_offset.max(flush.end_offset);
            self.effects.push(Effect::MarkFlushed(flush.end_offset));
        }
        self.last_flush = now;
        self.changed(&log, now);
    }

    fn changed(&mut self, log: &LogState, now: MonotonicMs) {
        let unflushed = log.end_offset - log.flushed_offset;
        let is_due = unflushed >= log.flush_messages
            || log.flushed_offset < log.flush_until
            || now.ms_since(self.last_flush) >= log.flush_ms;
        if log.is_offline {
            self.reject(Rejection::Offline);
        } else if unflushed > 0 && is_due && self.flush.is_none() {
            self.flushes += 1;
            self.flush = Some(Flush {
                end_offset: log.end_offset,
                truncations: log.truncations,
                number: self.flushes,
            });
            self.effects.extend(self.flush.map(Effect::Flush));
        }
        self.advance_offsets(log);
    }

    fn advance_offsets(&mut self, log: &LogState) {
        let durable_end = log.durable_end();
        let high_watermark = match &mut self.role {
            Role::Leader(state) => state.local_reached(durable_end),
            Role::Follower(_) if is_named_mutant("commit-at-log-end") => log.end_offset,
            Role::Follower(leader) => leader.high_watermark.min(durable_end),
        };
        self.effects
            .push(Effect::AdvanceHighWatermark(high_watermark));
        // A leader sends its log start offset once, and a follower may reach it only later.
        self.effects
            .extend(self.log_start_to_follow(log).map(Effect::AdvanceLogStart));
        // Readers must see a batch before its producer gets the acknowledgement.
        self.effects.push(Effect::Publish);
        complete_up_to(
            &mut self.purgatory.replicated,
            durable_end,
            &mut self.effects,
        );
        if let Role::Leader(state) = &self.role {
            self.purgatory.commit(
                high_watermark,
                state.has_enough_acknowledgements(),
                &mut self.effects,
            );
        }
        self.complete_deletions(log);
    }

    fn complete_deletions(&mut self, log: &LogState) {
        if !self.purgatory.deleted.is_empty()
            && let Some(low_watermark) = self
                .leader()
                .and_then(|state| state.low_watermark(log.start_offset))
        {
            complete_up_to(
                &mut self.purgatory.deleted,
                low_watermark,
                &mut self.effects,
            );
        }
    }
}
