//! Decides which chunks the disk cache takes (ADR 3). No reader waits for the disk.
//!
//! Free space takes any chunk. Only a chunk that was downloaded twice takes the place of another,
//! so one long scan does not flush a full cache.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use tokio::time::Instant;

use super::disk::Placement;
use super::{ChunkCache, ChunkKey, DiskCache};
use crate::read::governor::Governor;

/// The places for chunks that wait for their write. Further ones are offered when memory evicts them.
pub(super) const WAITING_WRITES: usize = 4096;
/// A chunk takes one place for each so many bytes that it begins.
const PLACE_BYTES: usize = 64 << 10;
/// While chunks fill less than one part in so many of their memory, the disk is spared.
const SPARING_DIVISOR: u64 = 8;
/// The writes are behind once their chunks fill one part in so many of that memory.
const BACKLOG_DIVISOR: u64 = 4;

/// Lets a waiting write find a chunk for as long as the memory cache or a reader holds it.
struct SharedChunk(Arc<Bytes>);

impl AsRef<[u8]> for SharedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl ChunkCache {
    pub(super) fn keep_in_memory(&self, key: ChunkKey, chunk: Bytes) {
        self.inner.chunks.insert(key, chunk);
        self.inner.chunks.run_pending_tasks();
    }

    /// Call this before [`Self::keep_downloaded`], which may evict a chunk that is not written yet.
    pub(super) async fn give_way_to_writes(&self, deadline: Instant) {
        if let Some(disk) = &self.inner.disk {
            disk.threads
                .give_way(deadline, || self.are_writes_behind())
                .await;
        }
    }

    fn are_writes_behind(&self) -> bool {
        let inner = &self.inner;
        let capacity = inner.chunks.policy().max_capacity().unwrap_or(0);
        let waiting = WAITING_WRITES - inner.waiting_writes.available_permits();
        (waiting * PLACE_BYTES) as u64 > capacity / BACKLOG_DIVISOR || waiting > WAITING_WRITES / 2
    }

    /// Gives a chunk from the bucket to memory, offers it to the disk, and returns it for the readers.
    pub(super) fn keep_downloaded(&self, key: ChunkKey, chunk: Bytes) -> Bytes {
        let owner = Arc::new(chunk);
        let held = Arc::downgrade(&owner);
        let chunk = Bytes::from_owner(SharedChunk(owner));
        self.keep_in_memory(key, chunk.clone());
        self.offer_downloaded(key, &chunk, held);
        chunk
    }

    fn offer_downloaded(&self, key: ChunkKey, chunk: &Bytes, held: Weak<Bytes>) {
        let inner = &self.inner;
        let Some(disk) = inner.disk.clone() else {
            return;
        };
        let is_repeated = inner.fetched.insert(key);
        if !disk.has_space_for(key, chunk.len() as u64) {
            if is_repeated {
                disk.write(key, chunk.clone(), Placement::Anywhere);
            }
            return;
        }
        let capacity = inner.chunks.policy().max_capacity().unwrap_or(0);
        if !is_repeated && inner.chunks.weighted_size() < capacity / SPARING_DIVISOR {
            return;
        }
        let places = chunk.len().div_ceil(PLACE_BYTES).max(1) as u32;
        let Ok(place) = inner.waiting_writes.clone().try_acquire_many_owned(places) else {
            return;
        };
        // Downloads arrive in bursts. A waiting write does not hold its chunk, so it needs no memory.
        let cache = Arc::downgrade(inner);
        let take = move || {
            drop(place);
            let inner = cache.upgrade()?;
            if inner.stop.is_cancelled() || delays_producers(inner.disk.as_ref()?, &inner.governor)
            {
                return None;
            }
            held.upgrade().map(Arc::unwrap_or_clone)
        };
        disk.write_later(key, take);
    }
}

/// Call this for a chunk that leaves memory.
pub(super) fn offer_evicted(
    disk: &Arc<DiskCache>,
    governor: &Governor,
    key: ChunkKey,
    chunk: Bytes,
) {
    if disk.has_space_for(key, chunk.len() as u64) && !delays_producers(disk, governor) {
        disk.write(key, chunk, Placement::FreeSpace);
    }
}

/// The cache may share its disk with the logs, so a scan writes little while producers are late.
fn delays_producers(disk: &DiskCache, governor: &Governor) -> bool {
    disk.is_busy() && governor.limit().is_some()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use strandline_types::RemoteLogSegmentId;
    use strandline_types::sync::RwLock;
    use uuid::Uuid;

    use super::*;
    use crate::orphans::tests::store_with;
    use crate::read::cache::CacheConfig;

    #[tokio::test]
    async fn writes_that_fall_behind_store_the_chunks_that_readers_still_hold() {
        let directory = tempfile::tempdir().unwrap();
        let (_store, other) = store_with(1).await;
        let config = CacheConfig {
            // The share of the chunks holds one of them.
            memory_bytes: 6 << 20,
            disk: Some((directory.path().to_path_buf(), 1 << 30)),
        };
        let other = &other.inner;
        let (throttle, governor) = (other.throttle.clone(), other.governor.clone());
        let threads = other.threads.clone();
        let cache = ChunkCache::open(other.store.clone(), config, throttle, governor, threads);
        let cache = cache.unwrap();
        let disk = cache.disk().unwrap();
        let key = |number| (RemoteLogSegmentId(Uuid::from_u128(1)), number);
        let download = |number| cache.keep_downloaded(key(number), vec![7; 1 << 20].into());

        let device = Arc::new(RwLock::new(()));
        let hang = device.write();
        disk.threads.wait_for(&device);
        // The first 16 fill the memory for the writes of evicted chunks.
        (0..20).map(download).for_each(drop);
        let held: Vec<_> = (20..30).map(download).collect();
        assert!(cache.are_writes_behind());
        drop(hang);

        let expected: Vec<_> = (0..16).chain(20..30).collect();
        let is_complete = |_| {
            std::thread::sleep(Duration::from_millis(10));
            !cache.are_writes_behind() && expected.iter().all(|number| disk.contains(key(*number)))
        };
        assert!((0..6000).any(is_complete));
        drop(held);
    }
}
