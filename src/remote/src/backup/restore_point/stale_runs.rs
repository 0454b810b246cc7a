//! Finds the runs that compaction has changed, by comparing their checksums with the log.
//!
//! A comparison reads the whole tail. So one is due only after the cleaner has replaced a segment,
//! and once in the retention of the restore points. An erasure then still keeps its deadline.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use strandline_replica::partition::LeaderLog;
use strandline_tiering::restore_point::{Run, Tail, TailRewrite};
use strandline_types::sync::Mutex;
use strandline_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::source_log::SourceLog;
use super::tail_upload::TailUpload;
use crate::RecoveryError;

#[derive(Clone, Copy)]
struct Comparison {
    leader_epoch: LeaderEpoch,
    point: u64,
    /// Before the log was captured.
    began: Instant,
    /// A stale run. If the next restore point still has it, the result of the comparison was lost.
    moved: Option<Run>,
}

/// The last comparison of each partition that this broker leads.
#[derive(Default)]
pub(crate) struct Comparisons(Mutex<HashMap<TopicIdPartition, Comparison>>);

impl Comparisons {
    pub(super) fn retain(&self, is_led: impl Fn(&TopicIdPartition) -> bool) {
        self.0.lock().retain(|id, _| is_led(id));
    }

    /// Forgets a comparison that does not hold for this tail.
    pub(super) fn check_result(&self, log: &LeaderLog, tail: &Tail) {
        let mut all = self.0.lock();
        let is_lost = |last: &Comparison| {
            last.leader_epoch != log.leader_epoch
                || last.moved.is_some_and(|run| tail.runs.contains(&run))
        };
        if all.get(&log.partition.id()).is_some_and(is_lost) {
            all.remove(&log.partition.id());
        }
    }
}

impl TailUpload {
    pub(super) async fn must_compare(
        &self,
        rewrite: &TailRewrite,
        log: &LeaderLog,
    ) -> Result<bool, RecoveryError> {
        let (tail, source) = (&rewrite.tail, SourceLog::of_leader(log));
        if rewrite.is_compacted {
            let last = self.comparisons.0.lock().get(&rewrite.partition).copied();
            let is_old = |run: &Run| self.rewrites.is_old(run.bundle.point);
            // A remote segment may be compacted without the local log.
            let is_partly_remote = |run: &Run| run.base_offset < tail.start_offset && is_old(run);
            let has_changed =
                last.is_none_or(|last| log.partition.cleaned.has_replaced_since(last.began));
            let is_due = tail.runs.iter().any(is_old)
                && last.is_none_or(|last| self.rewrites.is_old(last.point));
            let local_bytes = source.bytes_of(tail.start_offset..tail.end_offset);
            if tail.runs.first().is_some_and(is_partly_remote)
                || has_changed && (is_due || local_bytes.await? < tail.bytes() / 2)
            {
                return Ok(true);
            }
        }
        for run in &rewrite.moved {
            if run.base_offset > tail.start_offset && is_stale(run, source).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) async fn move_stale_runs(
        &self,
        rewrite: &mut TailRewrite,
        log: &LeaderLog,
    ) -> Result<(), RecoveryError> {
        let tail = &rewrite.tail;
        let mut earlier = tail.runs.clone();
        earlier.retain(|run| run.bundle.point < self.point);
        let stale = stale_runs(&earlier, tail.start_offset, SourceLog::of_leader(log)).await?;
        // The runs that have moved already were not compared.
        let moved = stale.values().last().or(rewrite.moved.first()).copied();
        rewrite.move_stale(&stale.into_keys().collect());
        let comparison = Comparison {
            leader_epoch: log.leader_epoch,
            point: self.point,
            began: self.began,
            moved,
        };
        self.comparisons
            .0
            .lock()
            .insert(rewrite.partition, comparison);
        Ok(())
    }
}

/// By base offset. A run that begins before `start_offset` cannot be compared, and counts as stale.
pub(super) async fn stale_runs(
    runs: &[Run],
    start_offset: Offset,
    log: SourceLog<'_>,
) -> Result<BTreeMap<Offset, Run>, RecoveryError> {
    let mut stale = BTreeMap::new();
    for run in runs {
        if run.base_offset < start_offset || is_stale(run, log).await? {
            stale.insert(run.base_offset, *run);
        }
    }
    Ok(stale)
}

async fn is_stale(run: &Run, log: SourceLog<'_>) -> Result<bool, RecoveryError> {
    let mut offset = run.base_offset;
    let mut length = 0;
    let mut crc = 0;
    while offset < run.end_offset {
        let (batches, next) = log.read_front(offset..run.end_offset, u64::MAX).await?;
        length += batches.len() as u64;
        crc = crc32c::crc32c_append(crc, &batches);
        offset = next;
    }
    Ok((length, crc) != (run.length, run.crc32c))
}
