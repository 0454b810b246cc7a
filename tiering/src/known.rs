//! The objects that the cluster names. Nothing else may be called an orphan, and where a manifest page cannot be read, its objects are
//! not.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use strandline_metadata::{ClusterImage, SegmentBundle};
use strandline_types::{
    ObjectKey, ObjectName, RemoteLogSegmentId, RemoteLogSegmentMetadata, RemoteLogSegmentState,
    TopicId, TopicIdPartition,
};

use crate::read::cache::{ChunkCache, FetchError};

/// Made from an image of the metadata.
#[derive(Debug, Default)]
pub struct KnownObjects {
    ids: HashSet<RemoteLogSegmentId>,
    pages: BTreeMap<TopicIdPartition, Vec<RemoteLogSegmentMetadata>>,
    named: HashSet<ObjectName>,
    purging: HashSet<TopicId>,
    pub(crate) image: Option<Arc<ClusterImage>>,
}

impl KnownObjects {
    /// From all remote entries, in every state, and the objects that several segments name.
    pub fn new<'a>(
        entries: impl Iterator<Item = &'a RemoteLogSegmentMetadata>,
        shared: impl Iterator<Item = &'a ObjectName>,
    ) -> Self {
        let mut known = Self {
            named: shared.cloned().collect(),
            ..Self::default()
        };
        for entry in entries {
            known.ids.insert(entry.id);
            // Its objects, whoever wrote them, are deleted with it.
            if entry.state == RemoteLogSegmentState::DeleteSegmentStarted {
                known.named.extend(entry.objects());
            }
            if entry.page().is_some() {
                let pages = known.pages.entry(entry.partition).or_default();
                pages.push(entry.clone());
            }
        }
        known
    }

    /// All objects of an image, with its restore points.
    pub fn of(image: Arc<ClusterImage>) -> Self {
        let entries = image.remote_logs().flat_map(|(_, log)| log.segments());
        let bundles: Vec<_> = image.bundles().map(SegmentBundle::object).collect();
        let known = Self::new(entries, image.shared_objects().keys().chain(&bundles))
            .with_purging(image.purging().map(|(id, _)| *id));
        Self {
            image: Some(image),
            ..known
        }
    }

    /// Adds deleted topics that are being purged. All objects under their prefixes belong to the
    /// garbage collector.
    #[must_use]
    pub fn with_purging(mut self, topics: impl Iterator<Item = TopicId>) -> Self {
        self.purging.extend(topics);
        self
    }

    /// Whether the object's copy has an entry, or the object is shared, or an entry or a topic that
    /// is being deleted names it.
    pub fn is_live(&self, object: &ObjectName, key: &ObjectKey) -> bool {
        self.ids.contains(&key.id)
            || self.named.contains(object)
            || self.purging.contains(&key.partition.topic_id)
    }

    /// The entries whose pages may name the object, the nearest first. After a truncation, a page
    /// may hold segments beyond its entry's end.
    pub fn pages_about(&self, key: &ObjectKey) -> impl Iterator<Item = &RemoteLogSegmentMetadata> {
        let pages = self.pages.get(&key.partition).into_iter().flatten().rev();
        pages.filter(|entry| entry.base_offset <= key.base_offset)
    }

    /// Whether anything names an object that a copy wrote. An error where a page would have to tell and cannot be had.
    pub async fn names(
        &self,
        object: &ObjectName,
        key: &ObjectKey,
        cache: &ChunkCache,
    ) -> Result<bool, FetchError> {
        if self.is_live(object, key) {
            return Ok(true);
        }
        for entry in self.pages_about(key) {
            if cache.page(entry).await?.names(entry, key.id) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
