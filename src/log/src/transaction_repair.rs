//! Verifies the transaction indexes and producer snapshots of sealed segments at a start, and rebuilds them from the batches.
//!
//! A segment is scanned unless its index matches its checksum (`transaction_checksums.rs`), or nothing suggests that it
//! holds a marker. Crash consistency: files are replaced atomically, and before the offset indexes are rebuilt, because a
//! missing offset index is a reason to scan.

use std::path::Path;
use std::sync::Arc;

use strandline_types::Offset;
use tracing::warn;

use crate::aborted_scan::AbortedScan;
use crate::error::LogError;
use crate::header_walk::HeaderWalk;
use crate::index::IndexState;
use crate::producer_state::{ProducerState, load_snapshot};
use crate::segment::{Segment, file_name};
use crate::transaction_checksums::{TransactionChecksums, checksum};

/// The knowledge about a transaction index before its batches are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trust {
    /// The index matches its checksum, or the segment has no markers.
    Whole,
    Unverified,
    /// The index is corrupt, or was removed with the other indexes.
    Suspect,
}

/// Whether any of these producers has ended a transaction.
pub(crate) fn has_markers(producers: &ProducerState) -> bool {
    producers
        .active()
        .any(|producer| producer.coordinator_epoch >= 0)
}

/// Repairs the first `count` segments, which are sealed.
pub(crate) fn repair_sealed(
    directory: &Path,
    segments: &[Arc<Segment>],
    count: usize,
    checksums: &mut TransactionChecksums,
) -> Result<(), LogError> {
    let snapshot = |segment: &Segment| file_name(directory, segment.base_offset, "snapshot");
    let mut before = match segments.first().filter(|_| count > 0) {
        Some(first) => load_snapshot(&snapshot(first))?.unwrap_or_default(),
        None => return Ok(()),
    };
    // A snapshot is written only from a state that has seen every batch since the snapshot before.
    let mut is_complete = true;
    let pairs = segments.iter().zip(segments.iter().skip(1));
    for (index, (segment, next)) in pairs.enumerate().take(count) {
        let behind = load_snapshot(&snapshot(next))?;
        let may_have_markers =
            behind.as_ref().is_some_and(has_markers) || !segment.transaction_index.is_empty();
        checksums.is_needed |= may_have_markers;
        let is_unknown = may_have_markers || behind.is_none();
        let trust = trust(segment, next.base_offset, checksums, is_unknown)?;
        if trust != Trust::Whole || behind.is_none() {
            let mut scan = AbortedScan::begin(before, index, segment.base_offset);
            match replay(segment, &mut scan) {
                Ok(()) => scan.finish_segment(segment)?,
                Err(error @ LogError::Corrupt { .. }) => {
                    let has_transactions = may_have_markers
                        || has_markers(&scan.producers)
                        || scan.producers.open_transactions().next().is_some();
                    // Readers would see aborted records as committed.
                    if trust == Trust::Suspect && has_transactions {
                        return Err(error);
                    }
                    warn!(%error, "the transaction index of a corrupt segment is not verified");
                    is_complete = false;
                }
                Err(error) => return Err(error),
            }
            before = scan.producers;
        }
        if let Some(behind) = behind {
            (before, is_complete) = (behind, true);
        } else if is_complete {
            let path = snapshot(next);
            before.write_snapshot(&path).map_err(LogError::io(&path))?;
        }
    }
    Ok(())
}

/// `is_unknown`: the segment may hold markers.
fn trust(
    segment: &Segment,
    end_offset: Offset,
    checksums: &TransactionChecksums,
    is_unknown: bool,
) -> Result<Trust, LogError> {
    let lost_indexes = segment.bytes() > 0 && segment.offset_index.0.found == IndexState::Missing;
    Ok(
        match (checksum(segment)?, checksums.stored(segment, end_offset)) {
            (Some(found), Some(stored)) if found == stored => Trust::Whole,
            (None, _) | (_, Some(_)) => Trust::Suspect,
            _ if lost_indexes => Trust::Suspect,
            _ if is_unknown => Trust::Unverified,
            _ => Trust::Whole,
        },
    )
}

/// Notes every batch of a segment; [`LogError::Corrupt`] where its bytes stop being batches.
fn replay(segment: &Segment, scan: &mut AbortedScan) -> Result<(), LogError> {
    let mut headers = HeaderWalk::new(segment);
    let (mut position, mut offset) = (0_u64, segment.base_offset);
    while let Some(header) = headers.header_at(position)? {
        if header.base_offset < offset {
            break;
        }
        scan.note(&header, headers.marker_at(position, &header)?.as_ref());
        position = position.saturating_add(header.size() as u64);
        offset = header.end_offset();
    }
    if position == segment.bytes() {
        return Ok(());
    }
    Err(LogError::Corrupt {
        path: segment.log_path.clone(),
        position,
        offset,
        reason: "the batches do not end where the segment does".to_owned(),
    })
}
