//! Decides which chunks the disk cache takes (ADR 3). No reader waits for a write.
//!
//! Free space takes any chunk. Only a chunk that was downloaded twice takes the place of another,
//! so one long scan does not flush a full cache.

use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;

use super::disk::Placement;
use super::{ChunkCache, ChunkKey, DiskCache};
use crate::read::governor::Governor;

/// The chunks in memory that wait for their write. Further ones are offered when memory evicts them.
pub(super) const WAITING_WRITES: usize = 1024;
/// While chunks fill less than one part in so many of their memory, the disk is spared.
const SPARING_DIVISOR: u64 = 8;

impl ChunkCache {
    /// Call this for a chunk from the bucket, after memory has taken it.
    pub(super) fn offer_downloaded(&self, key: ChunkKey, chunk: &Bytes) {
        let inner = &self.inner;
        let Some(disk) = inner.disk.clone() else {
            return;
        };
        let is_repeated = inner.fetched.insert(key);
        if !disk.has_space_for(key, chunk.len() as u64) {
            if is_repeated {
                disk.put(key, chunk.clone(), &inner.threads);
            }
            return;
        }
        let capacity = inner.chunks.policy().max_capacity().unwrap_or(0);
        if !is_repeated && inner.chunks.weighted_size() < capacity / SPARING_DIVISOR {
            return;
        }
        let Ok(place) = inner.waiting_writes.clone().try_acquire_owned() else {
            return;
        };
        // Downloads arrive in bursts. A write waits with its key only, so it needs no memory of its own.
        let cache = Arc::downgrade(inner);
        let take = move || {
            drop(place);
            let inner = cache.upgrade()?;
            if inner.stop.is_cancelled() || delays_producers(inner.disk.as_ref()?, &inner.governor)
            {
                return None;
            }
            inner.chunks.get(&key)
        };
        disk.write_later(key, take, &inner.threads);
    }
}

/// Call this for a chunk that leaves memory.
pub(super) fn offer_evicted(
    disk: &Arc<DiskCache>,
    governor: &Governor,
    key: ChunkKey,
    chunk: Bytes,
    threads: &Handle,
) {
    if disk.has_space_for(key, chunk.len() as u64)
        && !delays_producers(disk, governor)
        && let Some(permit) = disk.try_reserve(chunk.len())
    {
        disk.write(key, chunk, Placement::FreeSpace, permit, threads);
    }
}

/// The cache may share its disk with the logs, so a scan writes little while producers are late.
fn delays_producers(disk: &DiskCache, governor: &Governor) -> bool {
    disk.is_busy() && governor.limit().is_some()
}
