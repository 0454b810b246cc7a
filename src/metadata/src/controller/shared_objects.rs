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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use strandline_types::{BrokerId, Contents, LeaderEpoch, RemoteLogSegmentId, TopicIdPartition};
    use uuid::Uuid;

    use super::*;

    fn segment(number: u128) -> RemoteLogSegmentMetadata {
        RemoteLogSegmentMetadata {
            id: RemoteLogSegmentId(Uuid::from_u128(number)),
            partition: TopicIdPartition {
                topic_id: TopicId(Uuid::from_u128(number % 2 + 1)),
                partition: 0,
            },
            base_offset: number as i64,
            end_offset: number as i64 + 1,
            max_timestamp_ms: 0,
            broker_id: BrokerId(1),
            leader_epoch: LeaderEpoch(0),
            event_timestamp_ms: 0,
            segment_leader_epochs: Vec::new(),
            state: RemoteLogSegmentState::CopySegmentFinished,
            contents: Contents::own((1, 1), (1, 1)),
        }
    }

    proptest! {
        /// Each step uploads a segment, shares the log object of an earlier one, or deletes one.
        #[test]
        fn exactly_the_last_name_deletes_an_object(steps in prop::collection::vec((0..3_u8, 0..20_usize), 0..60)) {
            let mut image = ClusterImage::default();
            for id in [0, 1].map(|number| segment(number).partition.topic_id) {
                image.apply(MetadataRecord::Topic { id, name: id.to_string() });
            }
            let mut readable = Vec::<RemoteLogSegmentMetadata>::new();
            for (number, (action, chosen)) in (1..).zip(steps) {
                let mut names = Names::new(&image);
                let mut new = segment(number);
                let mut deleted = None;
                if action == 0 && chosen < readable.len() {
                    names.delete(deleted.insert(readable.swap_remove(chosen)), 0);
                } else {
                    if let (1, Some(source), Contents::Segment { log, .. }) = (action, readable.get(chosen), &mut new.contents) {
                        let (extent, kind) = source.extents().next().unwrap();
                        log[0].key = Some(source.object_of(extent, kind).key);
                    }
                    names.add(&new).unwrap();
                    names.push(MetadataRecord::RemoteSegment(new.clone()));
                    readable.push(new);
                }
                names.into_records().into_iter().for_each(|record| image.apply(record));
                if let Some(deleted) = deleted {
                    let mut unnamed = deleted.objects();
                    unnamed.retain(|object| !readable.iter().any(|entry| entry.objects().contains(object)));
                    let released = image.remote_log(deleted.partition).unwrap().find(deleted.id);
                    prop_assert_eq!(released.unwrap().objects(), unnamed);
                }
            }
        }
    }
}
