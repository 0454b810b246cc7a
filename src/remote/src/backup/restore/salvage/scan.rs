//! Inspects all uploads of a bucket, and gathers them by topic. Writes nothing.

use std::collections::BTreeMap;

use futures::StreamExt;
use serde::Serialize;
use strandline_metadata::SegmentBundle;
use strandline_tiering::restore::{Inventory, SalvagedLog, SegmentHistory};
use strandline_tiering::store::RemoteStore;
use strandline_tiering::upload::CopyMemory;
use strandline_types::{
    LeaderEpoch, PartitionId, RemoteLogSegmentId, TimestampMs, TopicId, parse_bundle_key,
};
use uuid::Uuid;

use super::inspection::inspect;
use super::{NameSource, SalvageError};

const CONCURRENCY: usize = 32;
/// For the side objects that are being read.
const MEMORY_BYTES: u64 = 128 << 20;

#[derive(Default)]
pub struct Salvage {
    /// Each has at least one readable segment.
    pub topics: BTreeMap<TopicId, SalvagedTopic>,
    pub unusable: Vec<UnusableObject>,
    pub highest_leader_epoch: LeaderEpoch,
    pub newest_upload: u64,
    pub bundles: Vec<SegmentBundle>,
}

#[derive(Default)]
pub struct SalvagedTopic {
    /// Empty until [`super::choose_names`].
    pub name: String,
    pub name_source: NameSource,
    /// The name in the newest side object that has one.
    pub recorded_name: Option<String>,
    pub was_compacted: bool,
    /// The number and the time of that upload. Numbers exist from level 3 on, and need no clock.
    pub(super) named_at: (u64, TimestampMs),
    pub logs: BTreeMap<PartitionId, SalvagedLog>,
}

impl SalvagedTopic {
    /// A partition behind the last one with an object cannot be known.
    pub fn partition_count(&self) -> i32 {
        let last = self.logs.keys().next_back();
        last.map_or(0, |last| last.saturating_add(1))
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct UnusableObject {
    pub object: String,
    pub reason: String,
}

/// `progress` gets the number of inspected uploads, and that of all.
pub async fn scan(
    stores: &RemoteStore,
    inventory: &Inventory,
    progress: &dyn Fn(usize, usize),
) -> Result<Salvage, SalvageError> {
    let uploads = &inventory.uploads;
    let memory = &CopyMemory::new(MEMORY_BYTES);
    let inspections = futures::stream::iter(uploads)
        .map(|upload| async move { (upload, inspect(stores, upload, memory).await) });
    let mut inspections = inspections.buffered(CONCURRENCY).enumerate();
    let mut salvage = Salvage::default();
    let mut histories = BTreeMap::<_, SegmentHistory>::new();
    while let Some((done, (upload, found))) = inspections.next().await {
        progress(done, uploads.len());
        let found = found?;
        let key = upload.key;
        salvage.newest_upload = salvage.newest_upload.max(key.id.upload_number());
        for (kind, reason) in found.faults {
            let object = upload.object(kind).to_string();
            salvage.unusable.push(UnusableObject { object, reason });
        }
        let Some((segment, condition)) = found.segment else {
            continue;
        };
        salvage.highest_leader_epoch = salvage.highest_leader_epoch.max(key.leader_epoch);
        let topic = salvage.topics.entry(key.partition.topic_id).or_default();
        topic.was_compacted |= found.is_compacted;
        let at = (key.id.upload_number(), segment.event_timestamp_ms);
        if found.topic_name.is_some() && at >= topic.named_at {
            (topic.recorded_name, topic.named_at) = (found.topic_name, at);
        }
        let history = histories.entry(key.partition).or_default();
        history.add(segment, &found.lineage, condition);
    }
    salvage.bundles.clone_from(&inventory.bundles);
    for object in &inventory.corrupt {
        let number = parse_bundle_key(&object.key).map_or(0, RemoteLogSegmentId::upload_number);
        salvage.newest_upload = salvage.newest_upload.max(number);
        salvage.unusable.push(UnusableObject {
            object: object.to_string(),
            reason: "the index of the bundle is corrupt".into(),
        });
    }
    for (partition, mut history) in histories {
        let topic = salvage.topics.entry(partition.topic_id).or_default();
        if topic.was_compacted {
            history.note_compaction();
        }
        let log = history.finish(|| RemoteLogSegmentId(Uuid::new_v4()));
        topic.logs.insert(partition.partition, log);
    }
    salvage
        .topics
        .retain(|_, topic| topic.logs.values().any(|log| !log.entries.is_empty()));
    salvage.unusable.sort_by(|a, b| a.object.cmp(&b.object));
    Ok(salvage)
}
