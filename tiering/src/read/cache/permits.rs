//! Limits the requests of remote reads for each store, so that one that hangs delays no reader of another.
//!
//! An object is *late* while a GET of it has waited [`LATE_AFTER`] for its next bytes. The GETs of
//! late objects have permits of their own, so that one object cannot hold all permits of its store.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use strandline_types::RemoteLogSegmentMetadata;
use strandline_types::sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Requests for records and indexes at the same time.
pub(crate) const CONCURRENT_GETS: usize = 128;
/// Loads outside the read-ahead memory at the same time: of whole objects, and as many for lookups.
const CONCURRENT_LOADS: usize = 16;
const LATE_AFTER: Duration = Duration::from_secs(1);

pub(super) struct StorePermits {
    /// Each download that has or awaits one of `gets` holds one reference.
    downloads: Arc<()>,
    gets: Arc<Semaphore>,
    /// For GETs that have become late in flight.
    late_gets: Arc<Semaphore>,
    /// For new GETs of late objects, which would leave none of `late_gets` to the GETs in flight.
    further_gets: Arc<Semaphore>,
    /// The number of late GETs for each key.
    late_objects: Mutex<HashMap<String, usize>>,
    pub lookups: Semaphore,
    pub loads: Semaphore,
}

impl StorePermits {
    fn new() -> Self {
        Self {
            downloads: Arc::default(),
            gets: Arc::new(Semaphore::new(CONCURRENT_GETS)),
            late_gets: Arc::new(Semaphore::new(CONCURRENT_GETS)),
            further_gets: Arc::new(Semaphore::new(CONCURRENT_GETS)),
            late_objects: Mutex::default(),
            lookups: Semaphore::new(CONCURRENT_LOADS),
            loads: Semaphore::new(CONCURRENT_LOADS),
        }
    }

    /// Waits until a GET of the object `key` may be sent. Cancel safe.
    pub async fn admit<'a>(&'a self, key: &'a str) -> GetPermit<'a> {
        let is_late = || self.late_objects.lock().contains_key(key);
        let permit = |held, download| GetPermit {
            download,
            store: self,
            key,
            held,
        };
        loop {
            let download = self.downloads.clone();
            let held = self.gets.clone().acquire_owned().await.ok();
            if !is_late() {
                return permit(held, Some(download));
            }
            drop((held, download));
            // The GETs of an object that has recovered must not wait behind those of one that hangs.
            let mut acquiring = pin!(self.further_gets.clone().acquire_owned());
            while is_late() {
                if let Ok(held) = timeout(LATE_AFTER, &mut acquiring).await {
                    return permit(held.ok(), None);
                }
            }
        }
    }
}

/// The right to one GET.
pub(super) struct GetPermit<'a> {
    /// `None` if `held` is not one of the store's `gets`.
    download: Option<Arc<()>>,
    store: &'a StorePermits,
    key: &'a str,
    held: Option<OwnedSemaphorePermit>,
}

impl GetPermit<'_> {
    /// Awaits the next bytes of the GET, and changes to a permit of the late GETs if they are slow.
    /// Cancel safe if `receiving` is.
    pub async fn watch<T>(&mut self, receiving: impl Future<Output = T>) -> T {
        let mut receiving = pin!(receiving);
        if let Ok(received) = timeout(LATE_AFTER, &mut receiving).await {
            return received;
        }
        let _late = LateGet::new(self.store, self.key);
        if self.download.is_some() {
            tokio::select! {
                received = &mut receiving => return received,
                held = self.store.late_gets.clone().acquire_owned() => self.held = held.ok(),
            }
            self.download = None;
        }
        receiving.await
    }
}

/// Counts a GET among the late ones of its object.
struct LateGet<'a> {
    store: &'a StorePermits,
    key: &'a str,
}

impl<'a> LateGet<'a> {
    fn new(store: &'a StorePermits, key: &'a str) -> Self {
        *store.late_objects.lock().entry(key.to_owned()).or_default() += 1;
        Self { store, key }
    }
}

impl Drop for LateGet<'_> {
    fn drop(&mut self) {
        let mut objects = self.store.late_objects.lock();
        match objects.get_mut(self.key) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(objects.remove(self.key)),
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

    /// The GETs that have or await an ordinary permit, in the store with the most.
    pub fn wanted_gets(&self) -> usize {
        let all = self.others.values().chain([&self.default]);
        let wanted = all.map(|permits| Arc::strong_count(&permits.downloads).saturating_sub(1));
        wanted.max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use object_store::ObjectStoreExt;
    use strandline_types::{Contents, ObjectKind};

    use super::*;
    use crate::crc32c;
    use crate::orphans::tests::{cache_of, memory_config};
    use crate::planner::tests::remote_segment;
    use crate::side::ChunkRange;
    use crate::store::RemoteStore;

    /// Sends `count` GETs of `key`, each of which takes `latency`.
    async fn get_all(store: &StorePermits, key: &str, count: usize, latency: Duration) {
        let get = |_| async move {
            let mut permit = store.admit(key).await;
            permit.watch(tokio::time::sleep(latency)).await;
        };
        futures::future::join_all((0..count).map(get)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn an_object_that_hangs_leaves_the_permits_to_other_objects() {
        for hung_gets in [300, 3000] {
            let store = StorePermits::new();
            let began = tokio::time::Instant::now();
            let others = async {
                tokio::time::sleep(Duration::from_millis(1)).await;
                assert_eq!(Arc::strong_count(&store.downloads), 1 + hung_gets);
                get_all(&store, "healthy", 1280, Duration::from_millis(50)).await;
                assert_eq!(began.elapsed(), Duration::from_millis(1500));
                // The second GET arrives while its object is late, and the hung object holds all further permits.
                let second = async {
                    tokio::time::sleep(Duration::from_millis(1200)).await;
                    get_all(&store, "slow", 1, Duration::ZERO).await;
                };
                tokio::join!(get_all(&store, "slow", 1, 2 * LATE_AFTER), second);
                assert_eq!(began.elapsed(), Duration::from_millis(3700));
                assert_eq!(store.gets.available_permits(), CONCURRENT_GETS);
                assert_eq!(Arc::strong_count(&store.downloads), 1);
            };
            let hung = get_all(&store, "hung", hung_gets, Duration::from_secs(12));
            tokio::join!(hung, others);
            assert!(store.late_objects.lock().is_empty());
        }
    }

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
