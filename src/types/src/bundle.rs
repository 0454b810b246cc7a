//! The names of segment bundles: objects that hold small segments of many partitions.

use uuid::Uuid;

use crate::{Extent, ObjectName, RemoteLogSegmentId, RemoteLogSegmentMetadata, SEGMENTS};

const FOLDER: &str = "/shared/";
const EXTENSION: &str = ".bundle";

/// `None` for the key of any other object.
pub fn parse_bundle_key(key: &str) -> Option<RemoteLogSegmentId> {
    let id = key
        .strip_prefix(SEGMENTS)?
        .strip_prefix(FOLDER)?
        .strip_suffix(EXTENSION)?;
    Uuid::try_parse(id).ok().map(RemoteLogSegmentId)
}

impl ObjectName {
    pub fn of_bundle(store: Option<String>, id: RemoteLogSegmentId) -> Self {
        Self {
            store,
            key: format!("{SEGMENTS}{FOLDER}{id}{EXTENSION}"),
        }
    }

    pub fn is_bundle(&self) -> bool {
        parse_bundle_key(&self.key).is_some()
    }
}

impl Extent {
    pub fn range(&self) -> std::ops::Range<u64> {
        self.offset..self.offset.saturating_add(self.length)
    }
}

impl RemoteLogSegmentMetadata {
    /// The bundle that holds both the log and the side object of this segment.
    pub fn bundle(&self) -> Option<RemoteLogSegmentId> {
        parse_bundle_key(self.extents().next()?.0.key.as_ref()?)
    }

    /// The bytes of all extents. A page's segments do not count.
    pub fn stored_bytes(&self) -> u64 {
        self.extents()
            .map(|(extent, _)| extent.length)
            .fold(0, u64::saturating_add)
    }
}
