//! The high watermark and the acknowledgements of a partition, from the state machine of a leader
//! with one follower.

use strandline_replication::machine::{
    Effect, Event, FollowerFetch, LogState, ReplicaMachine, RequiredAcks,
};
use strandline_replication::{Leadership, Replica};
use strandline_types::{BrokerEpoch, BrokerId, LeaderEpoch, MonotonicMs, Offset};

use super::partition::Waiter;
use crate::replica::{EMPTY_LOG, SimulatedLog, step};

const ISR: [BrokerId; 2] = [BrokerId(1), BrokerId(2)];

impl SimulatedLog for LogState {
    fn state(&self) -> LogState {
        *self
    }

    fn execute<W>(&mut self, effect: Effect<W>) -> Option<Effect<W>> {
        let Effect::AdvanceHighWatermark(offset) = effect else {
            return Some(effect);
        };
        self.high_watermark = self.high_watermark.max(offset);
        None
    }
}

#[derive(Debug)]
pub struct Replication {
    pub machine: ReplicaMachine<Waiter>,
    pub log: LogState,
    /// Responses that the network has not delivered yet.
    responses: Vec<Waiter>,
}

impl Default for Replication {
    fn default() -> Self {
        let mut replication = Self {
            machine: ReplicaMachine::new(ISR[0], false, MonotonicMs::new(0)),
            log: EMPTY_LOG,
            responses: Vec::new(),
        };
        replication.change_leader(0);
        replication
    }
}

impl Replication {
    fn handle(&mut self, event: Event<Waiter>) {
        let is_follower = matches!(event, Event::Follow(_));
        for effect in step(&mut self.machine, &mut self.log, event, MonotonicMs::new(0)) {
            match effect {
                Effect::Complete(waiter, result) if result.is_err() == is_follower => {
                    self.responses.push(waiter);
                }
                other => panic!("{other:?}"),
            }
        }
    }

    pub fn grow_to(&mut self, end_offset: Offset) {
        self.log.end_offset = end_offset;
        self.handle(Event::Changed);
    }

    pub fn wait(&mut self, end_offset: Offset, waiter: Waiter) {
        self.handle(Event::Appended {
            end_offset,
            acks: RequiredAcks::All,
            waiter,
        });
    }

    /// Returns the requests that have succeeded.
    pub fn fetch(&mut self, fetch_offset: Offset) -> Vec<Waiter> {
        self.handle(Event::FollowerFetched(FollowerFetch {
            follower: ISR[1],
            broker_epoch: BrokerEpoch(0),
            leader_epoch: self.machine.leader_epoch(),
            fetch_offset,
            log_start_offset: 0,
        }));
        std::mem::take(&mut self.responses)
    }

    /// Returns the requests that have failed, or whose responses are lost.
    pub fn change_leader(&mut self, end_offset: Offset) -> Vec<Waiter> {
        let leader_epoch = LeaderEpoch(self.machine.leader_epoch().0 + 1);
        self.handle(Event::Follow(leader_epoch));
        self.log.end_offset = end_offset;
        let replicas = ISR.map(|id| Replica {
            id,
            broker_epoch: BrokerEpoch(0),
            is_eligible: true,
        });
        self.handle(Event::Lead(Leadership {
            leader_epoch,
            partition_epoch: 0,
            isr: ISR.into(),
            replicas: replicas.into(),
            recovering: false,
        }));
        std::mem::take(&mut self.responses)
    }
}
