//! Reads the missing offsets of tails from captured logs, and uploads them in bundles.
//!
//! A bundle is one PUT, so no multipart upload is ever left open. The bundles of a failed upload stay
//! until the garbage collector finds that no restore point names them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;

use minicbor::{Decode, Encode};
use strandline_replica::partition::has_gaps;
use strandline_tiering::restore_point::{Run, Tail, TailBundleId};
use strandline_tiering::upload::PART_BYTES;
use strandline_types::{Offset, TopicIdPartition};

use super::source_log::SourceLog;
use crate::{RecoveryError, Tier};

pub(super) const BUNDLE_BYTES: u64 = PART_BYTES as u64;
const MIN_HALVED_BYTES: u64 = 16 << 10;

#[derive(Clone, Default, Encode, Decode)]
pub struct Uploaded {
    /// Without those of unavailable partitions.
    #[n(0)]
    pub tails: BTreeMap<TopicIdPartition, Tail>,
    #[n(1)]
    pub bundles: BTreeMap<TailBundleId, u64>,
}

pub(super) struct TailBundleWriter<'a> {
    tier: &'a Tier,
    began: Instant,
    new_id: fn(u64, u64) -> TailBundleId,
    id: TailBundleId,
    bytes: Vec<u8>,
    /// The bytes that are still to be added, if each bundle takes half of them.
    halved_bytes: Option<u64>,
    bundles: BTreeMap<TailBundleId, u64>,
}

impl<'a> TailBundleWriter<'a> {
    pub fn new(
        tier: &'a Tier,
        point: u64,
        began: Instant,
        new_id: fn(u64, u64) -> TailBundleId,
    ) -> Self {
        Self {
            tier,
            began,
            new_id,
            id: new_id(point, rand::random()),
            bytes: Vec::new(),
            halved_bytes: None,
            bundles: BTreeMap::new(),
        }
    }

    /// Spreads the next `bytes` over ever smaller bundles. Compaction mostly removes new records,
    /// and each removal rewrites a bundle.
    pub fn halve_bundles(&mut self, bytes: u64) {
        self.halved_bytes = Some(bytes);
    }

    fn bundle_bytes(&self) -> u64 {
        let half = self.halved_bytes.map_or(BUNDLE_BYTES, |bytes| bytes / 2);
        half.clamp(MIN_HALVED_BYTES, BUNDLE_BYTES)
    }

    /// Returns whether compaction has left a gap in the added offsets.
    pub async fn add_missing(
        &mut self,
        tail: &mut Tail,
        log: SourceLog<'_>,
    ) -> Result<bool, RecoveryError> {
        let mut found_gap = false;
        for Range { mut start, end } in tail.missing() {
            while start < end {
                let (batches, next) = log.read_front(start..end, self.bundle_bytes() / 2).await?;
                found_gap |= batches.is_empty() || has_gaps(&batches, start);
                self.add_batches(&mut tail.runs, start..next, &batches)
                    .await?;
                start = next;
            }
        }
        tail.runs.sort_by_key(|run| run.base_offset);
        Ok(found_gap)
    }

    /// Returns the lengths of the bundles.
    pub async fn finish(mut self) -> Result<BTreeMap<TailBundleId, u64>, RecoveryError> {
        self.flush().await?;
        Ok(self.bundles)
    }

    async fn add_batches(
        &mut self,
        runs: &mut Vec<Run>,
        offsets: Range<Offset>,
        batches: &[u8],
    ) -> Result<(), RecoveryError> {
        if self.bytes.len().saturating_add(batches.len()) as u64 > self.bundle_bytes() {
            self.flush().await?;
        }
        let new = Run {
            base_offset: offsets.start,
            end_offset: offsets.start,
            bundle: self.id,
            position: self.bytes.len() as u64,
            length: 0,
            crc32c: 0,
        };
        let run = runs
            .pop_if(|run| run.bundle == self.id && run.end_offset == offsets.start)
            .unwrap_or(new);
        runs.push(Run {
            end_offset: offsets.end,
            length: run.length.saturating_add(batches.len() as u64),
            crc32c: crc32c::crc32c_append(run.crc32c, batches),
            ..run
        });
        self.bytes.extend_from_slice(batches);
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), RecoveryError> {
        if !self.bytes.is_empty() {
            let object = self.id.object();
            let bytes = std::mem::take(&mut self.bytes).into();
            let length = self
                .tier
                .upload_for_point(&object, bytes, self.began)
                .await?;
            self.bundles.insert(self.id, length);
            self.halved_bytes = self.halved_bytes.map(|bytes| bytes.saturating_sub(length));
            self.id = (self.new_id)(self.id.point, rand::random());
        }
        Ok(())
    }
}
