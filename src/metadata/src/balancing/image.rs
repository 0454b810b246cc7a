//! The decommissions and the balance that operators have requested, and their moves in flight.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, TopicIdPartition};
use uuid::Uuid;

/// The state of a broker's decommission.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Decommission {
    /// The broker gets no new replicas, and its replicas move away.
    #[n(0)]
    Draining,
    /// The broker is unregistered. A process with one of these log directories cannot register.
    #[n(1)]
    Finished(#[cbor(n(0), with = "strandline_types::cbor::uuids")] Vec<Uuid>),
}

/// A change of the [`BalancingImage`]. `None` removes an entry. Level 3.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum BalancingRecord {
    #[n(0)]
    Decommission(#[n(0)] BrokerId, #[n(1)] Option<Decommission>),
    #[n(1)]
    BalanceStarted,
    #[n(2)]
    BalanceEnded,
    /// The target replicas of a move.
    #[n(3)]
    Move(#[n(0)] TopicIdPartition, #[n(1)] Option<Vec<BrokerId>>),
    /// The replicas before a move, in their order. Ends with the move.
    #[n(4)]
    Origin(#[n(0)] TopicIdPartition, #[n(1)] Vec<BrokerId>),
}

/// The part of the cluster image from which any broker can continue a decommission or a balance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancingImage {
    pub decommissions: BTreeMap<BrokerId, Decommission>,
    pub is_balancing: bool,
    /// The target replicas of the reassignments that the balancer has started. Only these are
    /// throttled and cancelled. An entry stays until the preferred leader's election.
    pub moves: BTreeMap<TopicIdPartition, Vec<BrokerId>>,
    /// A reassignment reorders the replicas, so its cancellation alone would change the preferred leader.
    pub origins: BTreeMap<TopicIdPartition, Vec<BrokerId>>,
}

impl BalancingImage {
    pub fn is_draining(&self, broker: BrokerId) -> bool {
        self.decommissions.get(&broker) == Some(&Decommission::Draining)
    }

    pub fn is_decommissioned(&self, broker: BrokerId) -> bool {
        let state = self.decommissions.get(&broker);
        matches!(state, Some(Decommission::Finished(_)))
    }

    pub fn draining_brokers(&self) -> impl Iterator<Item = BrokerId> {
        let all = self.decommissions.keys().copied();
        all.filter(|broker| self.is_draining(*broker))
    }

    pub fn is_idle(&self) -> bool {
        !self.is_balancing && self.moves.is_empty() && self.draining_brokers().next().is_none()
    }

    pub(crate) fn apply(&mut self, record: BalancingRecord) {
        match record {
            BalancingRecord::Decommission(broker, Some(state)) => {
                self.decommissions.insert(broker, state);
            }
            BalancingRecord::Decommission(broker, None) => {
                self.decommissions.remove(&broker);
            }
            BalancingRecord::BalanceStarted => self.is_balancing = true,
            BalancingRecord::BalanceEnded => self.is_balancing = false,
            BalancingRecord::Move(partition, Some(target)) => {
                self.moves.insert(partition, target);
            }
            BalancingRecord::Move(partition, None) => {
                self.moves.remove(&partition);
                self.origins.remove(&partition);
            }
            BalancingRecord::Origin(partition, replicas) => {
                self.origins.extend([(partition, replicas)]);
            }
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = BalancingRecord> {
        let decommissions = self.decommissions.iter();
        let (moves, origins) = (self.moves.iter(), self.origins.iter());
        decommissions
            .map(|(broker, state)| BalancingRecord::Decommission(*broker, Some(state.clone())))
            .chain(self.is_balancing.then_some(BalancingRecord::BalanceStarted))
            .chain(moves.map(|(id, target)| BalancingRecord::Move(*id, Some(target.clone()))))
            .chain(origins.map(|(id, replicas)| BalancingRecord::Origin(*id, replicas.clone())))
    }
}
