//! Objects of the cold tier that several segments name.
//!
//! A segment takes its names off in the decision that makes it unreadable. Its entry keeps only the objects that nothing else
//! names, and these are deleted with it. Decisions come one after the other, so of two segments that are deleted together, exactly
//! one deletes the object that both named.

use std::collections::BTreeMap;

use strandline_types::{
    ObjectKey, ObjectName, RemoteLogSegmentMetadata, RemoteLogSegmentState, TimestampMs, TopicId,
};

use super::Refusal;
use crate::BundleState;
use crate::image::{ClusterImage, SharedObjects};
use crate::record::MetadataRecord;

/// The names that one decision gives and takes, and its records.
pub(super) struct Names<'a> {
    image: &'a ClusterImage,
    changed: SharedObjects,
    records: Vec<MetadataRecord>,
}

impl<'a> Names<'a> {
    pub fn new(image: &'a ClusterImage) -> Self {
        Self {
            image,
            changed: SharedObjects::new(),
            records: Vec::new(),
        }
    }

    pub fn push(&mut self, record: MetadataRecord) {
        self.records.push(record);
    }

    pub fn into_records(self) -> Vec<MetadataRecord> {
        self.records
    }

    fn topics(&self, object: &ObjectName) -> Option<&BTreeMap<TopicId, u32>> {
        let changed = self.changed.get(object);
        changed.or_else(|| self.image.shared_objects().get(object))
    }

    /// Whether a topic names the object; never where it belongs to one segment. Deleted topics do not count: their purge deletes
    /// what no other topic names.
    fn is_shared(&self, object: &ObjectName) -> bool {
        let mut topics = self.topics(object).into_iter().flatten();
        topics.any(|(id, _)| self.image.topic_by_id(*id).is_some())
    }

    fn set(&mut self, object: &ObjectName, topic_id: TopicId, names: u32) {
        let mut topics = self.topics(object).cloned().unwrap_or_default();
        match names {
            0 => topics.remove(&topic_id),
            names => topics.insert(topic_id, names),
        };
        self.changed.insert(object.clone(), topics);
        self.records.push(MetadataRecord::SharedObject {
            object: object.clone(),
            topic_id,
            names,
        });
    }

    /// Notes that a new entry lies in objects which other copies have written. They must still be there: a readable segment
    /// names them.
    pub fn add(&mut self, entry: &RemoteLogSegmentMetadata) -> Result<(), Refusal> {
        let topic_id = entry.partition.topic_id;
        if entry
            .bundle()
            .and_then(|id| self.image.bundle(id))
            .is_some_and(|bundle| bundle.state == BundleState::Started)
        {
            return Ok(());
        }
        let objects = entry.objects().into_iter();
        for object in objects.filter(|o| !is_written_by(entry, o)) {
            if !self.is_shared(&object) {
                let writer = self.writer(&object);
                let writer = writer.ok_or_else(|| {
                    Refusal::Fenced(format!(
                        "no readable segment with an entry of its own names {object}"
                    ))
                })?;
                self.set(&object, writer, 1);
            }
            let topics = self.topics(&object);
            let names = topics.and_then(|t| t.get(&topic_id)).copied();
            self.set(&object, topic_id, names.unwrap_or(0).saturating_add(1));
        }
        Ok(())
    }

    /// The topic whose copy wrote the object, while the copy can be read and has an entry of its own. Whether a page names a segment
    /// cannot be told here.
    fn writer(&self, object: &ObjectName) -> Option<TopicId> {
        let partition = ObjectKey::parse(&object.key)?.partition;
        self.image.topic_by_id(partition.topic_id)?;
        let mut readable = self.image.remote_log(partition)?.readable();
        let names = readable.any(|entry| entry.objects().contains(object));
        names.then_some(partition.topic_id)
    }

    /// Makes an entry unreadable. Only objects that nothing else names stay in it.
    pub fn delete(&mut self, entry: &RemoteLogSegmentMetadata, at_ms: TimestampMs) {
        let mut next = entry.clone();
        next.state = RemoteLogSegmentState::DeleteSegmentStarted;
        next.event_timestamp_ms = at_ms;
        let topic_id = entry.partition.topic_id;
        for object in entry.objects() {
            // A copy that never finished has named only what it wrote.
            if !entry.is_readable() {
                if !is_written_by(entry, &object) {
                    next.forget_object(&object);
                }
                continue;
            }
            let names = self.topics(&object).and_then(|t| t.get(&topic_id)).copied();
            if let Some(names) = names {
                self.set(&object, topic_id, names.saturating_sub(1));
            }
            if self.is_shared(&object) {
                next.forget_object(&object);
            }
        }
        self.records.push(MetadataRecord::RemoteSegment(next));
    }
}

/// Whether no count of names includes the entry: its objects are all its own, or lie in a bundle.
pub(super) fn is_unshared(image: &ClusterImage, entry: &RemoteLogSegmentMetadata) -> bool {
    let is_own =
        |o: &ObjectName| is_written_by(entry, o) && !image.shared_objects().contains_key(o);
    entry.bundle().is_some() || entry.objects().iter().all(is_own)
}

/// Whether the entry's own copy writes the object.
fn is_written_by(entry: &RemoteLogSegmentMetadata, object: &ObjectName) -> bool {
    ObjectKey::parse(&object.key).is_some_and(|key| key.id == entry.id)
}
