//! The gaps and faults of single partitions of mirrors, and their repair.

use std::collections::BTreeMap;

use strandline_types::{LeaderEpoch, TopicIdPartition};

use super::{Decided, next_epoch, promotion, record};
use crate::controller::Refusal;
use crate::link::{FaultKind, Mirror, MirrorState, PartitionFault, Repair, SkippedOffsets};
use crate::{ClusterImage, ClusterRecord};

fn copied(image: &ClusterImage, id: TopicIdPartition) -> Option<&Mirror> {
    image.partition(id)?;
    let mirror = image.links.mirror(id.topic_id)?;
    mirror.copies_partition(id.partition).then_some(mirror)
}

pub(super) fn skip(
    image: &ClusterImage,
    gaps: Vec<(TopicIdPartition, SkippedOffsets)>,
) -> Vec<ClusterRecord> {
    let mut mirrors = BTreeMap::new();
    for (id, gap) in gaps {
        if let Some(mirror) = copied(image, id) {
            let mirror = mirrors.entry(id.topic_id).or_insert_with(|| mirror.clone());
            mirror.partition_mut(id.partition).skip(gap);
        }
    }
    mirrors.into_values().map(record).collect()
}

/// An earlier leader's fault may be one that is repaired. The present leader finds any other again.
pub(super) fn fail(
    image: &ClusterImage,
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    fault: PartitionFault,
) -> Vec<ClusterRecord> {
    let is_current = image.partition(id).map(|state| state.leader_epoch) == Some(leader_epoch);
    let Some(mirror) = copied(image, id).filter(|_| is_current) else {
        return Vec::new();
    };
    let mut records = promotion::cancel_with_failed(image, mirror);
    let mut failed = mirror.clone();
    failed.state = MirrorState::Active;
    failed.partition_mut(id.partition).fault = Some(fault);
    records.push(record(failed));
    records
}

pub(super) fn repair(
    image: &ClusterImage,
    id: TopicIdPartition,
    fault: &PartitionFault,
    repair: Repair,
) -> Decided {
    let changed = || Refusal::InvalidRequest("the partition no longer has this fault".into());
    let has_fault = |mirror: &Mirror| mirror.faults().any(|one| one == (id.partition, fault));
    let mirror = image.links.mirror(id.topic_id).filter(|m| has_fault(m));
    let (mirror, state) = mirror.zip(image.partition(id)).ok_or_else(changed)?;
    let mut mirror = Mirror::clone(mirror);
    let partition = mirror.partition_mut(id.partition);
    partition.fault = None;
    match (fault.kind, repair) {
        (FaultKind::Gap(gap), Repair::AcceptGap) => partition.skip(gap),
        (FaultKind::Compacted, Repair::AcceptCompaction(time_ms)) => {
            partition.compaction_accepted_ms = time_ms;
        }
        _ => return Err(changed()),
    }
    Ok(vec![record(mirror), next_epoch(id, state)])
}
