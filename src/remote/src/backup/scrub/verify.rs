//! Compares the metadata of remote segments with the bucket, for `tier status --verify`: every
//! manifest page with the side objects that it can be rebuilt from, and every segment with the
//! sizes of its objects.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use strandline_metadata::TopicImage;
use strandline_node::Node;
use strandline_tiering::cache::FetchError;
use strandline_tiering::manifest::{ManifestPage, RebuildError, rebuild_in};
use strandline_tiering::remote_copies::{ObjectFault, check_size, minimum_sizes};
use strandline_types::{RemoteLogSegmentId, RemoteLogSegmentMetadata, TopicIdPartition};

use crate::{RecoveryError, Tier};

const CONCURRENT_PARTITIONS: usize = 8;
/// Objects of one partition that are asked for at a time.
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

/// Verifies all partitions of these topics, whichever broker leads them. Fails if the store
/// throttles a request or fails beyond its retries, because that says nothing about an object.
pub async fn verify_tier(
    node: &Node,
    tier: &Tier,
    topics: Vec<Arc<TopicImage>>,
) -> Result<Vec<PartitionVerification>, RecoveryError> {
    let mut checks = Vec::new();
    for topic in &topics {
        for partition in topic.partitions.keys() {
            checks.push((topic.clone(), *partition));
        }
    }
    let found = futures::stream::iter(checks)
        .map(|(topic, partition)| async move { verify(node, tier, &topic, partition).await })
        .buffered(CONCURRENT_PARTITIONS);
    let found: Vec<_> = found.try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

fn unless_outage<T, E: std::fmt::Display>(
    result: Result<T, E>,
    is_outage: fn(&E) -> bool,
) -> Result<Result<T, E>, RecoveryError> {
    match result {
        Err(error) if is_outage(&error) => Err(RecoveryError::Unavailable(error.to_string())),
        result => Ok(result),
    }
}

async fn verify(
    node: &Node,
    tier: &Tier,
    topic: &TopicImage,
    partition: i32,
) -> Result<Option<PartitionVerification>, RecoveryError> {
    let image = node.quorum.image();
    let id = TopicIdPartition {
        topic_id: topic.id,
        partition,
    };
    let Some(log) = image.remote_log(id) else {
        return Ok(None);
    };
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
            let page = unless_outage(tier.page(entry).await, |error| {
                matches!(error, FetchError::Store { .. })
            })?;
            let rebuilt = rebuild_in(&tier.store, &image, entry).await;
            let rebuilt = unless_outage(rebuilt, |error| {
                matches!(
                    error,
                    RebuildError::Store {
                        source: object_store::Error::Generic { .. },
                        ..
                    }
                )
            })?;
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
        let sizes = segments.iter().flat_map(minimum_sizes);
        let looks = sizes.map(|(object, end)| check_size(&tier.store, object, end));
        let mut looks = futures::stream::iter(looks).buffer_unordered(AT_A_TIME);
        while let Some(looked) = looks.next().await {
            if let Err(fault) = unless_outage(looked, ObjectFault::is_outage)? {
                verification.fault(fault.to_string());
            }
        }
    }
    Ok(Some(verification))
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
