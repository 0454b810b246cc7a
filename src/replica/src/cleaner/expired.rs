//! Tombstones and markers whose delete horizon has passed in a log for which no round is due
//! (ADR 56).
//!
//! Such a log gets a round of its own when every replica has cleaned past the first of them. A
//! replica that has not is asked to: without new records, its dirty ratio may never make a round
//! due.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use strandline_log::PartitionLog;
use strandline_types::Offset;
use tokio_util::sync::CancellationToken;

use super::LogCleaner;
use super::round::pace;
use crate::partition::{CleaningScope, Partition};

/// The tagged field of a [`CleaningRequest`] in a partition of `ListOffsets`. Kafka and older
/// releases ignore it.
const TAG: i32 = 10_000;

/// One replica's request that another one clean its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleaningRequest {
    /// The first batch that the sender would remove.
    pub expired_offset: Offset,
    /// The end of the sender's clean part.
    pub cleaned_offset: Offset,
}

impl CleaningRequest {
    pub(super) fn add_to(self, partition: &mut ListOffsetsPartition) {
        let mut bytes = BytesMut::new();
        bytes.put_i64(self.expired_offset);
        bytes.put_i64(self.cleaned_offset);
        partition.unknown_tagged_fields.insert(TAG, bytes.freeze());
    }

    pub fn of(partition: &ListOffsetsPartition) -> Option<Self> {
        let mut bytes = Bytes::clone(partition.unknown_tagged_fields.get(&TAG)?);
        Some(Self {
            expired_offset: bytes.try_get_i64().ok()?,
            cleaned_offset: bytes.try_get_i64().ok()?,
        })
    }

    /// Passes the request to the log cleaner, if this replica keeps the sender from removing the
    /// batch.
    pub fn receive(self, partition: &Partition) {
        if partition.cleaned.get(CleaningScope::Whole).unwrap_or(0) <= self.expired_offset {
            partition.cleaned.request(self.cleaned_offset);
        }
    }
}

/// The offset up to which another replica has asked this one to clean, once the log has the records
/// below in sealed segments.
pub(super) async fn requested_offset(partition: &Partition) -> Option<Offset> {
    let view = partition.view();
    let offset = partition.cleaned.take_request()?;
    if offset > view.last_stable_offset {
        return None;
    }
    // The segments of replicas end at different offsets.
    if view.segments.last()?.base_offset < offset {
        let sealing = partition.run(|owned| owned.change_log(PartitionLog::seal_active));
        sealing.await.ok()?.ok()?;
    }
    Some(offset)
}

/// Finds the delete horizons of a log that has had no round since the start.
pub(super) async fn find_horizons(
    cleaning: &Arc<LogCleaner>,
    partition: Arc<Partition>,
    stop: CancellationToken,
) {
    let threads = cleaning.threads.handle();
    let cleaning = cleaning.clone();
    let scanning = threads.spawn_blocking(move || {
        let end_offset = partition.cleaned.get(CleaningScope::Whole).unwrap_or(0);
        let mut pace = |bytes: u64| pace(&cleaning, &stop, bytes);
        match partition.view().delete_horizons(end_offset, &mut pace) {
            Ok(Some(found)) => {
                // A round may have ended meanwhile, and its horizons are newer.
                partition.cleaned.horizons().get_or_insert(found);
            }
            Ok(None) => {}
            Err(error) if error.is_not_found() => {}
            Err(error) => {
                cleaning.mark_uncleanable(&partition);
                tracing::error!(partition = %partition.topic_partition, %error, "a log cannot be read; its tombstones stay");
            }
        }
    });
    // Fails only when the broker stops.
    let _ = scanning.await;
}
