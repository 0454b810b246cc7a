//! A topic in a restore point: whether a clone can use it, and how its open transactions end.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use strandline_coordinator::transaction::{TransactionRecord, TransactionState};
use strandline_metadata::{ClusterImage, TopicImage, decode_image};
use strandline_tiering::restore_point::{
    BundleCheck, ObjectError, PointKey, RestorePoint, Run, Tail, lost_runs, newest_objects, probe,
    read_point, read_run,
};
use strandline_tiering::store::RemoteStore;
use strandline_types::{TRANSACTIONS_TOPIC, TopicId, TopicIdPartition};
use strandline_wire::batch::{Records, split_batches};
use thiserror::Error;

use crate::backup::error::RecoveryError;
use crate::backup::restore::choices::first_of;

/// Bounds on the checks, so that a clone stays quick.
const MAX_VERIFIED_BYTES: u64 = 128 << 20;
const BUNDLES_AT_ONCE: usize = 2;
const MAX_PROBES: usize = 200;
const PROBES_AT_ONCE: usize = 32;

/// Each has the id of the restore point.
#[derive(Debug, Error)]
pub(crate) enum Defect {
    #[error(
        "partitions of the topic, or their transaction coordinators, were unavailable at restore point {0}"
    )]
    Unavailable(u64),
    #[error("restore point {0} lacks records of the topic: {1}")]
    LostBundle(u64, ObjectError),
}

pub(crate) struct Source {
    pub point: RestorePoint,
    pub image: ClusterImage,
    pub topic: Arc<TopicImage>,
    pub configs: BTreeMap<String, String>,
    /// The restore point began after the topic's deletion.
    pub is_deleted: bool,
}

impl Source {
    /// The newest topic of this name that `is_wanted`.
    pub async fn read(
        store: &RemoteStore,
        key: PointKey,
        name: &str,
        is_wanted: impl Fn(TopicId) -> bool,
    ) -> Result<Option<Self>, RecoveryError> {
        let (_, point) = read_point(store, key).await?;
        Self::of(point, name, is_wanted)
    }

    /// As [`Self::read`], from a restore point with its base.
    pub fn of(
        point: RestorePoint,
        name: &str,
        is_wanted: impl Fn(TopicId) -> bool,
    ) -> Result<Option<Self>, RecoveryError> {
        let image = decode_image(&point.image)?;
        let existing = image.topic(name).filter(|topic| is_wanted(topic.id));
        let existing = existing.map(|topic| (topic.clone(), image.topic_configs(name).clone()));
        let is_deleted = existing.is_none();
        let unsaved = image
            .unsaved_topics()
            .filter(|topic| topic.name == name && is_wanted(topic.id))
            .max_by_key(|topic| topic.number)
            .map(|topic| (Arc::new(topic.topic()), topic.configs.clone()));
        Ok(existing.or(unsaved).map(|(topic, configs)| Self {
            point,
            image,
            topic,
            configs,
            is_deleted,
        }))
    }

    /// Whether the restore point has only the topic's settings and remote segments.
    pub fn is_opted_out(&self) -> bool {
        match self.image.unsaved_topic(self.topic.id) {
            Some(unsaved) => unsaved.is_opted_out(),
            None => self.image.is_opted_out(&self.topic.name),
        }
    }

    /// The partitions that may have had further records before the topic's deletion.
    pub fn incomplete_partitions(&self) -> Vec<i32> {
        let mut all: Vec<_> = self.topic.partitions.keys().copied().collect();
        let topic_id = self.topic.id;
        all.retain(|&partition| {
            let id = TopicIdPartition {
                topic_id,
                partition,
            };
            !self.is_deleted || self.point.unavailable.contains(&id)
        });
        all
    }

    /// The incomplete partitions with their end offsets, for a message.
    pub fn incomplete_ranges(&self) -> String {
        let ends: Vec<_> = self
            .tails(self.topic.id)
            .map(|tail| tail.end_offset)
            .collect();
        first_of(self.incomplete_partitions().into_iter().map(|partition| {
            let end = ends.get(partition as usize).unwrap_or(&0);
            format!("{}-{partition} from offset {end}", self.topic.name)
        }))
    }

    pub fn tails(&self, topic: TopicId) -> impl Iterator<Item = &Tail> {
        let all = self.point.tails.iter();
        all.filter_map(move |(partition, tail)| (partition.topic_id == topic).then_some(tail))
    }

    pub fn open_producers(&self) -> BTreeSet<i64> {
        let tails = self.tails(self.topic.id);
        tails.flat_map(|tail| tail.open_producers.clone()).collect()
    }

    /// The coordinators' topic, if it must decide transactions of this one. After a deletion, the
    /// coordinators may be at a producer's next transaction.
    fn transactions(&self) -> Option<TopicId> {
        let topic = self.image.topic(TRANSACTIONS_TOPIC)?;
        (!self.is_deleted && !self.open_producers().is_empty()).then_some(topic.id)
    }

    fn is_consistent(&self) -> bool {
        let needed = [Some(self.topic.id), self.transactions()];
        let mut unavailable = self.point.unavailable.iter();
        self.is_deleted || !unavailable.any(|partition| needed.contains(&Some(partition.topic_id)))
    }

    pub async fn defect(&self, store: &RemoteStore) -> Result<Option<Defect>, ObjectError> {
        if !self.is_consistent() {
            return Ok(Some(Defect::Unavailable(self.point.key.id)));
        }
        let mut bundles = self.point.runs_by_bundle();
        bundles.retain(|_, runs| {
            runs.retain(|(partition, _)| partition.topic_id == self.topic.id);
            !runs.is_empty()
        });
        let sizes = bundles.keys().filter_map(|id| self.point.bundles.get(id));
        let check = BundleCheck::within(sizes.sum(), MAX_VERIFIED_BYTES);
        let checks = futures::stream::iter(bundles)
            .map(|(bundle, runs)| lost_runs(store, bundle, runs, check));
        let lost: Vec<_> = checks.buffered(BUNDLES_AT_ONCE).try_collect().await?;
        let first = lost.into_iter().flatten().next();
        Ok(first.map(|lost| Defect::LostBundle(self.point.key.id, lost.cause)))
    }

    /// A warning if one of the newest remote segments cannot be read.
    pub async fn faulty_segments(&self, store: &RemoteStore) -> Option<String> {
        let objects = newest_objects(&self.image, Some(self.topic.id), MAX_PROBES);
        let probes = futures::stream::iter(objects)
            .map(|(object, end)| async move { probe(store, &object, end).await })
            .buffered(PROBES_AT_ONCE);
        let error = probes.try_collect::<()>().await.err()?;
        Some(format!("{error}; run `strandline tier scrub --repair`"))
    }

    /// The producers whose open transactions had been decided as commits. A producer's last record
    /// decides, so the coordinators' tails are read from their ends.
    pub async fn committed_producers(
        &self,
        store: &RemoteStore,
    ) -> Result<BTreeSet<i64>, RecoveryError> {
        let mut open = self.open_producers();
        let mut committed = BTreeSet::new();
        let topics = self.transactions().into_iter();
        let mut runs: Vec<(usize, Run)> = topics
            .flat_map(|topic| self.tails(topic))
            .flat_map(|tail| tail.runs.iter().rev().copied().enumerate())
            .collect();
        runs.sort_by_key(|(depth, run)| (*depth, Reverse(run.bundle)));
        for (_, run) in runs {
            if open.is_empty() {
                break;
            }
            let states = last_states(&read_run(store, run).await?)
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

/// All topics of the image that have or had this name, the newest first.
pub(super) fn namesakes(image: &ClusterImage, name: &str) -> Vec<TopicId> {
    let mut unsaved: Vec<_> = image.unsaved_topics().collect();
    unsaved.retain(|topic| topic.name == name);
    unsaved.sort_by_key(|topic| Reverse(topic.number));
    let existing = image.topic(name).map(|topic| topic.id);
    existing
        .into_iter()
        .chain(unsaved.iter().map(|topic| topic.id))
        .collect()
}

/// By producer id. Skips the records that a coordinator skips.
fn last_states(batches: &[u8]) -> Option<BTreeMap<i64, TransactionState>> {
    let mut states = BTreeMap::new();
    for batch in split_batches(batches) {
        let (at, header) = batch.ok()?;
        let mut records = Records::new(header, batches.get(at..)?.get(..header.size())?).ok()?;
        while let Some(record) = records.next_record().ok()? {
            if let Some(key) = &record.key
                && let Ok(decoded) =
                    TransactionRecord::decode(key, record.value.as_ref(), &record.headers)
                && let Some(metadata) = decoded.metadata
            {
                states.insert(metadata.producer.id, metadata.state);
            }
        }
    }
    Some(states)
}
