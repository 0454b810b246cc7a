//! Limits the requests of remote reads for each store, so that one that hangs delays no reader of another.

use std::collections::HashMap;
use std::sync::Arc;

use strandline_types::RemoteLogSegmentMetadata;
use tokio::sync::Semaphore;

/// Requests for records and indexes at the same time.
pub(crate) const CONCURRENT_GETS: usize = 128;
/// Loads outside the read-ahead memory at the same time: of whole objects, and as many for lookups.
const CONCURRENT_LOADS: usize = 16;

pub(super) struct StorePermits {
    /// Each download that has or awaits a permit holds one reference.
    pub gets: Arc<Semaphore>,
    pub lookups: Semaphore,
    pub loads: Semaphore,
}

impl StorePermits {
    fn new() -> Self {
        Self {
            gets: Arc::new(Semaphore::new(CONCURRENT_GETS)),
            lookups: Semaphore::new(CONCURRENT_LOADS),
            loads: Semaphore::new(CONCURRENT_LOADS),
        }
    }
}

pub(super) struct Permits {
    default: StorePermits,
    others: HashMap<String, StorePermits>,
}

impl Permits {
    /// `ids` name the stores beside the default one.
    pub fn new<'a>(ids: impl Iterator<Item = &'a str>) -> Self {
        Self {
            default: StorePermits::new(),
            others: ids.map(|id| (id.to_owned(), StorePermits::new())).collect(),
        }
    }

    /// A read from a store that this broker lacks fails without a request, so any permits will do.
    pub fn of_store(&self, id: Option<&str>) -> &StorePermits {
        let other = id.and_then(|id| self.others.get(id));
        other.unwrap_or(&self.default)
    }

    pub fn of_entry(&self, entry: &RemoteLogSegmentMetadata) -> &StorePermits {
        let first = entry.extents().next();
        self.of_store(first.and_then(|(extent, _)| extent.store.as_deref()))
    }

    /// The GETs that are in flight or wait for their turn, in the store with the most.
    pub fn wanted_gets(&self) -> usize {
        let all = self.others.values().chain([&self.default]);
        let wanted = all.map(|permits| Arc::strong_count(&permits.gets).saturating_sub(1));
        wanted.max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use object_store::ObjectStoreExt;
    use strandline_types::{Contents, ObjectKind};

    use super::*;
    use crate::crc32c;
    use crate::orphans::tests::{cache_of, memory_config};
    use crate::planner::tests::remote_segment;
    use crate::side::ChunkRange;
    use crate::store::RemoteStore;

    #[tokio::test(start_paused = true)]
    async fn reads_of_another_store_need_no_permit_of_one_that_hangs() {
        let others = BTreeMap::from([("second".to_owned(), memory_config())]);
        let store = RemoteStore::connect(&memory_config()).await.unwrap();
        let store = store.with_others(&others, |_| None).await.unwrap();
        let cache = cache_of(&store);
        let hung = cache.inner.permits.of_store(None);
        let _held = (
            hung.gets.try_acquire_many(CONCURRENT_GETS as u32).unwrap(),
            hung.loads
                .try_acquire_many(CONCURRENT_LOADS as u32)
                .unwrap(),
            hung.lookups
                .try_acquire_many(CONCURRENT_LOADS as u32)
                .unwrap(),
        );
        let chunk = ChunkRange {
            number: 0,
            skipped_bytes: 0,
            positions: 0..1,
            crc: crc32c(b"x"),
        };
        for (base_offset, id) in [(0, Some("second")), (1, None)] {
            let mut segment = remote_segment(base_offset, base_offset + 1);
            let Contents::Segment { log, .. } = &mut segment.contents else {
                unreachable!()
            };
            log[0].store = id.map(str::to_owned);
            let own = store.named(id).unwrap();
            let path = own.keys.object(&segment.key(ObjectKind::Log));
            own.uploads.put(&path, "x".into()).await.unwrap();
            let reading = async {
                let whole = cache.inner.load_chunk(&segment, &chunk).await.unwrap();
                let mut loads = cache.look_up(Arc::new(segment), vec![chunk.clone()]).await;
                [whole, loads.remove(0).1.await.unwrap()]
            };
            let read = tokio::time::timeout(Duration::from_secs(60), reading).await;
            assert_eq!(read.ok(), id.map(|_| ["x".into(), "x".into()]));
        }
    }
}
