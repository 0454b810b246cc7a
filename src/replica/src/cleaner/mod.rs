//! The log cleaner at run time (`log.cleaner.*`): chooses the logs to compact, and limits threads,
//! memory and I/O.
//!
//! Every replica compacts its own log; `strandline_log::Cleaner` compacts one log. The dirtiest log
//! comes first. A log that cannot be cleaned is skipped for a while, and the error is logged.
//! Uploaded segments follow the remote ones (`uploaded.rs`). Read next: `replicated.rs` (when a
//! tombstone may go), `gaps.rs` (replicas that were down), `expired.rs` (tombstones of an idle
//! log), `hung_disks.rs`.
//!
//! A round removes records, so it relies only on settings and replicas that the controller has
//! confirmed after the round was planned.

mod expired;
mod gaps;
mod hung_disks;
mod replicated;
mod round;
mod uploaded;

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use strandline_log::{
    Cleaner, CleaningPlan, CompactionRules, LogConfig, plan_cleaning, plan_cleaning_below,
    plan_removal,
};
use strandline_metadata::ClusterImage;
use strandline_metadata::config::TopicConfig;
use strandline_metadata::config::keys;
use strandline_metadata::controller::Command;
use strandline_metadata::link::FaultKind;
use strandline_types::sync::Mutex;
use strandline_types::{Offset, RemoteLogSegmentMetadata, RemoteLogSegmentState, TimestampMs};
use tokio_util::sync::CancellationToken;

use super::partition::PartitionManager;
use super::{BrokerConnections, wait_until_current};
use crate::last_copied_offset;
use crate::partition::{CleaningScope, LateJobs, Partition};
pub use expired::CleaningRequest;
use expired::{find_horizons, requested_offset};
use gaps::{GapQueue, close_gaps};
use replicated::{drop_limits_of_changed_replicas, set_removal_limits};
use round::{Outcome, clean};
use strandline_node::Node;
use strandline_node::limits::throttle::Throttle;
use strandline_node::runtime::background_threads::BackgroundThreads;
use strandline_node::runtime::clock::now_ms;

/// A log whose cleaning failed is tried again after this time.
const UNCLEANABLE_BACKOFF: Duration = Duration::from_secs(300);
/// Without the controller's response within this time, no log is cleaned.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The smallest map of keys that is worth a round.
const MIN_MEMORY_BYTES: usize = 1 << 16;

/// However large `log.cleaner.backoff.ms` is: a month.
const MAX_BACKOFF_MS: u64 = 30 * 24 * 3600 * 1000;

/// The most logs that are cleaned at a time, whatever `log.cleaner.threads` says.
const MAX_THREADS: usize = 512;

/// The shared state of the log cleaner.
pub struct LogCleaner {
    node: Arc<Node>,
    partitions: Arc<PartitionManager>,
    connections: Arc<BrokerConnections>,
    threads: BackgroundThreads,
    /// By the key of the partition.
    failed: Mutex<HashMap<u64, Instant>>,
    /// By the key of the partition: see [`Claim`].
    claimed: Mutex<HashSet<u64>>,
    /// Replicas that get in sync when their logs are clean.
    waiting: GapQueue,
    /// By the index of the log directory.
    late_jobs: LateJobs<usize>,
    pub throttle: Throttle,
    pub read_and_written: AtomicU64,
    pub rounds: AtomicU64,
    /// Of the dirtiest log, in percent.
    pub most_dirty: AtomicUsize,
}

/// The right to rely on the sealed segments of a log: a round of cleaning replaces them, and an
/// upload reads them. Only one of the two may be in flight. The claim ends when it is dropped.
pub struct Claim<'a> {
    cleaning: &'a LogCleaner,
    key: u64,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.cleaning.claimed.lock().remove(&self.key);
    }
}

impl LogCleaner {
    pub fn new(
        node: Arc<Node>,
        partitions: Arc<PartitionManager>,
        connections: Arc<BrokerConnections>,
    ) -> io::Result<Self> {
        Ok(Self {
            node,
            partitions,
            connections,
            threads: BackgroundThreads::start("cleaner", 1, MAX_THREADS)?,
            failed: Mutex::default(),
            claimed: Mutex::default(),
            waiting: GapQueue::default(),
            late_jobs: LateJobs::default(),
            throttle: Throttle::default(),
            read_and_written: AtomicU64::default(),
            rounds: AtomicU64::default(),
            most_dirty: AtomicUsize::default(),
        })
    }

    /// `None` while another task has the claim. The caller tries again with its next pass.
    pub fn claim(&self, partition: &Partition) -> Option<Claim<'_>> {
        let key = partition.key();
        let is_free = self.claimed.lock().insert(key);
        if is_free {
            Some(Claim {
                cleaning: self,
                key,
            })
        } else {
            None
        }
    }

    /// Queues the log of a replica that waits to join the ISR. The caller repeats the call while
    /// `partition.gaps` are open.
    pub fn close_gaps(&self, partition: &Arc<Partition>) {
        self.waiting.add(partition);
    }

    fn is_uncleanable(&self, partition: &Partition) -> bool {
        let mut failed = self.failed.lock();
        failed.retain(|_, at| at.elapsed() < UNCLEANABLE_BACKOFF);
        failed.contains_key(&partition.key())
    }

    fn mark_uncleanable(&self, partition: &Partition) {
        self.failed.lock().insert(partition.key(), Instant::now());
    }

    /// Logs whose cleaning has failed a while ago.
    pub fn uncleanable(&self) -> usize {
        self.failed.lock().len()
    }
}

/// A dynamic change of the backoff ends a pause after this time.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(1);

/// Cleans logs until `stop`.
pub async fn clean_logs(cleaning: Arc<LogCleaner>, stop: CancellationToken) {
    // `None`: planning is due at once.
    let mut planned_at: Option<Instant> = None;
    loop {
        let config = cleaning.node.config();
        let number = |key| config.number_of(key);
        let ms = u64::try_from(number(keys::LOG_CLEANER_BACKOFF_MS)).unwrap_or(0);
        let backoff = Duration::from_millis(ms.clamp(10, MAX_BACKOFF_MS));
        let is_planning_due = planned_at.is_none_or(|at| at.elapsed() >= backoff);
        let is_on = config
            .get("log.cleaner.enable")
            .is_none_or(|on| on != "false");
        let threads = usize::try_from(number(keys::LOG_CLEANER_THREADS)).unwrap_or(0);
        let rate = config.get("log.cleaner.io.max.bytes.per.second");
        let rate = rate.and_then(|rate| rate.trim().parse::<f64>().ok());
        let rate = rate.filter(|rate| *rate < i64::MAX as f64);
        cleaning
            .throttle
            .set_rate(rate.map_or(i64::MAX, |rate| rate as i64));
        let mut has_more = false;
        if is_on && threads > 0 {
            let due = if is_planning_due {
                stop.run_until_cancelled(due(&cleaning))
                    .await
                    .unwrap_or_default()
            } else {
                Vec::new()
            };
            let memory = number(keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE).max(0) as usize;
            let threads = threads.min((memory / MIN_MEMORY_BYTES).clamp(1, MAX_THREADS));
            let memory = (memory / threads).max(MIN_MEMORY_BYTES);
            let mut due = due.into_iter();
            let next = || {
                let waiting = cleaning.waiting.next().map(Work::CloseGaps);
                waiting.or_else(|| due.next())
            };
            let rounds = futures::stream::iter(std::iter::from_fn(next)).map(|work| {
                let log_dir = work.partition().log_dir();
                cleaning.unless_hung(log_dir, work.run(cleaning.clone(), memory, stop.clone()))
            });
            let mut rounds = std::pin::pin!(rounds.buffer_unordered(threads));
            while let Some(is_full) = rounds.next().await {
                has_more |= is_full == Some(true);
            }
        } else {
            while let Some(partition) = cleaning.waiting.next() {
                partition.gaps.close();
            }
        }
        if has_more {
            planned_at = None;
        } else if is_planning_due {
            planned_at = Some(Instant::now());
        }
        let pause = planned_at.map_or(Duration::ZERO, |at| backoff.saturating_sub(at.elapsed()));
        tokio::select! {
            () = stop.cancelled() => break,
            () = tokio::time::sleep(pause.min(SETTINGS_INTERVAL)) => {}
            () = cleaning.waiting.added.notified() => {}
        }
    }
    cleaning.late_jobs.join().await;
}

enum Work {
    CloseGaps(Arc<Partition>),
    Clean(DueRound),
    FindHorizons(Arc<Partition>),
}

impl Work {
    fn partition(&self) -> &Partition {
        match self {
            Self::CloseGaps(partition) | Self::FindHorizons(partition) => partition,
            Self::Clean(due) => &due.partition,
        }
    }

    /// Returns whether the keys did not fit into the memory, so that another round is due at once.
    async fn run(
        self,
        cleaning: Arc<LogCleaner>,
        memory_bytes: usize,
        stop: CancellationToken,
    ) -> bool {
        match self {
            Self::CloseGaps(partition) => {
                close_gaps(&cleaning, partition, memory_bytes, stop).await;
            }
            Self::FindHorizons(partition) => find_horizons(&cleaning, partition, stop).await,
            Self::Clean(due) => {
                let cleaner = Cleaner::new(memory_bytes);
                return clean(&cleaning, due, cleaner, stop).await == Outcome::Full;
            }
        }
        false
    }
}

/// A round that is due.
struct DueRound {
    partition: Arc<Partition>,
    rules: CompactionRules,
    plan: CleaningPlan,
    /// The plan begins where rounds of this scope have ended.
    scope: CleaningScope,
    /// The first expired batch, where the round has no other purpose than its removal.
    expired_offset: Option<Offset>,
}

/// The work that is due in one log directory.
async fn plan_log_dir(cleaning: Arc<LogCleaner>, log_dir: usize) -> Vec<Work> {
    let partitions = cleaning.partitions.in_log_dir(log_dir).into_iter();
    let partitions = partitions
        .filter(|p| p.config().cleanup_policy.compact && !p.is_offline() && p.moving().is_none())
        // Until the local and the remote log are reconciled, it is unknown which segments are
        // copied.
        .filter(|p| !p.is_taking_over() && !has_diverged(p));
    let mut compacted = Vec::new();
    for partition in partitions {
        if !cleaning.is_uncleanable(&partition) {
            let compacted_remotely = cleaning
                .node
                .quorum
                .image()
                .compaction(partition.id())
                .cleaned_offset;
            if compacted_remotely > partition.first_dirty_offset() {
                partition.cleaned.request(compacted_remotely);
            }
            let requested = requested_offset(&partition).await;
            compacted.push((partition, requested));
        }
    }
    let image = cleaning.node.quorum.image();
    let threads = cleaning.threads.handle();
    let planning = threads.spawn_blocking(move || {
        let now = now_ms();
        let plan = |(partition, requested)| plan_work(&image, partition, requested, now);
        compacted.into_iter().filter_map(plan).collect::<Vec<_>>()
    });
    planning.await.unwrap_or_default()
}

/// Such a mirror ends with records that its repair removes, so they must not replace others.
fn has_diverged(partition: &Partition) -> bool {
    partition.mirror().is_some_and(|mirror| {
        let known = mirror.partition(partition.topic_partition.partition);
        let fault = known.and_then(|known| known.fault.as_ref());
        fault.is_some_and(|fault| fault.kind == FaultKind::Diverged)
    })
}

/// The work that is due, the dirtiest log first.
async fn due(cleaning: &Arc<LogCleaner>) -> Vec<Work> {
    let plans = (0..cleaning.partitions.log_dirs.dirs.len())
        .map(|log_dir| cleaning.unless_hung(log_dir, plan_log_dir(cleaning.clone(), log_dir)));
    let mut due = Vec::new();
    let mut scans = Vec::new();
    for work in join_all(plans).await.into_iter().flatten().flatten() {
        match work {
            Work::Clean(round) => due.push(round),
            scan => scans.push(scan),
        }
    }
    due.sort_by(|a, b| b.plan.dirty_ratio.total_cmp(&a.plan.dirty_ratio));
    let most = due.first().map_or(0.0, |round| round.plan.dirty_ratio);
    let percent = (most * 100.0) as usize;
    cleaning.most_dirty.store(percent, Ordering::Relaxed);
    let asked = cleaning.node.quorum.image();
    set_removal_limits(cleaning, &asked, &mut due).await;
    due.retain(|round| round.expired_offset < Some(round.plan.removal_limit));
    if due.is_empty() || !confirm_metadata(cleaning).await {
        return scans;
    }
    drop_limits_of_changed_replicas(&asked, &cleaning.node.quorum.image(), &mut due);
    due.into_iter().map(Work::Clean).chain(scans).collect()
}

/// The work on one log, of which another replica may have `requested` that it be clean below an
/// offset. Reads files.
fn plan_work(
    image: &ClusterImage,
    partition: Arc<Partition>,
    requested: Option<Offset>,
    now: TimestampMs,
) -> Option<Work> {
    let rules = rules(&partition.config());
    let (usual, copied_end) = cleanable(image, &partition);
    // The readers of a log report its read errors.
    let whole = || {
        partition
            .view()
            .to_clean(partition.cleaned.get(CleaningScope::Whole), &rules)
            .ok()
    };
    let log = partition
        .view()
        .behind_copies(copied_end)
        .ok()?
        .to_clean(partition.cleaned.get(usual), &rules)
        .ok()?;
    // No round reaches a segment that begins inside an aborted transaction, so its upload must not
    // wait for one.
    if usual == CleaningScope::BehindCopies && copied_end > 0 {
        partition
            .cleaned
            .set(usual, log.log_start_offset.min(log.last_stable_offset));
    }
    let remote = image.compaction(partition.id());
    let (requested, removal_limit) = match usual {
        CleaningScope::Whole => (requested, Offset::MAX),
        CleaningScope::BehindCopies => (
            requested.min(Some(remote.cleaned_offset)),
            remote.removed_offset,
        ),
    };
    let by_request =
        requested.and_then(|offset| plan_cleaning_below(&whole()?, &rules, offset, now));
    let (plan, scope, expired_offset) = match (plan_cleaning(&log, &rules, now), by_request) {
        (Some(plan), _) if usual == CleaningScope::Whole => (plan, usual, None),
        (_, Some(plan)) => (plan, CleaningScope::Whole, None),
        (Some(plan), None) => (plan, usual, None),
        (None, None) => {
            let cleaned = partition
                .cleaned
                .get(CleaningScope::Whole)
                .filter(|_| removal_limit > 0)?;
            let horizons = partition.cleaned.horizons().clone();
            let Some(horizons) = horizons else {
                return Some(Work::FindHorizons(partition));
            };
            let expired = horizons
                .first_expired(now)
                .filter(|at| *at < cleaned.min(removal_limit))?;
            (
                plan_removal(&whole()?, &rules, now),
                CleaningScope::Whole,
                Some(expired),
            )
        }
    };
    let plan = CleaningPlan {
        removal_limit,
        ..plan
    };
    Some(Work::Clean(DueRound {
        partition,
        rules,
        plan,
        scope,
        expired_offset,
    }))
}

/// Waits until the partitions reflect all metadata that the controller has now; `false` if it does
/// not respond. A broker that is isolated from the controller still fetches from leaders, and would
/// compact a topic whose `cleanup.policy` has become `delete`.
async fn confirm_metadata(cleaning: &LogCleaner) -> bool {
    // The command commits nothing, and its response names the controller's index.
    let confirming = cleaning
        .node
        .quorum
        .submit(Command::AlterReassignments(Vec::new()));
    let confirmed = tokio::time::timeout(CONFIRMATION_TIMEOUT, confirming).await;
    if !matches!(confirmed, Ok(Ok(_))) {
        tracing::debug!("no log is cleaned while the controller does not respond");
        return false;
    }
    wait_until_current(&cleaning.node, &cleaning.partitions).await
}

/// The part of a log that may be cleaned, and the first offset that has no remote copy.
fn cleanable(image: &ClusterImage, partition: &Partition) -> (CleaningScope, Offset) {
    // Released entries may wait long for the garbage collector.
    let is_released = |entry: &RemoteLogSegmentMetadata| {
        entry.state == RemoteLogSegmentState::DeleteSegmentStarted
    };
    let remote = image.remote_log(partition.id());
    match remote.filter(|log| !log.segments().all(is_released)) {
        Some(log) => (
            CleaningScope::BehindCopies,
            last_copied_offset(log, &partition.view()).saturating_add(1),
        ),
        None if partition.config().remote_storage_enable => (CleaningScope::BehindCopies, 0),
        None => (CleaningScope::Whole, 0),
    }
}

fn rules(topic: &TopicConfig) -> CompactionRules {
    CompactionRules {
        min_cleanable_dirty_ratio: topic.min_cleanable_dirty_ratio,
        min_compaction_lag_ms: topic.min_compaction_lag_ms,
        max_compaction_lag_ms: topic.max_compaction_lag_ms,
        delete_retention_ms: topic.delete_retention_ms,
        ..CompactionRules::new(&LogConfig {
            segment_bytes: topic.segment_bytes.max(1) as u64,
            segment_index_bytes: topic.segment_index_bytes.max(1) as u32,
            index_interval_bytes: topic.index_interval_bytes.max(0) as u32,
            ..LogConfig::default()
        })
    }
}
