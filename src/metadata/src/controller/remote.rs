//! The life of remote segments: who may move them to which state, and how a leader ends another history.

use minicbor::{Decode, Encode};
use strandline_types::{
    BrokerId, Contents, EpochStart, LeaderEpoch, Offset, RemoteLogSegmentId,
    RemoteLogSegmentMetadata, RemoteLogSegmentState, TimestampMs, TopicIdPartition,
};

use super::Refusal;
use super::shared_objects::Names;
use crate::features::{LEVEL_3, STRANDLINE_VERSION};
use crate::image::{ClusterImage, RemoteLogImage};
use crate::record::MetadataRecord;

/// Moves a remote segment to its next state, for the leader that asks.
///
/// A copy must come from the partition's current leader epoch, bring something that the readable copies lack, and leave no
/// gap behind them when it finishes: a stale leader, or one that has not yet seen the last copy, is refused. Offsets of copies
/// may overlap, because segments of two leaders need not end at the same offsets.
pub(super) fn update_remote_segment(
    image: &ClusterImage,
    segment: RemoteLogSegmentMetadata,
) -> Result<Vec<MetadataRecord>, Refusal> {
    use RemoteLogSegmentState::{
        CopySegmentFinished, CopySegmentStarted, DeleteSegmentFinished, DeleteSegmentStarted,
    };
    image
        .check_remote_segment(&segment)
        .map_err(Refusal::Fenced)?;
    let log = image.remote_log(segment.partition);
    let known = log.and_then(|log| log.find(segment.id));
    let is_page = segment.page().is_some() || known.is_some_and(|known| known.page().is_some());
    let mut names = Names::new(image);
    match segment.state {
        CopySegmentStarted | CopySegmentFinished if is_page => {
            return Err(Refusal::InvalidRequest(format!("{} is a page", segment.id)));
        }
        CopySegmentStarted | CopySegmentFinished => {
            check_copier(image, &segment)?;
            let finishes = known.is_some_and(|known| known.state == CopySegmentStarted);
            if finishes && segment.state == CopySegmentFinished {
                names.add(&segment)?;
            }
            names.push(MetadataRecord::RemoteSegment(segment));
        }
        // The entry here counts, not the sender's: it may have been made unreadable before.
        DeleteSegmentStarted => {
            if let Some(known) = known.filter(|known| known.state != DeleteSegmentStarted) {
                names.delete(known, segment.event_timestamp_ms);
            }
        }
        DeleteSegmentFinished if is_page => {
            return Err(Refusal::Fenced(format!(
                "page {} still names segments",
                segment.id
            )));
        }
        DeleteSegmentFinished => names.push(MetadataRecord::RemoveRemoteSegment {
            partition: segment.partition,
            id: segment.id,
        }),
    }
    Ok(names.into_records())
}

pub(super) fn forget_segments(
    image: &ClusterImage,
    entries: Vec<(TopicIdPartition, Offset, RemoteLogSegmentId)>,
) -> Vec<MetadataRecord> {
    entries
        .into_iter()
        .filter_map(|(partition, base_offset, id)| {
            let known = image.remote_log(partition)?.get(base_offset, id)?;
            (known.state == RemoteLogSegmentState::DeleteSegmentStarted && known.page().is_none())
                .then_some(MetadataRecord::RemoveRemoteSegment { partition, id })
        })
        .collect()
}

/// Abandons an unfinished copy; its objects are deleted next.
pub(super) fn abandon_copy(
    image: &ClusterImage,
    partition: TopicIdPartition,
    id: RemoteLogSegmentId,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let log = image.remote_log(partition);
    let Some(known) = log.and_then(|log| log.find(id)) else {
        return Ok(Vec::new());
    };
    match known.state {
        RemoteLogSegmentState::CopySegmentFinished => Err(Refusal::Fenced(format!(
            "the copy {id} of {partition} has finished"
        ))),
        RemoteLogSegmentState::CopySegmentStarted => {
            let mut names = Names::new(image);
            names.delete(known, known.event_timestamp_ms);
            Ok(names.into_records())
        }
        _ => Ok(Vec::new()),
    }
}

/// The records of the unclean elections among `records`, for partitions with remote segments. Below level 3 only
/// `leader_recovering` tells of such an election.
pub(super) fn unclean_elections(
    image: &ClusterImage,
    records: &[MetadataRecord],
) -> Vec<MetadataRecord> {
    if image.feature_level(STRANDLINE_VERSION) < LEVEL_3 {
        return Vec::new();
    }
    let election = |record: &MetadataRecord| {
        let MetadataRecord::Partition {
            topic_id,
            partition,
            state,
        } = record
        else {
            return None;
        };
        let partition = TopicIdPartition {
            topic_id: *topic_id,
            partition: *partition,
        };
        image.remote_log(partition)?;
        let is_elected = state.leader.is_some()
            && state.leader_epoch != image.partition(partition)?.leader_epoch;
        (is_elected && state.leader_recovering).then_some(MetadataRecord::UncleanElection {
            partition,
            leader_epoch: state.leader_epoch,
        })
    };
    records.iter().filter_map(election).collect()
}

/// A leader's log and its cold tier hold different records from an offset on; the leader's records win.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RemoteLogCut {
    #[n(0)]
    pub partition: TopicIdPartition,
    /// The leader that asks, and the epoch in which it leads.
    #[n(1)]
    pub broker_id: BrokerId,
    #[n(2)]
    pub leader_epoch: LeaderEpoch,
    /// The first offset that the cold tier must not answer for any more.
    #[n(3)]
    pub from: Offset,
    /// Where the leader's log continues. If this is not `from`, nobody has the records in between.
    #[n(4)]
    pub resumes_at: Offset,
    /// Names the gap, if there is one.
    #[n(5)]
    pub gap: RemoteLogSegmentId,
    /// The leader's lineage of the gap: followers that begin behind it must have the same.
    #[n(6)]
    pub gap_leader_epochs: Vec<EpochStart>,
    #[n(7)]
    pub event_timestamp_ms: TimestampMs,
}

/// Makes remote segments unreadable from `cut.from` on. A segment that begins below keeps its records below. A gap
/// becomes a segment without bytes, so that the tier still ends where its last segment does.
///
/// A leader can invalidate a segment only after an unclean election: without one, the remote segments hold committed records.
pub(super) fn cut_remote_log(
    image: &ClusterImage,
    cut: &RemoteLogCut,
) -> Result<Vec<MetadataRecord>, Refusal> {
    check_leader(image, cut.partition, cut.broker_id, cut.leader_epoch)?;
    let mut names = Names::new(image);
    let log = image.remote_log(cut.partition);
    let mut beyond = log.iter().flat_map(|log| log.readable());
    let follows_unclean_election = log.is_some_and(|log| log.unclean_election().is_some())
        || image
            .partition(cut.partition)
            .is_some_and(|state| state.leader_recovering);
    if !follows_unclean_election && beyond.any(|s| s.end_offset > cut.from) {
        return Err(Refusal::InvalidRequest(format!(
            "the remote segments of {} from offset {} on stay: no unclean election has invalidated them",
            cut.partition, cut.from
        )));
    }
    if let Some(log) = log {
        end_segments(&mut names, log, cut.from, cut.event_timestamp_ms);
    }
    if cut.resumes_at > cut.from {
        names.push(MetadataRecord::RemoteSegment(RemoteLogSegmentMetadata {
            id: cut.gap,
            partition: cut.partition,
            base_offset: cut.from,
            end_offset: cut.resumes_at,
            max_timestamp_ms: -1,
            broker_id: cut.broker_id,
            leader_epoch: cut.leader_epoch,
            event_timestamp_ms: cut.event_timestamp_ms,
            segment_leader_epochs: cut.gap_leader_epochs.clone(),
            state: RemoteLogSegmentState::CopySegmentFinished,
            contents: Contents::Gap,
        }));
    }
    Ok(names.into_records())
}

/// Makes the readable segments end at or below `offset`.
pub(super) fn end_segments(
    names: &mut Names<'_>,
    log: &RemoteLogImage,
    offset: Offset,
    event_timestamp_ms: TimestampMs,
) {
    for segment in log.readable().filter(|s| s.end_offset > offset) {
        if segment.base_offset >= offset {
            names.delete(segment, event_timestamp_ms);
            continue;
        }
        let mut next = segment.clone();
        next.event_timestamp_ms = event_timestamp_ms;
        next.end_offset = offset;
        let epochs = &mut next.segment_leader_epochs;
        epochs.retain(|entry| entry.start_offset < offset);
        names.push(MetadataRecord::RemoteSegment(next));
    }
}

/// Whether the sender is the leader that the metadata name.
pub(super) fn check_leader(
    image: &ClusterImage,
    tp: TopicIdPartition,
    broker_id: BrokerId,
    leader_epoch: LeaderEpoch,
) -> Result<(), Refusal> {
    let Some(partition) = image.partition(tp) else {
        return Err(Refusal::Fenced(format!("partition {tp} does not exist")));
    };
    if partition.leader != Some(broker_id) || partition.leader_epoch != leader_epoch {
        return Err(Refusal::Fenced(format!(
            "broker {broker_id} in epoch {leader_epoch} does not lead {tp} (leader {}, epoch {})",
            partition.leader.map_or(-1, |leader| leader.0),
            partition.leader_epoch
        )));
    }
    Ok(())
}

/// A copy must have the same history as the readable segments that it overlaps, and no older epoch than the one in
/// which they end.
pub(super) fn check_lineage(
    readable: &RemoteLogSegmentMetadata,
    copy: &RemoteLogSegmentMetadata,
) -> Result<(), Refusal> {
    let (known, new) = (&readable.segment_leader_epochs, &copy.segment_leader_epochs);
    let from = readable.base_offset.max(copy.base_offset);
    let end = readable.end_offset.min(copy.end_offset);
    let differs = EpochStart::first_difference(known, new, from, end);
    let last = EpochStart::epoch_at(known, readable.last_offset());
    let next = EpochStart::epoch_at(new, copy.last_offset());
    let goes_back = copy.end_offset >= readable.end_offset
        && matches!((last, next), (Some(last), Some(next)) if next < last);
    if differs.is_none() && !goes_back {
        return Ok(());
    }
    Err(Refusal::Fenced(format!(
        "the leader epochs of offsets {} to {} of {} are not those of remote segment {}",
        copy.base_offset,
        copy.last_offset(),
        copy.partition,
        readable.id
    )))
}

fn check_copier(image: &ClusterImage, segment: &RemoteLogSegmentMetadata) -> Result<(), Refusal> {
    let fenced = |text: String| Err(Refusal::Fenced(text));
    let tp = segment.partition;
    check_leader(image, tp, segment.broker_id, segment.leader_epoch)?;
    let log = image.remote_log(tp);
    for readable in log.iter().flat_map(|log| log.readable()) {
        check_lineage(readable, segment)?;
    }
    let highest = log.map_or(-1, |log| log.highest_remote_offset());
    if segment.last_offset() <= highest {
        return fenced(format!(
            "offsets up to {} of {tp} are in remote storage already (up to {highest})",
            segment.last_offset()
        ));
    }
    // Copies overlap, so one may start before the one in front of it has finished. None may finish before.
    let finishes = segment.state == RemoteLogSegmentState::CopySegmentFinished;
    if finishes && highest >= 0 && segment.base_offset > highest + 1 {
        return fenced(format!(
            "offsets {} to {} of {tp} would be missing in remote storage",
            highest + 1,
            segment.base_offset - 1
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
