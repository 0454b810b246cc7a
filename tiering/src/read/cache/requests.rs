//! Requests for chunks and indexes. The caches serve what they have, and the rest is downloaded together.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use strandline_types::sync::Mutex;
use strandline_types::{ObjectKind, ObjectName, RemoteLogSegmentMetadata};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::buffer::Buffer;
use super::download::WantedRange;
use super::loading::recorded;
use super::{ChunkCache, FetchError, Load};
use crate::crc32c;
use crate::read::scheduler::join_ranges;
use crate::side::{ChunkRange, Head, SegmentIndex, SideObject, head_bytes};

/// The chunks of one turn give way to the disk cache's writes for at most this time together.
const GIVE_WAY_TIMEOUT: Duration = Duration::from_secs(2);

/// Collects ranges, so that neighbours in one object share a GET. Poll the loads on the cache's
/// threads.
pub(crate) struct Requests {
    cache: ChunkCache,
    wanted: Mutex<HashMap<ObjectName, Vec<WantedRange>>>,
    give_way_timeout: Duration,
}

/// The requests of several turns, whose GETs are sent together. Each clone is a member.
#[derive(Clone)]
pub(crate) struct RequestGroup {
    pub requests: Arc<Requests>,
    _membership: mpsc::Sender<()>,
}

impl RequestGroup {
    /// Starts the task that sends the GETs when the last member has left. A member also leaves by
    /// being cancelled, so it cannot strand a load that other readers have joined.
    pub fn open(cache: &ChunkCache) -> Self {
        let requests = Arc::new(Requests::new(cache));
        let (membership, mut members) = mpsc::channel(1);
        let group = Self {
            requests: requests.clone(),
            _membership: membership,
        };
        cache.start_for_consumer(async move {
            // No member sends a message, so this returns when the channel closes.
            members.recv().await;
            requests.send();
        });
        group
    }
}

impl Requests {
    fn new(cache: &ChunkCache) -> Self {
        Self {
            cache: cache.clone(),
            wanted: Mutex::default(),
            give_way_timeout: GIVE_WAY_TIMEOUT,
        }
    }

    /// Sends the GETs for the loads that `request` asks for, before it returns.
    pub fn send_now<T>(cache: &ChunkCache, request: impl FnOnce(&Self) -> T) -> T {
        let requests = Self::new(cache);
        let loads = request(&requests);
        requests.send();
        loads
    }

    /// Sends the GETs for a lookup, which gives way to no write. Only a chunk that a turn is
    /// already loading can delay it, by at most [`GIVE_WAY_TIMEOUT`].
    pub fn send_lookup(
        cache: &ChunkCache,
        segment: &Arc<RemoteLogSegmentMetadata>,
        chunks: Vec<ChunkRange>,
    ) -> Vec<(ChunkRange, Load<Bytes>)> {
        let mut requests = Self::new(cache);
        requests.give_way_timeout = Duration::ZERO;
        let loads = requests.chunks(segment, chunks);
        requests.send();
        loads
    }

    pub fn chunks(
        &self,
        segment: &Arc<RemoteLogSegmentMetadata>,
        chunks: Vec<ChunkRange>,
    ) -> Vec<(ChunkRange, Load<Bytes>)> {
        let load = |chunk: ChunkRange| (chunk.clone(), self.chunk(segment, chunk));
        chunks.into_iter().map(load).collect()
    }

    /// Each GET runs in a task of the cache, so it outlives a reader that is cancelled.
    fn send(&self) {
        let wanted = std::mem::take(&mut *self.wanted.lock());
        for (object, ranges) in wanted {
            for get in join_ranges(ranges) {
                let inner = self.cache.inner.clone();
                let object = object.clone();
                self.cache
                    .start(async move { inner.download(&object, get).await });
            }
        }
    }

    pub fn index(&self, segment: &Arc<RemoteLogSegmentMetadata>) -> Load<Arc<SegmentIndex>> {
        let inner = self.cache.inner.clone();
        if let Some(index) = inner.indexes.get(&segment.id) {
            return ready(Ok(index)).boxed().shared();
        }
        self.cache.inner.index_flights.join(segment.id, || {
            let head = self.side_head(segment);
            let segment = segment.clone();
            async move {
                let index = Arc::new(SegmentIndex::new(&segment, &*head.await?));
                inner.indexes.insert(segment.id, index.clone());
                Ok(index)
            }
            .boxed()
            .shared()
        })
    }

    /// A side object that may lack the sections which only compaction and restores need.
    pub fn side_head(
        &self,
        segment: &Arc<RemoteLogSegmentMetadata>,
    ) -> BoxFuture<'static, Result<Arc<SideObject>, FetchError>> {
        let (length, crc) = recorded(segment, ObjectKind::Side);
        let front = self.range(
            segment,
            ObjectKind::Side,
            0..length.min(head_bytes(segment.log_bytes())),
        );
        let cache = self.cache.clone();
        let segment = segment.clone();
        async move {
            let front = front.await?;
            let mut head = Head::decode(&front, crc);
            if let Some(Head::Short(end)) = head {
                let rest = Self::send_now(&cache, |requests| {
                    requests.range(&segment, ObjectKind::Side, front.len() as u64..end)
                });
                head = Head::decode(&[front, rest.await?].concat().into(), crc);
            }
            match head {
                Some(Head::Complete(side)) => Ok(Arc::new(side)),
                // The response is corrupt, or a scrub has replaced the object.
                _ => cache.inner.load_side(&segment).await,
            }
        }
        .boxed()
    }

    pub fn chunk(&self, segment: &Arc<RemoteLogSegmentMetadata>, chunk: ChunkRange) -> Load<Bytes> {
        let inner = &self.cache.inner;
        let key = (segment.id, chunk.number);
        if let Some(whole) = inner.chunks.get(&key) {
            inner.stats.hits.fetch_add(1, Ordering::Relaxed);
            // A slice would keep more memory than its turn has.
            let rest = whole
                .get(chunk.skipped_bytes as usize..)
                .filter(|_| chunk.skipped_bytes > 0)
                .map(Buffer::copy_of);
            ready(Ok(rest.unwrap_or(whole))).boxed().shared()
        } else if chunk.skipped_bytes > 0 {
            self.load_chunk(segment.clone(), chunk)
        } else {
            inner
                .chunk_flights
                .join(key, || self.load_chunk(segment.clone(), chunk))
        }
    }

    fn load_chunk(&self, segment: Arc<RemoteLogSegmentMetadata>, chunk: ChunkRange) -> Load<Bytes> {
        let cache = self.cache.clone();
        let key = (segment.id, chunk.number);
        let disk = cache.inner.disk.clone().filter(|disk| disk.contains(key));
        let download = disk
            .is_none()
            .then(|| self.range(&segment, ObjectKind::Log, chunk.positions.clone()));
        let give_way_until = Instant::now() + self.give_way_timeout;
        async move {
            let inner = &cache.inner;
            let mut is_downloaded = false;
            let bytes = if let Some(disk) = disk
                && let Some(bytes) = disk.get_from(key, chunk.skipped_bytes, chunk.crc).await
            {
                inner.stats.hits.fetch_add(1, Ordering::Relaxed);
                inner
                    .read_stats
                    .disk_bytes
                    .fetch_add(chunk.bytes(), Ordering::Relaxed);
                bytes
            } else {
                inner.stats.misses.fetch_add(1, Ordering::Relaxed);
                let mut bytes = match download {
                    Some(download) => download.await?,
                    None => Bytes::new(),
                };
                if bytes.len() as u64 != chunk.bytes() || crc32c(&bytes) != chunk.crc {
                    inner
                        .stats
                        .damaged
                        .fetch_add(u64::from(!bytes.is_empty()), Ordering::Relaxed);
                    bytes = Box::pin(inner.load_chunk(&segment, &chunk)).await?;
                }
                is_downloaded = true;
                bytes
            };
            if chunk.skipped_bytes > 0 {
                Ok(bytes)
            } else if is_downloaded {
                cache.give_way_to_writes(give_way_until).await;
                Ok(cache.keep_downloaded(key, bytes))
            } else {
                cache.keep_in_memory(key, bytes.clone());
                Ok(bytes)
            }
        }
        .boxed()
        .shared()
    }

    /// Unchecked bytes, which may be too few.
    fn range(
        &self,
        segment: &RemoteLogSegmentMetadata,
        kind: ObjectKind,
        range: Range<u64>,
    ) -> impl Future<Output = Result<Bytes, FetchError>> + use<> {
        let mut wanted = self.wanted.lock();
        let receivers = self
            .cache
            .inner
            .locate(segment, kind, range)
            .map(|located| {
                located
                    .pieces
                    .into_iter()
                    .map(|piece| {
                        let (sender, receiver) = oneshot::channel();
                        wanted
                            .entry(piece.name)
                            .or_default()
                            .push((piece.range, sender));
                        receiver
                    })
                    .collect::<Vec<_>>()
            });
        async move {
            let mut bytes = Bytes::new();
            for receiver in receivers? {
                let Ok(part) = receiver.await else {
                    break;
                };
                bytes = if bytes.is_empty() {
                    part?
                } else {
                    [bytes, part?].concat().into()
                };
            }
            Ok(bytes)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::orphans::tests::store_with;
    use crate::planner::tests::remote_segment;
    use crate::store::Caller;

    #[tokio::test]
    async fn only_work_for_a_fetch_counts_as_a_consumers() {
        let (_store, cache) = store_with(1).await;
        let caller = || cache.run(async { Caller::current() });
        assert_eq!(caller().await.unwrap(), Some(Caller::Maintenance));
        let background = Caller::Background.scope(async { caller().await });
        assert_eq!(background.await.unwrap(), Some(Caller::Maintenance));
        let named = Caller::Operator.scope(async { caller().await });
        assert_eq!(named.await.unwrap(), Some(Caller::Operator));

        let (sender, receiver) = tokio::sync::oneshot::channel();
        cache.start_for_consumer(async { sender.send(Caller::current()) });
        assert_eq!(receiver.await.unwrap(), Some(Caller::Consumer));
    }

    #[tokio::test]
    async fn a_group_sends_its_gets_when_its_last_member_is_cancelled() {
        let (_store, cache) = store_with(1).await;
        let group = RequestGroup::open(&cache);
        let requests = group.requests.clone();
        let load = requests.range(&remote_segment(0, 1), ObjectKind::Log, 0..1);
        let other_member = group.clone();
        let other_turn = cache.start(async move {
            std::future::pending::<()>().await;
            drop(other_member);
        });

        drop(group);
        tokio::task::yield_now().await;
        assert_eq!(requests.wanted.lock().len(), 1);

        other_turn.abort();
        let loaded = tokio::time::timeout(Duration::from_secs(60), load).await;
        assert_eq!(loaded.unwrap().unwrap(), "x");
    }
}
