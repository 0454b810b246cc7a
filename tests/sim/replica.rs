//! Runs the broker's state machine of a replica on a simulated log.

use strandline_log::LeaderEpochs;
use strandline_metadata::PartitionImage;
use strandline_metadata::controller::{Command, IsrChange};
use strandline_replication::AlterPartitionRequest;
use strandline_replication::fetch::{
    FetchPosition, FetchTarget, LogRange, Mismatch, TruncatingFollower, Truncation,
    TruncationPoint, check_fetch, plan_truncation,
};
use strandline_replication::machine::{Effect, Event, LogState, ReplicaMachine};
use strandline_types::{BrokerEpoch, BrokerId, LeaderEpoch, MonotonicMs, TopicIdPartition};

/// An empty log that never requests a flush.
pub const EMPTY_LOG: LogState = LogState {
    start_offset: 0,
    end_offset: 0,
    flushed_offset: 0,
    high_watermark: 0,
    truncations: 0,
    is_offline: false,
    min_insync_replicas: 1,
    has_eligible_replicas: false,
    flush_messages: i64::MAX,
    flush_ms: i64::MAX,
    flush_until: 0,
};

pub trait SimulatedLog {
    fn state(&self) -> LogState;

    /// Returns an effect that does not concern the log.
    fn execute<W>(&mut self, effect: Effect<W>) -> Option<Effect<W>>;
}

/// Gives the broker's decisions of a fetch the offsets and epochs of a simulated log.
pub trait ReplicatedLog: SimulatedLog {
    fn range(&self) -> LogRange;

    fn epochs(&self) -> &LeaderEpochs;

    fn position(&self, leader_epoch: LeaderEpoch) -> Option<FetchPosition> {
        let durable_end = self.state().durable_end();
        FetchPosition::of(leader_epoch, self.range(), durable_end, |offset| {
            self.epochs().epoch_of(offset)
        })
    }

    /// The leader's side of a fetch.
    fn target_of(&self, position: FetchPosition) -> FetchTarget {
        let range = self.range();
        check_fetch(range, position.offset, position.last_epoch, |epoch| {
            self.epochs().end_offset_for(epoch, range.log_end_offset)
        })
    }

    /// The follower's side. `None` if the follower appends the response.
    fn truncation_for(
        &self,
        id: BrokerId,
        state: &PartitionImage,
        target: FetchTarget,
        leader: LogRange,
    ) -> Option<Truncation> {
        let log = self.range();
        let end = log.log_end_offset;
        let point = match Mismatch::of(target, end, leader.log_start_offset)? {
            Mismatch::Diverging(epoch, at) => TruncationPoint::Diverging(epoch, at),
            Mismatch::Ahead => TruncationPoint::Offset(leader.log_end_offset),
            Mismatch::Behind => return Some(Truncation::Fully),
        };
        let follower = TruncatingFollower {
            log,
            is_in_sync: state.isr.contains(&id),
            is_eligible: state.eligible_leader_replicas.contains(&id),
            compacted_end: 0,
        };
        Some(plan_truncation(
            follower,
            point,
            leader.log_start_offset,
            |epoch| self.epochs().end_offset_for(epoch, end),
        ))
    }
}

/// Handles an event as the broker does, and returns the effects that the log has not executed.
pub fn step<W>(
    machine: &mut ReplicaMachine<W>,
    log: &mut impl SimulatedLog,
    event: Event<W>,
    now: MonotonicMs,
) -> Vec<Effect<W>> {
    let is_change = matches!(
        event,
        Event::Lead(_) | Event::Follow(_) | Event::Appended { .. } | Event::LeaderResponded(_)
    );
    let mut others = Vec::new();
    for event in std::iter::once(event).chain(is_change.then_some(Event::Changed)) {
        let mut is_published = true;
        for effect in machine.handle(event, &log.state(), now) {
            match effect {
                Effect::AdvanceHighWatermark(_) => is_published = false,
                Effect::Complete(_, Ok(_)) => {
                    assert!(is_published, "readers cannot see an acknowledged record");
                }
                Effect::Publish => {
                    is_published = true;
                    continue;
                }
                _ => {}
            }
            others.extend(log.execute(effect));
        }
    }
    others
}

pub fn alter_partition(
    broker: BrokerId,
    broker_epoch: BrokerEpoch,
    partition: TopicIdPartition,
    request: AlterPartitionRequest,
) -> Command {
    let change = IsrChange {
        partition,
        leader_epoch: request.leader_epoch,
        partition_epoch: request.partition_epoch,
        new_isr: request.new_isr,
        recovered: request.recovered,
    };
    Command::AlterIsr {
        broker,
        broker_epoch,
        changes: vec![change],
    }
}
