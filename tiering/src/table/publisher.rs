//! Writes the versions of a table, and deletes the metadata that no query can still need.
//!
//! | last step before a crash | left behind | who repairs |
//! |---|---|---|
//! | manifests, their list or the metadata file written | objects that no version names | the next publisher lists and deletes them |
//! | hint written | the objects of the version before | the same |
//!
//! Two brokers may publish for a moment. Each writes whole versions, and the next change replaces both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use strandline_metadata::ClusterImage;
use strandline_table::iceberg::{ManifestFile, Snapshot, manifest_list, table_metadata};
use strandline_types::{ObjectName, TimestampMs, TopicId};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use uuid::Uuid;

use super::catalog::{HINT, PublishedTable, TableSummary, load_table, metadata_name};
use super::manifests::{Manifest, Part, decode_note, encode_note, parts_of};
use super::{TableError, folder_of, key_of};
use crate::cache::ChunkCache;
use crate::collector::delete_all;
use crate::keys::TABLES;
use crate::store::objects::read_range;
use crate::store::{ObjectError, RemoteStore};

/// Side objects that all tables read at the same time. Other lookups keep half of their permits.
const SIDE_READS: usize = 8;
/// The share of one table, so that a table whose objects hang leaves reads to the others.
const OWN_SIDE_READS: usize = SIDE_READS / 2;
/// Manifests that one table writes at the same time.
const MANIFESTS_AT_ONCE: usize = 8;
/// The objects of a table are listed once in so many updates, to notice lost and foreign ones.
const LISTING_UPDATES: u32 = 10;
/// Versions count the seconds since 2026 at least, so they keep rising after a loss of the metadata.
const FIRST_VERSION_MS: TimestampMs = 1_767_225_600_000;

/// The store that has the metadata of the tables. Clones share their limits.
#[derive(Clone)]
pub struct TableStore {
    pub(super) stores: RemoteStore,
    store_id: Option<String>,
    pub(super) cache: ChunkCache,
    pub(super) side_reads: Arc<Semaphore>,
}

impl TableStore {
    /// `store_id` names the store that uploads go to.
    pub fn new(stores: RemoteStore, store_id: Option<String>, cache: ChunkCache) -> Self {
        Self {
            stores,
            store_id,
            cache,
            side_reads: Arc::new(Semaphore::new(SIDE_READS)),
        }
    }

    fn name_of(&self, key: &str) -> ObjectName {
        ObjectName {
            store: self.store_id.clone(),
            key: key.to_owned(),
        }
    }

    pub(super) fn own(&self) -> Result<&RemoteStore, ObjectError> {
        Ok(self.stores.locate(&self.name_of(TABLES))?.0)
    }

    /// `None` if the object is missing.
    pub(super) async fn get(&self, key: &str) -> Result<Option<Bytes>, ObjectError> {
        match read_range(&self.stores, &self.name_of(key), None).await {
            Err(error) if error.is_loss() => Ok(None),
            read => read.map(Some),
        }
    }

    /// Compares a version with the objects in the bucket, and with the remote segments.
    pub async fn condition(
        &self,
        image: &ClusterImage,
        topic: TopicId,
        table: &PublishedTable,
    ) -> Result<Condition, TableError> {
        let Some(version) = self.version_of(topic, table).await? else {
            return Ok(Condition::Incomplete);
        };
        let sizes = self.sizes(topic).await?;
        let manifests = version.manifests.iter();
        let own: BTreeSet<_> = manifests
            .clone()
            .map(|one| (one.partition, one.signature))
            .collect();
        let parts = parts_of(image, topic).into_iter();
        Ok(if !manifests.clone().all(|one| one.is_among(&sizes)) {
            Condition::Incomplete
        } else if own == parts.map(|one| (one.partition, one.signature)).collect() {
            Condition::Current
        } else {
            Condition::Outdated
        })
    }

    /// `None` also for a version that was copied from another bucket, and so names the files there.
    async fn version_of(
        &self,
        topic: TopicId,
        table: &PublishedTable,
    ) -> Result<Option<Version>, TableError> {
        let folder = self.own()?.url_of(&key_of(topic, HINT));
        let folder = folder.trim_end_matches(HINT);
        let url = table.manifest_list_url();
        let Some(name) = url.and_then(|url| url.strip_prefix(folder)) else {
            return Ok(None);
        };
        let list = self.get(&key_of(topic, name)).await?;
        let manifests = list.and_then(|list| decode_note(&list));
        Ok(manifests.map(|manifests| Version {
            number: table.version,
            list_name: name.to_owned(),
            manifests,
        }))
    }

    /// The objects of a table, by name.
    async fn sizes(&self, topic: TopicId) -> Result<BTreeMap<String, u64>, TableError> {
        let own = self.own()?;
        let mut sizes = BTreeMap::new();
        let folder = own.keys.object(&folder_of(topic));
        let mut listing = own.reads.list(Some(&folder));
        while let Some(object) = listing.try_next().await? {
            let name = object.location.filename().unwrap_or_default();
            sizes.insert(name.to_owned(), object.size);
        }
        Ok(sizes)
    }

    pub(super) async fn put(&self, key: &str, bytes: Vec<u8>) -> Result<(), TableError> {
        let store = self.own()?;
        let path = store.keys.object(key);
        Ok(store.put_small(&path, bytes.into()).await?)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Current,
    /// The remote segments have changed since.
    Outdated,
    /// The bucket lacks the manifest list or a manifest.
    Incomplete,
}

/// The version in the bucket.
struct Version {
    number: i64,
    list_name: String,
    manifests: Vec<Manifest>,
}

/// Keeps one table up to date.
pub struct Publisher {
    topic: TopicId,
    /// `None` before the first version, and after a loss of its objects.
    current: Option<Version>,
    last_number: i64,
    /// The manifests that were read or written, and that the next version may use.
    usable: Vec<Manifest>,
    /// The names of the table's objects, each with the time since which no version needs it.
    objects: BTreeMap<String, Option<Instant>>,
    updates_since_listing: Option<u32>,
}

impl Publisher {
    pub fn new(topic: TopicId) -> Self {
        Self {
            topic,
            current: None,
            last_number: 0,
            usable: Vec::new(),
            objects: BTreeMap::new(),
            updates_since_listing: None,
        }
    }

    /// Writes a new version if the remote segments differ from the current one. Cancel safe.
    pub async fn update(
        &mut self,
        store: &TableStore,
        image: &ClusterImage,
        now_ms: TimestampMs,
    ) -> Result<(), TableError> {
        match self.updates_since_listing {
            Some(count @ ..LISTING_UPDATES) => self.updates_since_listing = Some(count + 1),
            _ => self.compare_with_bucket(store).await?,
        }
        let number = (now_ms.saturating_sub(FIRST_VERSION_MS) / 1000).max(self.last_number + 1);
        let parts = parts_of(image, self.topic);
        let manifests = self.manifests_of(store, &parts, number).await?;
        if self.current.as_ref().map(|current| &current.manifests) != Some(&manifests) {
            self.publish(store, manifests, number, now_ms).await?;
        }
        Ok(())
    }

    /// The names of the objects that no version has needed during `retention`.
    pub fn expired(&mut self, retention: Duration) -> Vec<String> {
        let needed = self.needed();
        let mut expired = Vec::new();
        for (name, unneeded_since) in &mut self.objects {
            if needed.contains(name) {
                *unneeded_since = None;
            } else if unneeded_since.get_or_insert_with(Instant::now).elapsed() >= retention {
                expired.push(name.clone());
            }
        }
        expired
    }

    /// The caller has confirmed that the prefix is this cluster's.
    pub async fn delete(
        &mut self,
        store: &TableStore,
        expired: Vec<String>,
    ) -> Result<(), TableError> {
        let own = store.own()?;
        let paths = expired
            .iter()
            .map(|name| own.keys.object(&key_of(self.topic, name)));
        delete_all(own, paths.collect()).await?;
        for name in expired {
            self.objects.remove(&name);
        }
        Ok(())
    }

    fn needed(&self) -> BTreeSet<String> {
        let current = self.current.iter();
        let manifests = current.clone().flat_map(|current| &current.manifests);
        let manifests = manifests.chain(&self.usable);
        let manifests = manifests.filter_map(|manifest| Some(manifest.object.clone()?.0));
        let own = current.flat_map(|one| [one.list_name.clone(), metadata_name(one.number)]);
        manifests.chain(own).chain([HINT.to_owned()]).collect()
    }

    /// Continues from the version in the bucket, as far as its objects are there.
    async fn compare_with_bucket(&mut self, store: &TableStore) -> Result<(), TableError> {
        let sizes = store.sizes(self.topic).await?;
        self.current = self.read_version(store).await?;
        if let Some(current) = &self.current {
            let known = std::mem::take(&mut self.usable).into_iter();
            let drafts = known.filter(|manifest| !current.manifests.contains(manifest));
            self.usable = current.manifests.iter().cloned().chain(drafts).collect();
        }
        // A manifest that is written again differs from the lost one, which makes a new version.
        self.usable.retain(|manifest| manifest.is_among(&sizes));
        self.objects.retain(|name, _| sizes.contains_key(name));
        for name in sizes.into_keys() {
            self.objects.entry(name).or_default();
        }
        self.updates_since_listing = Some(1);
        Ok(())
    }

    async fn read_version(&mut self, store: &TableStore) -> Result<Option<Version>, TableError> {
        let Some(table) = load_table(store, self.topic).await? else {
            return Ok(None);
        };
        self.last_number = self.last_number.max(table.version);
        store.version_of(self.topic, &table).await
    }

    /// A manifest that is written stays usable if another one fails.
    async fn manifests_of(
        &mut self,
        store: &TableStore,
        parts: &[Part],
        version: i64,
    ) -> Result<Vec<Manifest>, TableError> {
        let mut by_partition = BTreeMap::<_, Vec<_>>::new();
        for manifest in &self.usable {
            let own = by_partition.entry(manifest.partition).or_default();
            own.push(manifest);
        }
        let mut manifests = Vec::new();
        let own_reads = Semaphore::new(OWN_SIDE_READS);
        let mut writes = Vec::new();
        for part in parts {
            let own = by_partition.get(&part.partition).into_iter().flatten();
            let is_same = |old: &Manifest| old.signature == part.signature;
            if let Some(same) = own.clone().find(|old| is_same(old) && old.is_final()) {
                manifests.push((*same).clone());
            } else {
                let earlier = own.filter(|old| is_same(old) || part.overlaps(old));
                let earlier = earlier.map(|old| (*old).clone()).collect();
                writes.push(part.write(store, &own_reads, self.topic, version, earlier));
            }
        }
        let mut writes = futures::stream::iter(writes).buffer_unordered(MANIFESTS_AT_ONCE);
        while let Some(written) = writes.try_next().await? {
            if let Some((name, _)) = &written.object {
                self.objects.insert(name.clone(), None);
            }
            self.last_number = self.last_number.max(written.version);
            self.usable.push(written.clone());
            manifests.push(written);
        }
        manifests.sort_by_key(|one| (one.partition, one.offsets, one.signature));
        self.usable.clone_from(&manifests);
        Ok(manifests)
    }

    async fn publish(
        &mut self,
        store: &TableStore,
        manifests: Vec<Manifest>,
        number: i64,
        now_ms: TimestampMs,
    ) -> Result<(), TableError> {
        let own = store.own()?;
        let topic = self.topic;
        let url_of = |name: &str| own.url_of(&key_of(topic, name));
        let listed = manifests.iter().filter_map(|manifest| {
            let (name, bytes) = manifest.object.as_ref()?;
            Some(ManifestFile {
                url: url_of(name),
                bytes: *bytes,
                version: manifest.version,
                files: manifest.files,
                rows: manifest.rows,
            })
        });
        let list = manifest_list(&Vec::from_iter(listed), number, &encode_note(&manifests))?;
        let list_name = format!("snap-{number}-{}.avro", Uuid::new_v4().simple());
        let summary = TableSummary::of(&manifests, now_ms);
        let snapshot = Snapshot {
            version: number,
            timestamp_ms: now_ms,
            manifest_list_url: url_of(&list_name),
            files: summary.files,
            rows: summary.rows,
            bytes: summary.file_bytes,
        };
        let uuid = topic.0.hyphenated().to_string();
        let location = own.url_of(&folder_of(topic));
        let metadata = table_metadata(&uuid, &location, &snapshot, &summary.properties());
        // A request that fails may still take effect, so its number is not used again.
        self.last_number = number;
        for (name, bytes) in [
            (list_name.clone(), list),
            (metadata_name(number), metadata.to_string().into_bytes()),
            (HINT.to_owned(), number.to_string().into_bytes()),
        ] {
            self.objects.insert(name.clone(), None);
            store.put(&key_of(topic, &name), bytes).await?;
        }
        self.current = Some(Version {
            number,
            list_name,
            manifests,
        });
        Ok(())
    }
}

/// Deletes the metadata of the tables in one store for which `is_kept` does not hold. `confirm` is
/// awaited before the first deletion, and its failure prevents all of them.
pub async fn drop_other_tables<E: From<TableError>>(
    store: &RemoteStore,
    is_kept: impl Fn(TopicId) -> bool,
    confirm: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    let tables = store.keys.named(TABLES);
    let listed = store.reads.list_with_delimiter(Some(&tables)).await;
    let mut confirm = Some(confirm);
    for folder in listed.map_err(TableError::from)?.common_prefixes {
        let topic = folder.filename().and_then(|name| {
            Uuid::try_parse(name)
                .ok()
                .filter(|id| id.simple().to_string() == name)
        });
        let Some(topic) = topic.map(TopicId).filter(|topic| !is_kept(*topic)) else {
            continue;
        };
        if let Some(confirm) = confirm.take() {
            confirm.await?;
        }
        // Other programs may have files in a folder of this name.
        let metadata = store.keys.object(&format!("{}/metadata", folder_of(topic)));
        let objects = store.reads.list(Some(&metadata));
        let paths = objects.map_ok(|object| object.location).try_collect();
        let paths = paths.await.map_err(TableError::from)?;
        if !is_kept(topic) {
            delete_all(store, paths).await.map_err(TableError::from)?;
        }
    }
    Ok(())
}
