//! Finds a partition's batches outside a faulty object. A copy counts only if it has the recorded checksum.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{Seek, Write};

use bytes::Bytes;
use strandline_tiering::restore_point::{PointKey, read_point_object, read_run};
use strandline_tiering::store::is_throttling;
use strandline_types::{BrokerId, Offset, TopicIdPartition};
use strandline_wire::batch::split_batches;

use super::Step;
use crate::RecoveryError;
use crate::backup::peer::{CALL_TIMEOUT, READ_BYTES, Request, Response};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchSource {
    Replica(BrokerId),
    Bundles,
    RemoteSegments,
}

impl fmt::Display for BatchSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replica(broker) => write!(f, "the replica on broker {broker}"),
            Self::Bundles => f.write_str("bundles"),
            Self::RemoteSegments => f.write_str("remote segments or their cache"),
        }
    }
}

impl Step<'_> {
    /// Writes batches from `offset` on that have this length and CRC-32C. Returns their source.
    pub(super) async fn copy_batches(
        &mut self,
        partition: TopicIdPartition,
        offset: Offset,
        (length, crc): (u64, u32),
        out: &mut (impl Write + Seek),
    ) -> Result<Option<String>, RecoveryError> {
        let mut sources = self.sources_of(partition);
        // Compaction makes the sources differ, so each gets a turn as the preferred one.
        for _ in 0..sources.len() {
            out.rewind()?;
            let mut next = offset;
            let mut left = length as usize;
            let mut found = 0;
            let mut used = BTreeSet::new();
            while left > 0
                && let Some((source, mut batches, end)) =
                    self.read_any(&sources, partition, next).await
            {
                batches.truncate(left);
                out.write_all(&batches)?;
                used.insert(source.to_string());
                next = end;
                left = left.saturating_sub(batches.len());
                found = crc32c::crc32c_append(found, &batches);
            }
            if (left, found) == (0, crc) {
                return Ok(Some(Vec::from_iter(used).join(", ")));
            }
            if used.is_empty() {
                break;
            }
            sources.rotate_left(1);
        }
        self.check_sources_were_read().map(|()| None)
    }

    pub(super) fn sources_of(&self, partition: TopicIdPartition) -> Vec<BatchSource> {
        let state = self.image.partition(partition);
        let replicas = state.into_iter().flat_map(|state| &state.replicas);
        let live = replicas
            .filter(|broker| self.image.is_active(**broker))
            .map(|broker| BatchSource::Replica(*broker));
        live.chain([BatchSource::Bundles, BatchSource::RemoteSegments])
            .collect()
    }

    /// Fails if a source was throttled in this step, because that source may have the batches.
    pub(super) fn check_sources_were_read(&self) -> Result<(), RecoveryError> {
        let throttled = self.throttled_source.clone();
        throttled.map_or(Ok(()), |error| Err(RecoveryError::Unavailable(error)))
    }

    /// `None` if the source cannot be read.
    pub(super) fn of_source<T>(&mut self, read: Result<T, impl fmt::Display>) -> Option<T> {
        if let Err(error) = &read
            && is_throttling(error)
        {
            self.throttled_source = Some(error.to_string());
        }
        read.ok()
    }

    /// The batches from the one that holds `offset` on, and their end offset, from the first source that has any.
    pub(super) async fn read_any(
        &mut self,
        sources: &[BatchSource],
        partition: TopicIdPartition,
        offset: Offset,
    ) -> Option<(BatchSource, Bytes, Offset)> {
        for source in sources {
            let Some(mut bytes) = self.read_from(*source, partition, offset).await else {
                continue;
            };
            let batches = || {
                split_batches(&bytes)
                    .map_while(Result::ok)
                    .filter(|(_, header)| header.end_offset() > offset)
            };
            let ends = batches().next().zip(batches().last());
            if let Some(((at, _), (_, last))) = ends {
                return Some((*source, bytes.split_off(at), last.end_offset()));
            }
        }
        None
    }

    async fn read_from(
        &mut self,
        source: BatchSource,
        partition: TopicIdPartition,
        offset: Offset,
    ) -> Option<Bytes> {
        match source {
            BatchSource::Replica(broker) => {
                let request = Request::ReadLog(partition, offset);
                match self.recovery.call(broker, request, CALL_TIMEOUT).await {
                    Ok(Response::Batches(batches)) => Some(batches.into()),
                    _ => None,
                }
            }
            BatchSource::RemoteSegments => {
                let tier = &self.recovery.tier;
                let image = self.recovery.image();
                let read = tier.read(&image, partition, &[], offset, READ_BYTES).await;
                Some(self.of_source(read)??.slices.concat().into())
            }
            BatchSource::Bundles => {
                self.load_runs(partition).await;
                let mut runs = self.runs.as_ref()?.1.clone();
                runs.retain(|run| (run.base_offset..run.end_offset).contains(&offset));
                for run in runs {
                    let read = read_run(self.store(), run).await;
                    if let Some(batches) = self.of_source(read) {
                        return Some(batches);
                    }
                }
                None
            }
        }
    }

    /// Newest first. A restore point that cannot be read is no source.
    async fn load_runs(&mut self, partition: TopicIdPartition) {
        if matches!(self.runs, Some((loaded, _)) if loaded == partition) {
            return;
        }
        let mut runs = BTreeMap::new();
        let image = self.image.clone();
        for entry in image
            .recovery()
            .points()
            .filter(|entry| entry.is_finished())
        {
            let read = read_point_object(self.store(), PointKey::of(entry)).await;
            if let Some((_, mut point)) = self.of_source(read) {
                for run in point.tails.remove(&partition).unwrap_or_default().runs {
                    runs.insert((run.bundle, run.position), run);
                }
            }
        }
        self.runs = Some((partition, runs.into_values().rev().collect()));
    }
}
