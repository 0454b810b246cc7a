//! The decisions about restore points: one is taken at a time, and none expires while it is needed.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, LeaderEpoch, TimestampMs, TopicIdPartition};

use super::clones::{NewClone, create_clone};
use super::remote::check_leader;
use super::{Command, ControllerContext, Refusal};
use crate::recovery::{
    PointEntry, PointRequest, PointState, RecoveryRecord, RestoreState, ScrubState,
};
use crate::{ClusterImage, MetadataRecord};

#[derive(Clone, Debug, Encode, Decode)]
pub enum RecoveryCommand {
    #[n(0)]
    RequestPoint(#[n(0)] PointRequest),
    /// Expires an earlier restore point that has not finished.
    #[n(1)]
    StartPoint {
        #[n(0)]
        id: u64,
        #[n(1)]
        time_ms: TimestampMs,
    },
    /// The object is in the bucket. A partial restore point has an error.
    #[n(2)]
    FinishPoint {
        #[n(0)]
        id: u64,
        #[n(1)]
        newest_upload: u64,
        #[n(2)]
        error: Option<String>,
    },
    /// An attempt has failed, before or after its start.
    #[n(3)]
    FailPoint(#[n(0)] String),
    /// Leaves out restore points that are needed.
    #[n(4)]
    ExpirePoints(#[n(0)] Vec<u64>),
    /// The objects are deleted, and the prefix still belonged to the cluster afterwards.
    #[n(5)]
    ForgetPoints(#[n(0)] Vec<u64>),
    /// The broker has flushed these tails. Leaves out partitions that have another leader epoch by now.
    #[n(6)]
    TailsRestored(
        #[n(0)] BrokerId,
        #[n(1)] Vec<(TopicIdPartition, LeaderEpoch)>,
    ),
    #[n(7)]
    CreateClone(#[n(0)] NewClone),
    #[n(8)]
    FinishRestore,
    /// Sets [`RecoveryState::superseded_by`].
    #[n(9)]
    Supersede(#[n(0)] Option<String>),
    #[n(10)]
    NoteScrub(#[n(0)] ScrubState),
}

impl From<RecoveryCommand> for Command {
    fn from(command: RecoveryCommand) -> Self {
        Self::Recovery(Box::new(command))
    }
}

pub(super) fn decide(
    image: &ClusterImage,
    context: &ControllerContext,
    command: RecoveryCommand,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let recovery = image.recovery();
    let in_state = |state| recovery.points().filter(move |point| point.state == state);
    let (mut state, mut records) = (recovery.state.clone(), Vec::new());
    match command {
        RecoveryCommand::RequestPoint(request) => state.request = state.request.max(Some(request)),
        RecoveryCommand::StartPoint { id, time_ms } => {
            if id <= state.last_id {
                return Err(Refusal::Fenced(format!(
                    "restore point {} has been started already",
                    state.last_id
                )));
            }
            (state.last_id, state.request) = (id, None);
            let point = PointEntry {
                id,
                time_ms,
                state: PointState::Started,
                newest_upload: u64::MAX,
                precedes_deletion: image.unsaved_topics().next().is_some(),
            };
            let with_objects = image.purging().map(|(topic, _)| *topic);
            let unsaved = with_objects.filter(|topic| image.unsaved_topic(*topic).is_some());
            records.extend(unsaved.map(|topic| RecoveryRecord::DeletedAfter(topic, id).into()));
            records.extend(in_state(PointState::Started).map(expired));
            records.extend([
                MetadataRecord::NewestUpload(id),
                RecoveryRecord::Point(point).into(),
            ]);
        }
        RecoveryCommand::FinishPoint {
            id,
            newest_upload,
            error,
        } => {
            let started = in_state(PointState::Started).find(|point| point.id == id);
            let started = started
                .ok_or_else(|| Refusal::Fenced(format!("restore point {id} is not in progress")))?;
            let finished = if error.is_none() {
                PointState::Complete
            } else {
                PointState::Partial
            };
            records.push(
                RecoveryRecord::Point(PointEntry {
                    state: finished,
                    newest_upload,
                    ..*started
                })
                .into(),
            );
            state.last_error = error;
        }
        RecoveryCommand::FailPoint(error) => {
            records.extend(in_state(PointState::Started).map(expired));
            (state.request, state.last_error) = (None, Some(error));
            state.failures = state.failures.saturating_add(1);
        }
        RecoveryCommand::ExpirePoints(ids) => {
            let needed = needed_points(image);
            records.extend(
                ids.into_iter()
                    .filter(|id| !needed.contains(id))
                    .filter_map(|id| recovery.point(id))
                    .map(expired),
            );
        }
        RecoveryCommand::ForgetPoints(ids) => {
            let forgotten = in_state(PointState::Expired).filter(|point| ids.contains(&point.id));
            records.extend(forgotten.map(|point| RecoveryRecord::RemovePoint(point.id).into()));
        }
        RecoveryCommand::TailsRestored(broker, partitions) => {
            records.extend(partitions.into_iter().filter_map(|(partition, epoch)| {
                check_leader(image, partition, broker, epoch).ok()?;
                let mut origin = image.remote_state(partition)?.origin().clone();
                origin.pending_tail.take()?;
                Some(RecoveryRecord::Origin(partition, origin).into())
            }));
        }
        RecoveryCommand::CreateClone(new) => return create_clone(image, context, new),
        RecoveryCommand::FinishRestore => {
            check_restored(image)?;
            state.restore = state.restore.map(|restore| RestoreState {
                is_finished: true,
                ..restore
            });
        }
        RecoveryCommand::Supersede(by) => state.superseded_by = by,
        RecoveryCommand::NoteScrub(scrub) => state.scrub = scrub,
    }
    records.extend((state != recovery.state).then(|| RecoveryRecord::State(state).into()));
    Ok(records)
}

fn expired(point: &PointEntry) -> MetadataRecord {
    RecoveryRecord::Point(PointEntry {
        state: PointState::Expired,
        ..*point
    })
    .into()
}

/// The sources of pending tails, the predecessor of a restore point in progress, and those of the
/// lost cluster until its restore is finished.
fn needed_points(image: &ClusterImage) -> BTreeSet<u64> {
    let recovery = image.recovery();
    let first_own = recovery
        .state
        .restore
        .filter(|restore| !restore.is_finished)
        .map(|restore| restore.first_point);
    let inherited = recovery.points().filter(|point| Some(point.id) < first_own);
    let continued = recovery
        .newest(PointState::Started)
        .and(recovery.newest_finished());
    let sources = image.pending_tails().map(|(_, tail)| tail.point);
    inherited
        .chain(continued)
        .map(|point| point.id)
        .chain(sources)
        .collect()
}

/// Fails while a restore cannot be finished.
pub fn check_restored(image: &ClusterImage) -> Result<(), Refusal> {
    let pending = image
        .pending_tails()
        .filter(|(_, tail)| tail.committed_producers.is_none())
        .count();
    let reason = if image.recovery().is_read_only() {
        "a read-only restore cannot be finished; restore again without --read-only".to_owned()
    } else if let Some(unplaced) = image.unplaced_topics() {
        format!(
            "the restore waits until {} brokers are up",
            unplaced.brokers
        )
    } else if pending > 0 {
        format!("{pending} partition(s) are still being restored")
    } else {
        return Ok(());
    };
    Err(Refusal::InvalidRequest(reason))
}
