//! The result of a transaction that begins in a remote segment.
//!
//! A segment is uploaded below the last stable offset, so each of its transactions was decided, and
//! its side object lists those that were aborted (ADR 55). The others were committed.

use std::ops::Range;
use std::sync::Arc;

use strandline_log::decode_transaction_index;
use strandline_metadata::RemoteLogImage;
use strandline_node::Node;
use strandline_replica::RemoteStateError;
use strandline_replica::partition::Partition;
use strandline_tiering::cache::FetchError;
use strandline_tiering::side::{SectionKind, SideObject};
use strandline_types::{Offset, RemoteLogSegmentMetadata, TopicIdPartition};
use strandline_wire::batch::TransactionResult;

use strandline_remote::Tier;

/// The offset behind the last remote segment of a partition; 0 without one.
pub fn remote_end_offset(node: &Node, partition: TopicIdPartition) -> Offset {
    let image = node.quorum.image();
    let log = image.remote_log(partition);
    log.map_or(0, |log| log.highest_remote_offset().saturating_add(1))
}

/// The statement of one segment's side object about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    Aborted,
    NotAborted,
    /// The transaction is not listed, but compaction may have removed its records before the upload.
    NotAbortedOrRemoved,
    /// The side object is lost or corrupt.
    Unreadable,
}

impl Evidence {
    fn of(side: &SideObject, producer_id: i64, offsets: Range<Offset>) -> Self {
        let list = side.section(SectionKind::AbortedTransactions);
        let Some(aborted) = decode_transaction_index(&list.unwrap_or_default()) else {
            return Self::Unreadable;
        };
        let mut own = aborted.iter().filter(|t| t.producer_id == producer_id);
        if own.any(|transaction| transaction.overlaps(offsets.start, offsets.end)) {
            Self::Aborted
        } else if side.section(SectionKind::Keys).is_some() {
            Self::NotAbortedOrRemoved
        } else {
            Self::NotAborted
        }
    }
}

/// The result that the first and the last segment of a transaction prove together.
fn proved_result(evidence: &[Evidence]) -> Option<TransactionResult> {
    if evidence.contains(&Evidence::Aborted) {
        return Some(TransactionResult::Abort);
    }
    let is_complete = !evidence.is_empty() && !evidence.contains(&Evidence::Unreadable);
    // Only the first segment suffices alone. A side object that a scrub has rebuilt lacks the
    // transactions whose records are all in earlier segments.
    let is_committed = is_complete || evidence.first() == Some(&Evidence::NotAborted);
    is_committed.then_some(TransactionResult::Commit)
}

/// The result of the producer's transaction that begins at `first_offset` and is open at the end
/// of the remote log. `None` if no remote segment can tell.
///
/// # Errors
/// The store has failed, and a later attempt may succeed.
pub(super) async fn remote_result(
    tier: &Arc<Tier>,
    partition: &Partition,
    log: &RemoteLogImage,
    producer_id: i64,
    first_offset: Offset,
) -> Result<Option<TransactionResult>, RemoteStateError> {
    let overlaps = |s: &RemoteLogSegmentMetadata| !s.is_gap() && s.end_offset > first_offset;
    let entries: Vec<_> = log.readable().filter(|entry| overlaps(entry)).collect();
    let mut evidence = Vec::new();
    // Compaction may have removed an aborted transaction before one of the uploads, so both the
    // first and the last segment of the transaction are read.
    for (entry, is_last) in [(entries.first(), false), (entries.last(), true)] {
        let Some(entry) = entry else { continue };
        let segments = tier.segments_of(entry).await?;
        let mut segments = segments.into_iter().filter(overlaps);
        let segment = if is_last {
            segments.next_back()
        } else {
            segments.next()
        };
        let Some(segment) = segment else { continue };
        let reader = tier.clone();
        let end_offset = segment.end_offset;
        // Connections to the store belong to the threads that opened them.
        let reading = async move { reader.reader.cache.side(&segment).await };
        let side = tier.spawn(reading).await;
        let found = match side? {
            Ok(side) => Evidence::of(&side, producer_id, first_offset..end_offset),
            Err(error @ FetchError::Store { .. }) => return Err(error.into()),
            Err(_) => Evidence::Unreadable,
        };
        // A segment with too many keys lacks the section that marks it as compacted.
        if found == Evidence::NotAborted && partition.config().cleanup_policy.compact {
            evidence.push(Evidence::NotAbortedOrRemoved);
        } else {
            evidence.push(found);
        }
        if found == Evidence::Aborted {
            break;
        }
    }
    Ok(proved_result(&evidence))
}

#[cfg(test)]
mod tests {
    use super::Evidence::{Aborted, NotAborted, NotAbortedOrRemoved, Unreadable};
    use super::TransactionResult::{Abort, Commit};
    use super::proved_result;

    #[test]
    fn beside_an_unreadable_segment_only_an_uncompacted_first_one_proves_a_commit() {
        assert_eq!(proved_result(&[]), None);
        assert_eq!(proved_result(&[NotAborted, Unreadable]), Some(Commit));
        assert_eq!(proved_result(&[Unreadable, NotAborted]), None);
        for (one, other, expected) in [
            (Unreadable, Unreadable, None),
            (Unreadable, NotAbortedOrRemoved, None),
            (Unreadable, Aborted, Some(Abort)),
            (NotAbortedOrRemoved, NotAbortedOrRemoved, Some(Commit)),
            (NotAbortedOrRemoved, Aborted, Some(Abort)),
        ] {
            assert_eq!(proved_result(&[one, other]), expected);
            assert_eq!(proved_result(&[other, one]), expected);
        }
    }
}
