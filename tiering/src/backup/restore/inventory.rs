//! The uploads that have left objects in the stores, found by listing.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt};
use strandline_metadata::SegmentBundle;
use strandline_types::{
    BrokerId, Extent, ObjectKey, ObjectKind, ObjectName, RemoteLogSegmentId,
    RemoteLogSegmentMetadata, SEGMENTS, parse_bundle_key,
};

use crate::bundle::read_index;
use crate::store::{ObjectError, RemoteStore};

const CONCURRENCY: usize = 16;

/// One attempt to upload a segment, finished or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedUpload {
    pub store: Option<String>,
    /// The key of the log object.
    pub key: ObjectKey,
    /// `None` if the object is missing.
    pub log_bytes: Option<u64>,
    pub side_bytes: Option<u64>,
    /// The bundle that holds both objects, and the position of the log object in it.
    pub bundle: Option<(RemoteLogSegmentId, u64)>,
}

impl ListedUpload {
    pub fn object(&self, kind: ObjectKind) -> ObjectName {
        match self.bundle {
            Some((id, _)) => ObjectName::of_bundle(self.store.clone(), id),
            None => ObjectName {
                store: self.store.clone(),
                key: ObjectKey { kind, ..self.key }.to_string(),
            },
        }
    }

    /// The place of the log object or the side object with this checksum.
    pub fn extent(&self, kind: ObjectKind, crc32c: u32) -> Extent {
        let log_bytes = self.log_bytes.unwrap_or(0);
        let (before, length) = if kind == ObjectKind::Log {
            (0, log_bytes)
        } else {
            (log_bytes, self.side_bytes.unwrap_or(0))
        };
        Extent {
            store: self.store.clone(),
            key: self.bundle.map(|_| self.object(kind).key),
            offset: self
                .bundle
                .map_or(0, |(_, position)| position.saturating_add(before)),
            length,
            crc32c,
        }
    }

    fn bundled(bundle: &SegmentBundle, entry: &RemoteLogSegmentMetadata) -> Option<Self> {
        let mut extents = entry.extents().map(|(extent, _)| extent);
        let (log, side) = (extents.next()?, extents.next()?);
        Some(Self {
            store: bundle.store.clone(),
            key: ObjectKey::parse(&entry.key(ObjectKind::Log))?,
            log_bytes: Some(log.length),
            side_bytes: Some(side.length),
            bundle: Some((bundle.id, log.offset)),
        })
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Sorted by partition, and then as [`super::SegmentHistory::add`] needs them.
    pub uploads: Vec<ListedUpload>,
    pub bundles: Vec<SegmentBundle>,
    /// Bundles whose index is corrupt.
    pub corrupt: Vec<ObjectName>,
}

pub async fn list_uploads(stores: &RemoteStore) -> Result<Inventory, ObjectError> {
    let (mut uploads, mut indexes) = (BTreeMap::new(), Vec::new());
    for (id, store) in stores.all() {
        let folder = ObjectName {
            store: id.map(str::to_owned),
            key: SEGMENTS.to_owned(),
        };
        let mut objects = store.reads.list(Some(&store.keys.all_segments()));
        while let Some(object) = objects
            .try_next()
            .await
            .map_err(|e| ObjectError::of(&folder, &e))?
        {
            let bundle = store
                .keys
                .key_of(&object.location)
                .and_then(|key| parse_bundle_key(&key));
            indexes.extend(bundle.map(|bundle| {
                (
                    SegmentBundle::started(bundle, folder.store.clone(), BrokerId(-1)),
                    object.size,
                )
            }));
            // A name may parse and still differ from the one that an upload would give.
            let is_upload = |key: &ObjectKey| {
                key.kind != ObjectKind::Page
                    && store.keys.object(&key.to_string()) == object.location
            };
            let Some(key) = store.keys.parse(&object.location).filter(is_upload) else {
                continue;
            };
            let upload = uploads
                .entry((key.partition, key.leader_epoch, key.base_offset, key.id, id))
                .or_insert_with(|| ListedUpload {
                    store: folder.store.clone(),
                    key: ObjectKey {
                        kind: ObjectKind::Log,
                        ..key
                    },
                    log_bytes: None,
                    side_bytes: None,
                    bundle: None,
                });
            match key.kind {
                ObjectKind::Log => upload.log_bytes = Some(object.size),
                _ => upload.side_bytes = Some(object.size),
            }
        }
    }
    let mut found = Inventory {
        uploads: uploads.into_values().collect(),
        ..Inventory::default()
    };
    let mut indexes = futures::stream::iter(indexes)
        .map(|(bundle, bytes)| read_index(stores, bundle, bytes))
        .buffered(CONCURRENCY);
    while let Some(index) = indexes.next().await {
        match index {
            Err(ObjectError::Corrupt(object)) => found.corrupt.push(object),
            index => {
                let (bundle, entries) = index?;
                found.uploads.extend(
                    entries
                        .iter()
                        .filter_map(|entry| ListedUpload::bundled(&bundle, entry)),
                );
                found.bundles.push(bundle);
            }
        }
    }
    found.uploads.sort_by_key(|ListedUpload { key, .. }| {
        (
            key.partition,
            Reverse((key.leader_epoch, key.base_offset, key.id)),
        )
    });
    Ok(found)
}
