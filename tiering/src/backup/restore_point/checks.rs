//! Checks the objects that a restore or a clone is about to use. A read shows an archived object; a listing does not.

use std::collections::BTreeSet;

use strandline_metadata::ClusterImage;
use strandline_types::{ObjectName, TopicId, TopicIdPartition};

use super::{ObjectError, Run, TailBundleId, read_range};
use crate::store::RemoteStore;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BundleCheck {
    AllBytes,
    LastByte,
}

impl BundleCheck {
    /// The check of bundles with so many bytes in all.
    pub fn within(bytes: u64, limit: u64) -> Self {
        if bytes <= limit {
            Self::AllBytes
        } else {
            Self::LastByte
        }
    }
}

#[derive(Debug)]
pub struct LostRuns {
    pub cause: ObjectError,
    pub runs: Vec<(TopicIdPartition, Run)>,
}

/// Reads the byte before `end`.
pub async fn probe(store: &RemoteStore, object: &ObjectName, end: u64) -> Result<(), ObjectError> {
    read_range(store, object, Some(end.saturating_sub(1)..end))
        .await
        .map(drop)
}

/// `None` if the bundle has all these runs.
pub async fn lost_runs(
    store: &RemoteStore,
    bundle: TailBundleId,
    mut runs: Vec<(TopicIdPartition, Run)>,
    check: BundleCheck,
) -> Result<Option<LostRuns>, ObjectError> {
    let end = runs
        .iter()
        .map(|(_, run)| run.range().end)
        .max()
        .unwrap_or_default();
    if check == BundleCheck::LastByte && probe(store, &bundle.object(), end).await.is_ok() {
        return Ok(None);
    }
    let mut cause = ObjectError::Corrupt(bundle.object());
    // The network may change the bytes of one read.
    for _ in 0..2 {
        match read_range(store, &bundle.object(), None).await {
            Ok(bytes) => runs.retain(|(_, run)| run.within(&bytes).is_none()),
            Err(error) if error.is_loss() => cause = error,
            Err(error) => return Err(error),
        }
        if runs.is_empty() {
            return Ok(None);
        }
    }
    Ok(Some(LostRuns { cause, runs }))
}

/// The objects that the image names directly for one topic or all, each with the end of its bytes:
/// the newest of every partition first.
pub fn newest_objects(
    image: &ClusterImage,
    topic: Option<TopicId>,
    limit: usize,
) -> Vec<(ObjectName, u64)> {
    let logs = image.remote_logs().filter(|(id, _)| {
        topic.map_or_else(
            || image.partition(**id).is_some(),
            |topic| topic == id.topic_id,
        )
    });
    let mut entries: Vec<_> = logs
        .flat_map(|(_, log)| log.readable().rev().enumerate())
        .collect();
    entries.sort_by_key(|(depth, _)| *depth);
    let objects = entries.into_iter().flat_map(|(_, entry)| {
        entry.extents().map(|(extent, kind)| {
            (
                entry.object_of(extent, kind),
                extent.offset.saturating_add(extent.length),
            )
        })
    });
    let mut seen = BTreeSet::new();
    objects
        .filter(|object| seen.insert(object.clone()))
        .take(limit)
        .collect()
}
