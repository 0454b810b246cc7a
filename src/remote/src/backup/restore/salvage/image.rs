//! The topics of a salvaged cluster.

use std::collections::{BTreeMap, BTreeSet};

use strandline_metadata::config::{BrokerConfig, FORMAT_KEY, TABLE_JSON_KEY, TopicConfig};
use strandline_metadata::features::founding_levels;
use strandline_metadata::{
    ClusterImage, ConfigResource, MetadataRecord, TieringState, UnplacedTopic, UnplacedTopics,
};
use strandline_types::{
    RemoteFormat, RemoteLogSegmentId, RemoteLogSegmentMetadata, TopicIdPartition,
};

use super::scan::Salvage;

/// `unplaced` has no topics yet.
pub fn first_image(
    salvage: Salvage,
    mut unplaced: UnplacedTopics,
    config: &BrokerConfig,
) -> ClusterImage {
    let mut image = ClusterImage::default();
    founding_levels().for_each(|record| image.apply(record));
    image.apply(MetadataRecord::NewestUpload(salvage.newest_upload));
    let configs = topic_configs(config);
    for (id, topic) in salvage.topics {
        let entries = topic.logs.values().flat_map(|log| &log.entries);
        for (key, value) in configs.clone().into_iter().chain(format_configs(entries)) {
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
            replication_factor: None,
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
    // The other bundles stay as orphans, like all objects that the salvage does not use.
    let used: BTreeSet<_> = image
        .remote_logs()
        .flat_map(|(_, log)| log.segments())
        .filter_map(RemoteLogSegmentMetadata::bundle)
        .collect();
    let bundles = salvage.bundles.into_iter();
    for bundle in bundles.filter(|bundle| used.contains(&bundle.id)) {
        image.apply(MetadataRecord::Bundle(bundle));
    }
    image.apply(MetadataRecord::UnplacedTopics(Some(unplaced)));
    image
}

/// A topic with Parquet files keeps their format. A conversion back would multiply its size.
fn format_configs<'a>(
    entries: impl Iterator<Item = &'a RemoteLogSegmentMetadata>,
) -> Vec<(String, String)> {
    let ids = entries
        .map(|entry| entry.id)
        .filter(|id| id.format().is_parquet());
    let newest = ids.max_by_key(|id| id.upload_number());
    let configs: &[_] = match newest.map_or_default(RemoteLogSegmentId::format) {
        RemoteFormat::Segment => &[],
        RemoteFormat::Parquet => &[(FORMAT_KEY, "parquet")],
        RemoteFormat::ParquetWithJson => &[(FORMAT_KEY, "parquet"), (TABLE_JSON_KEY, "true")],
    };
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    configs.iter().map(owned).collect()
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
    let usual = TopicConfig::resolve(&BTreeMap::new(), config);
    let salvaged = TopicConfig::resolve(&configs, config);
    let mut keep = |key: &str, usual: i64| configs.insert(key.to_owned(), usual.to_string());
    if usual.local_retention_ms != salvaged.local_retention_ms {
        keep("local.retention.ms", usual.local_retention_ms);
    }
    if usual.local_retention_bytes != salvaged.local_retention_bytes {
        keep("local.retention.bytes", usual.local_retention_bytes);
    }
    configs
}
