//! An operator's requests about restore points, which any broker serves.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::recovery::{PointRequest, PointState};
use strandline_metadata::{ClusterImage, decode_image};
use strandline_tiering::restore::{RestoreEntry, branch_of};
use strandline_tiering::restore_point::{PointKey, read_point};
use strandline_types::TimestampMs;

use super::schedule::recovery_warning;
use crate::{PartitionVerification, Recovery, RecoveryError, verify_tier};

/// The first restore point uploads every local log that is not tiered.
const POINT_TIMEOUT: Duration = Duration::from_secs(3600);

/// The response of `/tier/restore-points`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PointList {
    /// Oldest first.
    pub restore_points: Vec<ListedPoint>,
    /// The restores of the prefix. Only a listing of the bucket has them.
    #[serde(default)]
    pub branches: Vec<Branch>,
    /// The restore points that `tier restore --finish` deletes. Only a running cluster lists them.
    #[serde(default)]
    pub superseded: Vec<SupersededPoint>,
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListedPoint {
    pub id: u64,
    pub time_ms: TimestampMs,
    pub complete: bool,
    #[serde(default)]
    pub branch: u32,
}

/// The history that a restore has begun.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Branch {
    pub branch: u32,
    pub cluster_id: String,
    /// `None` for a salvage, and for the restore of an earlier release.
    pub restored_from: Option<u64>,
    pub undone: bool,
}

impl From<&RestoreEntry> for Branch {
    fn from(entry: &RestoreEntry) -> Self {
        Self {
            branch: entry.claim.number,
            cluster_id: entry.claim.cluster_id.clone(),
            restored_from: entry.restore_point,
            undone: entry.is_undone(),
        }
    }
}

impl From<PointKey> for ListedPoint {
    fn from(key: PointKey) -> Self {
        Self {
            id: key.id,
            time_ms: key.time_ms,
            complete: key.is_complete,
            branch: branch_of(key.id),
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SupersededPoint {
    pub id: u64,
    pub time_ms: TimestampMs,
}

pub(crate) fn superseded_points(image: &ClusterImage) -> Vec<SupersededPoint> {
    let all = image.recovery().points();
    all.filter(|point| point.state == PointState::Superseded)
        .map(|point| SupersededPoint {
            id: point.id,
            time_ms: point.time_ms,
        })
        .collect()
}

pub(crate) fn finished_point(image: &ClusterImage, id: u64) -> Result<PointKey, RecoveryError> {
    let point = image.recovery().point(id);
    point
        .filter(|point| point.is_finished())
        .map(PointKey::of)
        .ok_or_else(|| RecoveryError::NotFound(format!("this cluster has no restore point {id}")))
}

impl Recovery {
    /// Compares current metadata with the bucket, for one topic or for all.
    pub async fn verify(
        self: &std::sync::Arc<Self>,
        topic: Option<&str>,
    ) -> Result<Vec<PartitionVerification>, RecoveryError> {
        let image = self.current_image().await?;
        let topics = match topic.map(|name| image.topic(name).ok_or(name)) {
            None => image.topics().cloned().collect(),
            Some(found) => vec![found.map_err(RecoveryError::no_topic)?.clone()],
        };
        let mut all = verify_tier(&self.node, &self.tier, topics).await?;
        if topic.is_none() {
            let mut points = PartitionVerification {
                topic: "(restore points)".to_owned(),
                partition: -1,
                ..PartitionVerification::default()
            };
            for fault in self.scrub_points().await? {
                points.fault(format!("{}: {}", fault.kind, fault.object));
            }
            all.extend((points.faults > 0).then_some(points));
        }
        Ok(all)
    }

    /// The metadata that a restore point has saved.
    pub async fn image_at(&self, id: u64) -> Result<ClusterImage, RecoveryError> {
        let (_, point) = read_point(&self.tier.store, finished_point(&self.image(), id)?).await?;
        Ok(decode_image(&point.image)?)
    }

    pub fn list_points(&self) -> PointList {
        let image = self.image();
        let recovery = image.recovery();
        let finished = recovery.points().filter(|point| point.is_finished());
        let last_error = recovery.state.last_error.as_ref();
        let obstacle = match self.check_enabled() {
            Err(error) => Some(error.to_string()),
            Ok(()) => match self.tier.store.obstacle().filter(|_| self.is_driver()) {
                Some(obstacle) => Some(format!("no restore point is taken, because {obstacle}")),
                None => last_error.map(|error| {
                    format!("the last attempt gave no complete restore point: {error}")
                }),
            },
        };
        PointList {
            restore_points: finished.map(|point| PointKey::of(point).into()).collect(),
            branches: Vec::new(),
            superseded: superseded_points(&image),
            warnings: obstacle
                .into_iter()
                .chain(recovery_warning(&image))
                .collect(),
        }
    }

    /// A restore point that began after the call, complete or not.
    pub async fn fresh_point(&self, request: PointRequest) -> Result<PointKey, RecoveryError> {
        self.check_enabled()?;
        let image = self.current_image().await?;
        if image.unplaced_topics().is_some() {
            let reason = "the restored cluster still waits for its brokers";
            return Err(RecoveryError::Unavailable(reason.into()));
        }
        let before = &image.recovery().state;
        let requested = self.commit(RecoveryCommand::RequestPoint(request)).await?;
        let after = &requested.recovery().state;
        // A restore point that began before the commit does not serve the request.
        let is_served = after.request.is_none();
        let last_id = after
            .last_id
            .saturating_sub(is_served.into())
            .max(before.last_id);
        let fresh = |image: &ClusterImage| {
            let newest = image.recovery().newest_finished().map(PointKey::of);
            newest.filter(|key| key.id > last_id)
        };
        let has_ended = |image: &ClusterImage| {
            fresh(image).is_some() || image.recovery().state.failures > before.failures
        };
        let image = self
            .wait_for("a restore point", POINT_TIMEOUT, has_ended)
            .await?;
        let state = &image.recovery().state;
        let error = state.last_error.as_deref().unwrap_or_default();
        fresh(&image).ok_or_else(|| {
            RecoveryError::Unavailable(format!("no restore point was taken: {error}"))
        })
    }
}
