//! The released objects that a restore point or a clone still needs.
//!
//! An image of any age will do: a new restore point names only readable entries, and a new clone
//! only those of a retained restore point. So an object that has no pin never gets one.

use std::collections::BTreeMap;

use strandline_types::{
    Mutant, ObjectKey, ObjectKind, ObjectName, RemoteLogSegmentMetadata, TopicId, TopicIdPartition,
    is_mutant,
};

use super::record::CloneSource;
use crate::{ClusterImage, RemoteLogImage};

pub struct Pins<'a> {
    image: &'a ClusterImage,
    /// By source partition.
    clones: BTreeMap<TopicIdPartition, Vec<Borrower<'a>>>,
}

#[derive(Clone, Copy)]
struct Borrower<'a> {
    partition: TopicIdPartition,
    /// Released entries count too, because restore points and further clones may need them.
    log: &'a RemoteLogImage,
    source: CloneSource,
}

impl<'a> Pins<'a> {
    pub fn of(image: &'a ClusterImage) -> Self {
        let mut clones = BTreeMap::<_, Vec<_>>::new();
        for (&partition, log) in image.remote_logs() {
            if let Some(source) = log.origin.source {
                clones
                    .entry(TopicIdPartition {
                        topic_id: source.topic_id,
                        ..partition
                    })
                    .or_default()
                    .push(Borrower {
                        partition,
                        log,
                        source,
                    });
            }
        }
        Self { image, clones }
    }

    /// Whether the objects of a released entry must stay.
    pub fn holds_entry(&self, entry: &RemoteLogSegmentMetadata) -> bool {
        let was_readable = !entry
            .extents()
            .any(|(extent, kind)| kind == ObjectKind::Side && extent.length == 0);
        let released_after = self
            .image
            .remote_state(entry.partition)
            .and_then(|log| log.released_after.get(&entry.id))
            .filter(|_| was_readable);
        let kind = if is_page_object(entry) {
            ObjectKind::Page
        } else {
            ObjectKind::Log
        };
        self.is_in_point(released_after.copied(), entry.id.upload_number())
            || was_readable
                && self.is_in_clone(ObjectKey {
                    partition: entry.partition,
                    base_offset: entry.base_offset,
                    leader_epoch: entry.leader_epoch,
                    id: entry.id,
                    kind,
                })
    }

    /// Whether a restore point needs a deleted topic.
    pub fn holds_topic(&self, topic: TopicId) -> bool {
        self.is_in_point(self.image.recovery.deleted_after.get(&topic).copied(), 0)
    }

    /// Whether a clone needs any object of a topic.
    pub fn is_borrowed(&self, topic: TopicId) -> bool {
        let may_be_foreign = |entry: &RemoteLogSegmentMetadata| {
            entry.extents().any(|(extent, _)| extent.key.is_some())
        };
        let mut clones = self
            .clones
            .keys()
            .filter(|source| source.topic_id == topic)
            .flat_map(|source| self.borrowers(*source));
        clones.any(|clone| {
            clone
                .log
                .segments()
                .take_while(|entry| entry.base_offset < clone.source.remote_end_offset)
                .any(may_be_foreign)
        })
    }

    /// Whether the purge of a topic must leave an object.
    pub fn holds_object(&self, topic: TopicId, object: &ObjectName) -> bool {
        self.is_of_source(topic, object)
            || ObjectKey::parse(&object.key).is_some_and(|key| self.is_in_clone(key))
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

    /// Whether a clone has an entry for the object, or a page that may name it. A truncated page names segments behind its end.
    fn is_in_clone(&self, key: ObjectKey) -> bool {
        self.borrowers(key.partition).into_iter().any(
            |Borrower {
                 partition,
                 log,
                 source,
             }| {
                let id = key.id.in_clone(key.partition.topic_id, partition.topic_id);
                if key.kind == ObjectKind::Page {
                    return log.find(id).is_some();
                }
                let mut before = log
                    .segments()
                    .take_while(|entry| entry.base_offset <= key.base_offset);
                log.get(key.base_offset, id).is_some()
                    || source.may_lend(key.base_offset, key.id)
                        && before.any(|entry| entry.page().is_some())
            },
        )
    }

    /// The clones of a deleted clone take its place.
    fn borrowers(&self, source: TopicIdPartition) -> Vec<Borrower<'a>> {
        let (mut open, mut all) = (
            self.clones.get(&source).cloned().unwrap_or_default(),
            Vec::new(),
        );
        while let Some(clone) = open.pop() {
            let topic = clone.partition.topic_id;
            if self.image.topic_by_id(topic).is_some() || self.holds_topic(topic) {
                all.push(clone);
            } else {
                open.extend(
                    self.clones
                        .get(&clone.partition)
                        .into_iter()
                        .flatten()
                        .map(|next| Borrower {
                            source: clone.source,
                            ..*next
                        }),
                );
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
