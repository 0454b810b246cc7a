//! Online conversion between classic and consumer groups. One atomic batch deletes the records of
//! one kind and writes those of the other. Committed offsets belong to neither, and stay.

use strandline_types::Now;
use strandline_wire::ErrorCode;

use super::description::ConsumerGroupState;
use super::embedded::{CONSUMER, decode_assignment, decode_subscription, encode_assignment};
use super::group::ConsumerGroup;
use super::record::{
    ClassicMetadata, ConsumerRecord, CurrentAssignment, MemberMetadata, MemberState,
    PartitionEpochs, TargetEpoch,
};
use crate::classic::{self, Group, GroupState, Member};
use crate::coordinator::GroupCoordinator;
use crate::group_error::GroupError;
use crate::modern::ModernGroup;
use crate::outcome::Outcome;
use crate::record::{CoordinatorRecord, GroupRecord, MemberRecord};

impl GroupCoordinator {
    /// A consumer group with the members of the classic group `id`, if there is one.
    pub(super) fn upgraded(&self, id: &str, now: Now) -> Result<ConsumerGroup, GroupError> {
        let mut group = ConsumerGroup::new(id, self.cluster.clone(), &self.payer);
        let Some(classic) = self.groups.get(id).filter(|g| !g.members.is_empty()) else {
            return Ok(group);
        };
        let refuse = |reason: &str| {
            let message =
                format!("Cannot upgrade classic group {id} to consumer group because {reason}.");
            GroupError::new(ErrorCode::GroupIdNotFound, message)
        };
        if !group.config.migration.upgrades {
            return Err(refuse("online upgrade is disabled"));
        } else if !classic.uses_consumer_protocol() {
            return Err(refuse(
                "the group does not use the consumer embedded protocol",
            ));
        } else if classic.members.len() > group.config.max_size {
            return Err(refuse(
                "the group size exceeds the consumer group maximum size",
            ));
        }
        for member in classic.members.values() {
            group.adopt(classic, member).map_err(refuse)?;
        }
        let epoch = classic.generation.max(1);
        group.write_epoch(epoch);
        group.write(ConsumerRecord::TargetEpoch(Some(TargetEpoch {
            epoch,
            timestamp_ms: 0,
        })));
        // The assignments of an unfinished rebalance are no target. A cooperative group is stable
        // between its two rounds, while no member has the partitions that move.
        if classic.state != GroupState::Stable || !group.is_target_complete() {
            group.bump_epoch();
        }
        group.start_sessions(now);
        Ok(group)
    }

    /// Puts the result of [`Self::upgraded`] in the place of the classic group.
    pub(super) fn install_upgraded(&mut self, group: ConsumerGroup, now: Now, out: &mut Outcome) {
        let id = group.id.clone();
        self.delete_classic(&id, now, out);
        self.modern.consumer.insert(id, group);
    }

    pub(super) fn may_downgrade(&self, id: &str) -> bool {
        self.modern.consumer.get(id).is_some_and(|group| {
            let size = group.durable.members.len();
            group.config.migration.downgrades
                && group.index.classic_members == size
                && (1..=self.config.max_size).contains(&size)
        })
    }

    pub(super) fn downgrade(&mut self, id: &str, now: Now, out: &mut Outcome) {
        let group = self.modern.consumer.get(id);
        if group.is_some_and(|group| group.state() == ConsumerGroupState::Stable) {
            self.replace_by_classic(id, Leader::First, now);
        } else {
            self.downgrade_and_rebalance(id, now, out);
        }
    }

    pub(super) fn downgrade_and_rebalance(&mut self, id: &str, now: Now, out: &mut Outcome) {
        self.replace_by_classic(id, Leader::None, now);
        if let Some(group) = self.groups.get_mut(id) {
            classic::prepare_rebalance(group, self.config, now, out);
        }
    }

    /// Deletes an empty consumer group for a classic member that joins.
    pub(crate) fn release_for_classic(&mut self, id: &str, now: Now, out: &mut Outcome) {
        self.replace_by_classic(id, Leader::None, now);
        self.settle(id, None, out);
    }

    /// Classic requests wait until the records are committed.
    fn replace_by_classic(&mut self, id: &str, leader: Leader, now: Now) {
        let Some(group) = self.consumer_group(id) else {
            return;
        };
        let record = group.classic_record(leader, now);
        let members = std::mem::take(&mut group.durable.members);
        let tombstones = members
            .keys()
            .map(|id| ConsumerRecord::Member(id.clone(), None));
        let tombstones: Vec<_> = tombstones.chain(group.tombstones()).collect();
        group.unwritten.extend(tombstones);
        let (group, value) = (id.to_owned(), record.clone());
        self.queue(id, Some(CoordinatorRecord::Group { group, value }));
        self.modern.consumer.remove(id);
        let classic = self.group_or_new(id);
        classic::replay(classic, record, now);
        // The record has only the chosen protocol of each member.
        for (member, metadata) in classic.members.values_mut().zip(members.into_values()) {
            member.protocols = metadata.classic.map_or_default(|c| c.protocols);
        }
        classic.count();
        classic.wait_for_append();
    }
}

/// A record with members and no leader makes a coordinator that loads it start a rebalance.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leader {
    First,
    None,
}

impl ConsumerGroup {
    fn adopt(&mut self, classic: &Group, member: &Member) -> Result<(), &'static str> {
        const MALFORMED: &str = "the embedded consumer protocol is malformed";
        let chosen = member
            .protocols
            .iter()
            .find(|(name, _)| Some(name) == classic.protocol.as_ref());
        let (_, metadata) = chosen.or(member.protocols.first()).ok_or(MALFORMED)?;
        let subscription = decode_subscription(metadata, &*self.cluster).map_err(|_| MALFORMED)?;
        let assignment =
            decode_assignment(&member.assignment, &*self.cluster).map_err(|_| MALFORMED)?;
        if assignment.has_user_data {
            return Err("an unsupported custom assignor is in use");
        }
        let epoch = classic.generation;
        // Until it joins again, a cooperative member may own partitions that its assignment lacks.
        let reported = subscription.owned.difference(&assignment.partitions);
        let revoking: PartitionEpochs = reported.map(|partition| (*partition, epoch)).collect();
        let current = CurrentAssignment {
            epoch,
            previous_epoch: epoch,
            state: if revoking.is_empty() {
                MemberState::Stable
            } else {
                MemberState::Unrevoked
            },
            assigned: assignment
                .partitions
                .iter()
                .map(|partition| (*partition, epoch))
                .collect(),
            revoking,
        };
        let metadata = MemberMetadata {
            instance_id: member.instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: subscription.topics,
            pattern: String::new(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicMetadata {
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols.clone(),
            }),
        };
        let id = &member.id;
        self.write(ConsumerRecord::Member(id.clone(), Some(Box::new(metadata))));
        self.write(ConsumerRecord::Target(
            id.clone(),
            Some(assignment.partitions),
        ));
        self.write(ConsumerRecord::Current(id.clone(), Some(current)));
        Ok(())
    }

    /// `None` for a group without members.
    fn classic_record(&self, leader: Leader, now: Now) -> Option<GroupRecord> {
        let members = self.durable.members.iter();
        let members: Vec<_> = members
            .filter_map(|(id, m)| Some((id, m, m.classic.as_ref()?)))
            .collect();
        let (first_id, _, first) = members.first()?;
        let metadata = |classic: &ClassicMetadata, protocol: &str| {
            let found = classic.protocols.iter().find(|(name, _)| name == protocol);
            found.map(|(_, metadata)| metadata.clone())
        };
        let mut names = first.protocols.iter().map(|(name, _)| name);
        let protocol =
            names.find(|name| members.iter().all(|(_, _, c)| metadata(c, name).is_some()));
        let protocol = protocol.cloned().unwrap_or_default();
        let records = members.iter().map(|(id, member, classic)| {
            let subscription = metadata(classic, &protocol).unwrap_or_default();
            let held: super::Partitions = self.current(id).held().copied().collect();
            MemberRecord {
                member_id: (*id).clone(),
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                assignment: encode_assignment(&held, &subscription, &*self.cluster),
                subscription,
            }
        });
        Some(GroupRecord {
            protocol_type: CONSUMER.to_owned(),
            generation: self.epoch(),
            leader: (leader == Leader::First).then(|| (*first_id).clone()),
            state_since_ms: now.wall_ms,
            members: records.collect(),
            protocol: Some(protocol),
        })
    }
}
