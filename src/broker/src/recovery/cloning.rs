//! Clone and undelete: a new topic from another topic's state in a restore point. One command
//! creates the topic, so a crash leaves all of it or nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strandline_coordinator::transaction::{TransactionRecord, TransactionState};
use strandline_metadata::controller::{NewTopic, RecoveryCommand};
use strandline_metadata::recovery::{POINT_RETENTION, POINT_TOPIC_KEY, PointRequest};
use strandline_metadata::{ClusterImage, METADATA_TOPIC, TopicImage, decode_image};
use strandline_tiering::restore_point::{
    ObjectError, PointKey, RestorePoint, Run, Tail, clone_of, is_opted_out, read_point, read_run,
};
use strandline_types::{
    Offset, RemoteLogSegmentMetadata, TRANSACTIONS_TOPIC, TopicId, base64_id, is_internal_topic,
    validate_topic_name,
};
use strandline_wire::batch::{Records, split_batches};
use uuid::Uuid;

use super::Recovery;
use super::error::RecoveryError;
use super::requests::ListedPoint;

/// An election may make the source unavailable in a fresh restore point.
const ATTEMPTS: usize = 3;

/// The command must fit into a frame of the quorum.
const MAX_ENTRIES: usize = 100_000;

/// The leaders have this long, and a second for each MiB of the tails.
const DOWNLOAD_SECONDS: u64 = 60;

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
    pub warnings: Vec<String>,
}

/// A topic in a restore point.
struct Source {
    point: RestorePoint,
    image: ClusterImage,
    topic: Arc<TopicImage>,
}

impl Source {
    fn tails(&self, topic: TopicId) -> impl Iterator<Item = &Tail> {
        self.point
            .tails
            .iter()
            .filter(move |(partition, _)| partition.topic_id == topic)
            .map(|(_, tail)| tail)
    }

    fn open_producers(&self) -> BTreeSet<i64> {
        self.tails(self.topic.id)
            .flat_map(|tail| &tail.open_producers)
            .copied()
            .collect()
    }

    /// The coordinators' topic, if it must decide transactions of this one.
    fn transactions(&self) -> Option<TopicId> {
        self.image
            .topic(TRANSACTIONS_TOPIC)
            .map(|topic| topic.id)
            .filter(|_| !self.open_producers().is_empty())
    }

    fn is_consistent(&self) -> bool {
        let needed = [Some(self.topic.id), self.transactions()];
        !self
            .point
            .unavailable
            .iter()
            .any(|partition| needed.contains(&Some(partition.topic_id)))
    }
}

impl Recovery {
    pub async fn clone_topic(&self, topic: &str, to: &str) -> Result<CloneReport, RecoveryError> {
        let image = self.check_names(topic, to).await?;
        image
            .topic(topic)
            .ok_or_else(|| RecoveryError::NotFound(format!("topic {topic} does not exist")))?;
        if is_opted_out(&image, topic) {
            return Err(RecoveryError::Invalid(format!(
                "topic {topic} has {POINT_TOPIC_KEY}=false"
            )));
        }
        for _ in 0..ATTEMPTS {
            let key = self.fresh_point(PointRequest::Incremental).await?;
            if let Some(source) = self
                .read_source(key, topic)
                .await?
                .filter(Source::is_consistent)
            {
                return self.create_clone(&source, to, Vec::new()).await;
            }
        }
        Err(RecoveryError::Unavailable(format!(
            "partitions of {topic}, or their transaction coordinators, are unavailable"
        )))
    }

    /// Clones the last deleted topic of this name, from the newest restore point that has all of it.
    pub async fn undelete_topic(
        &self,
        topic: &str,
        to: &str,
    ) -> Result<CloneReport, RecoveryError> {
        let image = self.check_names(topic, to).await?;
        let mut points: Vec<_> = image
            .recovery()
            .points()
            .filter(|point| point.is_finished())
            .copied()
            .collect();
        points.reverse();
        let (mut warnings, mut is_needed) = (Vec::new(), false);
        for point in points {
            is_needed |= point.precedes_deletion;
            if !is_needed {
                continue;
            }
            match self.read_source(PointKey::of(&point), topic).await {
                Ok(Some(source)) if image.topic_by_id(source.topic.id).is_none() => {
                    if source.is_consistent() {
                        return self.create_clone(&source, to, warnings).await;
                    }
                    warnings.push(format!(
                        "partitions were unavailable at restore point {}",
                        point.id
                    ));
                }
                Ok(_) => is_needed = false,
                Err(RecoveryError::Object(error)) if error.is_loss() => {
                    warnings.push(error.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        warnings.insert(
            0,
            format!(
                "no restore point has a deleted topic {topic}; they are kept for {POINT_RETENTION}"
            ),
        );
        Err(RecoveryError::NotFound(warnings.join("; ")))
    }

    async fn check_names(&self, topic: &str, to: &str) -> Result<Arc<ClusterImage>, RecoveryError> {
        self.check_enabled()?;
        for name in [topic, to] {
            validate_topic_name(name).map_err(|error| RecoveryError::Invalid(error.to_string()))?;
            if is_internal_topic(name) || name == METADATA_TOPIC {
                return Err(RecoveryError::Invalid(format!(
                    "{name} is an internal topic"
                )));
            }
        }
        let image = self.current_image().await?;
        if image.topic(to).is_some() {
            return Err(RecoveryError::Invalid(format!(
                "topic {to} already exists; give another name with --to"
            )));
        }
        Ok(image)
    }

    async fn read_source(
        &self,
        key: PointKey,
        topic: &str,
    ) -> Result<Option<Source>, RecoveryError> {
        let (_, point) = read_point(&self.tier.store, key).await?;
        let image = decode_image(&point.image)?;
        Ok(image.topic(topic).cloned().map(|topic| Source {
            point,
            image,
            topic,
        }))
    }

    async fn create_clone(
        &self,
        source: &Source,
        name: &str,
        mut warnings: Vec<String>,
    ) -> Result<CloneReport, RecoveryError> {
        let Source {
            point,
            image,
            topic,
        } = source;
        let mut configs = image.topic_configs(&topic.name).clone();
        configs.retain(|key, _| !key.ends_with("throttled.replicas"));
        let id = TopicId(Uuid::new_v4());
        let new = NewTopic {
            name: name.to_owned(),
            id,
            partitions: topic.partitions.len() as i32,
            replication_factor: topic.replication_factor().min(self.image().brokers.len()) as i16,
            assignments: BTreeMap::new(),
            configs,
        };
        let clone = clone_of(
            point,
            image,
            topic,
            new,
            &self.committed_producers(source).await?,
        );
        let entries = || {
            clone
                .partitions
                .iter()
                .flat_map(|partition| &partition.entries)
        };
        if entries().count() > MAX_ENTRIES {
            return Err(RecoveryError::Invalid(format!(
                "topic {} has more than {MAX_ENTRIES} remote segments outside manifest pages",
                topic.name
            )));
        }
        warnings.extend(is_opted_out(image, &topic.name).then(|| {
            format!("the topic had {POINT_TOPIC_KEY}=false, so only its remote segments are back")
        }));
        let report = CloneReport {
            topic: name.to_owned(),
            kafka_id: base64_id(id.0),
            restore_point: point.key.into(),
            end_offsets: source.tails(topic.id).map(|tail| tail.end_offset).collect(),
            shared_segments: entries().map(RemoteLogSegmentMetadata::segment_count).sum(),
            downloaded_bytes: source.tails(topic.id).map(Tail::bytes).sum(),
            warnings,
        };
        self.commit(RecoveryCommand::CreateClone(clone)).await?;
        tracing::info!(topic = name, source = %topic.name, restore_point = point.key.id, "created a topic from a restore point");
        let limit =
            Duration::from_secs(DOWNLOAD_SECONDS.saturating_add(report.downloaded_bytes >> 20));
        let is_done = |image: &ClusterImage| {
            image
                .pending_tails()
                .all(|(partition, _)| partition.topic_id != id)
        };
        self.wait_for(
            "the leaders of the new topic, which keep downloading; see their logs",
            limit,
            is_done,
        )
        .await?;
        Ok(report)
    }

    /// The producers whose open transactions had been decided as commits. A producer's last record
    /// decides, so the coordinators' tails are read from their ends.
    async fn committed_producers(&self, source: &Source) -> Result<BTreeSet<i64>, RecoveryError> {
        let (mut open, mut committed) = (source.open_producers(), BTreeSet::new());
        let tails = source
            .transactions()
            .into_iter()
            .flat_map(|topic| source.tails(topic));
        let mut runs: Vec<(usize, Run)> = tails
            .flat_map(|tail| tail.runs.iter().rev().copied().enumerate())
            .collect();
        runs.sort_by_key(|(depth, run)| (*depth, Reverse(run.bundle)));
        for (_, run) in runs {
            if open.is_empty() {
                break;
            }
            let states = last_states(&read_run(&self.tier.store, run).await?)
                .ok_or_else(|| ObjectError::Corrupt(run.bundle.object()))?;
            for (producer, state) in states {
                if open.remove(&producer) && state == TransactionState::PrepareCommit {
                    committed.insert(producer);
                }
            }
        }
        Ok(committed)
    }
}

/// By producer id. Skips the records that a coordinator skips.
fn last_states(batches: &[u8]) -> Option<BTreeMap<i64, TransactionState>> {
    let mut states = BTreeMap::new();
    for batch in split_batches(batches) {
        let (at, header) = batch.ok()?;
        let mut records = Records::new(header, batches.get(at..)?.get(..header.size())?).ok()?;
        while let Some(record) = records.next_record().ok()? {
            let decoded = record.key.as_ref().and_then(|key| {
                TransactionRecord::decode(key, record.value.as_ref(), &record.headers)
                    .ok()?
                    .metadata
            });
            states.extend(decoded.map(|metadata| (metadata.producer.id, metadata.state)));
        }
    }
    Some(states)
}
