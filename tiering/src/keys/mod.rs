//! Names in the bucket: `<prefix>/` and an [`ObjectKey`], and a few objects beside the segments.

pub(crate) mod point_key;

use std::sync::{Arc, OnceLock};

use object_store::path::Path;
use strandline_types::{
    LeaderEpoch, ObjectKey, ObjectKind, SEGMENTS, TopicId, TopicIdPartition, parse_bundle_key,
};
use uuid::Uuid;

pub(crate) use point_key::PointKey;

/// The folders of restore points, of their tail bundles, of the relay's objects, and of table metadata.
pub(crate) const POINTS: &str = "restore-points";
pub(crate) const BUNDLES: &str = "bundles";
pub(crate) const RELAY: &str = "relay";
pub(crate) const TABLES: &str = "tables";

/// The bucket's part that belongs to this cluster.
///
/// A prefix with characters such as `~` has two spellings: as written, and percent-encoded, as
/// releases up to 6b1f8dc stored it. `RemoteStore::find_prefix` chooses one for all clones.
#[derive(Clone, Debug)]
pub struct KeySpace {
    encoded: Path,
    /// `None` where there is only one spelling.
    written: Option<Path>,
    is_encoded: Arc<OnceLock<bool>>,
}

impl KeySpace {
    /// The percent-encoded spelling.
    pub fn new(prefix: &str) -> Self {
        Self {
            encoded: Path::from(prefix),
            written: None,
            is_encoded: Arc::default(),
        }
    }

    /// Both spellings; the encoded one applies until one is chosen.
    pub(crate) fn of_bucket(prefix: &str) -> Self {
        let parts: Vec<&str> = prefix.split('/').filter(|part| !part.is_empty()).collect();
        let keys = Self::new(prefix);
        let written = Path::parse(parts.join("/")).ok();
        let written = written.filter(|written| *written != keys.encoded);
        Self { written, ..keys }
    }

    /// Whether the names are final. Until they are, a missing object means nothing.
    pub fn is_settled(&self) -> bool {
        self.written.is_none() || self.is_encoded.get().is_some()
    }

    /// The first choice stands.
    pub(crate) fn choose(&self, is_encoded: bool) {
        self.is_encoded.get_or_init(|| is_encoded);
    }

    /// A copy with this spelling, whatever has been chosen.
    pub(crate) fn spelled(&self, is_encoded: bool) -> Self {
        let is_encoded = Arc::new(OnceLock::from(is_encoded));
        Self {
            is_encoded,
            ..self.clone()
        }
    }

    pub fn prefix(&self) -> &Path {
        match (&self.written, self.is_encoded.get()) {
            (Some(written), Some(false)) => written,
            _ => &self.encoded,
        }
    }

    /// An object by its key below the prefix.
    pub fn object(&self, key: &str) -> Path {
        let parts = key.split('/');
        parts.fold(self.prefix().clone(), Path::join)
    }

    /// Prefix of everything that belongs to a topic.
    pub fn topic(&self, topic: TopicId) -> Path {
        self.all_segments().join(topic.to_string())
    }

    /// Prefix of every segment of the cluster.
    pub fn all_segments(&self) -> Path {
        self.prefix().clone().join(SEGMENTS)
    }

    /// An object beside the segments.
    pub fn named(&self, name: &str) -> Path {
        self.prefix().clone().join(name)
    }

    /// Prefix of the objects that probes leave when they cannot delete them.
    pub fn all_probes(&self) -> Path {
        self.prefix().clone().join("probe")
    }

    /// A name for a probe object that no segment can have.
    pub fn probe(&self) -> Path {
        self.all_probes().join(Uuid::new_v4().simple().to_string())
    }

    /// The key below the prefix; `None` for a name elsewhere.
    pub fn key_of(&self, object: &Path) -> Option<String> {
        let parts = object.prefix_match(self.prefix())?;
        let parts: Vec<_> = parts.map(|part| part.as_ref().to_owned()).collect();
        Some(parts.join("/"))
    }

    /// Reads the name of an object that a copy wrote; `None` for others.
    pub fn parse(&self, object: &Path) -> Option<ObjectKey> {
        ObjectKey::parse(&self.key_of(object)?)
    }

    /// As [`Self::parse`], and also for a segment bundle. The key of a bundle has its id, and no topic.
    pub(crate) fn parse_upload(&self, object: &Path) -> Option<ObjectKey> {
        self.parse(object).or_else(|| {
            Some(ObjectKey {
                partition: TopicIdPartition {
                    topic_id: TopicId(Uuid::nil()),
                    partition: 0,
                },
                base_offset: 0,
                leader_epoch: LeaderEpoch(0),
                id: parse_bundle_key(&self.key_of(object)?)?,
                kind: ObjectKind::Log,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use strandline_types::ObjectKind;

    use super::*;
    use crate::planner::tests::remote_segment;

    #[test]
    fn a_prefix_has_two_spellings_only_where_they_differ() {
        for plain in ["", "a/b", "/a//b/", "a b", "a/../b"] {
            assert!(KeySpace::of_bucket(plain).is_settled(), "{plain}");
        }
        for (written, encoded) in [("team~1/a", "team%7E1/a"), ("é", "%C3%A9"), ("5%", "5%25")] {
            let keys = KeySpace::of_bucket(written);
            let clone = keys.clone();
            assert!(!keys.is_settled());
            assert_eq!(keys.prefix().as_ref(), encoded);
            keys.choose(false);
            assert_eq!(clone.named("x").as_ref(), format!("{written}/x"));
            assert_eq!(clone.spelled(true).prefix().as_ref(), encoded);
        }
    }

    #[test]
    fn names_come_back_from_a_listing() {
        for prefix in ["a/b", ""] {
            let keys = KeySpace::new(prefix);
            let segment = remote_segment(1234, 2000);
            let key = segment.key(ObjectKind::Log);
            let object = keys.object(&key);
            assert_eq!(object, Path::from(format!("{prefix}/{key}")));
            let parsed = keys.parse(&object).unwrap();
            assert_eq!((parsed.id, parsed.base_offset), (segment.id, 1234));
        }
        let keys = KeySpace::new("a/b");
        for foreign in ["c/segments", "a/b/probe/123"] {
            assert_eq!(keys.parse(&Path::from(foreign)), None, "{foreign}");
        }
    }
}
