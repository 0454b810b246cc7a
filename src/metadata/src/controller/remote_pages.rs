//! Manifest pages: a page takes the place of the entries whose metadata it holds, and gives segments out again when they are to
//! be deleted. Either is one decision, and is refused if the entries are not those that the leader saw.

use minicbor::{Decode, Encode};
use strandline_types::{
    BrokerId, Contents, LeaderEpoch, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    RemoteLogSegmentState, TimestampMs, TopicIdPartition,
};

use super::Refusal;
use super::remote::check_leader;
use super::shared_objects::Names;
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

/// A page that a leader has written to the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct NewPage {
    #[n(0)]
    pub page: RemoteLogSegmentMetadata,
    /// The entries whose place it takes, in order and without one missing between them.
    #[n(1)]
    pub replaces: Vec<RemoteLogSegmentId>,
}

/// Puts a page in the place of the entries that it holds. The object of a page among them is deleted next.
pub(super) fn add_page(
    image: &ClusterImage,
    new: &NewPage,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let page = &new.page;
    let tp = page.partition;
    check_leader(image, tp, page.broker_id, page.leader_epoch)?;
    if page.page().is_none() || !page.is_readable() {
        return Err(Refusal::InvalidRequest(format!("{} is no page", page.id)));
    }
    let changed = || {
        Refusal::Fenced(format!(
            "the remote segments of {tp} do not match page {}",
            page.id
        ))
    };
    let log = image.remote_log(tp).ok_or_else(changed)?;
    let known = log.find(page.id);
    if known.is_some_and(|known| known.state != RemoteLogSegmentState::CopySegmentStarted) {
        return Ok(Vec::new());
    }
    let readable = log.readable();
    let from_first = readable.skip_while(|s| Some(&s.id) != new.replaces.first());
    let taken: Vec<_> = from_first.take(new.replaces.len()).collect();
    let base_offset = taken.first().map(|s| s.base_offset);
    let end_offset = taken.iter().map(|s| s.end_offset).max();
    let is_same = taken.iter().map(|s| s.id).eq(new.replaces.iter().copied());
    if !is_same || base_offset != Some(page.base_offset) || end_offset != Some(page.end_offset) {
        return Err(changed());
    }
    let replaced = taken.into_iter().map(|entry| match &entry.contents {
        Contents::Page(_) => without_segments(entry, page.event_timestamp_ms),
        _ => MetadataRecord::RemoveRemoteSegment {
            partition: tp,
            id: entry.id,
        },
    });
    let page = MetadataRecord::RemoteSegment(page.clone());
    Ok(replaced.chain([page]).collect())
}

/// A page whose segments have other entries: only its own object is left to delete.
pub(super) fn without_segments(
    page: &RemoteLogSegmentMetadata,
    at_ms: TimestampMs,
) -> MetadataRecord {
    let own = page.page().map(|page| page.extent.clone());
    MetadataRecord::RemoteSegment(RemoteLogSegmentMetadata {
        state: RemoteLogSegmentState::DeleteSegmentStarted,
        event_timestamp_ms: at_ms,
        contents: Contents::Segment {
            log: own.into_iter().collect(),
            side: Vec::new(),
        },
        ..page.clone()
    })
}

/// The oldest segments of a page, which are to be deleted.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct TakenFromPage {
    #[n(0)]
    pub partition: TopicIdPartition,
    /// The leader that asks, and the epoch in which it leads.
    #[n(1)]
    pub broker_id: BrokerId,
    #[n(2)]
    pub leader_epoch: LeaderEpoch,
    #[n(3)]
    pub page: RemoteLogSegmentId,
    #[n(4)]
    pub segments: Vec<RemoteLogSegmentMetadata>,
    /// The page's entry without them; `None` where nothing else is left in it.
    #[n(5)]
    pub rest: Option<RemoteLogSegmentMetadata>,
    #[n(6)]
    pub event_timestamp_ms: TimestampMs,
}

/// Gives segments of a page entries of their own, in which they are unreadable.
pub(super) fn take_from_page(
    image: &ClusterImage,
    taken: &TakenFromPage,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let tp = taken.partition;
    check_leader(image, tp, taken.broker_id, taken.leader_epoch)?;
    let changed = || {
        Refusal::Fenced(format!(
            "page {} of {tp} is not what the leader saw",
            taken.page
        ))
    };
    let log = image.remote_log(tp).ok_or_else(changed)?;
    let known = log.find(taken.page).ok_or_else(changed)?;
    let summary = known.page().ok_or_else(changed)?;
    let until = match &taken.rest {
        Some(rest) => {
            let same = rest
                .page()
                .is_some_and(|page| page.extent == summary.extent)
                && (rest.id, rest.partition, rest.state) == (known.id, tp, known.state)
                && rest.end_offset == known.end_offset
                && rest.base_offset > known.base_offset;
            same.then_some(rest.base_offset).ok_or_else(changed)?
        }
        // Segments that begin behind a cut are given out with the last ones. A page that nobody can read any more is given up
        // only when it is being deleted.
        None if !taken.segments.is_empty() || !known.is_readable() => i64::MAX,
        None => return Err(changed()),
    };
    let mut names = Names::new(image);
    for segment in &taken.segments {
        let belongs = segment.partition == tp
            && (known.base_offset..until).contains(&segment.base_offset)
            && segment.page().is_none()
            && log.find(segment.id).is_none();
        if !belongs {
            return Err(changed());
        }
        names.delete(segment, taken.event_timestamp_ms);
    }
    match &taken.rest {
        Some(rest) => {
            names.push(MetadataRecord::RemoveRemoteSegment {
                partition: tp,
                id: known.id,
            });
            names.push(MetadataRecord::RemoteSegment(rest.clone()));
        }
        None => names.push(without_segments(known, taken.event_timestamp_ms)),
    }
    Ok(names.into_records())
}

#[cfg(test)]
mod tests;
