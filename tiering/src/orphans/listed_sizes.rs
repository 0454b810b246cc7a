//! The cheap check of the bucket: a listing shows a thousand missing or truncated objects for the
//! price of one request. Stores list one folder after the other, so memory holds one partition's objects.

use std::collections::{HashMap, HashSet};

use strandline_metadata::ClusterImage;
use strandline_types::{ObjectKey, RemoteLogSegmentMetadata, TopicIdPartition};

use crate::read::cache::ChunkCache;

const MAX_SUSPECTS: usize = 10_000;

/// Compares the listing of one store with an image that is older than the listing.
pub(crate) struct ListedSizes<'a> {
    image: &'a ClusterImage,
    store: Option<&'a str>,
    pages: &'a ChunkCache,
    partition: Option<TopicIdPartition>,
    /// By key: the objects of `partition`, and all segment bundles.
    sizes: HashMap<String, u64>,
    bundle_sizes: HashMap<String, u64>,
    checked: HashSet<TopicIdPartition>,
    suspects: Vec<RemoteLogSegmentMetadata>,
}

impl<'a> ListedSizes<'a> {
    pub fn new(image: &'a ClusterImage, store: Option<&'a str>, pages: &'a ChunkCache) -> Self {
        Self {
            image,
            store,
            pages,
            partition: None,
            sizes: HashMap::new(),
            bundle_sizes: HashMap::new(),
            checked: HashSet::new(),
            suspects: Vec::new(),
        }
    }

    pub async fn add(&mut self, key: &str, size: u64) {
        let Some(parsed) = ObjectKey::parse(key) else {
            self.bundle_sizes.insert(key.to_owned(), size);
            return;
        };
        if let Some(last) = self
            .partition
            .replace(parsed.partition)
            .filter(|last| *last != parsed.partition)
        {
            self.check(last).await;
        }
        self.sizes.insert(key.to_owned(), size);
    }

    /// The readable segments and pages that the listing lacks. Retention may have deleted them since.
    pub async fn finish(mut self) -> Vec<RemoteLogSegmentMetadata> {
        let image = self.image;
        let logs: Vec<_> = image
            .remote_logs()
            .filter(|(id, _)| image.partition(**id).is_some())
            .collect();
        if let Some(last) = self.partition {
            self.check(last).await;
        }
        for (id, log) in logs {
            self.check(*id).await;
            for entry in log.readable().filter(|entry| entry.bundle().is_some()) {
                self.compare(entry);
            }
        }
        self.suspects
    }

    async fn check(&mut self, partition: TopicIdPartition) {
        let image = self.image;
        let is_new = self.checked.insert(partition);
        if let Some(log) = image
            .partition(partition)
            .and(image.remote_log(partition))
            .filter(|_| is_new)
        {
            for entry in log.readable() {
                if entry.bundle().is_none() {
                    self.compare(entry);
                }
                if entry.page().is_some()
                    && let Ok(page) = self.pages.page(entry).await
                {
                    page.named_by(entry)
                        .iter()
                        .for_each(|segment| self.compare(segment));
                }
            }
        }
        self.sizes.clear();
    }

    /// The objects that a clone has borrowed lie in another partition's folder, and are left out.
    fn compare(&mut self, entry: &RemoteLogSegmentMetadata) {
        let is_faulty = entry.extents().any(|(extent, kind)| {
            let object = entry.object_of(extent, kind);
            let sizes = match ObjectKey::parse(&object.key) {
                Some(key) if key.partition == entry.partition => &self.sizes,
                None if object.is_bundle() => &self.bundle_sizes,
                _ => return false,
            };
            object.store.as_deref() == self.store
                && sizes.get(&object.key) < Some(&extent.range().end)
        });
        if is_faulty && self.suspects.len() < MAX_SUSPECTS {
            self.suspects.push(entry.clone());
        }
    }
}
