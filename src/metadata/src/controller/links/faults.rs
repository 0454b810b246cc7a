//! The gaps and faults of single partitions of mirrors, and their repair.

use std::collections::BTreeMap;

use strandline_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::{Decided, base, next_epoch, promotion, record};
use crate::controller::Refusal;
use crate::controller::remote::end_segments;
use crate::controller::rewrites::dirty_from;
use crate::controller::shared_objects::Names;
use crate::link::{FaultKind, Mirror, MirrorState, PartitionFault, Repair, SkippedOffsets};
use crate::{ClusterImage, ClusterRecord, RecordExtension};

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
    let has_failed = mirror.state == MirrorState::Failed;
    let partition = mirror.partition_mut(id.partition);
    partition.fault = None;
    let mut records = Vec::new();
    match (fault.kind, repair) {
        (FaultKind::Gap(gap), Repair::AcceptGap(end_offset, time_ms)) => {
            partition.skip(SkippedOffsets { end_offset, ..gap });
            partition.accepted_ms = time_ms;
        }
        (FaultKind::Compacted, Repair::AcceptCompaction(time_ms)) => {
            partition.accepted_ms = time_ms;
        }
        (FaultKind::Diverged, Repair::Truncate(..)) if has_failed => {
            let reason =
                "the whole mirror has failed, so deleted records would not be copied again";
            return Err(Refusal::InvalidRequest(reason.into()));
        }
        (FaultKind::Diverged, Repair::Truncate(offset, divergence)) => {
            partition.skipped_end_offset = partition.skipped_end_offset.min(offset);
            let epoch = LeaderEpoch(state.leader_epoch.0 + 1);
            records = truncate(image, id, epoch, offset, divergence)?;
        }
        _ => return Err(changed()),
    }
    records.extend([record(mirror), next_epoch(id, state)]);
    Ok(records)
}

/// Ends the remote segments at `offset`. Each replica truncates its own log before it leads in
/// `leader_epoch` or later, or follows such a leader.
fn truncate(
    image: &ClusterImage,
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    offset: Offset,
    divergence: Offset,
) -> Decided {
    let log = image.remote_state(id).cloned().unwrap_or_default();
    let tiering = log.tiering().unwrap_or_default();
    if offset < tiering.log_start_offset {
        return Err(Refusal::InvalidRequest(format!(
            "the mirror cannot be truncated at offset {offset}, because it begins at offset {}; delete it for a new copy",
            tiering.log_start_offset
        )));
    } else if image.pending_tail(id).is_some() {
        let reason = "the partition is still being restored; repeat the repair afterwards";
        return Err(Refusal::InvalidRequest(reason.into()));
    }
    // The controller has no clock.
    let newest_ms = log.segments().map(|s| s.event_timestamp_ms).max();
    let mut names = Names::new(image);
    end_segments(&mut names, &log, offset, newest_ms.unwrap_or(0));
    let mut remote = names.into_records();
    if tiering.compaction.is_some() {
        remote.extend(dirty_from(image, id, offset));
    }
    let truncations = image
        .links
        .with_truncation(id, leader_epoch, offset, divergence);
    // A restore point must not take the log for unchanged.
    let activity = image.idle_end(id).and_then(|_| image.activate(id));
    let extensions = activity.map(RecordExtension::Activity).into_iter();
    let extensions = extensions.chain([RecordExtension::Truncations(truncations)]);
    let mut records = base(remote);
    records.extend(extensions.map(ClusterRecord::Extension));
    Ok(records)
}
