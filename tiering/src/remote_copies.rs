//! Checks that the objects of remote segments exist, and have the recorded length and checksum.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::future::try_join_all;
use object_store::ObjectStoreExt;
use strandline_metadata::ClusterImage;
use strandline_types::{
    Contents, ObjectKind, ObjectName, Offset, RemoteLogSegmentMetadata, TopicIdPartition,
};
use thiserror::Error;

use crate::marker::{MarkerError, read_marker};
use crate::read::cache::{ChunkCache, FetchError};
use crate::store::objects::{HeadError, LocateError};
use crate::store::{ObjectError, RangeStream, RemoteStore, is_transient};
use crate::{combine_crc32c, crc32c};

#[derive(Debug, Error)]
pub enum ObjectFault {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error(transparent)]
    Unreadable(#[from] HeadError),
    #[error("{object} has {size} bytes, and {end} are named")]
    Truncated {
        object: ObjectName,
        size: u64,
        end: u64,
    },
}

impl ObjectFault {
    /// Whether the store has only failed to respond, which says nothing about the object.
    #[doc(hidden)]
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Fetch(error) => matches!(error, FetchError::Store { .. }),
            Self::Object(error) => !error.is_loss(),
            Self::Unreadable(HeadError::Store(_, error)) => is_transient(error),
            Self::Unreadable(HeadError::Locate(error)) => {
                matches!(error, LocateError::PrefixNotFound(_))
            }
            Self::Truncated { .. } => false,
        }
    }
}

/// The reason why a store serves no reads.
#[doc(hidden)]
#[derive(Debug, Error)]
pub enum ReadFault {
    #[error(transparent)]
    Locate(#[from] LocateError),
    #[error(transparent)]
    Object(ObjectError),
    #[error(transparent)]
    Marker(#[from] MarkerError),
    #[error("the bucket or its marker is missing")]
    NoMarker,
}

/// A test of reads tries so many partitions, because one missing object is the scrub's subject.
const TESTED_PARTITIONS: usize = 3;

/// Tests whether the store with this id serves reads. The test reads from a segment, because a policy
/// or an encryption key may apply only to those. Without a segment, the test reads the marker.
#[doc(hidden)]
pub async fn read_one_byte(
    store: &RemoteStore,
    id: Option<&str>,
    image: &ClusterImage,
) -> Result<(), ReadFault> {
    store.require_prefix()?;
    let mut missing = None;
    for object in newest_objects(image, id) {
        let path = store.keys.object(&object.key);
        match store.reads.get_range(&path, 0..1).await {
            Ok(_) => return Ok(()),
            Err(object_store::Error::NotFound { .. }) => missing = Some(object),
            Err(error) => return Err(ReadFault::Object(ObjectError::of(&object, &error))),
        }
    }
    let has_marker = store.is_owned() && !store.url().starts_with("memory:");
    match read_marker(store).await? {
        None if has_marker => Err(ReadFault::NoMarker),
        _ => missing.map_or(Ok(()), |object| {
            Err(ReadFault::Object(ObjectError::Missing(object)))
        }),
    }
}

/// The newest object of a few partitions in a store. Retention is least likely to delete those meanwhile.
fn newest_objects(image: &ClusterImage, store_id: Option<&str>) -> Vec<ObjectName> {
    let logs = image.remote_logs();
    let live = logs.filter(|(partition, _)| image.partition(**partition).is_some());
    let newest = live.filter_map(|(_, log)| {
        log.readable().rev().find_map(|entry| {
            let (extent, kind) = entry.extents().next()?;
            (extent.length > 0 && extent.store.as_deref() == store_id)
                .then(|| entry.object_of(extent, kind))
        })
    });
    newest.take(TESTED_PARTITIONS).collect()
}

/// Checks the objects that hold these offsets, before the local copy is evicted. The metadata do not say which
/// objects a scrub has found faulty, so the records are read while there are any.
pub async fn check_copies(
    store: &RemoteStore,
    cache: &ChunkCache,
    image: &ClusterImage,
    partition: TopicIdPartition,
    offsets: Range<Offset>,
) -> Result<(), ObjectFault> {
    let Some(log) = image.remote_log(partition).filter(|_| !offsets.is_empty()) else {
        return Ok(());
    };
    let holds = |segment: &&RemoteLogSegmentMetadata| {
        !segment.is_gap() && segment.base_offset < offsets.end && segment.end_offset > offsets.start
    };
    let has_faults = image.recovery().state.scrub.faults > 0;
    for entry in log.readable().filter(holds) {
        for segment in cache.segments_of(entry).await?.iter().filter(holds) {
            check_readable(store, segment).await?;
            if has_faults {
                check_contents(store, cache, segment).await?;
            }
        }
    }
    Ok(())
}

async fn check_contents(
    store: &RemoteStore,
    cache: &ChunkCache,
    segment: &RemoteLogSegmentMetadata,
) -> Result<(), ObjectFault> {
    cache.side(segment).await?;
    for (extent, kind) in segment.extents() {
        if kind != ObjectKind::Log {
            continue;
        }
        let object = segment.object_of(extent, kind);
        let mut stream = RangeStream::new(store.clone(), object.clone(), extent.range());
        let mut crc = 0;
        while let Some(bytes) = stream.read(usize::MAX).await? {
            crc = combine_crc32c(crc, crc32c(&bytes), bytes.len() as u64);
        }
        if crc != extent.crc32c {
            return Err(ObjectError::Corrupt(object).into());
        }
    }
    Ok(())
}

/// The objects of a segment, and how long each must be at least.
pub fn minimum_sizes(segment: &RemoteLogSegmentMetadata) -> BTreeMap<ObjectName, u64> {
    let mut ends = BTreeMap::new();
    if let Contents::Segment { .. } = segment.contents {
        for (extent, kind) in segment.extents() {
            let end = ends.entry(segment.object_of(extent, kind)).or_default();
            *end = extent.offset.saturating_add(extent.length).max(*end);
        }
    }
    ends
}

/// Fails unless the store serves each object of a segment, and each is long enough. A replica
/// relies on this check before it goes without its own copy.
#[doc(hidden)]
pub async fn check_readable(
    store: &RemoteStore,
    segment: &RemoteLogSegmentMetadata,
) -> Result<(), ObjectFault> {
    let checks: Vec<_> = minimum_sizes(segment)
        .into_iter()
        .map(|(object, end)| async move {
            let size = store.readable_size(&object).await?;
            require_size(object, size, end)
        })
        .collect();
    try_join_all(checks).await.map(drop)
}

/// Fails unless the object has at least `end` bytes. Sends no GET, which would move an old object
/// back to the dearest tier of Intelligent-Tiering.
pub async fn check_size(
    store: &RemoteStore,
    object: ObjectName,
    end: u64,
) -> Result<(), ObjectFault> {
    let size = store.head_size(&object).await?;
    require_size(object, size, end)
}

fn require_size(object: ObjectName, size: u64, end: u64) -> Result<(), ObjectFault> {
    if size < end {
        return Err(ObjectFault::Truncated { object, size, end });
    }
    Ok(())
}
