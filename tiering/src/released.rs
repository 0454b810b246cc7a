//! Names and wrappers that only remain because a release has exported them (ADR 72).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use strandline_metadata::SegmentBundle;
use strandline_metadata::config::BrokerConfig;
use strandline_types::{
    ObjectKey, ObjectName, Offset, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    RemoteLogSegmentState,
};
use tokio_util::sync::CancellationToken;

use crate::backup::restore_point::{
    MERGED_BYTES, Rewrites, Run, TailBundleId, TailPlan, delete_in_folder,
};
use crate::collector::{delete_objects, delete_released};
use crate::cost::{
    CheckBudget, ClusterUsage, CostReport, MeasuredUsage, PriceSheet, RelayUsage, WhatIf,
};
use crate::keys::BUNDLES;
use crate::lineage::LocalLog;
use crate::marker::{MarkerError, Unmarked, list_prefix};
use crate::read::cache::{ChunkCache, DiskCache};
use crate::read::streams::{RemoteFetch, RemoteStreams};
use crate::side::{ChunkRange, SectionKind, SideObject, partition_point, u32_at};
use crate::store::{ObjectError, RemoteStore, RemoteStoreConfig, StoreError};
use crate::upload::CopyMemory;

pub use crate::backup::restore_point::{
    TailBundleId as BundleId, list_tail_bundles as list_bundles,
    unneeded_tail_bundles as unneeded_bundles,
};
pub use crate::orphans::{
    Orphan, OrphanScanError as SweepError, OrphanScanMode as SweepMode,
    OrphanScanReport as SweepReport, OrphanScanRules as SweepRules, Orphans, find_orphans,
    remove_orphans,
};
pub use crate::ownership::PrefixRejection as PrefixRefusal;
pub use crate::upload::MemoryReservation as Room;

fn with_text_error<T>(result: Result<T, impl ToString>) -> Result<T, String> {
    result.map_err(|error| error.to_string())
}

impl RemoteStreams {
    /// Fetches with the same `reader` share their streams, until the first one's `ended` is cancelled.
    /// Downloads begin when the fetch waits or is dropped.
    pub fn fetch(&self, reader: u64, ended: &CancellationToken) -> RemoteFetch {
        let mut fetch = self.fetch_for(reader, ended, || format!("reader {reader}"));
        fetch.starts_downloads_on_drop = true;
        fetch
    }
}

impl Drop for RemoteFetch {
    fn drop(&mut self) {
        if self.starts_downloads_on_drop {
            self.start_downloads();
        }
    }
}

/// Unfinished copies that no process continues: started by this broker's earlier life or by an earlier leader, and not
/// in `running`.
pub fn abandoned_copies<'a>(
    segments: impl Iterator<Item = &'a RemoteLogSegmentMetadata>,
    running: &BTreeMap<RemoteLogSegmentId, Offset>,
) -> Vec<RemoteLogSegmentId> {
    segments
        .filter(|s| {
            s.state == RemoteLogSegmentState::CopySegmentStarted && !running.contains_key(&s.id)
        })
        .map(|s| s.id)
        .collect()
}

/// Deletes the objects and the unfinished multipart uploads of released entries, with one result
/// for each entry.
pub async fn delete_entries(
    stores: &RemoteStore,
    entries: &[&RemoteLogSegmentMetadata],
) -> Vec<Result<(), String>> {
    let results = delete_released(stores, entries).await;
    results.into_iter().map(with_text_error).collect()
}

pub async fn delete_bundle(
    stores: &RemoteStore,
    bundle: &SegmentBundle,
) -> Result<(), ObjectError> {
    let results = delete_objects(stores, &[bundle.object()]).await;
    results.into_iter().collect()
}

pub async fn delete_bundles(store: &RemoteStore, ids: &[TailBundleId]) -> Result<(), MarkerError> {
    delete_in_folder(store, BUNDLES, ids.iter().map(|id| id.object())).await
}

/// The first offset of a log that agrees with its tier: where the last run of remote segments without a hole begins, or the
/// local start where the tier holds nothing above the log start. `readable` are sorted by base offset.
///
/// An earlier leader did not have the records below: its own log began there, or retention had deleted them. A replica
/// that has not learnt so may still hold some of these records. This leader drops them, too: otherwise the tier would have
/// a hole, which readers would meet as soon as local retention deletes the replica's records.
pub fn first_held_offset<'a>(
    readable: impl IntoIterator<Item = &'a RemoteLogSegmentMetadata>,
    local: &LocalLog<'_>,
) -> Offset {
    let mut run = None::<(Offset, Offset)>;
    for segment in readable {
        if segment.end_offset <= local.log_start_offset {
            continue;
        }
        run = match run {
            Some((first, end)) if segment.base_offset <= end => {
                Some((first, end.max(segment.end_offset)))
            }
            _ => Some((segment.base_offset, segment.end_offset)),
        };
    }
    run.map_or(local.local_start_offset, |(first, _)| first)
        .max(local.log_start_offset)
}

/// Looks at the segments of a prefix without a marker.
pub async fn look_around(
    store: &RemoteStore,
    is_known: impl Fn(&ObjectKey) -> bool,
) -> Result<Unmarked, MarkerError> {
    Ok(list_prefix(store, is_known).await?.contents)
}

impl ChunkCache {
    /// Begins to load a chunk that will be asked for soon, if there is room for it. Returns at once.
    pub fn prefetch(&self, segment: &RemoteLogSegmentMetadata, side: &Arc<SideObject>, chunk: u64) {
        if self.can_look_up(segment) {
            self.start(self.look_up(
                Arc::new(segment.clone()),
                Vec::from_iter(ChunkRange::of(segment, side, chunk)),
            ));
        }
    }
}

impl DiskCache {
    /// Whether a chunk is missing that fits without taking the place of another.
    pub fn has_room_for(&self, key: (RemoteLogSegmentId, u64), bytes: u64) -> bool {
        self.has_space_for(key, bytes)
    }

    /// As [`Self::respect_reserves`], with one reserve for all directories.
    pub fn respect_reserve<'a>(
        &self,
        directories: impl Iterator<Item = &'a Path>,
        reserved_bytes: u64,
    ) {
        self.respect_reserves(directories.map(|directory| (directory, reserved_bytes)));
    }
}

impl RemoteStore {
    /// The length of an object, of this store or another.
    pub async fn size(&self, object: &ObjectName) -> Result<u64, String> {
        with_text_error(self.head_size(object).await)
    }

    /// This store with others that entries may name, by their ids.
    pub async fn connect_others(
        self,
        configs: &BTreeMap<String, RemoteStoreConfig>,
    ) -> Result<Self, StoreError> {
        self.with_others(configs, |_| None).await
    }
}

impl SideObject {
    /// Position at or before the batch that holds `offset` (Kafka's `.index`: pairs of relative offset and position).
    pub fn position_for(&self, base_offset: i64, offset: i64) -> u64 {
        let index = self.section(SectionKind::OffsetIndex).unwrap_or_default();
        let relative = offset.saturating_sub(base_offset).max(0);
        let relative = u32::try_from(relative).unwrap_or(u32::MAX);
        let after = partition_point(index.len() / 8, |i| u32_at(&index, i * 8) <= relative);
        let found = after.checked_sub(1);
        found.map_or(0, |i| u64::from(u32_at(&index, i * 8 + 4)))
    }
}

impl TailPlan {
    /// Drops the runs that keep deleted records or mostly unused bundles.
    #[deprecated = "misses a compaction that leaves the size as it was; use `TailRewrite`"]
    pub fn drop_wasteful_runs(&mut self, rewrites: &Rewrites) {
        let (start, bytes, clean_end) =
            (self.tail.start_offset, self.tail.bytes(), self.clean_end());
        let is_old = |run: &Run| run.bundle.point < rewrites.oldest_point;
        let local = self.clean.map_or(bytes, |clean| clean.bytes_of_runs);
        if local < bytes / 2 || local < bytes && self.tail.runs.iter().any(is_old) {
            self.tail.runs.clear();
        }
        self.tail.runs.retain(|run| {
            let has_dead_bytes =
                run.base_offset < start || rewrites.with_dead_bytes.contains(&run.bundle);
            // Rewriting a run of the clean part may cost the whole tail.
            let is_cheap = run.base_offset >= clean_end || bytes <= MERGED_BYTES;
            !(is_old(run) && has_dead_bytes || is_cheap && rewrites.sparse.contains(&run.bundle))
        });
    }
}

impl CostReport {
    /// As [`Self::with_checks`], with the default budget.
    pub fn new(
        cluster: &ClusterUsage,
        topic: Option<&str>,
        what_if: WhatIf,
    ) -> Result<Self, String> {
        Self::with_checks(cluster, &CheckBudget::default(), topic, what_if)
    }

    /// As [`Self::of`], without the relay.
    pub fn with_checks(
        cluster: &ClusterUsage,
        checks: &CheckBudget,
        topic: Option<&str>,
        what_if: WhatIf,
    ) -> Result<Self, String> {
        let measured = MeasuredUsage {
            formats: std::collections::BTreeMap::new(),
            usage: cluster.clone(),
            checks: *checks,
            relay: RelayUsage::default(),
        };
        Self::of(&measured, topic, what_if)
    }

    /// Of one topic, or of all. `what_if` leaves internal topics alone.
    pub fn of(
        measured: &MeasuredUsage,
        topic: Option<&str>,
        what_if: WhatIf,
    ) -> Result<Self, String> {
        with_text_error(Self::compute(measured, topic, what_if))
    }
}

impl PriceSheet {
    /// The built-in prices, with those of `strandline.cost.prices.file`. Reads the file.
    pub fn of_broker(config: &BrokerConfig) -> Result<Self, String> {
        with_text_error(Self::load(config))
    }

    pub fn with_file(&self, path: &Path) -> Result<Self, String> {
        with_text_error(self.overridden_by(path))
    }
}

impl WhatIf {
    pub fn parse(text: &str) -> Result<Self, String> {
        with_text_error(Self::from_pairs(text))
    }
}

impl CopyMemory {
    /// Waits until `bytes` may be held. First come, first served.
    pub async fn room(&self, bytes: u64) -> Room {
        self.reserve(bytes).await
    }
}

#[cfg(test)]
mod tests {
    use strandline_metadata::{ClusterImage, MetadataRecord};

    use super::*;
    use crate::orphans::tests::store_with;
    use crate::planner::tests::remote_segment;
    use crate::read::reader::RemoteReader;
    use crate::read::streams::PartitionRead;

    #[tokio::test]
    async fn only_a_released_fetch_starts_its_downloads_on_drop() {
        let (_store, cache) = store_with(1).await;
        let segment = remote_segment(0, 1);
        let mut image = ClusterImage::default();
        image.apply(MetadataRecord::RemoteSegment(segment.clone()));
        let log = image.remote_state(segment.partition).unwrap();
        let lineage = &segment.segment_leader_epochs;
        let read = PartitionRead::new(segment.partition, log, lineage, 0..1, 1000);
        let ended = CancellationToken::new();
        let new_streams = || {
            RemoteStreams::new(RemoteReader {
                cache: cache.clone(),
                decode: |_| None,
            })
        };

        let streams = new_streams();
        let fetch = streams.fetch(1, &ended);
        assert!(fetch.read(&read).is_pending());
        assert_eq!(streams.held_bytes(), 0);
        drop(fetch);
        assert!(streams.held_bytes() > 0);

        let streams = new_streams();
        let fetch = streams.fetch_for(1, &ended, String::new);
        assert!(fetch.read(&read).is_pending());
        drop(fetch);
        assert_eq!(streams.held_bytes(), 0);
        // Another fetch starts the downloads of the cancelled one.
        streams.fetch_for(2, &ended, String::new).start_downloads();
        assert!(streams.held_bytes() > 0);
    }
}
