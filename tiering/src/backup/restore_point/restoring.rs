//! The metadata that a restored cluster or a clone takes from a restore point. Pure.

use std::collections::{BTreeMap, BTreeSet};

use strandline_metadata::controller::{ClonedPartition, NewClone, NewTopic};
use strandline_metadata::recovery::{
    CloneSource, PartitionOrigin, PendingTail, PointEntry, PointState, RecoveryImage,
    RecoveryRecord,
};
use strandline_metadata::{
    ClusterImage, ClusterRecord, ConfigResource, MetadataRecord, RemoteLogImage, TieringState,
    TopicImage,
};
use strandline_types::{LeaderEpoch, TopicIdPartition};

use super::expiry::dropped_points;
use super::format::RestorePoint;
use super::tail::Tail;
use crate::keys::PointKey;

/// The records of `image`, the restore point's own, that do not depend on the lost machines. The
/// caller adds the cluster's identity, and the topics.
pub fn restored_records<'a>(
    point: &'a RestorePoint,
    image: &'a ClusterImage,
) -> impl Iterator<Item = MetadataRecord> {
    let kept = image
        .all_records()
        .filter_map(ClusterRecord::into_restorable)
        .filter(|record| match record {
            MetadataRecord::Recovery(record) => !matches!(
                **record,
                RecoveryRecord::Point(_) | RecoveryRecord::State(_)
            ),
            MetadataRecord::Config {
                resource: ConfigResource::Broker(Some(_)),
                ..
            }
            | MetadataRecord::ClusterId(_)
            | MetadataRecord::Broker(_)
            | MetadataRecord::Voter { .. }
            | MetadataRecord::Balancing(_)
            | MetadataRecord::Topic { .. }
            | MetadataRecord::Partition { .. }
            | MetadataRecord::LostReplicas { .. }
            | MetadataRecord::UncleanElection { .. }
            | MetadataRecord::PrefixHistory { .. } => false,
            // No wildcard: each new record needs this decision.
            MetadataRecord::UnregisterBroker(_)
            | MetadataRecord::RemoveTopic { .. }
            | MetadataRecord::TopicPurged { .. }
            | MetadataRecord::Config { .. }
            | MetadataRecord::NextProducerId(_)
            | MetadataRecord::RemoteSegment(_)
            | MetadataRecord::RemoveRemoteSegment { .. }
            | MetadataRecord::Quota { .. }
            | MetadataRecord::FeatureLevel { .. }
            | MetadataRecord::DeletedTopic { .. }
            | MetadataRecord::SharedObject { .. }
            | MetadataRecord::AddAcl(_)
            | MetadataRecord::RemoveAcl(_)
            | MetadataRecord::ScramCredential { .. }
            | MetadataRecord::DelegationToken(_)
            | MetadataRecord::RemoveDelegationToken(_)
            | MetadataRecord::Tiering { .. }
            | MetadataRecord::ReleaseRemoteSegments { .. }
            | MetadataRecord::NewestUpload(_)
            | MetadataRecord::UnplacedTopics(_)
            | MetadataRecord::Bundle(_)
            | MetadataRecord::RemoveBundle(_) => true,
        });
    let is_used = |(partition, tail): &(&TopicIdPartition, &Tail)| {
        (tail.end_offset > 0 || image.remote_state(**partition).is_some())
            && image.unsaved_topic(partition.topic_id).is_none()
    };
    let tails = point
        .tails
        .iter()
        .filter(is_used)
        .flat_map(|(partition, tail)| {
            let remote = image.remote_state(*partition).cloned().unwrap_or_default();
            let origin = PartitionOrigin {
                pending_tail: Some(pending_tail(point, *partition, tail)),
                ..remote.origin().clone()
            };
            [
                MetadataRecord::Tiering {
                    partition: *partition,
                    state: tiering(&remote, tail),
                },
                RecoveryRecord::Origin(*partition, origin).into(),
            ]
        });
    diverging_elections(point, image).chain(kept).chain(tails)
}

/// Share groups need these. They come first, because behind a remote segment the same record says
/// that the remote log is yet to be compared with the leader's.
fn diverging_elections<'a>(
    point: &'a RestorePoint,
    image: &'a ClusterImage,
) -> impl Iterator<Item = MetadataRecord> {
    point.tails.keys().filter_map(|&partition| {
        let state = image.partition(partition)?;
        let elected = image.diverging_election_in_point(partition)?;
        // The tail of an unavailable partition may be older than the election, and of another history.
        let leader_epoch = if point.unavailable.contains(&partition) {
            LeaderEpoch(state.leader_epoch.0.saturating_add(1))
        } else {
            elected
        };
        Some(MetadataRecord::UncleanElection {
            partition,
            leader_epoch,
        })
    })
}

/// The entries of all restore points in the bucket, for a cluster that comes from the one with the
/// metadata `known`, and of the lost ones that an undelete must know of. A salvaged cluster knows none.
pub fn inherited_points<'a>(
    known: &'a RecoveryImage,
    listed: &'a [PointKey],
) -> impl Iterator<Item = MetadataRecord> {
    let present = listed.iter().map(|key| {
        let new = |state| PointEntry {
            id: key.id,
            time_ms: key.time_ms,
            state,
            newest_upload: u64::MAX,
            precedes_deletion: known.point(key.id).is_some_and(|own| own.precedes_deletion),
        };
        let entry = match known.point(key.id) {
            Some(entry) if entry.is_finished() => *entry,
            // A restore point is in progress in its own metadata.
            _ if !known.is_started(key.id) => new(PointState::Superseded),
            _ if key.is_complete => new(PointState::Complete),
            _ => new(PointState::Partial),
        };
        (key.id, entry)
    });
    let mut entries: BTreeMap<_, _> = present.collect();
    // Restore points that precede a deletion expire in order, so a gap among them is a loss.
    let lost: Vec<_> = known
        .points()
        .filter(|point| point.precedes_deletion && point.is_finished())
        .skip_while(|point| !entries.contains_key(&point.id))
        .chain(dropped_points(known))
        .collect();
    entries.extend(lost.into_iter().map(|point| (point.id, *point)));
    let entries = entries.into_values();
    entries.map(|entry| RecoveryRecord::Point(entry).into())
}

/// The command that makes `topic` a clone of `source`. `committed` are the producers whose commit the
/// restore point has.
pub fn clone_of(
    point: &RestorePoint,
    image: &ClusterImage,
    source: &TopicImage,
    topic: NewTopic,
    committed: &BTreeSet<i64>,
) -> NewClone {
    let tails = point
        .tails
        .iter()
        .filter(|(partition, _)| partition.topic_id == source.id);
    let partitions = tails.map(|(partition, tail)| {
        let remote = image.remote_state(*partition).cloned().unwrap_or_default();
        let committed_producers = Some(
            tail.open_producers
                .iter()
                .filter(|id| committed.contains(id))
                .copied()
                .collect(),
        );
        ClonedPartition {
            entries: remote
                .readable()
                .map(|entry| entry.borrowed_by(topic.id))
                .collect(),
            tiering: tiering(&remote, tail),
            origin: PartitionOrigin {
                pending_tail: Some(PendingTail {
                    committed_producers,
                    ..pending_tail(point, *partition, tail)
                }),
                source: Some(CloneSource {
                    topic_id: source.id,
                    newest_upload: Some(image.newest_upload()),
                    remote_end_offset: remote.highest_remote_offset().saturating_add(1),
                    end_offset: tail.end_offset,
                }),
            },
        }
    });
    let last_epoch = source
        .partitions
        .values()
        .map(|state| state.leader_epoch)
        .max()
        .unwrap_or_default();
    NewClone {
        point: point.key.id,
        leader_epoch: LeaderEpoch(last_epoch.0.saturating_add(1)),
        partitions: partitions.collect(),
        topic,
    }
}

fn pending_tail(point: &RestorePoint, partition: TopicIdPartition, tail: &Tail) -> PendingTail {
    PendingTail {
        point: point.key.id,
        topic_id: partition.topic_id,
        end_offset: tail.end_offset,
        committed_producers: None,
    }
}

fn tiering(remote: &RemoteLogImage, tail: &Tail) -> TieringState {
    let state = remote.tiering().unwrap_or_default();
    TieringState {
        log_start_offset: state.log_start_offset.max(tail.log_start_offset),
        ..state
    }
}
