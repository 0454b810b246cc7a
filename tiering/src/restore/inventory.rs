//! The uploads that have left objects in the stores, found by listing.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use futures::TryStreamExt;
use strandline_types::{ObjectKey, ObjectKind, ObjectName};

use crate::marker::{MarkerError, failed};
use crate::store::RemoteStore;

/// One attempt to upload a segment, finished or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedUpload {
    pub store: Option<String>,
    /// The key of the log object.
    pub key: ObjectKey,
    /// `None` if the object is missing.
    pub log_bytes: Option<u64>,
    pub side_bytes: Option<u64>,
}

impl ListedUpload {
    pub fn object(&self, kind: ObjectKind) -> ObjectName {
        ObjectName {
            store: self.store.clone(),
            key: ObjectKey { kind, ..self.key }.to_string(),
        }
    }
}

/// Sorted by partition, and then as [`super::SegmentHistory::add`] needs them.
pub async fn list_uploads(stores: &RemoteStore) -> Result<Vec<ListedUpload>, MarkerError> {
    let mut uploads = BTreeMap::new();
    for (id, store) in stores.all() {
        let prefix = store.keys.all_segments();
        let mut objects = store.reads.list(Some(&prefix));
        while let Some(object) = objects.try_next().await.map_err(|e| failed(&prefix, e))? {
            // A name may parse and still differ from the one that an upload would give.
            let is_upload = |key: &ObjectKey| {
                key.kind != ObjectKind::Page
                    && store.keys.object(&key.to_string()) == object.location
            };
            let Some(key) = store.keys.parse(&object.location).filter(is_upload) else {
                continue;
            };
            let order = (
                key.partition,
                Reverse((key.leader_epoch, key.base_offset, key.id)),
                id,
            );
            let upload = uploads.entry(order).or_insert_with(|| ListedUpload {
                store: id.map(str::to_owned),
                key: ObjectKey {
                    kind: ObjectKind::Log,
                    ..key
                },
                log_bytes: None,
                side_bytes: None,
            });
            match key.kind {
                ObjectKind::Log => upload.log_bytes = Some(object.size),
                _ => upload.side_bytes = Some(object.size),
            }
        }
    }
    Ok(uploads.into_values().collect())
}
