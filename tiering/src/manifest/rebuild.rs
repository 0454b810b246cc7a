//! Makes a page anew from the side objects of its segments: each has its segment's own metadata.

use futures::{StreamExt, TryStreamExt};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use strandline_types::{Contents, Extent, ObjectKey, ObjectKind, Offset, RemoteLogSegmentMetadata};
use thiserror::Error;

use super::ManifestPage;
use crate::crc32c;
use crate::side::{SideError, SideObject};
use crate::store::{RemoteStore, describe};

/// Side objects of a page that are read, and how many at a time.
const MOST_SEGMENTS: usize = 4096;
const AT_A_TIME: usize = 16;

/// Why a page cannot be made anew.
#[derive(Debug, Error)]
pub enum RebuildError {
    #[error("{key}: {}", describe(source))]
    Store {
        key: String,
        source: object_store::Error,
    },
    #[error("{key}: {source}")]
    Side { key: String, source: SideError },
    #[error("no side object in the bucket has the segment with offset {0}")]
    Missing(Offset),
    #[error("more than {MOST_SEGMENTS} side objects")]
    TooMany,
}

impl ManifestPage {
    /// The page of an entry, if these segments hold all of its offsets.
    pub fn covering(
        entry: &RemoteLogSegmentMetadata,
        segments: Vec<RemoteLogSegmentMetadata>,
    ) -> Result<Self, RebuildError> {
        let page = Self::new(segments);
        let mut covered = entry.base_offset;
        for segment in page.iter().flat_map(Self::segments) {
            if segment.base_offset > covered {
                break;
            }
            covered = covered.max(segment.end_offset);
        }
        let page = page.filter(|_| covered >= entry.end_offset);
        page.ok_or(RebuildError::Missing(covered))
    }
}

/// The page of `entry`, from the side objects in the bucket. `is_known` says which of the partition's copies have another entry: these
/// are not the page's, although they may lie in its offsets.
pub async fn rebuild(
    store: &RemoteStore,
    entry: &RemoteLogSegmentMetadata,
    is_known: impl Fn(&ObjectKey) -> bool,
) -> Result<ManifestPage, RebuildError> {
    let prefix = store.keys.topic(entry.partition.topic_id);
    let prefix = prefix.join(entry.partition.partition.to_string());
    store.require_prefix().map_err(|reason| {
        let source = reason.into();
        failed(
            &prefix,
            object_store::Error::Generic {
                store: "object store",
                source,
            },
        )
    })?;
    let offsets = entry.base_offset..entry.end_offset;
    let mut listing = store.reads.list(Some(&prefix));
    let mut found = Vec::new();
    while let Some(object) = listing.try_next().await.map_err(|e| failed(&prefix, e))? {
        let key = store.keys.parse(&object.location);
        let is_of_page = key.is_some_and(|key| {
            key.kind == ObjectKind::Side && offsets.contains(&key.base_offset) && !is_known(&key)
        });
        if is_of_page {
            found.push(object.location);
        }
        if found.len() > MOST_SEGMENTS {
            return Err(RebuildError::TooMany);
        }
    }
    let segments = found.into_iter().map(|key| segment_of(store, key));
    let segments = futures::stream::iter(segments).buffered(AT_A_TIME);
    ManifestPage::covering(entry, segments.try_collect().await?)
}

fn failed(key: &Path, source: object_store::Error) -> RebuildError {
    RebuildError::Store {
        key: key.to_string(),
        source,
    }
}

/// The segment that a side object describes.
async fn segment_of(
    store: &RemoteStore,
    key: Path,
) -> Result<RemoteLogSegmentMetadata, RebuildError> {
    let got = store.reads.get(&key).await.map_err(|e| failed(&key, e))?;
    let bytes = got.bytes().await.map_err(|e| failed(&key, e))?;
    let (length, crc) = (bytes.len() as u64, crc32c(&bytes));
    let side = SideObject::decode(&bytes, length, crc).and_then(|side| side.segment());
    let mut segment = side.map_err(|source| RebuildError::Side {
        key: key.to_string(),
        source,
    })?;
    // Its own length and checksum are all that it cannot tell.
    if let Contents::Segment { side, .. } = &mut segment.contents {
        *side = vec![Extent::own(length, crc)];
    }
    Ok(segment)
}
