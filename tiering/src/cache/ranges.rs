//! One GET for several chunks of a sequential reader.
//!
//! The response is read only as far as chunks are loaded, so many readers need no more memory than with small
//! requests. After any failure, each chunk is loaded by a request of its own, with its retries and its errors.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use strandline_types::RemoteLogSegmentMetadata;
use tokio::sync::{Semaphore, oneshot, watch};

use super::{ChunkKey, Inner};
use crate::crc32c;
use crate::governor::Way;
use crate::side::SideObject;
use crate::store::RangeStream;

/// Each holds a connection.
const MAX_OPEN: usize = 256;
/// A response that is not read for this long is dropped. S3 closes idle connections after 20 s.
pub(crate) const RANGE_IDLE: Duration = Duration::from_secs(15);

struct PendingChunk {
    /// The end of the chunks that loads wait for.
    wanted: watch::Sender<u64>,
    bytes: oneshot::Receiver<Bytes>,
}

pub(super) struct OpenRanges {
    pending: Mutex<HashMap<ChunkKey, PendingChunk>>,
    slots: Arc<Semaphore>,
}

impl OpenRanges {
    pub fn new() -> Self {
        Self {
            pending: Mutex::default(),
            slots: Arc::new(Semaphore::new(MAX_OPEN)),
        }
    }

    /// `None` if no open range has the chunk, or its request has failed.
    pub async fn take(&self, key: ChunkKey) -> Option<Bytes> {
        let PendingChunk { wanted, bytes } = self.pending().remove(&key)?;
        wanted.send_modify(|end| *end = (key.1 + 1).max(*end));
        bytes.await.ok()
    }

    fn pending(&self) -> MutexGuard<'_, HashMap<ChunkKey, PendingChunk>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    /// Prepares one request for the chunks from `first` on that no cache has, up to `bytes`.
    pub(super) fn open_range(
        self: &Arc<Self>,
        segment: &RemoteLogSegmentMetadata,
        side: &Arc<SideObject>,
        first: u64,
        bytes: u64,
    ) {
        let Some((extent, kind)) = segment
            .extents()
            .next()
            .filter(|(extent, _)| extent.length == segment.log_bytes())
        else {
            return;
        };
        let (id, length, start) = (segment.id, extent.length, first * side.chunk_bytes);
        let mut pending = self.ranges.pending();
        let is_missing = |key: ChunkKey| {
            !pending.contains_key(&key)
                && !self.chunks.contains_key(&key)
                && self.disk.as_ref().is_none_or(|disk| !disk.contains(key))
        };
        let count = (first..u64::MAX)
            .take_while(|chunk| {
                chunk * side.chunk_bytes < length.min(start + bytes) && is_missing((id, *chunk))
            })
            .count();
        let Some(slot) = self
            .ranges
            .slots
            .clone()
            .try_acquire_owned()
            .ok()
            .filter(|_| count > 1)
        else {
            return;
        };
        let (chunks, wanted) = (first..first + count as u64, watch::Sender::new(0));
        let senders: Vec<_> = chunks
            .clone()
            .map(|chunk| {
                let (sender, bytes) = oneshot::channel();
                pending.insert(
                    (id, chunk),
                    PendingChunk {
                        wanted: wanted.clone(),
                        bytes,
                    },
                );
                (chunk, sender)
            })
            .collect();
        drop(pending);
        let range =
            extent.offset + start..extent.offset + length.min(chunks.end * side.chunk_bytes);
        let (inner, side, mut stream) = (
            self.clone(),
            side.clone(),
            RangeStream::new(self.store.clone(), segment.object_of(extent, kind), range),
        );
        let serving = async move {
            inner
                .stop
                .run_until_cancelled(async {
                    for (chunk, sender) in senders {
                        tokio::time::timeout(
                            RANGE_IDLE,
                            wanted.subscribe().wait_for(|end| *end > chunk),
                        )
                        .await
                        .ok()?
                        .ok()?;
                        let bytes = inner
                            .read_chunk(
                                &mut stream,
                                side.chunk_bytes.min(length - chunk * side.chunk_bytes),
                                side.chunk_checksum(chunk)?,
                            )
                            .await?;
                        // A chunk that the reader has skipped must count against the cache's limit.
                        if inner.ranges.pending().contains_key(&(id, chunk)) {
                            inner.chunks.insert((id, chunk), bytes.clone()).await;
                            inner.ranges.pending().remove(&(id, chunk));
                        }
                        drop(sender.send(bytes));
                    }
                    Some(())
                })
                .await;
            chunks.for_each(|chunk| drop(inner.ranges.pending().remove(&(id, chunk))));
            drop(slot);
        };
        self.tasks.spawn_on(serving, &self.threads);
    }

    async fn read_chunk(
        &self,
        stream: &mut RangeStream,
        length: u64,
        wanted_crc: u32,
    ) -> Option<Bytes> {
        let _permit = self.loads.acquire().await.ok()?;
        self.throttle.acquire(length).await;
        let (length, mut filled) = (length as usize, 0);
        let mut buffer = self.buffers.take(length);
        while filled < length {
            let run = stream.read(length - filled).await.ok()??;
            self.governor.pass(Way::FromBucket, run.len()).await;
            filled += std::io::Write::write(&mut buffer.as_mut().get_mut(filled..)?, &run).ok()?;
        }
        let bytes = Some(buffer.freeze(length)).filter(|bytes| crc32c(bytes) == wanted_crc);
        self.stats
            .damaged
            .fetch_add(bytes.is_none().into(), Ordering::Relaxed);
        bytes
    }
}
