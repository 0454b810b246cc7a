//! The first metadata of a salvaged cluster.
//!
//! Clients and the old cluster hold numbers that the bucket never saw. So each restore begins new
//! ranges of leader epochs, producer ids and upload numbers.

use std::collections::BTreeMap;

use strandline_metadata::config::{BrokerConfig, TopicConfig};
use strandline_metadata::controller::remote_store_key;
use strandline_metadata::features::founding_levels;
use strandline_metadata::{
    ClusterImage, ConfigResource, MetadataRecord, TieringState, UnplacedTopic, UnplacedTopics,
};
use strandline_tiering::restore::RestoreClaim;
use strandline_types::{LeaderEpoch, PrefixHistory, TopicIdPartition};

use super::Salvage;

const EPOCHS_PER_RESTORE: u32 = 1 << 20;
const PRODUCER_IDS_PER_RESTORE: i64 = 1 << 40;
const UPLOADS_PER_RESTORE: u64 = 1 << 32;

/// The number of the restore whose range has this epoch. The claims may be missing in a copy of the bucket.
pub fn restores_before(epoch: LeaderEpoch) -> u32 {
    epoch.0.unsigned_abs() / EPOCHS_PER_RESTORE
}

/// `None` if no range is left.
pub fn first_leader_epoch(claim: &RestoreClaim) -> Option<LeaderEpoch> {
    claim
        .number
        .checked_mul(EPOCHS_PER_RESTORE)?
        .try_into()
        .ok()
        .map(LeaderEpoch)
}

/// `unplaced` has no topics yet.
pub fn first_image(
    salvage: Salvage,
    claim: &RestoreClaim,
    mut unplaced: UnplacedTopics,
    config: &BrokerConfig,
) -> ClusterImage {
    let mut image = ClusterImage::default();
    image.apply(MetadataRecord::ClusterId(claim.cluster_id.clone()));
    founding_levels().for_each(|record| image.apply(record));
    image.apply(MetadataRecord::NextProducerId(
        PRODUCER_IDS_PER_RESTORE.saturating_mul(claim.number.into()),
    ));
    image.apply(MetadataRecord::NewestUpload(
        salvage.newest_upload.saturating_add(UPLOADS_PER_RESTORE),
    ));
    for handover in &claim.stores {
        image.apply(MetadataRecord::Config {
            resource: ConfigResource::Broker(None),
            key: remote_store_key(handover.store.as_deref()),
            value: Some(handover.store_id.to_string()),
        });
        let history = PrefixHistory {
            current: handover.generation(),
            previous: handover.generation(),
            is_disputed: false,
        };
        image.apply(MetadataRecord::PrefixHistory {
            store: handover.store.clone(),
            history,
        });
    }
    let configs = topic_configs(config);
    for (id, topic) in salvage.topics {
        for (key, value) in configs.clone() {
            image.apply(MetadataRecord::Config {
                resource: ConfigResource::Topic(topic.name.clone()),
                key,
                value: Some(value),
            });
        }
        unplaced.topics.push(UnplacedTopic {
            id,
            partitions: topic.partition_count(),
            name: topic.name,
        });
        for (partition, log) in topic.logs {
            image.apply(MetadataRecord::Tiering {
                partition: TopicIdPartition {
                    topic_id: id,
                    partition,
                },
                state: TieringState {
                    log_start_offset: log.offsets.start,
                    ..TieringState::default()
                },
            });
            log.entries
                .into_iter()
                .for_each(|entry| image.apply(MetadataRecord::RemoteSegment(entry)));
        }
    }
    image.apply(MetadataRecord::UnplacedTopics(Some(unplaced)));
    image
}

/// The bucket does not have a topic's settings, and the broker's defaults could delete years of
/// records. So a salvaged topic deletes nothing until an operator sets its retention.
fn topic_configs(config: &BrokerConfig) -> BTreeMap<String, String> {
    let fixed = [
        ("remote.storage.enable", "true"),
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
    ];
    let mut configs = BTreeMap::from(fixed.map(|(key, value)| (key.to_owned(), value.to_owned())));
    // A local retention that follows the total one would fill the disks.
    let (usual, salvaged) = (
        TopicConfig::resolve(&BTreeMap::new(), config),
        TopicConfig::resolve(&configs, config),
    );
    for (key, usual, salvaged) in [
        (
            "local.retention.ms",
            usual.local_retention_ms,
            salvaged.local_retention_ms,
        ),
        (
            "local.retention.bytes",
            usual.local_retention_bytes,
            salvaged.local_retention_bytes,
        ),
    ] {
        if usual != salvaged {
            configs.insert(key.to_owned(), usual.to_string());
        }
    }
    configs
}
