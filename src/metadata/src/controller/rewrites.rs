//! Replaces readable segments by a compacted or merged one with the same offsets, in one decision.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use strandline_types::{
    BrokerId, Contents, Offset, RemoteLogSegmentId, RemoteLogSegmentMetadata, TopicIdPartition,
};

use super::Refusal;
use super::remote::check_lineage;
use super::remote_pages::without_segments;
use super::shared_objects::Names;
use super::tiering::{is_started, not_started, state_of};
use crate::{
    ClusterImage, CompactionFence, CompactionState, MetadataRecord, RemoteLogImage, SegmentBundle,
    TieringState,
};

/// The `broker_id` of a Parquet file that no leader has announced: a scrub has written it, or it was
/// found in the bucket.
#[doc(hidden)]
pub const UNKNOWN_UPLOADER: BrokerId = BrokerId(-1);

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Replacement {
    #[n(0)]
    pub inputs: Vec<RemoteLogSegmentId>,
    #[n(1)]
    pub output: RemoteLogSegmentMetadata,
    /// `None` for a merge, which keeps every record.
    #[n(2)]
    pub fence: Option<CompactionFence>,
}

impl Replacement {
    pub fn of(inputs: &[RemoteLogSegmentMetadata], output: RemoteLogSegmentMetadata) -> Self {
        Self {
            inputs: inputs.iter().map(|input| input.id).collect(),
            output,
            fence: None,
        }
    }
}

fn changed(partition: TopicIdPartition) -> Refusal {
    Refusal::Fenced(format!(
        "the remote segments or the settings of {partition} have changed during a rewrite"
    ))
}

fn check_fence(
    image: &ClusterImage,
    partition: TopicIdPartition,
    fence: &CompactionFence,
) -> Result<(), Refusal> {
    (image.compaction_fence(partition) == *fence)
        .then_some(())
        .ok_or_else(|| changed(partition))
}

pub(super) fn replace(
    image: &ClusterImage,
    log: &RemoteLogImage,
    Replacement {
        inputs,
        output,
        fence,
    }: Replacement,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let (partition, mut expected) = (output.partition, BTreeSet::from_iter(inputs));
    // The leader would abandon an announcement that is not its own.
    let is_repair = output.broker_id == UNKNOWN_UPLOADER
        && output.id.format().is_parquet()
        && log.find(output.id).is_none()
        && image.is_tiered(partition.topic_id);
    if !(is_repair || is_started(log, output.id)) || !output.is_readable() {
        return Err(not_started(output.id));
    }
    if !is_repair {
        image
            .check_remote_segment(&output)
            .map_err(Refusal::Fenced)?;
    }
    let (mut names, mut end_offset, mut bundles) =
        (Names::new(image), output.base_offset, BTreeSet::new());
    names.add(&output)?;
    for input in log.readable().filter(|entry| expected.remove(&entry.id)) {
        if !matches!(input.contents, Contents::Segment { .. })
            || !(output.base_offset..=end_offset).contains(&input.base_offset)
        {
            return Err(changed(partition));
        }
        check_lineage(input, &output)?;
        end_offset = end_offset.max(input.end_offset);
        bundles.extend(input.bundle());
        names.delete(input, input.event_timestamp_ms);
    }
    if !expected.is_empty() || end_offset != output.end_offset {
        return Err(changed(partition));
    }
    if let Some(fence) = fence {
        check_fence(image, partition, &fence)?;
        for bundle in bundles.into_iter().filter_map(|id| image.bundle(id)) {
            names.push(MetadataRecord::Bundle(SegmentBundle {
                has_compacted_records: true,
                ..bundle.clone()
            }));
        }
    }
    names.push(MetadataRecord::RemoteSegment(output));
    Ok(names.into_records())
}

/// Gives the segments of a page readable entries of their own. Releases those behind a truncation, and the page's object.
pub(super) fn expand_page(
    image: &ClusterImage,
    log: &RemoteLogImage,
    page: &RemoteLogSegmentMetadata,
    segments: Vec<RemoteLogSegmentMetadata>,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let (mut names, mut end_offset) = (Names::new(image), page.base_offset);
    for mut segment in segments {
        if segment.partition != page.partition
            || !segment.is_readable()
            || !(page.base_offset..=end_offset).contains(&segment.base_offset)
        {
            return Err(changed(page.partition));
        }
        end_offset = end_offset.max(segment.end_offset);
        if segment.base_offset >= page.end_offset {
            names.delete(&segment, page.event_timestamp_ms);
        } else {
            segment.end_offset = segment.end_offset.min(page.end_offset);
            segment
                .segment_leader_epochs
                .retain(|epoch| epoch.start_offset < page.end_offset);
            names.push(MetadataRecord::RemoteSegment(segment));
        }
    }
    if log.find(page.id) != Some(page)
        || !page.is_readable()
        || page.page().is_none()
        || end_offset < page.end_offset
    {
        return Err(changed(page.partition));
    }
    names.push(without_segments(page, page.event_timestamp_ms));
    Ok(names.into_records())
}

pub(super) fn finish_round(
    image: &ClusterImage,
    partition: TopicIdPartition,
    fence: &CompactionFence,
    state: CompactionState,
) -> Result<Vec<MetadataRecord>, Refusal> {
    check_fence(image, partition, fence)?;
    let version = image.compaction(partition).version.wrapping_add(1);
    Ok(vec![record_of(
        image,
        partition,
        CompactionState { version, ..state },
    )])
}

/// The record that makes compaction read again from `offset` on, if the remote log has reached beyond.
pub(super) fn dirty_from(
    image: &ClusterImage,
    partition: TopicIdPartition,
    offset: Offset,
) -> Option<MetadataRecord> {
    let state = image.compaction(partition);
    (offset < state.cleaned_offset
        || offset <= image.remote_log(partition)?.highest_remote_offset())
    .then(|| record_of(image, partition, state.dirty_from(offset)))
}

fn record_of(
    image: &ClusterImage,
    partition: TopicIdPartition,
    state: CompactionState,
) -> MetadataRecord {
    MetadataRecord::Tiering {
        partition,
        state: TieringState {
            compaction: Some(state),
            ..state_of(image, partition).unwrap_or_default()
        },
    }
}
