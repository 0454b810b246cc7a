//! Makes a page anew from the side objects of its segments: each has its segment's own metadata.

use std::ops::Range;

use futures::{StreamExt, TryStreamExt};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use strandline_metadata::ClusterImage;
use strandline_types::{
    Contents, Extent, ObjectKey, ObjectKind, ObjectName, Offset, RemoteLogSegmentMetadata,
    TopicIdPartition,
};
use thiserror::Error;

use super::ManifestPage;
use crate::crc32c;
use crate::planner::distinct_bytes;
use crate::side::{SectionKind, SideError, SideObject, replaced_by};
use crate::store::{RemoteStore, describe};
use crate::table::mark_for_examination;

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

/// An object of a segment, in the store that has listed it.
#[derive(Clone, Debug)]
pub struct ListedObject {
    pub store: Option<String>,
    pub key: ObjectKey,
}

impl ListedObject {
    /// The segment's object of this kind.
    pub fn sibling(&self, kind: ObjectKind) -> ObjectName {
        ObjectName {
            store: self.store.clone(),
            key: ObjectKey { kind, ..self.key }.to_string(),
        }
    }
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
    let keys = list_objects(
        store,
        entry.partition,
        entry.base_offset..entry.end_offset,
        is_known,
    )
    .await?;
    ManifestPage::covering(entry, read_segments(store, keys).await?)
}

/// As [`rebuild`], for an entry of `image`. The page of a clone may hold segments of its sources.
pub async fn rebuild_in(
    store: &RemoteStore,
    image: &ClusterImage,
    entry: &RemoteLogSegmentMetadata,
) -> Result<ManifestPage, RebuildError> {
    let (topic_id, owners) = (entry.partition.topic_id, owners(image, entry.partition));
    let mut segments = read_segments(store, page_objects(store, image, entry).await?).await?;
    segments.retain(|segment| {
        owners
            .iter()
            .any(|(owner, end)| *owner == segment.partition && segment.end_offset <= *end)
    });
    for segment in segments
        .iter_mut()
        .filter(|segment| segment.partition != entry.partition)
    {
        *segment = segment.borrowed_by(topic_id);
    }
    drop_other_versions(entry, &mut segments);
    // The lost page may have been written by a salvage.
    segments.iter_mut().for_each(mark_for_examination);
    ManifestPage::covering(entry, segments)
}

/// The bucket may have both the inputs and the output of a rewrite, as orphans or for a clone. The page's size tells
/// which of them it had.
fn drop_other_versions(
    entry: &RemoteLogSegmentMetadata,
    segments: &mut Vec<RemoteLogSegmentMetadata>,
) {
    // A repaired Parquet file has the upload number of the faulty one, and a lower id.
    let rank = |id: strandline_types::RemoteLogSegmentId| {
        (
            id.upload_number(),
            id.format().is_parquet().then_some(std::cmp::Reverse(id)),
        )
    };
    let replaces = |new: &RemoteLogSegmentMetadata, old: &RemoteLogSegmentMetadata| {
        rank(new.id) > rank(old.id)
            && new.base_offset <= old.base_offset
            && new.end_offset >= old.end_offset
    };
    if segments.len() as u64 <= entry.segment_count() {
        return;
    }
    segments.sort_by_key(|segment| (segment.base_offset, segment.id));
    let outputs: Vec<_> = segments
        .iter()
        .filter(|old| !segments.iter().any(|new| replaces(new, old)))
        .cloned()
        .collect();
    let inputs = segments
        .iter()
        .filter(|new| !segments.iter().any(|old| replaces(new, old)))
        .cloned()
        .collect();
    if let Some(fitting) = [outputs, inputs]
        .into_iter()
        .find(|some| distinct_bytes(some, entry.base_offset) == entry.log_bytes())
    {
        *segments = fitting;
    }
}

/// The log objects and side objects that may belong to the page of `entry`.
pub async fn page_objects(
    store: &RemoteStore,
    image: &ClusterImage,
    entry: &RemoteLogSegmentMetadata,
) -> Result<Vec<ListedObject>, RebuildError> {
    let log = image
        .remote_log(entry.partition)
        .cloned()
        .unwrap_or_default();
    // Copies overlap: the entry behind the page may begin in it.
    let behind = log
        .readable()
        .map(|other| other.base_offset)
        .find(|base| *base > entry.base_offset);
    let end = behind.unwrap_or(Offset::MAX).min(entry.end_offset);
    let mut keys = Vec::new();
    for (owner, own_end) in owners(image, entry.partition) {
        keys.extend(
            list_objects(store, owner, entry.base_offset..end.min(own_end), |key| {
                log.find(key.id.in_clone(owner.topic_id, entry.partition.topic_id))
                    .is_some()
                    || owner != entry.partition
                        && log
                            .origin()
                            .source
                            .is_some_and(|source| !source.may_lend(key.base_offset, key.id))
            })
            .await?,
        );
    }
    Ok(keys)
}

/// A partition and its sources, each with the end of the segments that the partition has from it.
fn owners(image: &ClusterImage, partition: TopicIdPartition) -> Vec<(TopicIdPartition, Offset)> {
    std::iter::successors(Some((partition, Offset::MAX)), |(clone, end)| {
        let source = image.remote_state(*clone)?.origin().source?;
        Some((
            TopicIdPartition {
                topic_id: source.topic_id,
                ..*clone
            },
            source.remote_end_offset.min(*end),
        ))
    })
    .collect()
}

/// The segments of one page may lie in several stores.
async fn list_objects(
    stores: &RemoteStore,
    partition: TopicIdPartition,
    offsets: Range<Offset>,
    is_known: impl Fn(&ObjectKey) -> bool,
) -> Result<Vec<ListedObject>, RebuildError> {
    let mut found = Vec::new();
    for (id, store) in stores.all() {
        let prefix = store
            .keys
            .topic(partition.topic_id)
            .join(partition.partition.to_string());
        store.require_prefix().map_err(|reason| {
            failed(
                &prefix,
                object_store::Error::Generic {
                    store: "object store",
                    source: reason.into(),
                },
            )
        })?;
        let mut listing = store.reads.list(Some(&prefix));
        while let Some(object) = listing.try_next().await.map_err(|e| failed(&prefix, e))? {
            let key = store.keys.parse(&object.location);
            found.extend(
                key.filter(|key| {
                    key.kind != ObjectKind::Page
                        && offsets.contains(&key.base_offset)
                        && !is_known(key)
                })
                .map(|key| ListedObject {
                    store: id.map(str::to_owned),
                    key,
                }),
            );
            if found.len() > 2 * MOST_SEGMENTS {
                return Err(RebuildError::TooMany);
            }
        }
    }
    Ok(found)
}

async fn read_segments(
    store: &RemoteStore,
    mut keys: Vec<ListedObject>,
) -> Result<Vec<RemoteLogSegmentMetadata>, RebuildError> {
    keys.retain(|listed| listed.key.kind == ObjectKind::Side);
    let segments = keys
        .into_iter()
        .filter_map(|listed| Some(segment_of(store.named(listed.store.as_deref())?, listed)));
    futures::stream::iter(segments)
        .buffered(AT_A_TIME)
        .try_collect()
        .await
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
    listed: ListedObject,
) -> Result<RemoteLogSegmentMetadata, RebuildError> {
    let key = store.keys.object(&listed.key.to_string());
    let got = store.reads.get(&key).await.map_err(|e| failed(&key, e))?;
    let bytes = got.bytes().await.map_err(|e| failed(&key, e))?;
    let (length, crc) = (bytes.len() as u64, crc32c(&bytes));
    let side = SideObject::decode(&bytes, length, crc).and_then(|side| side.segment());
    // A side object under the key of another segment would give the page a wrong checksum.
    let side = side.and_then(|segment| {
        Some(segment)
            .filter(|segment| segment.id == listed.key.id)
            .ok_or(SideError::Section(SectionKind::Segment as u32))
    });
    let mut segment = side.map_err(|source| RebuildError::Side {
        key: key.to_string(),
        source,
    })?;
    // Its own length and checksum are all that it cannot tell.
    if let Contents::Segment { side, .. } = &mut segment.contents {
        let (length, crc) = replaced_by(&bytes).unwrap_or((length, crc));
        *side = vec![Extent {
            store: listed.store,
            ..Extent::own(length, crc)
        }];
    }
    Ok(segment)
}
