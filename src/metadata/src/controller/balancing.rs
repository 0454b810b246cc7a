//! Decisions about decommissions, balances and their moves (ADR 70).
//!
//! Every command is checked against the current image and may be repeated, so a broker with a stale
//! plan does no harm. A move is an ordinary reassignment: a replica goes only when its successor is
//! in sync.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, TopicIdPartition, TopicPartition};

use super::InternalTopic;
use super::partitions::{ElectionKind, elect_leaders};
use super::reassignment::{Reassignment, reassign};
use super::{ControllerContext, Refusal, Registration};
use crate::TopicImage;
use crate::balancing::{BalancingRecord, Decommission, PlannedMove, obstacle};
use crate::image::{ClusterImage, PartitionImage};
use crate::record::MetadataRecord;

#[derive(Clone, Debug, Encode, Decode)]
pub enum BalancingCommand {
    #[n(0)]
    StartDecommission(#[n(0)] BrokerId),
    /// Also lets a decommissioned broker register again.
    #[n(1)]
    CancelDecommission(#[n(0)] BrokerId),
    /// Unregisters a draining broker that has no replicas.
    #[n(2)]
    FinishDecommission(#[n(0)] BrokerId),
    #[n(3)]
    StartBalance,
    #[n(4)]
    CancelBalance,
    /// Also elects all preferred leaders.
    #[n(5)]
    FinishBalance,
    /// Skips each move that does not fit the image any more.
    #[n(6)]
    StartMoves(#[n(0)] Vec<PlannedMove>),
    /// Elects the preferred leader of each move that is complete, and cancels the others.
    #[n(7)]
    EndMoves(#[n(0)] Vec<TopicIdPartition>),
}

pub(super) fn decide(
    image: &ClusterImage,
    context: &ControllerContext,
    command: BalancingCommand,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let balancing = image.balancing();
    let cancel = |is_wanted: &dyn Fn(&PartitionImage) -> bool| {
        let moves = balancing.moves.keys().copied();
        let unwanted = moves.filter(|id| image.partition(*id).is_some_and(|p| !is_wanted(p)));
        end_moves(image, context, unwanted.collect())
    };
    Ok(match command {
        BalancingCommand::StartDecommission(broker) => start_decommission(image, context, broker)?,
        BalancingCommand::CancelDecommission(broker) => {
            if !balancing.decommissions.contains_key(&broker) {
                let reason = format!("broker {broker} is not being decommissioned");
                return Err(Refusal::InvalidRequest(reason));
            }
            let mut records = cancel(&|p| !p.removing_replicas.contains(&broker));
            records.push(record(BalancingRecord::Decommission(broker, None)));
            records
        }
        BalancingCommand::FinishDecommission(broker) => finish_decommission(image, broker)?,
        BalancingCommand::StartBalance => vec![record(BalancingRecord::BalanceStarted)],
        BalancingCommand::CancelBalance => {
            let mut records = cancel(&|p| drains(image, &p.removing_replicas));
            records.push(record(BalancingRecord::BalanceEnded));
            records
        }
        BalancingCommand::FinishBalance if !balancing.is_balancing => Vec::new(),
        BalancingCommand::FinishBalance => {
            let mut records = elect_leaders(image, context, ElectionKind::Preferred, None).records;
            records.push(record(BalancingRecord::BalanceEnded));
            records
        }
        BalancingCommand::StartMoves(moves) => {
            let mut seen = BTreeSet::new();
            let moves = moves.into_iter().filter(|m| seen.insert(m.partition));
            let started = moves.filter_map(|planned| start_move(image, context, planned));
            started.flatten().collect()
        }
        BalancingCommand::EndMoves(partitions) => {
            end_moves(image, context, partitions.into_iter().collect())
        }
    })
}

/// Rejects the log directories of a decommissioned broker. Empty ones may take over its id.
pub(super) fn admit_registration(
    image: &ClusterImage,
    new: &Registration,
) -> Result<Option<MetadataRecord>, Refusal> {
    let id = new.id;
    let Some(Decommission::Finished(log_dirs)) = image.balancing().decommissions.get(&id) else {
        return Ok(None);
    };
    if new.log_dirs.iter().any(|dir| log_dirs.contains(dir)) {
        return Err(Refusal::InvalidRequest(format!(
            "broker {id} was decommissioned; to add it again, run `strandline cluster decommission {id} --cancel`, or empty its log directories"
        )));
    }
    Ok(Some(record(BalancingRecord::Decommission(id, None))))
}

fn record(record: BalancingRecord) -> MetadataRecord {
    MetadataRecord::Balancing(record)
}

fn drains(image: &ClusterImage, replicas: &[BrokerId]) -> bool {
    replicas.iter().any(|id| image.balancing().is_draining(*id))
}

fn has_replicas(image: &ClusterImage, broker: BrokerId) -> bool {
    let mut partitions = image.partitions();
    partitions.any(|(_, state)| state.replicas.contains(&broker))
}

fn start_decommission(
    image: &ClusterImage,
    context: &ControllerContext,
    broker: BrokerId,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let balancing = image.balancing();
    if balancing.decommissions.contains_key(&broker) {
        return Ok(Vec::new());
    }
    if !image.brokers.contains_key(&broker) && !has_replicas(image, broker) {
        return Err(Refusal::BrokerIdNotRegistered(broker));
    }
    let others = image.brokers.keys().copied();
    let left = others
        .filter(|id| *id != broker && !balancing.is_draining(*id))
        .count();
    if left == 0 {
        let reason = format!("broker {broker} is the last broker");
        return Err(Refusal::InvalidRequest(reason));
    }
    // An internal topic that has not reached its factor follows the number of brokers, down as well as up.
    let shrinks = |topic: &TopicImage| {
        InternalTopic::of(image).any(|internal| {
            *topic.name == *internal.name
                && topic.replication_factor() < internal.wanted_replicas(&context.broker)
        })
    };
    if let Some(topic) = image
        .topics()
        .find(|t| t.replication_factor() > left && !shrinks(t))
    {
        return Err(Refusal::InvalidReplicationFactor(format!(
            "topic {} has a replication factor of {}, and only {left} broker(s) would remain",
            topic.name,
            topic.replication_factor()
        )));
    }
    let draining = BalancingRecord::Decommission(broker, Some(Decommission::Draining));
    Ok(vec![record(draining)])
}

fn finish_decommission(
    image: &ClusterImage,
    broker: BrokerId,
) -> Result<Vec<MetadataRecord>, Refusal> {
    if !image.balancing().is_draining(broker) {
        return Ok(Vec::new());
    }
    if has_replicas(image, broker) {
        let reason = format!("broker {broker} still has replicas");
        return Err(Refusal::InvalidRequest(reason));
    }
    let log_dirs = image.brokers.get(&broker).map(|b| b.log_dirs.clone());
    let finished = Decommission::Finished(log_dirs.unwrap_or_default());
    Ok(vec![
        MetadataRecord::UnregisterBroker(broker),
        record(BalancingRecord::Decommission(broker, Some(finished))),
    ])
}

fn name_of(image: &ClusterImage, id: TopicIdPartition) -> Option<TopicPartition> {
    let topic = image.topic_by_id(id.topic_id)?;
    Some(TopicPartition::new(topic.name.clone(), id.partition))
}

fn start_move(
    image: &ClusterImage,
    context: &ControllerContext,
    planned: PlannedMove,
) -> Option<[MetadataRecord; 3]> {
    let (balancing, state) = (image.balancing(), image.partition(planned.partition)?);
    let fits = (balancing.is_balancing || drains(image, &planned.from))
        && !balancing.moves.contains_key(&planned.partition)
        && state.replicas == planned.from
        && planned.to.len() == planned.from.len()
        && obstacle(image, state).is_none()
        && !drains(image, &planned.to)
        && planned.added().all(|id| image.is_active(id));
    let reassignment = Reassignment {
        partition: name_of(image, planned.partition).filter(|_| fits)?,
        replicas: Some(planned.to.clone()),
    };
    let changed = reassign(image, context, &reassignment).ok()??;
    let started = BalancingRecord::Move(planned.partition, Some(planned.to));
    let origin = BalancingRecord::Origin(planned.partition, planned.from);
    Some([changed, record(started), record(origin)])
}

fn end_moves(
    image: &ClusterImage,
    context: &ControllerContext,
    partitions: BTreeSet<TopicIdPartition>,
) -> Vec<MetadataRecord> {
    let (mut records, mut complete) = (Vec::new(), Vec::new());
    for id in partitions {
        let Some(target) = image.balancing().moves.get(&id) else {
            continue;
        };
        // An operator may have replaced the reassignment, or deleted the topic.
        let own = image
            .partition(id)
            .filter(|p| p.target_replicas() == *target);
        match own.zip(name_of(image, id)) {
            Some((state, partition)) if state.is_reassigning() => {
                let cancellation = Reassignment {
                    partition,
                    replicas: None,
                };
                // The move continues if only its new replicas are in sync.
                let Ok(mut cancelled) = reassign(image, context, &cancellation) else {
                    continue;
                };
                if let Some(MetadataRecord::Partition { state, .. }) = &mut cancelled
                    && let Some(origin) = image.balancing().origins.get(&id)
                {
                    state
                        .replicas
                        .sort_by_key(|replica| origin.iter().position(|r| r == replica));
                }
                records.extend(cancelled);
            }
            Some((_, partition)) => complete.push(partition),
            None => {}
        }
        records.push(record(BalancingRecord::Move(id, None)));
    }
    let elections = elect_leaders(image, context, ElectionKind::Preferred, Some(&complete));
    records.extend(elections.records);
    records
}
