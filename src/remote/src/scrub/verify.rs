//! Compares what the metadata say of the cold tier with the bucket, for `tier status --verify`: every manifest page with the side
//! objects that it can be made from, and every segment with the sizes of its objects.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use strandline_metadata::{ClusterImage, TopicImage};
use strandline_node::Node;
use strandline_tiering::cache::FetchError;
use strandline_tiering::manifest::{ManifestPage, rebuild_in};
use strandline_tiering::restore_point::ObjectError;
use strandline_tiering::store::{RangeStream, RemoteStore};
use strandline_types::{
    Contents, ObjectKind, ObjectName, Offset, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    TopicIdPartition,
};
use thiserror::Error;

use crate::{Tier, ensure};

/// Objects that are asked for at a time.
const AT_A_TIME: usize = 32;
/// Faults of a partition that are named; of the others there is the number.
const NAMED_FAULTS: usize = 100;

/// The result of a look at all objects of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionVerification {
    pub topic: String,
    pub partition: i32,
    pub segments: u64,
    pub pages: u64,
    pub faults: u64,
    /// The first of them.
    pub named: Vec<String>,
}

impl PartitionVerification {
    pub(crate) fn fault(&mut self, fault: String) {
        self.faults += 1;
        if self.named.len() < NAMED_FAULTS {
            self.named.push(fault);
        }
    }
}

/// Verifies all partitions of these topics, whichever broker leads them.
pub async fn verify_tier(
    node: &Node,
    tier: &Tier,
    topics: Vec<Arc<TopicImage>>,
) -> Vec<PartitionVerification> {
    let mut found = Vec::new();
    for topic in topics {
        for partition in topic.partitions.keys() {
            found.extend(verify(node, tier, &topic, *partition).await);
        }
    }
    found
}

async fn verify(
    node: &Node,
    tier: &Tier,
    topic: &TopicImage,
    partition: i32,
) -> Option<PartitionVerification> {
    let image = node.quorum.image();
    let log = image.remote_log(TopicIdPartition {
        topic_id: topic.id,
        partition,
    })?;
    let mut verification = PartitionVerification {
        topic: topic.name.to_string(),
        partition,
        ..PartitionVerification::default()
    };
    for entry in log.readable().filter(|entry| !entry.is_gap()) {
        let segments = if entry.page().is_some() {
            verification.pages += 1;
            // As it is in the bucket now.
            tier.reader.cache.forget_page(entry.id).await;
            let page = tier.page(entry).await;
            let rebuilt = rebuild_in(&tier.store, &image, entry).await;
            match (page, rebuilt) {
                (Ok(page), Ok(rebuilt)) => {
                    for difference in differences(entry, &page, &rebuilt) {
                        verification.fault(difference);
                    }
                    page.named_by(entry)
                }
                (Ok(page), Err(error)) => {
                    verification
                        .fault(format!("page {} could not be made anew: {error}", entry.id));
                    page.named_by(entry)
                }
                (Err(error), Ok(rebuilt)) => {
                    verification.fault(format!("{error}; the leader makes it anew"));
                    rebuilt.named_by(entry)
                }
                (Err(error), Err(other)) => {
                    verification.fault(format!("{error}; it cannot be made anew: {other}"));
                    continue;
                }
            }
        } else {
            vec![entry.clone()]
        };
        verification.segments += segments.len() as u64;
        let sizes = segments.iter().flat_map(ends);
        let looks = sizes.map(|(object, end)| check_size(&tier.store, object, end));
        let mut looks = futures::stream::iter(looks).buffer_unordered(AT_A_TIME);
        while let Some(looked) = looks.next().await {
            if let Err(fault) = looked {
                verification.fault(fault.to_string());
            }
        }
    }
    Some(verification)
}

/// Segments that only one of them has, or that they place differently.
fn differences(
    entry: &RemoteLogSegmentMetadata,
    page: &ManifestPage,
    rebuilt: &ManifestPage,
) -> Vec<String> {
    let told = |page: &ManifestPage| -> BTreeMap<RemoteLogSegmentId, _> {
        let segments = page.named_by(entry).into_iter();
        let told = segments.map(|s| (s.id, (s.base_offset, s.end_offset, s.contents)));
        told.collect()
    };
    let page = told(page);
    let rebuilt = told(rebuilt);
    let added = rebuilt.keys().filter(|id| !page.contains_key(id));
    let page_id = entry.id;
    page.keys()
        .chain(added)
        .filter(|id| page.get(id) != rebuilt.get(id))
        .map(|id| format!("page {page_id} and the side object of segment {id} differ"))
        .collect()
}

/// The objects of a segment, and how long each must be at least.
fn ends(segment: &RemoteLogSegmentMetadata) -> BTreeMap<ObjectName, u64> {
    let mut ends = BTreeMap::new();
    if let Contents::Segment { .. } = segment.contents {
        for (extent, kind) in segment.extents() {
            let end = ends.entry(segment.object_of(extent, kind)).or_default();
            *end = extent.offset.saturating_add(extent.length).max(*end);
        }
    }
    ends
}

/// Checks the objects that hold these offsets, before the local copy is evicted. The metadata do not say which
/// objects a scrub has found faulty, so the records are read while there are any.
pub(crate) async fn check_copies(
    tier: &Tier,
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
        for segment in tier.segments_of(entry).await?.iter().filter(holds) {
            let sizes = ends(segment).into_iter();
            try_join_all(sizes.map(|(object, end)| check_size(&tier.store, object, end))).await?;
            if has_faults {
                check_contents(tier, segment).await?;
            }
        }
    }
    Ok(())
}

async fn check_contents(
    tier: &Tier,
    segment: &RemoteLogSegmentMetadata,
) -> Result<(), ObjectFault> {
    tier.reader.cache.side(segment).await?;
    for (extent, kind) in segment.extents() {
        if kind != ObjectKind::Log {
            continue;
        }
        let object = segment.object_of(extent, kind);
        let mut stream = RangeStream::new(tier.store.clone(), object.clone(), extent.range());
        let mut crc = 0;
        while let Some(bytes) = stream.read(usize::MAX).await? {
            crc = crc32c::crc32c_append(crc, &bytes);
        }
        if crc != extent.crc32c {
            return Err(ObjectError::Corrupt(object).into());
        }
    }
    Ok(())
}

#[derive(Debug, Error)]
pub(crate) enum ObjectFault {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error("{0}")]
    Unreadable(String),
    #[error("{object} has {size} bytes, and {end} are named")]
    Truncated {
        object: ObjectName,
        size: u64,
        end: u64,
    },
}

async fn check_size(store: &RemoteStore, object: ObjectName, end: u64) -> Result<(), ObjectFault> {
    let size = store.size(&object).await.map_err(ObjectFault::Unreadable)?;
    ensure(size >= end, ObjectFault::Truncated { object, size, end })
}
