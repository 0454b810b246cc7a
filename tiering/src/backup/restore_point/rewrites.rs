//! Decides which runs of the tails are uploaded again, and which of them share a bundle. Pure.
//!
//! New records of all topics share a *fresh* bundle. A run leaves it once, for a *settled* bundle of
//! its topic: to be merged with its neighbours, or because the bundle is old and has dead bytes. The
//! run moves again only if its settled bundle is old and has erased records. *Old* means older than
//! every restore point.
//!
//! A run is *stale* if compaction has changed its offsets in the log. Batches with gaps must not follow
//! a stale run, which may have the records of a tombstone or a marker that they lack.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use strandline_types::{Offset, TopicId, TopicIdPartition};

use super::format::{RestorePoint, TailBundleId};
use super::tail::{MERGED_BYTES, Rewrites, Run, Tail};

/// The fresh runs of a tail are merged when there are this many, and as many as other runs. So the
/// number of runs grows with the square root of the number of restore points.
const MERGED_RUNS: usize = 32;
const SMALL_RUN_BYTES: u64 = MERGED_BYTES / 8;
/// Bounds the requests of one broker for one restore point. The smallest further groups become one.
const MAX_GROUPS: usize = 16;

/// The runs that have left settled bundles for remote segments. Their bytes are dead, but not erased.
/// Without this knowledge, as after a restart, all dead bytes count as erased.
#[derive(Debug, Default)]
pub struct TieredRuns {
    /// The first offset and the bytes.
    by_bundle: BTreeMap<TailBundleId, BTreeMap<TopicIdPartition, (Offset, u64)>>,
    /// The topics that were compacted at any restore point.
    compacted: BTreeSet<TopicId>,
}

impl TieredRuns {
    /// `next` has continued the tails of `previous`.
    pub fn note(&mut self, previous: &RestorePoint, next: &RestorePoint) {
        for (partition, tail) in &previous.tails {
            let start_offset = next
                .tails
                .get(partition)
                .map_or(0, |tail| tail.start_offset);
            let tiered = tail
                .runs
                .iter()
                .take_while(|run| run.end_offset <= start_offset);
            for run in tiered.filter(|run| run.bundle.is_settled()) {
                let partitions = self.by_bundle.entry(run.bundle).or_default();
                let (_, bytes) = partitions.entry(*partition).or_insert((run.base_offset, 0));
                *bytes += run.length;
            }
        }
        self.by_bundle
            .retain(|bundle, _| next.bundles.contains_key(bundle));
    }

    /// The bundles that the restore point after `previous` leaves, if they are old.
    pub fn rewrites(
        &mut self,
        previous: &RestorePoint,
        oldest_point: u64,
        is_compacted: impl Fn(TopicId) -> bool,
    ) -> Rewrites {
        let mut topics: BTreeSet<_> = previous.tails.keys().map(|id| id.topic_id).collect();
        topics.retain(|topic| self.compacted.contains(topic) || is_compacted(*topic));
        self.compacted = topics;
        let mut rewrites = Rewrites::after(previous, oldest_point);
        rewrites.sparse.clear();
        for (bundle, runs) in previous.runs_by_bundle() {
            let tiered = self.by_bundle.get(&bundle).into_iter().flatten();
            let retained = tiered.filter_map(|(partition, (offset, bytes))| {
                let is_retained = previous.tails.get(partition)?.log_start_offset <= *offset
                    && !self.compacted.contains(&partition.topic_id);
                is_retained.then_some(*bytes)
            });
            let bytes: u64 = runs.iter().map(|(_, run)| run.length).chain(retained).sum();
            if previous.bundles.get(&bundle) == Some(&bytes) {
                rewrites.with_dead_bytes.remove(&bundle);
            }
        }
        rewrites
    }
}

impl Rewrites {
    pub fn is_old(&self, point: u64) -> bool {
        point < self.oldest_point
    }
}

/// A tail that has all its offsets, and the runs that it uploads again.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TailRewrite {
    pub partition: TopicIdPartition,
    /// Without the moved runs.
    pub tail: Tail,
    pub moved: Vec<Run>,
    pub is_compacted: bool,
    /// A neighbour's erasure has moved settled runs, or compaction has. They get bundles of their own.
    is_isolated: bool,
}

impl TailRewrite {
    /// Moves the runs whose old bundles may have erased records.
    pub fn new(partition: TopicIdPartition, tail: Tail, rewrites: &Rewrites) -> Self {
        let mut rewrite = Self {
            partition,
            tail,
            moved: Vec::new(),
            is_compacted: false,
            is_isolated: false,
        };
        let log_start_offset = rewrite.tail.log_start_offset;
        rewrite.move_runs(|run| {
            rewrites.is_old(run.bundle.point)
                && (run.base_offset < log_start_offset
                    || rewrites.with_dead_bytes.contains(&run.bundle))
        });
        rewrite.is_isolated = rewrite.moved.iter().any(|run| run.bundle.is_settled());
        rewrite
    }

    /// Empty runs move too, so that they do not add up.
    pub fn move_stale(&mut self, stale_offsets: &BTreeSet<Offset>) {
        if !stale_offsets.is_empty() {
            self.move_runs(|run| run.length == 0 || stale_offsets.contains(&run.base_offset));
            self.is_isolated = true;
        }
    }

    fn move_runs(&mut self, moves: impl Fn(&Run) -> bool) {
        self.moved
            .extend(self.tail.runs.extract_if(.., |run| moves(run)));
    }

    pub fn moved_bytes(&self) -> u64 {
        self.moved.iter().map(|run| run.length).sum()
    }
}

/// Moves small fresh runs, up to about `budget_bytes`: those of the topic that has the most, and those
/// of the topics that need a settled bundle anyway.
pub fn merge_fresh_runs(tails: &mut [TailRewrite], point: u64, mut budget_bytes: u64) {
    let is_fresh = |run: &Run| {
        !run.bundle.is_settled() && run.length < SMALL_RUN_BYTES && run.bundle.point < point
    };
    let ripeness = |one: &TailRewrite| {
        let fresh = one.tail.runs.iter().filter(|run| is_fresh(run)).count();
        fresh * 100 / (one.tail.runs.len() - fresh).max(MERGED_RUNS)
    };
    tails.sort_by_cached_key(|one| Reverse(ripeness(one)));
    let ripest = tails.first().filter(|first| ripeness(first) >= 100);
    let ripest = ripest.map(|first| first.partition.topic_id);
    // The newest records of a compacted topic are likely to be erased, and would take the older ones along.
    let settling = tails
        .iter()
        .filter(|one| !one.moved.is_empty() && !one.is_isolated && !one.is_compacted);
    let settling: BTreeSet<_> = settling.map(|one| one.partition.topic_id).collect();
    for one in tails {
        let topic = one.partition.topic_id;
        if budget_bytes > 0
            && (settling.contains(&topic) || ripest == Some(topic) && ripeness(one) >= 50)
        {
            let before = one.moved_bytes();
            one.move_runs(is_fresh);
            budget_bytes = budget_bytes.saturating_sub(one.moved_bytes() - before);
        }
    }
}

/// The tails of a group share their settled bundles. Tails without moved runs belong to the last group.
pub fn group_rewrites(tails: Vec<TailRewrite>) -> Vec<Vec<TailRewrite>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    let mut rest = Vec::new();
    for one in tails {
        let own = one.is_isolated.then_some(one.partition.partition);
        if one.moved.is_empty() {
            rest.push(one);
        } else {
            groups
                .entry((one.partition.topic_id, own))
                .or_default()
                .push(one);
        }
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_cached_key(|group| {
        Reverse(group.iter().map(TailRewrite::moved_bytes).sum::<u64>())
    });
    rest.extend(groups.drain(MAX_GROUPS.min(groups.len())..).flatten());
    groups.push(rest);
    groups
}

#[cfg(test)]
mod tests;
