//! The state that a log needs if it begins after its remote segments: the leader epochs of earlier
//! records, and their producers.

use std::sync::Arc;

use futures::future::BoxFuture;
use strandline_log::{ProducerState, decode_leader_epochs, decode_snapshot};
use strandline_metadata::RemoteLogImage;
use strandline_replica::{RemoteState, RemoteStateError, RemoteStates};
use strandline_tiering::lineage::lineage_of;
use strandline_tiering::store::Caller;
use strandline_types::Offset;

use crate::Tier;

/// Gives replica fetchers the states of remote logs.
pub struct RemoteStateReader(pub Arc<Tier>);

impl RemoteStates for RemoteStateReader {
    fn state_at<'a>(
        &'a self,
        log: &'a RemoteLogImage,
        offset: Offset,
    ) -> BoxFuture<'a, Result<RemoteState, RemoteStateError>> {
        Box::pin(state_at(&self.0, log, offset))
    }
}

/// Reads the state from the side object of the segment that holds the offset before `offset`.
pub async fn state_at(
    tier: &Arc<Tier>,
    log: &RemoteLogImage,
    offset: Offset,
) -> Result<RemoteState, RemoteStateError> {
    let before = offset - 1;
    let entry = log.segment_for(before).cloned();
    let entry = entry.ok_or(RemoteStateError::NoSegment(before))?;
    let segments = tier.segments_of(&entry).await?;
    let mut newest = segments.into_iter().rev();
    let segment = newest.find(|s| (s.base_offset..s.end_offset).contains(&before));
    let segment = segment.ok_or(RemoteStateError::NotInPage(entry.id, before))?;
    let known = lineage_of(log.readable());
    if segment.is_gap() {
        return Ok((known, ProducerState::default()));
    }
    let reader = tier.clone();
    let end = segment.end_offset;
    let reading = async move { reader.reader.state_at_end(&segment).await };
    // Connections to the store belong to the threads that opened them.
    let (lineage, snapshot) = tier.spawn(Caller::Bootstrap.scope(reading)).await??;
    // A side object without a lineage is one of a leader that had lost its own.
    let lineage = decode_leader_epochs(&lineage).filter(|lineage| !lineage.is_empty());
    let mut lineage = lineage.unwrap_or(known);
    lineage.retain(|entry| entry.start_offset < end);
    let mut producers = decode_snapshot(&snapshot).unwrap_or_else(|| {
        // A segment without producers has no snapshot.
        if !snapshot.is_empty() {
            tracing::warn!(
                offset,
                "the producer snapshot in a side object is corrupt: none of them is known"
            );
        }
        ProducerState::default()
    });
    // The segment may have been shortened since it was copied.
    producers.truncate_from_end(end);
    Ok((lineage, producers))
}
