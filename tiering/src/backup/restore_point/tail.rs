//! A partition's tail: its records above the remote segments, as runs in bundles. Pure.
//!
//! A restore point keeps the runs of its predecessor, and uploads the missing offsets from the local
//! log. To rewrite a run, it drops the run. Read next: `rewrites`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use minicbor::{Decode, Encode};
use strandline_metadata::RemoteLogImage;
use strandline_metadata::link::LinkImage;
use strandline_metadata::recovery::LogEnd;
use strandline_types::{EpochStart, Offset, TopicIdPartition};

use super::format::{RestorePoint, TailBundleId};
use crate::bundle::Occupancy;
use crate::crc32c;
use crate::lineage::{Comparison, LocalLog, compare, lineage_of};

/// Small runs are merged when there are this many, into at most this many bytes.
const MERGED_RUNS: usize = 8;
pub(crate) const MERGED_BYTES: u64 = 4 << 20;

/// A bundle is rewritten when tails name less than one in so many of its bytes.
const SPARSE_SHARE: u64 = 4;

/// Whole batches in a bundle. The first may begin below `base_offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Run {
    #[n(0)]
    pub base_offset: Offset,
    #[n(1)]
    pub end_offset: Offset,
    #[n(2)]
    pub bundle: TailBundleId,
    #[n(3)]
    pub position: u64,
    #[n(4)]
    pub length: u64,
    #[n(5)]
    pub crc32c: u32,
}

impl Run {
    pub fn range(&self) -> Range<u64> {
        self.position..self.position.saturating_add(self.length)
    }

    /// The run's bytes in its bundle, if they are intact.
    pub fn within<'a>(&self, bundle: &'a [u8]) -> Option<&'a [u8]> {
        bundle
            .get(self.position as usize..self.range().end as usize)
            .filter(|bytes| crc32c(bytes) == self.crc32c)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Tail {
    #[n(0)]
    pub log_start_offset: Offset,
    /// The first offset of the restored local log.
    #[n(1)]
    pub start_offset: Offset,
    #[n(2)]
    pub end_offset: Offset,
    #[n(3)]
    pub epochs: Vec<EpochStart>,
    /// The producers with an open transaction at the end.
    #[n(4)]
    pub open_producers: Vec<i64>,
    /// By offset.
    #[n(5)]
    pub runs: Vec<Run>,
}

impl Tail {
    pub fn bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.length).sum()
    }

    pub fn log_end(&self) -> LogEnd {
        LogEnd::new(self.end_offset, &self.epochs)
    }

    /// The offsets that no run has.
    pub fn missing(&self) -> Vec<Range<Offset>> {
        let starts = [self.start_offset]
            .into_iter()
            .chain(self.runs.iter().map(|run| run.end_offset));
        let ends = self
            .runs
            .iter()
            .map(|run| run.base_offset)
            .chain([self.end_offset]);
        starts
            .zip(ends)
            .map(|(start, end)| start..end)
            .filter(|offsets| !offsets.is_empty())
            .collect()
    }

    /// The end of the records that two tails of a partition have in common. Logs agree up to an
    /// offset at which they have the same leader epoch.
    pub fn shared_end_offset(&self, other: &Self) -> Offset {
        let end = self.end_offset.min(other.end_offset);
        let starts = self.epochs.iter().chain(&other.epochs);
        let differs = |offset: &Offset| {
            let epoch = |tail: &Self| EpochStart::epoch_at(&tail.epochs, *offset);
            epoch(self).zip(epoch(other)).is_some_and(|(a, b)| a != b)
        };
        let offsets = starts.map(|start| start.start_offset);
        offsets.filter(differs).fold(end, Offset::min)
    }

    /// Ends the tail in front of a run that is lost.
    pub fn truncate(&mut self, lost: &Run) {
        self.end_offset = self.end_offset.min(lost.base_offset).max(self.start_offset);
        self.runs.retain(|run| run.end_offset <= self.end_offset);
    }

    /// Drops the runs with records that the repair of a mirror has voided. `None` if the repair has
    /// truncated the log below the tail.
    pub(super) fn without_void_records(
        &self,
        links: &LinkImage,
        partition: TopicIdPartition,
    ) -> Option<Self> {
        let mut tail = self.clone();
        let last = EpochStart::epoch_at(&self.epochs, self.end_offset.saturating_sub(1));
        let truncation = last.and_then(|last| links.truncation_after(partition, last));
        let offset = truncation.map_or(Offset::MAX, |entry| entry.start_offset);
        if offset >= self.end_offset {
            return Some(tail);
        }
        let first_void = self.runs.iter().find(|run| run.end_offset > offset);
        tail.truncate(first_void.filter(|_| offset >= self.start_offset)?);
        let end_offset = tail.end_offset;
        tail.epochs.retain(|entry| entry.start_offset < end_offset);
        Some(tail)
    }

    /// Takes the runs of an earlier tail, if the log still has that history.
    pub(super) fn continuing(mut self, earlier: Option<&Self>) -> Self {
        if let Some(earlier) = earlier.filter(|earlier| earlier.end_offset <= self.end_offset) {
            let last_epoch = |tail: &Self| {
                EpochStart::epoch_at(&tail.epochs, earlier.end_offset.saturating_sub(1))
            };
            if last_epoch(earlier).is_some() && last_epoch(earlier) == last_epoch(&self) {
                self.runs = earlier
                    .runs
                    .iter()
                    .filter(|run| run.end_offset > self.start_offset)
                    .copied()
                    .collect();
            }
        }
        self
    }

    /// Whether the tail has the history of the remote segments.
    pub(super) fn fits(&self, remote: &RemoteLogImage) -> bool {
        let local = LocalLog {
            lineage: &self.epochs,
            log_start_offset: self.log_start_offset,
            local_start_offset: self.start_offset,
            end_offset: self.end_offset,
        };
        self.end_offset >= remote.tiering().unwrap_or_default().log_start_offset
            && compare(remote.readable(), &local) == Comparison::Agrees
    }

    /// Whether no record lies between the remote segments and the tail.
    pub(super) fn continues(&self, remote: &RemoteLogImage) -> bool {
        let committed = remote.tiering().unwrap_or_default().log_start_offset;
        let remote_end = remote.highest_remote_offset().saturating_add(1);
        self.start_offset <= remote_end.max(committed).max(self.log_start_offset)
    }

    /// The tail of an unavailable partition: the earlier one if it continues the remote segments, or else an empty one.
    pub(super) fn fallback(earlier: Option<&Self>, remote: &RemoteLogImage) -> Self {
        let committed = remote.tiering().unwrap_or_default().log_start_offset;
        let fitting = earlier.filter(|tail| tail.fits(remote));
        fitting.cloned().unwrap_or_else(|| {
            let end_offset = remote
                .highest_remote_offset()
                .saturating_add(1)
                .max(committed);
            Self {
                log_start_offset: committed,
                start_offset: end_offset,
                end_offset,
                epochs: lineage_of(remote.readable()),
                ..Self::default()
            }
        })
    }

    /// The restored leader finds the records missing, and commits a gap or a higher log start.
    pub(super) fn without_records(self) -> Self {
        Self {
            start_offset: self.end_offset,
            open_producers: Vec::new(),
            runs: Vec::new(),
            ..self
        }
    }
}

/// The bundles whose runs should move, so that the bundles can be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Rewrites {
    #[n(0)]
    pub(crate) sparse: BTreeSet<TailBundleId>,
    /// Bundles with bytes that no tail names. These may be deleted records.
    #[n(1)]
    pub(crate) with_dead_bytes: BTreeSet<TailBundleId>,
    /// A bundle that is older than this restore point must not keep deleted records.
    #[n(2)]
    pub(crate) oldest_point: u64,
}

impl Rewrites {
    pub fn after(previous: &RestorePoint, oldest_point: u64) -> Self {
        let mut rewrites = Self {
            oldest_point,
            ..Self::default()
        };
        for (bundle, runs) in previous.runs_by_bundle() {
            let live: u64 = runs.iter().map(|(_, run)| run.length).sum();
            let length = previous.bundles.get(&bundle).copied().unwrap_or(live);
            let occupancy = Occupancy::of(live, length / SPARSE_SHARE, length);
            if occupancy == Occupancy::Sparse {
                rewrites.sparse.insert(bundle);
            }
            if occupancy != Occupancy::Full {
                rewrites.with_dead_bytes.insert(bundle);
            }
        }
        rewrites
    }
}

/// The part of a local log that the cleaner has rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanPart {
    pub end_offset: Offset,
    /// The local size of the offsets that the tail's runs have.
    pub bytes_of_runs: u64,
}

/// A tail on its way to the bucket.
#[derive(Clone, Debug)]
pub struct TailPlan {
    pub partition: TopicIdPartition,
    pub tail: Tail,
    pub clean: Option<CleanPart>,
    /// The local size of the missing offsets.
    pub missing_bytes: u64,
}

impl TailPlan {
    pub(crate) fn clean_end(&self) -> Offset {
        self.clean.map_or(0, |clean| clean.end_offset)
    }

    /// The number and the bytes of the last runs that are small beside the bytes behind them.
    fn small_runs(&self) -> (usize, u64) {
        let (mut count, mut bytes) = (0, 0_u64);
        for run in self.tail.runs.iter().rev() {
            let behind = bytes.saturating_add(self.missing_bytes);
            if run.length / 2 > behind
                || behind.saturating_add(run.length) > MERGED_BYTES
                || run.base_offset < self.clean_end()
            {
                break;
            }
            (count, bytes) = (count + 1, bytes.saturating_add(run.length));
        }
        (count, bytes)
    }
}

/// Drops small runs, so that they are uploaded again as one. Uses the space that is left in the first
/// bundle; a broker that needs several bundles anyway uploads at most half as much again.
pub fn merge_small_runs(plans: &mut [TailPlan], bundle_bytes: u64) {
    let missing: u64 = plans.iter().map(|plan| plan.missing_bytes).sum();
    let mut budget = bundle_bytes
        .checked_sub(missing)
        .filter(|left| *left >= MERGED_BYTES)
        .unwrap_or(missing / 2);
    plans.sort_by_cached_key(|plan| Reverse(plan.small_runs().0));
    for plan in plans {
        let (count, bytes) = plan.small_runs();
        if let Some(left) = budget.checked_sub(bytes).filter(|_| count >= MERGED_RUNS) {
            plan.tail
                .runs
                .truncate(plan.tail.runs.len().saturating_sub(count));
            (plan.missing_bytes, budget) = (plan.missing_bytes.saturating_add(bytes), left);
        }
    }
}

#[cfg(test)]
mod tests;
