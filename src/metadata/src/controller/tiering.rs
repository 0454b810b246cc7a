//! The decisions of tiered storage at `strandline.version` 3. Every request of a leader carries its leader epoch and the
//! partition's tiering epoch. A readable segment is released only below the committed log start offset, by disabling
//! tiering, by the truncation after an unclean election or in a mirror's repair, or together with its replacement.

use minicbor::{Decode, Encode};
use strandline_types::{
    BrokerId, LeaderEpoch, Offset, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    RemoteLogSegmentState, TimestampMs, TopicIdPartition,
};

use super::remote::{RemoteLogCut, abandon_copy, check_leader, check_lineage, cut_remote_log};
use super::remote_pages::{NewPage, TakenFromPage, add_page, take_from_page};
use super::rewrites::{Replacement, dirty_from, expand_page, finish_round, replace};
use super::shared_objects::{Names, is_unshared};
use super::{Command, Refusal};
use crate::features::{LEVEL_3, STRANDLINE_VERSION};
use crate::image::{ClusterImage, RemoteLogImage, TieringState, TopicImage};
use crate::record::MetadataRecord;
use crate::{CompactionFence, CompactionState};

/// Below level 3 each released entry takes a record, and one decision holds no more than this. Leaders release the rest.
const MAX_RELEASE_RECORDS: usize = 20_000;

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct TierRequest {
    #[n(0)]
    pub partition: TopicIdPartition,
    #[n(1)]
    pub broker_id: BrokerId,
    #[n(2)]
    pub leader_epoch: LeaderEpoch,
    #[n(3)]
    pub tiering_epoch: i32,
    #[n(4)]
    pub action: TierAction,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum TierAction {
    /// Announces the objects of a segment before they are written.
    #[n(0)]
    StartUpload(#[n(0)] RemoteLogSegmentMetadata),
    #[n(1)]
    FinishUpload(#[n(0)] RemoteLogSegmentMetadata),
    /// Releases an upload that has not finished.
    #[n(2)]
    AbandonUpload(#[n(0)] RemoteLogSegmentId),
    /// Announces the object of a manifest page, as an entry with that one extent.
    #[n(3)]
    StartPage(#[n(0)] RemoteLogSegmentMetadata),
    #[n(4)]
    FinishPage(#[n(0)] NewPage),
    #[n(5)]
    AdvanceLogStart(#[n(0)] Offset),
    /// Releases the entries that end at or below an offset; all of them if the topic is not tiered.
    #[n(6)]
    Release {
        #[n(0)]
        below: Offset,
        #[n(1)]
        event_timestamp_ms: TimestampMs,
    },
    #[n(7)]
    ReleaseFromPage(#[n(0)] TakenFromPage),
    #[n(8)]
    Truncate(#[n(0)] RemoteLogCut),
    /// Announces the objects of a segment that is to replace others.
    #[n(9)]
    StartRewrite(#[n(0)] RemoteLogSegmentMetadata),
    #[n(10)]
    Replace(#[n(0)] Replacement),
    /// A page's entry, and all segments that it has not given out.
    #[n(11)]
    ExpandPage(
        #[n(0)] RemoteLogSegmentMetadata,
        #[n(1)] Vec<RemoteLogSegmentMetadata>,
    ),
    #[n(12)]
    FinishCompaction(#[n(0)] CompactionFence, #[n(1)] CompactionState),
}

pub fn tiering_epoch(image: &ClusterImage, partition: TopicIdPartition) -> i32 {
    state_of(image, partition).unwrap_or_default().epoch
}

/// Whether a broker still leads a tiered partition, in this leader epoch and this tiering epoch.
pub fn leads_tier(
    image: &ClusterImage,
    partition: TopicIdPartition,
    (broker_id, leader_epoch): (BrokerId, LeaderEpoch),
    epoch: i32,
) -> bool {
    check_leader(image, partition, broker_id, leader_epoch).is_ok()
        && image.is_tiered(partition.topic_id)
        && tiering_epoch(image, partition) == epoch
}

impl TierRequest {
    /// `image` is the one on which the leader has decided.
    pub fn new(
        image: &ClusterImage,
        partition: TopicIdPartition,
        (broker_id, leader_epoch): (BrokerId, LeaderEpoch),
        action: TierAction,
    ) -> Self {
        Self {
            partition,
            broker_id,
            leader_epoch,
            tiering_epoch: tiering_epoch(image, partition),
            action,
        }
    }
}

impl From<TierRequest> for Command {
    fn from(request: TierRequest) -> Self {
        Self::Tier(Box::new(request))
    }
}

fn is_fenced(image: &ClusterImage) -> bool {
    image.feature_level(STRANDLINE_VERSION) >= LEVEL_3
}

pub(super) fn state_of(image: &ClusterImage, partition: TopicIdPartition) -> Option<TieringState> {
    image.remote_state(partition)?.tiering()
}

/// The command for a leader's action at the finalised level; `None` where that level has no record of the action. Below
/// level 3 the controller may be an older release, and a command releases one entry.
pub fn tier_command(
    image: &ClusterImage,
    partition: TopicIdPartition,
    (broker_id, leader_epoch): (BrokerId, LeaderEpoch),
    action: TierAction,
) -> Option<Command> {
    if is_fenced(image) {
        return Some(TierRequest::new(image, partition, (broker_id, leader_epoch), action).into());
    }
    Some(match action {
        TierAction::StartUpload(entry) | TierAction::FinishUpload(entry) => {
            Command::UpdateRemoteSegment(entry)
        }
        TierAction::AbandonUpload(id) => Command::AbandonCopy { partition, id },
        TierAction::StartPage(_)
        | TierAction::StartRewrite(_)
        | TierAction::Replace(_)
        | TierAction::ExpandPage(..)
        | TierAction::FinishCompaction(..)
        | TierAction::AdvanceLogStart(_) => return None,
        TierAction::FinishPage(new) => Command::AddPage(new),
        TierAction::Release {
            below,
            event_timestamp_ms,
        } => {
            let mut readable = image.remote_log(partition)?.readable();
            let entry = if image.is_tiered(partition.topic_id) {
                // By end offset: where segments overlap, any other order would leave a hole between those that remain.
                let expired = readable.filter(|entry| entry.end_offset <= below);
                expired.min_by_key(|entry| entry.end_offset)?
            } else {
                // Newest first: a leader of an older release raises its log start to the oldest segment that is left.
                readable.next_back()?
            };
            Command::UpdateRemoteSegment(RemoteLogSegmentMetadata {
                state: RemoteLogSegmentState::DeleteSegmentStarted,
                event_timestamp_ms,
                ..entry.clone()
            })
        }
        TierAction::ReleaseFromPage(taken) => Command::TakeFromPage(taken),
        TierAction::Truncate(cut) => Command::CutRemoteLog(cut),
    })
}

/// Refuses the commands of lower levels, which carry no tiering epoch, for a partition that has one.
pub(super) fn refuse_unfenced(image: &ClusterImage, command: &Command) -> Result<(), Refusal> {
    let partition = match command {
        Command::UpdateRemoteSegment(entry)
            if entry.state != RemoteLogSegmentState::DeleteSegmentFinished =>
        {
            entry.partition
        }
        Command::AddPage(new) => new.page.partition,
        Command::TakeFromPage(taken) => taken.partition,
        Command::CutRemoteLog(cut) => cut.partition,
        _ => return Ok(()),
    };
    match state_of(image, partition) {
        Some(_) => Err(Refusal::Fenced(format!(
            "the request for {partition} carries no tiering epoch"
        ))),
        None => Ok(()),
    }
}

pub(super) fn decide(
    image: &ClusterImage,
    request: TierRequest,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let partition = request.partition;
    check_leader(image, partition, request.broker_id, request.leader_epoch)?;
    let log = image.remote_state(partition).cloned().unwrap_or_default();
    let state = log.tiering().unwrap_or_default();
    if state.epoch != request.tiering_epoch {
        return Err(Refusal::Fenced(format!(
            "the tiering epoch of {partition} is {}, not {}",
            state.epoch, request.tiering_epoch
        )));
    }
    let is_tiered = image.is_tiered(partition.topic_id);
    match request.action {
        TierAction::StartUpload(entry)
        | TierAction::StartRewrite(entry)
        | TierAction::StartPage(entry)
            if !is_tiered =>
        {
            Err(Refusal::Fenced(format!(
                "tiering of {} is disabled",
                entry.partition
            )))
        }
        TierAction::StartUpload(entry) => {
            check_upload(image, &log, &entry)?;
            start(&log, entry)
        }
        TierAction::StartRewrite(entry) | TierAction::StartPage(entry) => start(&log, entry),
        TierAction::Replace(replacement) => replace(image, &log, replacement),
        TierAction::ExpandPage(page, segments) => expand_page(image, &log, &page, segments),
        TierAction::FinishCompaction(fence, state) => finish_round(image, partition, &fence, state),
        TierAction::FinishUpload(entry) => finish(image, &log, entry),
        TierAction::AbandonUpload(id) if is_started(&log, id) => abandon_copy(image, partition, id),
        TierAction::FinishPage(new) if is_started(&log, new.page.id) => add_page(image, &new),
        TierAction::FinishPage(new) => Err(not_started(new.page.id)),
        TierAction::AdvanceLogStart(offset) if offset > state.log_start_offset => {
            let state = TieringState {
                log_start_offset: offset,
                ..state
            };
            Ok(vec![MetadataRecord::Tiering { partition, state }])
        }
        TierAction::AbandonUpload(_) | TierAction::AdvanceLogStart(_) => Ok(Vec::new()),
        TierAction::Release { .. } if !is_tiered => {
            let mut names = Names::new(image);
            disable(image, partition, &log, &mut names);
            Ok(names.into_records())
        }
        TierAction::Release {
            below,
            event_timestamp_ms,
        } => {
            check_expired(partition, state, below)?;
            let mut names = Names::new(image);
            for entry in log.readable().filter(|entry| entry.end_offset <= below) {
                names.delete(entry, event_timestamp_ms);
            }
            Ok(names.into_records())
        }
        TierAction::ReleaseFromPage(taken) => {
            if let Some(page) = log.find(taken.page).filter(|page| page.is_readable()) {
                let ends = taken.segments.iter().map(|segment| segment.end_offset);
                let end = ends.max().unwrap_or_default().min(page.end_offset);
                check_expired(partition, state, end)?;
            }
            take_from_page(image, &taken)
        }
        TierAction::Truncate(cut) => {
            let mut records = cut_remote_log(image, &cut)?;
            if state.compaction.is_some() {
                records.extend(dirty_from(image, partition, cut.from));
            }
            Ok(records)
        }
    }
}

fn check_expired(
    partition: TopicIdPartition,
    state: TieringState,
    below: Offset,
) -> Result<(), Refusal> {
    if below <= state.log_start_offset {
        return Ok(());
    }
    Err(Refusal::InvalidRequest(format!(
        "the remote segments of {partition} below offset {below} stay: the log start offset is {}",
        state.log_start_offset
    )))
}

pub(super) fn is_started(log: &RemoteLogImage, id: RemoteLogSegmentId) -> bool {
    let known = log.find(id);
    known.is_some_and(|known| known.state == RemoteLogSegmentState::CopySegmentStarted)
}

pub(super) fn not_started(id: RemoteLogSegmentId) -> Refusal {
    Refusal::Fenced(format!("the upload {id} is not in progress"))
}

fn start(
    log: &RemoteLogImage,
    entry: RemoteLogSegmentMetadata,
) -> Result<Vec<MetadataRecord>, Refusal> {
    if entry.state != RemoteLogSegmentState::CopySegmentStarted || log.find(entry.id).is_some() {
        return Err(Refusal::Fenced(format!("{} is no new upload", entry.id)));
    }
    let first = log.tiering().is_none().then(|| MetadataRecord::Tiering {
        partition: entry.partition,
        state: TieringState::default(),
    });
    let started = MetadataRecord::RemoteSegment(entry);
    Ok(first.into_iter().chain([started]).collect())
}

fn finish(
    image: &ClusterImage,
    log: &RemoteLogImage,
    entry: RemoteLogSegmentMetadata,
) -> Result<Vec<MetadataRecord>, Refusal> {
    if !is_started(log, entry.id) || !entry.is_readable() || entry.page().is_some() {
        return Err(not_started(entry.id));
    }
    image
        .check_remote_segment(&entry)
        .map_err(Refusal::Fenced)?;
    check_upload(image, log, &entry)?;
    // Uploads overlap in time, so one may start before its predecessor has finished. None may finish before.
    let log_start = log.tiering().unwrap_or_default().log_start_offset;
    let base = entry.base_offset;
    if base > log_start && log.covered_from(base) == base {
        return Err(Refusal::Fenced(format!(
            "offset {} of {} would be missing in the remote log",
            base.saturating_sub(1),
            entry.partition
        )));
    }
    let mut names = Names::new(image);
    names.add(&entry)?;
    if let Some(record) = dirty_from(image, entry.partition, base) {
        names.push(record);
    }
    names.push(MetadataRecord::RemoteSegment(entry));
    Ok(names.into_records())
}

/// An upload must come from the current leader, have the history of the readable segments, and hold an offset that they lack.
fn check_upload(
    image: &ClusterImage,
    log: &RemoteLogImage,
    entry: &RemoteLogSegmentMetadata,
) -> Result<(), Refusal> {
    check_leader(image, entry.partition, entry.broker_id, entry.leader_epoch)?;
    let log_start = log.tiering().unwrap_or_default().log_start_offset;
    if entry.end_offset <= log_start {
        // Retention has overtaken the upload, and releases it next.
        return Ok(());
    }
    for readable in log.readable().filter(|s| s.end_offset > log_start) {
        check_lineage(readable, entry)?;
    }
    if log.covered_until(entry.base_offset.max(log_start)) >= entry.end_offset {
        return Err(Refusal::Fenced(format!(
            "offsets {} to {} of {} are in the remote log already",
            entry.base_offset,
            entry.last_offset(),
            entry.partition
        )));
    }
    Ok(())
}

/// The records that release all remote segments of a topic, in the decision that disables its tiering.
pub(super) fn disable_topic(image: &ClusterImage, topic: &TopicImage) -> Vec<MetadataRecord> {
    let logs = topic.partitions.keys().filter_map(|number| {
        let partition = TopicIdPartition {
            topic_id: topic.id,
            partition: *number,
        };
        Some((partition, image.remote_state(partition)?))
    });
    let mut names = Names::new(image);
    if is_fenced(image) {
        logs.for_each(|(partition, log)| disable(image, partition, log, &mut names));
    } else {
        let entries = logs.flat_map(|(_, log)| unreleased(log).rev());
        for entry in entries.take(MAX_RELEASE_RECORDS) {
            names.delete(entry, entry.event_timestamp_ms);
        }
    }
    names.into_records()
}

fn unreleased(log: &RemoteLogImage) -> impl DoubleEndedIterator<Item = &RemoteLogSegmentMetadata> {
    let entries = log.segments();
    entries.filter(|entry| entry.state != RemoteLogSegmentState::DeleteSegmentStarted)
}

fn disable(
    image: &ClusterImage,
    partition: TopicIdPartition,
    log: &RemoteLogImage,
    names: &mut Names<'_>,
) {
    for entry in unreleased(log).filter(|entry| !is_unshared(image, entry)) {
        names.delete(entry, entry.event_timestamp_ms);
    }
    let before = log.tiering().unwrap_or_default();
    let end = log.highest_remote_offset().saturating_add(1);
    let state = TieringState {
        epoch: before.epoch.saturating_add(1),
        released_end_offset: before.released_end_offset.max(end),
        compaction: None,
        ..before
    };
    names.push(MetadataRecord::ReleaseRemoteSegments { partition });
    names.push(MetadataRecord::Tiering { partition, state });
}

#[cfg(test)]
mod tests;
