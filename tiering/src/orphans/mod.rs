//! Finds objects that no record names, and unfinished uploads, and removes them for an operator.
//!
//! An object is an orphan only if all of this holds: its key is one that this cluster makes, the
//! image names no attempt with its id in any state, and the store's own clock says that it is older
//! than a grace longer than any upload. Too large a share of orphans stops a removal: then the
//! image is suspect, not the bucket. So does an unknown restore point, which may be the only good copy.

mod listed_sizes;
mod unknown_points;

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, SystemTime};

use futures::TryStreamExt;
use object_store::ObjectMeta;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use strandline_types::{ObjectKey, ObjectName, RemoteLogSegmentMetadata};
use thiserror::Error;

use self::listed_sizes::ListedSizes;
use self::unknown_points::list_unknown;
use crate::collector::delete_all;
use crate::keys::{BUNDLES, POINTS, PointKey};
use crate::known::KnownObjects;
use crate::marker::{GENERATION_NAME, MARKER_NAME};
use crate::read::cache::ChunkCache;
use crate::store::{OpenUpload, RemoteStore, describe};

pub use crate::released::{SweepError, SweepMode, SweepReport, SweepRules};

/// Whether orphans are removed or only reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrphanScanMode {
    DryRun,
    Delete,
}

#[derive(Clone, Debug)]
pub struct OrphanScanRules {
    pub mode: OrphanScanMode,
    pub grace: Duration,
    /// Above this share of all objects (0 to 1) nothing is removed. Restore points need 1.
    pub max_share: f64,
}

/// A report names this many orphans, and only counts the others.
const NAMED_ORPHANS: usize = 1000;

/// An object that nothing refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orphan {
    pub key: String,
    pub bytes: u64,
    /// The object's age by the store's clock.
    pub age_seconds: u64,
}

/// The findings of a scan for orphans.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrphanScanReport {
    pub objects: u64,
    pub bytes: u64,
    pub orphans: u64,
    pub orphan_bytes: u64,
    /// Unknown to the image, but younger than the grace period: most likely uploads in flight.
    pub young: u64,
    pub deleted: u64,
    /// Objects that stay, because the manifest page or restore point that may name them cannot be
    /// read.
    #[serde(default)]
    pub unclear: u64,
    /// Multipart uploads that nobody will finish.
    #[serde(default)]
    pub open_uploads: u64,
    /// The orphans exceed the allowed share, or include a restore point, so a removal would fail.
    pub too_many: bool,
    /// The first of the orphans.
    pub named: Vec<Orphan>,
}

#[derive(Debug, Error)]
pub enum OrphanScanError {
    #[error("{}", describe(.0))]
    Store(#[from] object_store::Error),
    #[error(
        "{orphans} of {objects} objects would be deleted, more than the allowed share or a restore point that may be the only good copy; nothing was deleted"
    )]
    TooMany { orphans: u64, objects: u64 },
}

/// The objects that [`remove_orphans`] would delete, each with the id of its store.
#[derive(Debug, Default)]
pub struct Orphans {
    found: Vec<(ObjectName, ObjectKey)>,
    /// Restore points, and then tail bundles.
    of_points: Vec<Path>,
    uploads: Vec<(Option<String>, OpenUpload)>,
    suspects: Vec<RemoteLogSegmentMetadata>,
}

impl Orphans {
    /// The opposite of orphans: readable segments and pages whose objects the listing lacks, or has too short.
    pub fn suspects(&self) -> &[RemoteLogSegmentMetadata] {
        &self.suspects
    }
}

impl OrphanScanReport {
    fn add(&mut self, object: &ObjectMeta) {
        self.objects += 1;
        self.bytes = self.bytes.saturating_add(object.size);
    }

    fn add_orphan(&mut self, object: &ObjectMeta, age: Duration) {
        self.orphans += 1;
        self.orphan_bytes = self.orphan_bytes.saturating_add(object.size);
        if self.named.len() < NAMED_ORPHANS {
            self.named.push(Orphan {
                key: object.location.to_string(),
                bytes: object.size,
                age_seconds: age.as_secs(),
            });
        }
    }
}

/// Lists every segment object of the cluster and finds the orphans.
///
/// `known` must have been made from an image that was read *before* the call: an attempt that starts later is younger than the
/// grace.
pub async fn find_orphans(
    store: &RemoteStore,
    pages: &ChunkCache,
    known: &KnownObjects,
    rules: &OrphanScanRules,
    now: SystemTime,
) -> Result<(OrphanScanReport, Orphans), OrphanScanError> {
    let mut report = OrphanScanReport::default();
    let mut orphans = Orphans::default();
    let age_of = |object: &ObjectMeta| {
        now.duration_since(object.last_modified.into())
            .unwrap_or_default()
    };
    if let Some(image) = known.image.as_ref().filter(|_| store.is_owned()) {
        let is_young = |object: &ObjectMeta| age_of(object) <= rules.grace;
        let listing = list_unknown(store, image.recovery(), is_young).await?;
        report.unclear += listing.unclear;
        for (object, is_unknown) in listing.objects {
            report.add(&object);
            report.young += u64::from(is_unknown && is_young(&object));
            if is_unknown && !is_young(&object) {
                report.add_orphan(&object, age_of(&object));
                let key = store.keys.key_of(&object.location).unwrap_or_default();
                report.too_many |= rules.max_share < 1.0 && PointKey::parse(&key).is_some();
                orphans
                    .of_points
                    .extend((rules.mode == OrphanScanMode::Delete).then_some(object.location));
            }
        }
    }
    for (id, store) in store.all().filter(|(_, store)| store.is_owned()) {
        let mut sizes = known
            .image
            .as_ref()
            .map(|image| ListedSizes::new(image, id, pages));
        let mut listing = store.reads.list(Some(&store.keys.all_segments()));
        while let Some(object) = listing.try_next().await? {
            report.add(&object);
            let Some(key) = store.keys.parse_upload(&object.location) else {
                continue;
            };
            let age = age_of(&object);
            let name = ObjectName {
                store: id.map(str::to_owned),
                // As listed: a name may parse and still differ from the one that a copy would give.
                key: store.keys.key_of(&object.location).unwrap_or_default(),
            };
            if let Some(sizes) = &mut sizes {
                sizes.add(&name.key, object.size).await;
            }
            match known.names(&name, &key, pages).await {
                Ok(true) => continue,
                Ok(false) if age <= rules.grace => {
                    report.young += 1;
                    continue;
                }
                Ok(false) => {}
                Err(_) => {
                    report.unclear += 1;
                    continue;
                }
            }
            report.add_orphan(&object, age);
            if rules.mode == OrphanScanMode::Delete {
                orphans.found.push((name, key));
            }
        }
        if let Some(sizes) = sizes {
            orphans.suspects.extend(sizes.finish().await);
        }
        find_uploads(id, store, rules, now, &mut orphans).await;
    }
    report.open_uploads = orphans.uploads.len() as u64;
    report.too_many |= report.orphans as f64 > report.objects as f64 * rules.max_share;
    if report.too_many && rules.mode == OrphanScanMode::Delete {
        return Err(OrphanScanError::TooMany {
            orphans: report.orphans,
            objects: report.objects,
        });
    }
    Ok((report, orphans))
}

/// Finds old multipart uploads. If the store cannot list them, a lifecycle rule must abort them.
async fn find_uploads(
    id: Option<&str>,
    store: &RemoteStore,
    rules: &OrphanScanRules,
    now: SystemTime,
    orphans: &mut Orphans,
) {
    let mut found = Vec::new();
    for prefix in [store.keys.all_segments(), store.keys.all_probes()] {
        found.push(store.open_uploads(&prefix).await);
    }
    for name in [POINTS, BUNDLES, MARKER_NAME, GENERATION_NAME] {
        found.push(store.staged_files(&store.keys.named(name)).await);
    }
    for uploads in found.into_iter().flatten() {
        let old = |u: &OpenUpload| {
            let age = u.initiated.and_then(|at| now.duration_since(at).ok());
            age.is_some_and(|age| age > rules.grace)
        };
        let old = uploads.into_iter().filter(old);
        let of_store = old.map(|upload| (id.map(str::to_owned), upload));
        orphans.uploads.extend(of_store);
    }
}

/// Removes the orphans that `known` does not name. `known` must come from an image that is newer
/// than the one of the scan, and that a majority of the quorum has confirmed.
pub async fn remove_orphans(
    store: &RemoteStore,
    pages: &ChunkCache,
    orphans: Orphans,
    known: &KnownObjects,
) -> Result<u64, OrphanScanError> {
    // An upload that is older than the grace is over, whatever became of its segment.
    for (id, upload) in &orphans.uploads {
        if let Some(store) = store.named(id.as_deref()) {
            store.abort_upload(upload).await?;
        }
    }
    let mut keys: BTreeMap<Option<String>, Vec<Path>> = BTreeMap::new();
    for (name, key) in orphans.found {
        if let (Some(of), Ok(false)) = (
            store.named(name.store.as_deref()),
            known.names(&name, &key, pages).await,
        ) {
            let object = of.keys.object(&name.key);
            keys.entry(name.store).or_default().push(object);
        }
    }
    let mut deleted = 0;
    if let Some(image) = known
        .image
        .as_ref()
        .filter(|_| !orphans.of_points.is_empty())
    {
        let chosen: HashSet<_> = orphans.of_points.into_iter().collect();
        let is_spared = |object: &ObjectMeta| !chosen.contains(&object.location);
        let mut listed = list_unknown(store, image.recovery(), is_spared)
            .await?
            .objects;
        listed.retain(|(object, is_unknown)| *is_unknown && !is_spared(object));
        deleted += delete_all(
            store,
            listed
                .into_iter()
                .map(|(object, _)| object.location)
                .collect(),
        )
        .await?;
    }
    for (id, keys) in keys {
        if let Some(store) = store.named(id.as_deref()) {
            deleted += delete_all(store, keys).await?;
        }
    }
    Ok(deleted)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "objects have times")]
pub(crate) mod tests {
    use std::sync::Arc;

    use object_store::ObjectStoreExt;

    use super::*;
    use crate::manifest::{ManifestPage, entry_of};
    use crate::planner::tests::remote_segment;
    use crate::read::cache::CacheConfig;
    use crate::read::governor::Governor;
    use crate::store::RemoteStoreConfig;
    use crate::throttle::Throttle;

    fn segments(count: i64) -> Vec<RemoteLogSegmentMetadata> {
        (0..count).map(|n| remote_segment(n, n + 1)).collect()
    }

    pub(crate) fn memory_config() -> RemoteStoreConfig {
        RemoteStoreConfig {
            url: "memory://".into(),
            endpoint: None,
            region: None,
            access_key_id: None,
            secret_access_key: None,
            create_bucket: false,
        }
    }

    pub(crate) async fn store_with(count: i64) -> (RemoteStore, ChunkCache) {
        let store = RemoteStore::connect(&memory_config()).await.unwrap();
        store.set_owned();
        for segment in segments(count) {
            for object in segment.objects() {
                let object = store.keys.object(&object.key);
                store.uploads.put(&object, "x".into()).await.unwrap();
            }
        }
        let cache = cache_of(&store);
        (store, cache)
    }

    pub(crate) fn cache_of(store: &RemoteStore) -> ChunkCache {
        let cache = ChunkCache::open(
            store.clone(),
            CacheConfig {
                memory_bytes: 1 << 20,
                disk: None,
            },
            Arc::new(Throttle::new(u64::MAX)),
            Arc::new(Governor::start(1).unwrap()),
            tokio::runtime::Handle::current(),
        );
        cache.unwrap()
    }

    fn known(count: i64) -> KnownObjects {
        KnownObjects::new(segments(count).iter(), [].iter())
    }

    const RULES: OrphanScanRules = OrphanScanRules {
        mode: OrphanScanMode::Delete,
        grace: Duration::from_secs(60),
        max_share: 0.5,
    };

    const RULES_OF_ALL: OrphanScanRules = OrphanScanRules {
        max_share: 1.0,
        ..RULES
    };

    fn later() -> SystemTime {
        SystemTime::now() + Duration::from_secs(120)
    }

    #[tokio::test]
    async fn orphans_go_after_the_grace_and_nothing_else() {
        let (store, cache) = store_with(10).await;
        let scan = |rules: OrphanScanRules, now| {
            let (store, cache) = (store.clone(), cache.clone());
            async move {
                let found = find_orphans(&store, &cache, &known(8), &rules, now).await;
                let (mut report, orphans) = found?;
                report.deleted = remove_orphans(&store, &cache, orphans, &known(8)).await?;
                Ok::<_, OrphanScanError>(report)
            }
        };
        assert_eq!(
            scan(RULES, SystemTime::now()).await.unwrap().orphans,
            0,
            "too young"
        );
        let dry = OrphanScanRules {
            mode: OrphanScanMode::DryRun,
            ..RULES
        };
        let report = scan(dry, later()).await.unwrap();
        assert_eq!((report.objects, report.orphans, report.deleted), (20, 4, 0));
        assert_eq!(report.named.len(), 4);
        let strict = OrphanScanRules {
            max_share: 0.1,
            ..RULES
        };
        assert!(matches!(
            scan(strict, later()).await,
            Err(OrphanScanError::TooMany { .. })
        ));
        let stale = find_orphans(&store, &cache, &known(2), &RULES_OF_ALL, later()).await;
        let removed = remove_orphans(&store, &cache, stale.unwrap().1, &known(10)).await;
        assert_eq!(removed.unwrap(), 0, "a newer image knows them");
        assert_eq!(scan(RULES, later()).await.unwrap().deleted, 4);
        assert_eq!(scan(RULES, later()).await.unwrap().objects, 16);
    }

    #[tokio::test]
    async fn the_objects_of_a_topic_that_is_being_purged_are_no_orphans() {
        let (store, cache) = store_with(3).await;
        let topic = remote_segment(0, 1).partition.topic_id;
        for (purging, orphans) in [(Some(topic), 0), (None, 6)] {
            let known = known(0).with_purging(purging.into_iter());
            let found = find_orphans(&store, &cache, &known, &RULES_OF_ALL, later()).await;
            assert_eq!(found.unwrap().0.orphans, orphans);
        }
    }

    /// Invariant 4: unknown never means "nothing there".
    #[tokio::test]
    async fn no_object_is_an_orphan_while_a_page_that_may_name_it_cannot_be_read() {
        let (store, cache) = store_with(10).await;
        let page = ManifestPage::new(segments(8)).unwrap();
        let bytes = page.encode();
        let id = remote_segment(1000, 1001).id;
        let like = &page.segments()[0];
        let leader = (like.broker_id, like.leader_epoch);
        let extent = strandline_types::Extent {
            key: Some("segments/page".into()),
            ..strandline_types::Extent::own(bytes.len() as u64, crate::crc32c(&bytes))
        };
        let object = store.keys.object("segments/page");
        let entry = entry_of(id, &page, extent, leader, 0).unwrap();
        let known = KnownObjects::new([entry].iter(), [].iter());
        let find = || find_orphans(&store, &cache, &known, &RULES_OF_ALL, later());
        let report = find().await.unwrap().0;
        assert_eq!(
            (report.orphans, report.unclear),
            (0, 20),
            "the page is lost"
        );
        store.uploads.put(&object, bytes.into()).await.unwrap();
        let report = find().await.unwrap().0;
        assert_eq!((report.orphans, report.unclear), (4, 0));
    }
}
