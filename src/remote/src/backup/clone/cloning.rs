//! Clone and undelete: a new topic from another topic's state in a restore point. One command
//! creates the topic, so a crash leaves all of it or nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strandline_metadata::controller::{NewTopic, RecoveryCommand};
use strandline_metadata::recovery::{POINT_TOPIC_KEY, PointRequest};
use strandline_metadata::{ClusterImage, METADATA_TOPIC};
use strandline_replica::wait_until_current;
use strandline_tiering::restore_point::{PointKey, Tail, clone_of};
use strandline_types::{
    BrokerId, Offset, RemoteLogSegmentMetadata, TopicId, base64_id, is_internal_topic,
    validate_topic_name,
};
use uuid::Uuid;

use super::source::{Defect, Source};
use crate::backup::error::RecoveryError;
use crate::backup::restore_point::requests::{ListedPoint, finished_point};
use crate::backup::restore_point::schedule::recovery_warning;
use crate::upload::replica::leader_of;
use crate::{Recovery, ensure};

/// An election may make the source unavailable in a fresh restore point.
const ATTEMPTS: usize = 3;

/// The command must fit into a frame of the quorum.
const MAX_ENTRIES: usize = 100_000;

/// The leaders have this long, and a second for each MiB of the tails.
const DOWNLOAD_SECONDS: u64 = 60;

/// After its download, a leader compares its log with the remote segments.
const TAKEOVER_LIMIT: Duration = Duration::from_secs(10);
const TAKEOVER_POLL: Duration = Duration::from_millis(5);

/// The response of `/tier/clone` and `/tier/undelete`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CloneReport {
    pub topic: String,
    /// As Kafka's tools print it.
    pub kafka_id: String,
    pub restore_point: ListedPoint,
    /// By partition.
    pub end_offsets: Vec<Offset>,
    pub shared_segments: u64,
    pub downloaded_bytes: u64,
    /// After an undelete: the partitions that may have lost records from their end offset on.
    #[serde(default)]
    pub incomplete_partitions: Vec<i32>,
    pub warnings: Vec<String>,
}

impl CloneReport {
    fn name_losses(&mut self, source: &Source) {
        self.incomplete_partitions = source.incomplete_partitions();
        let ranges = source.incomplete_ranges();
        let reason = if source.is_opted_out() {
            "the topic had opted out of restore points"
        } else if source.is_deleted {
            "no replica has supplied its log since the deletion"
        } else {
            "the restore point is older than the deletion"
        };
        self.warnings.extend(
            (!ranges.is_empty()).then(|| format!("any records in {ranges} are lost: {reason}")),
        );
        let open = source.open_producers().len();
        self.warnings
            .extend((source.is_deleted && open > 0).then(|| {
                format!("{open} transaction(s) had no marker at the deletion, and are aborted")
            }));
    }
}

/// The parameters of both routes.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CloneRequest {
    pub topic: String,
    to: Option<String>,
    /// Takes the topic that had the name at this restore point.
    point: Option<u64>,
    /// As Kafka's tools print it. Chooses among the topics that have had the name.
    pub(super) topic_id: Option<String>,
    retention_ms: Option<i64>,
}

impl CloneRequest {
    pub(super) fn admits(&self, id: TopicId) -> bool {
        self.topic_id
            .as_ref()
            .is_none_or(|wanted| *wanted == base64_id(id.0))
    }

    fn to(&self) -> &str {
        self.to.as_ref().unwrap_or(&self.topic)
    }
}

/// The topic that a request without a restore point means.
#[derive(Clone, Copy)]
enum Origin {
    Existing,
    Deleted,
}

impl Recovery {
    pub async fn clone_topic(
        self: &Arc<Self>,
        request: &CloneRequest,
    ) -> Result<CloneReport, RecoveryError> {
        self.clone_from(Origin::Existing, request).await
    }

    /// Clones the last deleted topic of this name, from the newest restore point that has all of it.
    pub async fn undelete_topic(
        self: &Arc<Self>,
        request: &CloneRequest,
    ) -> Result<CloneReport, RecoveryError> {
        self.clone_from(Origin::Deleted, request).await
    }

    async fn clone_from(
        self: &Arc<Self>,
        origin: Origin,
        request: &CloneRequest,
    ) -> Result<CloneReport, RecoveryError> {
        let image = self.check_names(request).await?;
        let oldest = match origin {
            Origin::Existing => image.recovery().state.last_id.saturating_add(1),
            Origin::Deleted => 0,
        };
        let cloning = async {
            match (request.point, origin) {
                (Some(id), _) => self.clone_at(&image, id, request).await,
                (None, Origin::Existing) => self.clone_fresh(&image, request).await,
                (None, Origin::Deleted) => self.clone_deleted(&image, request).await,
            }
        };
        let report = self
            .pinning(request.point.unwrap_or(oldest), cloning)
            .await?;
        self.wait_for_tails(report).await
    }

    async fn clone_fresh(
        &self,
        image: &ClusterImage,
        request: &CloneRequest,
    ) -> Result<CloneReport, RecoveryError> {
        let topic = &request.topic;
        ensure(image.topic(topic).is_some(), RecoveryError::no_topic(topic))?;
        if image.is_opted_out(topic) {
            let reason = format!("topic {topic} has {POINT_TOPIC_KEY}=false");
            return Err(RecoveryError::Invalid(reason));
        }
        let mut wanted = PointRequest::Incremental;
        let mut reason = String::new();
        for _ in 0..ATTEMPTS {
            let key = self.fresh_point(wanted).await?;
            let source = self.named_source(key, request).await?;
            let Some(defect) = source.defect(&self.tier.store).await? else {
                return self.create_clone(&source, request, Vec::new()).await;
            };
            if matches!(defect, Defect::LostBundle(..)) {
                wanted = PointRequest::Full;
            }
            reason = defect.to_string();
        }
        Err(RecoveryError::Unavailable(reason))
    }

    async fn clone_at(
        &self,
        image: &ClusterImage,
        id: u64,
        request: &CloneRequest,
    ) -> Result<CloneReport, RecoveryError> {
        let key = finished_point(image, id)?;
        let source = self.named_source(key, request).await?;
        match source.defect(&self.tier.store).await? {
            Some(defect) => Err(RecoveryError::NotFound(defect.to_string())),
            None => self.create_clone(&source, request, Vec::new()).await,
        }
    }

    async fn named_source(
        &self,
        key: PointKey,
        request: &CloneRequest,
    ) -> Result<Source, RecoveryError> {
        let topic = &request.topic;
        let source = Source::read(&self.tier.store, key, topic, |id| request.admits(id)).await?;
        let reason = || format!("restore point {} has no topic {topic}", key.id);
        source.ok_or_else(|| RecoveryError::NotFound(reason()))
    }

    async fn check_names(
        &self,
        request: &CloneRequest,
    ) -> Result<Arc<ClusterImage>, RecoveryError> {
        self.check_enabled()?;
        let to = request.to();
        for name in [&request.topic, to] {
            validate_topic_name(name).map_err(|error| RecoveryError::Invalid(error.to_string()))?;
            if is_internal_topic(name) || name == METADATA_TOPIC {
                let reason = format!("{name} is an internal topic");
                return Err(RecoveryError::Invalid(reason));
            }
        }
        let image = self.current_image().await?;
        if image.recovery().state.superseded_by.is_some() {
            let reason = recovery_warning(&image).unwrap_or_default();
            return Err(RecoveryError::Invalid(reason));
        }
        if image.topic(to).is_some() {
            let reason = format!("topic {to} already exists; give another name with --to");
            return Err(RecoveryError::Invalid(reason));
        }
        Ok(image)
    }

    pub(super) async fn create_clone(
        &self,
        source: &Source,
        request: &CloneRequest,
        mut warnings: Vec<String>,
    ) -> Result<CloneReport, RecoveryError> {
        let Source {
            point,
            image,
            topic,
            ..
        } = source;
        let mut configs = source.configs.clone();
        configs.retain(|key, _| !key.ends_with("throttled.replicas"));
        if let Some(ms) = request.retention_ms {
            configs.insert("retention.ms".to_owned(), ms.to_string());
        }
        let name = request.to();
        let id = TopicId(Uuid::new_v4());
        let new = NewTopic {
            name: name.to_owned(),
            id,
            partitions: topic.partitions.len() as i32,
            replication_factor: topic.replication_factor().min(self.image().brokers.len()) as i16,
            assignments: BTreeMap::new(),
            configs,
        };
        let committed = source.committed_producers(&self.tier.store).await?;
        let clone = clone_of(point, image, topic, new, &committed);
        let entries = || clone.partitions.iter().flat_map(|log| &log.entries);
        if entries().count() > MAX_ENTRIES {
            return Err(RecoveryError::Invalid(format!(
                "topic {} has more than {MAX_ENTRIES} remote segments outside manifest pages",
                topic.name
            )));
        }
        warnings.extend(source.is_opted_out().then(|| {
            format!("the topic had {POINT_TOPIC_KEY}=false, so only its remote segments are back")
        }));
        warnings.extend(source.faulty_segments(&self.tier.store).await);
        let mut report = CloneReport {
            topic: name.to_owned(),
            kafka_id: base64_id(id.0),
            restore_point: point.key.into(),
            end_offsets: source.tails(topic.id).map(|tail| tail.end_offset).collect(),
            shared_segments: entries().map(RemoteLogSegmentMetadata::segment_count).sum(),
            downloaded_bytes: source.tails(topic.id).map(Tail::bytes).sum(),
            incomplete_partitions: Vec::new(),
            warnings,
        };
        let current = self.commit(RecoveryCommand::CreateClone(clone)).await?;
        if current.topic_by_id(topic.id).is_none() {
            report.name_losses(source);
        }
        tracing::info!(topic = name, source = %topic.name, restore_point = point.key.id, "created a topic from a restore point");
        Ok(report)
    }

    /// The pending tails keep the restore point.
    async fn wait_for_tails(&self, report: CloneReport) -> Result<CloneReport, RecoveryError> {
        let limit =
            Duration::from_secs(DOWNLOAD_SECONDS.saturating_add(report.downloaded_bytes >> 20));
        let is_done = |image: &ClusterImage| {
            let mut pending = image.pending_tails();
            pending.all(|(partition, _)| base64_id(partition.topic_id.0) != report.kafka_id)
        };
        let subject = "the leaders of the new topic, which keep downloading; see their logs";
        self.wait_for(subject, limit, is_done).await?;
        // The topic is complete, and a client repeats a request that comes too early.
        let _ = tokio::time::timeout(TAKEOVER_LIMIT, self.wait_for_takeovers(&report.topic)).await;
        Ok(report)
    }

    /// As after CreateTopics, this broker then serves the partitions that it should lead.
    async fn wait_for_takeovers(&self, topic: &str) {
        wait_until_current(&self.node, &self.partitions).await;
        let own = Some(BrokerId(self.node.id()));
        for partition in self.partitions.of_topic(topic) {
            while leader_of(&self.image(), partition.id()) == own
                && !partition.is_leader()
                && !partition.is_offline()
            {
                tokio::time::sleep(TAKEOVER_POLL).await;
            }
        }
    }
}
