//! Where the bytes of the cold tier lie: runs of objects, and the names of these objects.
//!
//! An object is deleted when nothing names any part of it: several segments may lie in one object, and one in several.

use std::fmt;

use minicbor::{Decode, Encode};
use uuid::Uuid;

use crate::{
    LeaderEpoch, Offset, RemoteLogSegmentId, RemoteLogSegmentMetadata, TimestampMs, TopicId,
    TopicIdPartition,
};

/// A run of bytes in an object.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Extent {
    /// `None`: the store without an id.
    #[n(0)]
    pub store: Option<String>,
    /// Below the store's prefix. `None`: the object that the copy itself has written.
    #[n(1)]
    pub key: Option<String>,
    #[n(2)]
    pub offset: u64,
    #[n(3)]
    pub length: u64,
    #[n(4)]
    pub crc32c: u32,
}

impl Extent {
    /// All of an object that the copy itself has written.
    pub fn own(length: u64, crc32c: u32) -> Self {
        Self {
            store: None,
            key: None,
            offset: 0,
            length,
            crc32c,
        }
    }
}

/// The contents of an entry of the cold tier.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Contents {
    /// No replica has the records of these offsets any more.
    #[n(0)]
    Gap,
    /// The bytes of a segment, and those of its side object.
    #[n(1)]
    Segment {
        #[n(0)]
        log: Vec<Extent>,
        #[n(1)]
        side: Vec<Extent>,
    },
    /// Older segments, whose metadata are in an object of their own.
    #[n(2)]
    Page(#[n(0)] PageSummary),
}

impl Contents {
    /// A segment in objects of its own; lengths and checksums are 0 until the copy has finished.
    pub fn own(log: (u64, u32), side: (u64, u32)) -> Self {
        Self::Segment {
            log: vec![Extent::own(log.0, log.1)],
            side: vec![Extent::own(side.0, side.1)],
        }
    }
}

/// A manifest page, as far as retention and status need it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PageSummary {
    /// The page itself.
    #[n(0)]
    pub extent: Extent,
    /// Number of its segments, and their log bytes.
    #[n(1)]
    pub segments: u32,
    #[n(2)]
    pub log_bytes: u64,
    /// The first segment, which retention deletes first.
    #[n(3)]
    pub oldest: OldestSegment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct OldestSegment {
    /// Exclusive.
    #[n(0)]
    pub end_offset: Offset,
    #[n(1)]
    pub max_timestamp_ms: TimestampMs,
    #[n(2)]
    pub event_timestamp_ms: TimestampMs,
    #[n(3)]
    pub log_bytes: u64,
}

/// An object, whoever names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct ObjectName {
    /// `None`: the store without an id.
    #[n(0)]
    pub store: Option<String>,
    /// Below the store's prefix.
    #[n(1)]
    pub key: String,
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.store {
            Some(store) => write!(f, "{} in store {store}", self.key),
            None => f.write_str(&self.key),
        }
    }
}

/// Which of the objects that belong to an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    /// The segment's bytes.
    Log,
    /// Indexes, lineage, producers and checksums.
    Side,
    /// The metadata of many segments.
    Page,
}

impl ObjectKind {
    const ALL: [Self; 3] = [Self::Log, Self::Side, Self::Page];

    fn extension(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Side => "side",
            Self::Page => "page",
        }
    }
}

/// The first part of every key that belongs to a topic.
pub const SEGMENTS: &str = "segments";

/// The key of an object that a copy writes: `segments/<topic id>/<partition>/<base offset>-<leader epoch>-<attempt>.log`.
/// The key has the topic's id, never its name, and the attempt's id, so none is written twice. The topic's id is random, which
/// spreads the load over the store's partitions; the charset is `[0-9a-z./-]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectKey {
    pub partition: TopicIdPartition,
    pub base_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    pub id: RemoteLogSegmentId,
    pub kind: ObjectKind,
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{SEGMENTS}/{}/{}/{:020}-{}-{}.{}",
            self.partition.topic_id,
            self.partition.partition,
            self.base_offset,
            self.leader_epoch,
            self.id,
            self.kind.extension()
        )
    }
}

impl ObjectKey {
    /// `None` for names that no copy has given.
    pub fn parse(key: &str) -> Option<Self> {
        let mut parts = key.strip_prefix(SEGMENTS)?.strip_prefix('/')?.split('/');
        let topic_id = TopicId(Uuid::try_parse(parts.next()?).ok()?);
        let partition = parts.next()?.parse().ok()?;
        let (stem, extension) = parts.next()?.rsplit_once('.')?;
        let mut fields = stem.split('-');
        let base_offset = fields.next()?.parse().ok()?;
        let leader_epoch = LeaderEpoch(fields.next()?.parse().ok()?);
        let id = RemoteLogSegmentId(Uuid::try_parse(fields.next()?).ok()?);
        let mut kinds = ObjectKind::ALL.into_iter();
        let kind = kinds.find(|kind| kind.extension() == extension)?;
        let partition = TopicIdPartition {
            topic_id,
            partition,
        };
        parts.next().is_none().then_some(Self {
            partition,
            base_offset,
            leader_epoch,
            id,
            kind,
        })
    }
}

impl RemoteLogSegmentId {
    /// The id that a segment of `source` has in a clone, or in a clone of a clone.
    pub fn in_clone(self, source: TopicId, clone: TopicId) -> Self {
        let (high, low) = self.0.as_u64_pair();
        Self(Uuid::from_u64_pair(
            high,
            low ^ source.0.as_u64_pair().1 ^ clone.0.as_u64_pair().1,
        ))
    }
}

impl RemoteLogSegmentMetadata {
    /// The key of an object that this copy writes.
    pub fn key(&self, kind: ObjectKind) -> String {
        let key = ObjectKey {
            partition: self.partition,
            base_offset: self.base_offset,
            leader_epoch: self.leader_epoch,
            id: self.id,
            kind,
        };
        key.to_string()
    }

    /// The object in which an extent of this entry lies.
    pub fn object_of(&self, extent: &Extent, kind: ObjectKind) -> ObjectName {
        let key = extent.key.clone();
        ObjectName {
            store: extent.store.clone(),
            key: key.unwrap_or_else(|| self.key(kind)),
        }
    }

    /// The extents of this entry; those of a page's segments are in the page.
    pub fn extents(&self) -> impl Iterator<Item = (&Extent, ObjectKind)> {
        let (log, side, page): (&[Extent], &[Extent], _) = match &self.contents {
            Contents::Gap => (&[], &[], None),
            Contents::Segment { log, side } => (log, side, None),
            Contents::Page(page) => (&[], &[], Some(&page.extent)),
        };
        let log = log.iter().map(|extent| (extent, ObjectKind::Log));
        let side = side.iter().map(|extent| (extent, ObjectKind::Side));
        let page = page.map(|extent| (extent, ObjectKind::Page));
        log.chain(side).chain(page)
    }

    /// Every object of which this entry names a part, once.
    pub fn objects(&self) -> Vec<ObjectName> {
        let extents = self.extents();
        let mut objects: Vec<_> = extents.map(|(e, kind)| self.object_of(e, kind)).collect();
        objects.sort_unstable();
        objects.dedup();
        objects
    }

    /// The entry that a clone with this topic id has for the same objects. The new id keeps the upload number.
    pub fn borrowed_by(&self, topic_id: TopicId) -> Self {
        let mut entry = self.clone();
        if let Contents::Segment { log, side } = &mut entry.contents {
            for (extents, kind) in [(log, ObjectKind::Log), (side, ObjectKind::Side)] {
                for extent in extents {
                    extent.key.get_or_insert_with(|| self.key(kind));
                }
            }
        }
        entry.id = self.id.in_clone(self.partition.topic_id, topic_id);
        entry.partition.topic_id = topic_id;
        entry
    }

    /// Names an object no longer.
    pub fn forget_object(&mut self, object: &ObjectName) {
        let entry = self.clone();
        if let Contents::Segment { log, side } = &mut self.contents {
            log.retain(|e| entry.object_of(e, ObjectKind::Log) != *object);
            side.retain(|e| entry.object_of(e, ObjectKind::Side) != *object);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_back_and_foreign_names_do_not() {
        for kind in ObjectKind::ALL {
            let key = ObjectKey {
                partition: TopicIdPartition {
                    topic_id: TopicId(Uuid::from_u128(77)),
                    partition: 3,
                },
                base_offset: 1234,
                leader_epoch: LeaderEpoch(5),
                id: RemoteLogSegmentId(Uuid::from_u128(8)),
                kind,
            };
            assert_eq!(ObjectKey::parse(&key.to_string()), Some(key));
            assert_eq!(ObjectKey::parse(&format!("{key}/more")), None);
        }
        for foreign in ["segments/x/0/1-2-3.log", "segments", "probe/123", ""] {
            assert_eq!(ObjectKey::parse(foreign), None, "{foreign}");
        }
    }
}
