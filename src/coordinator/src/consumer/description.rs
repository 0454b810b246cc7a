//! Consumer groups as ConsumerGroupDescribe and ListGroups show them.

use super::assignor::Assignor;
use super::group::ConsumerGroup;
use super::record::{MemberMetadata, MemberState, Partitions};
use crate::coordinator::GroupCoordinator;
use crate::modern::ModernGroup;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerGroupState {
    Empty,
    /// The target assignment is behind the group epoch.
    Assigning,
    /// A member has not reached its target.
    Reconciling,
    Stable,
}

impl ConsumerGroupState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DescribedConsumerGroup {
    pub state: ConsumerGroupState,
    pub epoch: i32,
    pub target_epoch: i32,
    pub assignor: Assignor,
    pub members: Vec<DescribedConsumer>,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DescribedConsumer {
    pub member_id: String,
    pub epoch: i32,
    pub metadata: MemberMetadata,
    pub assigned: Partitions,
    pub target: Partitions,
}

impl GroupCoordinator {
    pub fn describe_consumer_group(&self, id: &str) -> Option<DescribedConsumerGroup> {
        let group = self.modern.consumer.get(id)?;
        let members = group
            .durable
            .members
            .iter()
            .map(|(id, metadata)| DescribedConsumer {
                member_id: id.clone(),
                epoch: group.current(id).epoch,
                metadata: MemberMetadata::clone(metadata),
                assigned: group.current(id).assigned.keys().copied().collect(),
                target: group.target(id).clone(),
            });
        Some(DescribedConsumerGroup {
            state: group.state(),
            epoch: group.epoch(),
            target_epoch: group.target_epoch(),
            assignor: group.assignor(),
            members: members.collect(),
        })
    }

    pub(crate) fn is_consumer_group(&self, id: &str) -> bool {
        self.modern.consumer.contains_key(id)
    }
}

impl ConsumerGroup {
    pub(super) fn state(&self) -> ConsumerGroupState {
        let is_reconciled = |id: &String| {
            let current = self.current(id);
            current.state == MemberState::Stable && current.epoch == self.target_epoch()
        };
        if self.is_empty() {
            ConsumerGroupState::Empty
        } else if self.epoch() != self.target_epoch() {
            ConsumerGroupState::Assigning
        } else if self.durable.members.keys().all(is_reconciled) {
            ConsumerGroupState::Stable
        } else {
            ConsumerGroupState::Reconciling
        }
    }
}
