//! Reads records from the local disk without blocking the reactor: bytes in the page cache are read
//! at once, the rest on a thread that may block. Every batch is checked against its producer's CRC
//! before it leaves the broker; bytes that were checked since the start and are still in the page
//! cache are left to the kernel to send (ADR 44).

use std::io;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use strandline_log::{LogError, LogSlice, LogView, ReadError, without_disk_wait};
use strandline_types::{BufferPool, Offset};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchError, HeaderError, split_batches, verify_crc};
use thiserror::Error;

use super::handle::Partition;
use super::read_threads::ReadAbandoned;

/// Responses of at most a mebibyte (`max.partition.fetch.bytes` of Kafka's clients) share these
/// buffers.
static BUFFERS: LazyLock<BufferPool> = LazyLock::new(|| BufferPool::new(16, 1 << 20));

#[derive(Debug, Error)]
enum Corruption {
    #[error(transparent)]
    Header(HeaderError),
    #[error(transparent)]
    Batch(BatchError),
    #[error("the batch does not end where its length says")]
    Length,
}

impl Partition {
    /// The memory of the free buffers that the reads of all partitions share.
    #[doc(hidden)]
    pub fn free_read_buffer_bytes() -> usize {
        BUFFERS.free_bytes()
    }

    /// Runs a read of this replica's files on a thread of its log directory. Fails with a retriable
    /// error if the read hangs with that directory.
    #[doc(hidden)]
    pub async fn on_read_thread<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, LogError> {
        let result = self
            .read_threads
            .run(&self.health.disks, self.log_dir(), self.topic_id, read);
        result.await.map_err(|abandoned| LogError::Io {
            path: self.topic_partition.to_string().into(),
            source: io::Error::other(abandoned),
        })
    }

    /// As [`LogView::slice`], with [`Partition::on_read_thread`] for an index or a batch header
    /// outside the page cache.
    #[doc(hidden)]
    pub async fn slice(
        &self,
        view: &Arc<LogView>,
        offset: Offset,
        max_bytes: usize,
        limit_offset: Offset,
    ) -> Result<Option<LogSlice>, ReadError> {
        if let Some(found) = without_disk_wait(|| view.slice(offset, max_bytes, limit_offset)) {
            return found;
        }
        let view = view.clone();
        let lookup = move || view.slice(offset, max_bytes, limit_offset);
        self.on_read_thread(lookup).await?
    }

    /// As [`read_batches`], with [`Partition::on_read_thread`] for bytes outside the page cache.
    #[doc(hidden)]
    pub async fn read_batches(&self, slice: LogSlice) -> Result<Bytes, LogError> {
        let bytes = match read_cached(slice.clone()) {
            Ok(bytes) => bytes,
            Err(read) => self.on_read_thread(read).await??,
        };
        verified_batches(&slice, &bytes)
    }
}

/// The whole batches of a slice, at least one, as bytes. A corrupt first batch is an error with its
/// position. Bytes outside the page cache are read on the blocking pool, which all disks share.
pub async fn read_batches(slice: LogSlice) -> Result<Bytes, LogError> {
    let bytes = match read_cached(slice.clone()) {
        Ok(bytes) => bytes,
        Err(read) => {
            let joined = tokio::task::spawn_blocking(read).await;
            joined.map_err(|error| LogError::Io {
                path: slice.segment.log_path.clone(),
                source: io::Error::other(error),
            })??
        }
    };
    verified_batches(&slice, &bytes)
}

fn verified_batches(slice: &LogSlice, bytes: &Bytes) -> Result<Bytes, LogError> {
    let mut end = 0;
    let mut corruption = None;
    let mut end_offset = None;
    // No CRC covers a base offset, so a batch behind a gap is served only if the next one confirms
    // it.
    let mut unconfirmed = None;
    for found in split_batches(bytes) {
        let checked = match found {
            Ok((_, header)) if end_offset > Some(header.base_offset) => break,
            Ok((at, header)) => verify_crc(&header, &bytes[at..at + header.size()])
                .map(|()| {
                    unconfirmed = end_offset
                        .is_some_and(|offset| offset < header.base_offset)
                        .then_some(at);
                    end_offset = Some(header.end_offset());
                    end = at + header.size();
                })
                .map_err(Corruption::Batch),
            Err(error) => Err(Corruption::Header(error)),
        };
        if let Err(reason) = checked {
            corruption = Some(reason);
            break;
        }
    }
    let end = unconfirmed.unwrap_or(end);
    // A slice begins with a whole batch.
    if end == 0 && corruption.is_none() {
        corruption = Some(Corruption::Length);
    }
    // Batches before the corrupt one are served; the next read begins with it.
    match corruption {
        Some(reason) if end == 0 => Err(LogError::Corrupt {
            position: slice.position,
            offset: first_offset(bytes),
            path: slice.segment.log_path.clone(),
            reason: reason.to_string(),
        }),
        _ => {
            slice.note_checked(end);
            Ok(bytes.slice(..end))
        }
    }
}

fn first_offset(bytes: &[u8]) -> i64 {
    bytes
        .first_chunk()
        .map_or(-1, |first| i64::from_be_bytes(*first))
}

/// The bytes of a slice if the page cache has them all, and otherwise a blocking read, which
/// takes its buffer only when it runs, so the reads that queue for a hung disk hold no memory.
fn read_cached(slice: LogSlice) -> Result<Bytes, impl FnOnce() -> Result<Bytes, LogError> + Send> {
    let (length, position) = (slice.length, slice.position);
    let mut buffer = BUFFERS.take(length);
    // `WouldBlock`: not in the page cache. Anything else shows again in the blocking read.
    let read = || {
        slice
            .segment
            .read_at_cached(&mut buffer.as_mut()[..length], position)
    };
    let cached = without_disk_wait(read).and_then(Result::ok).unwrap_or(0);
    if cached >= length {
        return Ok(buffer.freeze(length));
    }
    let segment = slice.segment;
    Err(move || {
        let mut buffer = BUFFERS.take(length);
        let read = segment.read_at(&mut buffer.as_mut()[..length], position);
        read.map_err(|source| LogError::Io {
            path: segment.log_path.clone(),
            source,
        })?;
        Ok(buffer.freeze(length))
    })
}

pub(super) fn is_abandoned(error: &LogError) -> bool {
    let LogError::Io { source, .. } = error else {
        return false;
    };
    source
        .get_ref()
        .is_some_and(<dyn std::error::Error + Send + Sync>::is::<ReadAbandoned>)
}

/// The error code of a failed read. A missing file has none, because retention, compaction or a
/// reassignment may have deleted it after the reader took its view.
pub(super) fn error_code(error: &LogError) -> Option<ErrorCode> {
    match error {
        _ if error.is_not_found() => None,
        LogError::Corrupt { .. } => Some(ErrorCode::CorruptMessage),
        LogError::Io { .. } | LogError::Unfinished { .. } | LogError::Damaged { .. } => {
            Some(ErrorCode::KafkaStorageError)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_vanished_behind_a_view_is_no_storage_error() {
        let code = |kind: io::ErrorKind| {
            error_code(&LogError::Io {
                path: "t-0/00000000000000000000.txnindex".into(),
                source: kind.into(),
            })
        };
        assert_eq!(code(io::ErrorKind::NotFound), None);
        assert_eq!(
            code(io::ErrorKind::Other),
            Some(ErrorCode::KafkaStorageError)
        );
    }
}
