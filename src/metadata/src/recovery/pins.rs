//! The released objects that a restore point or a clone still needs.
//!
//! An image of any age will do: a new restore point names only readable entries, and a new clone
//! only those of a retained restore point. So an object that has no pin never gets one.

use std::collections::BTreeMap;
use std::ops::Range;

use strandline_types::{
    Mutant, ObjectKey, ObjectKind, ObjectName, Offset, RemoteLogSegmentMetadata, TopicId,
    TopicIdPartition, is_mutant,
};

use super::record::CloneSource;
use crate::ClusterImage;

pub struct Pins<'a> {
    image: &'a ClusterImage,
    /// By source partition: each clone, and the end of the offsets that it has borrowed.
    clones: BTreeMap<TopicIdPartition, Vec<(TopicIdPartition, Offset)>>,
}

impl<'a> Pins<'a> {
    pub fn of(image: &'a ClusterImage) -> Self {
        let mut clones = BTreeMap::<_, Vec<_>>::new();
        for (clone, log) in image.remote_logs() {
            if let Some(CloneSource {
                topic_id,
                remote_end_offset,
                ..
            }) = log.origin.source
            {
                clones
                    .entry(TopicIdPartition { topic_id, ..*clone })
                    .or_default()
                    .push((*clone, remote_end_offset));
            }
        }
        Self { image, clones }
    }

    /// Whether the objects of a released entry must stay.
    pub fn holds_entry(&self, entry: &RemoteLogSegmentMetadata) -> bool {
        let released_after = self
            .image
            .remote_state(entry.partition)
            .and_then(|log| log.released_after.get(&entry.id));
        // A truncation may have shortened the entry, so a clone may read beyond its end.
        self.is_in_point(released_after.copied(), entry.id.upload_number())
            || self.borrowed(entry.partition).is_some_and(|offsets| {
                entry.base_offset < offsets.end
                    && (entry.base_offset >= offsets.start || is_page_object(entry))
            })
    }

    /// Whether a restore point needs a deleted topic.
    pub fn holds_topic(&self, topic: TopicId) -> bool {
        self.is_in_point(self.image.recovery.deleted_after.get(&topic).copied(), 0)
    }

    /// Whether a clone needs any object of a topic.
    pub fn is_borrowed(&self, topic: TopicId) -> bool {
        self.clones
            .keys()
            .any(|source| source.topic_id == topic && self.borrowed(*source).is_some())
    }

    /// Whether the purge of a topic must leave an object.
    pub fn holds_object(&self, topic: TopicId, object: &ObjectName) -> bool {
        let is_borrowed = |key: ObjectKey| {
            self.borrowed(key.partition).is_some_and(|offsets| {
                key.kind == ObjectKind::Page || offsets.contains(&key.base_offset)
            })
        };
        self.is_of_source(topic, object) || ObjectKey::parse(&object.key).is_some_and(is_borrowed)
    }

    /// Whether `topic_id` is a clone that has borrowed the object. Only the source's release deletes it.
    pub fn is_of_source(&self, topic_id: TopicId, object: &ObjectName) -> bool {
        let foreign =
            ObjectKey::parse(&object.key).filter(|key| key.partition.topic_id != topic_id);
        let log = foreign.and_then(|key| {
            self.image.remote_state(TopicIdPartition {
                topic_id,
                ..key.partition
            })
        });
        log.is_some_and(|log| log.origin.source.is_some())
    }

    fn is_in_point(&self, released_after: Option<u64>, upload: u64) -> bool {
        let recovery = self.image.recovery();
        let mut earlier = recovery
            .points()
            .take_while(|point| Some(point.id) <= released_after);
        recovery.pauses_retention()
            || earlier.any(|point| upload <= point.newest_upload)
                && !is_mutant(Mutant::IgnoreRestorePoints)
    }

    /// The base offsets of the segments that clones name. A clone's released entries count, because
    /// restore points and further clones may need them.
    fn borrowed(&self, source: TopicIdPartition) -> Option<Range<Offset>> {
        let (mut open, mut all) = (self.clones.get(&source)?.clone(), None::<Range<Offset>>);
        while let Some((clone, end)) = open.pop() {
            if self.image.topic_by_id(clone.topic_id).is_none() && !self.holds_topic(clone.topic_id)
            {
                let further = self.clones.get(&clone).into_iter().flatten();
                open.extend(further.map(|(next, own_end)| (*next, end.min(*own_end))));
                continue;
            }
            let first = self
                .image
                .remote_log(clone)
                .and_then(|log| log.segments().find(|entry| !is_page_object(entry)));
            if let Some(start) = first
                .map(|entry| entry.base_offset)
                .filter(|start| *start < end)
            {
                all = Some(all.map_or(start..end, |all| all.start.min(start)..all.end.max(end)));
            }
        }
        all
    }
}

/// Whether an entry names the object of a manifest page without the page's segments.
fn is_page_object(entry: &RemoteLogSegmentMetadata) -> bool {
    let mut keys = entry
        .extents()
        .filter_map(|(extent, _)| ObjectKey::parse(extent.key.as_ref()?));
    entry.page().is_none() && keys.any(|key| key.kind == ObjectKind::Page)
}
