//! Measures by how much Parquet shrinks a topic: from its table, or else by encoding samples.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use strandline_metadata::ClusterImage;
use strandline_table::{Effort, FileWriter, RowRules};
use strandline_tiering::cost::{FormatUsage, MeasuredUsage};
use strandline_types::{Offset, RemoteLogSegmentMetadata, TopicId, TopicIdPartition};
use tokio::time::{Instant, timeout_at};

use crate::{Recovery, RecoveryError, Tier};

/// Without a named topic, only so many of the largest are sampled.
const SAMPLED_TOPICS: usize = 10;
const SAMPLES: u64 = 16;
const SAMPLES_AT_ONCE: usize = 4;
const SAMPLE_BYTES: usize = 1 << 20;
/// A sample continues in the next segments, because a conversion merges small ones.
const READS_OF_A_SAMPLE: usize = 16;
const SAMPLES_TIMEOUT: Duration = Duration::from_secs(20);

/// Adds the topics that have a table.
pub(super) async fn add_tables(tier: &Tier, image: &ClusterImage, measured: &mut MeasuredUsage) {
    if image.table_topics().next().is_none() {
        return;
    }
    let statuses = tier.table_statuses(image, |_| true).await;
    for topic in image.table_topics() {
        let status = statuses.iter().find(|status| *status.topic == *topic.name);
        let table = status.and_then(|status| status.table.as_ref());
        if status.is_none_or(|status| status.error.is_some()) {
            let gap = format!("the table of {} was not read", topic.name);
            measured.usage.missing.push(gap);
        }
        let sizes = table.map_or_default(|table| (table.segment_bytes, table.file_bytes));
        let usage = FormatUsage::of_table(sizes.0, sizes.1);
        measured.formats.insert(topic.name.to_string(), usage);
    }
}

/// Adds samples of one topic, or of the largest topics without a table.
#[doc(hidden)]
pub async fn add_samples(recovery: &Recovery, measured: &mut MeasuredUsage, topic: Option<&str>) {
    let tier = &recovery.tier;
    let image = &recovery.node.quorum.image();
    let topics = measured.usage.topics.iter().filter(|usage| {
        topic.is_none_or(|topic| topic == usage.topic)
            && !measured.formats.contains_key(&usage.topic)
    });
    let mut topics: Vec<_> = topics
        .map(|usage| (usage.stored.remote_bytes(), &usage.topic))
        .collect();
    topics.sort_unstable_by(|a, b| b.cmp(a));
    let deadline = Instant::now() + SAMPLES_TIMEOUT;
    for (_, name) in topics.into_iter().take(SAMPLED_TOPICS) {
        let Some(id) = image.topic(name).map(|topic| topic.id) else {
            continue;
        };
        let sampled = timeout_at(deadline, sample(tier, image, id)).await;
        match sampled.unwrap_or(Err(RecoveryError::TimedOut("the samples"))) {
            Ok((0, _)) => {}
            Ok((segment_bytes, parquet_bytes)) => {
                let usage = FormatUsage::of_samples(segment_bytes, parquet_bytes);
                measured.formats.insert(name.clone(), usage);
            }
            Err(error) => {
                let gap = format!("{name} was not sampled: {error}");
                measured.usage.missing.push(gap);
            }
        }
    }
}

/// The bytes of the samples before and after their encoding.
async fn sample(
    tier: &Tier,
    image: &ClusterImage,
    topic: TopicId,
) -> Result<(u64, u64), RecoveryError> {
    let places = sampled_offsets(image, topic).into_iter();
    let samples: Vec<_> = places
        .map(|(partition, offset)| encode_sample(tier, image, partition, offset))
        .collect();
    futures::stream::iter(samples)
        .buffer_unordered(SAMPLES_AT_ONCE)
        .try_fold((0, 0), async |sum, one| Ok((sum.0 + one.0, sum.1 + one.1)))
        .await
}

/// Offsets at equal distances in the topic's remote bytes.
fn sampled_offsets(image: &ClusterImage, topic: TopicId) -> Vec<(TopicIdPartition, Offset)> {
    let entries = || {
        image
            .remote_states_of(topic)
            .flat_map(|(_, log)| log.readable())
    };
    let all_bytes: u64 = entries().map(RemoteLogSegmentMetadata::log_bytes).sum();
    let distance = (all_bytes / SAMPLES).max(SAMPLE_BYTES as u64);
    let mut offsets = Vec::new();
    let mut ahead = 0;
    for entry in entries() {
        let bytes = entry.log_bytes();
        while ahead < bytes {
            let count = entry.end_offset.saturating_sub(entry.base_offset);
            let within = (count as f64 * (ahead as f64 / bytes as f64)) as Offset;
            offsets.push((entry.partition, entry.base_offset.saturating_add(within)));
            ahead += distance;
        }
        ahead -= bytes;
    }
    offsets
}

async fn encode_sample(
    tier: &Tier,
    image: &ClusterImage,
    partition: TopicIdPartition,
    mut offset: Offset,
) -> Result<(u64, u64), RecoveryError> {
    let mut batches = Vec::new();
    for _ in 0..READS_OF_A_SAMPLE {
        let Some(wanted @ 1..) = SAMPLE_BYTES.checked_sub(batches.len()) else {
            break;
        };
        let Some(records) = tier.read(image, partition, &[], offset, wanted).await? else {
            break;
        };
        records
            .slices
            .iter()
            .for_each(|slice| batches.extend_from_slice(slice));
        offset = records.next_offset;
    }
    let mut writer = FileWriter::new(RowRules::default());
    writer.push(&batches);
    let mut parquet_bytes = 0;
    // A sample that expands a thousand times is cut short.
    for _ in 0..READS_OF_A_SAMPLE {
        let turn = tier.encoders.turn().await;
        let encoding = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let block = writer
                .next_block()
                .ok()
                .flatten()
                .or_else(|| writer.last_block());
            let bytes = block.and_then(|block| writer.encode(&block, Effort::Normal, None).ok());
            (writer, bytes)
        });
        let bytes;
        (writer, bytes) = encoding.await?;
        let Some(bytes) = bytes else {
            break;
        };
        parquet_bytes += bytes.len() as u64;
    }
    let (end, summary) = writer.finish();
    Ok((
        summary.facts.segment_bytes,
        parquet_bytes + end.len() as u64,
    ))
}
