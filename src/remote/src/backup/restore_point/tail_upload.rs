//! One broker's uploads for a restore point: first the new records of its tails, and then the runs
//! that move. `tiering::restore_point` decides which runs these are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt};
use strandline_log::ReadError;
use strandline_replica::partition::LeaderLog;
use strandline_tiering::restore_point::{
    Rewrites, Tail, TailBundleId, TailPlan, TailRewrite, group_rewrites, merge_fresh_runs,
    merge_small_runs,
};
use strandline_types::TopicIdPartition;
use tokio::task::spawn_blocking;

use super::source_log::SourceLog;
use super::stale_runs::Comparisons;
use super::tail_bundles::{BUNDLE_BYTES, TailBundleWriter, Uploaded};
use crate::ownership::require_owned;
use crate::{RecoveryError, Tier};

/// A tail with this many new bytes shares no bundle, so its records keep no others in the bucket.
const OWN_BUNDLE_BYTES: u64 = 8 << 20;
const CONCURRENCY: usize = 3;

/// Every restore point lists all runs. Above this number on a broker, shorter lists save more than
/// further uploads of small runs cost.
const MAX_RUNS: usize = 50_000;

/// A partition is unavailable if its high watermark takes longer to reach the captured end.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const COMMIT_POLL: Duration = Duration::from_millis(5);

type Logs = BTreeMap<TopicIdPartition, LeaderLog>;
type Tails = Vec<(TopicIdPartition, Tail)>;

pub(crate) struct TailUpload {
    pub tier: Arc<Tier>,
    pub comparisons: Arc<Comparisons>,
    pub point: u64,
    /// Before the logs were captured.
    pub began: Instant,
    pub rewrites: Rewrites,
}

/// The result of groups of tails, without those whose logs cannot be read.
#[derive(Default)]
struct Written {
    /// Each with whether its new runs have gaps.
    tails: Vec<(TopicIdPartition, Tail, bool)>,
    bundles: BTreeMap<TailBundleId, u64>,
}

impl TailUpload {
    pub async fn run(self, captured: Vec<(Tail, LeaderLog)>) -> Result<Uploaded, RecoveryError> {
        require_owned(&self.tier.store)?;
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        let mut tails = Vec::new();
        let mut logs = Logs::new();
        for (tail, log) in captured {
            self.comparisons.check_result(&log, &tail);
            if is_committed(&log, deadline).await {
                tails.push((log.partition.id(), tail));
                logs.insert(log.partition.id(), log);
            }
        }
        self.comparisons.retain(|id| logs.contains_key(id));
        let plans = plan_tails(tails, &logs).await?;
        let groups = spawn_blocking(|| group_new_records(plans)).await?;
        let groups = groups.into_iter().map(|(tails, bytes)| {
            let is_own = tails.len() == 1 && bytes >= OWN_BUNDLE_BYTES;
            (
                self.writer(if is_own {
                    TailBundleId::settled
                } else {
                    TailBundleId::fresh
                }),
                tails,
            )
        });
        let new = self.write(groups.collect(), &logs).await?;
        let groups = self.plan_moves(new.tails, &logs).await?;
        let moved = self.write(groups, &logs).await?;
        Ok(Uploaded {
            tails: moved
                .tails
                .into_iter()
                .map(|(id, tail, _)| (id, tail))
                .collect(),
            bundles: new.bundles.into_iter().chain(moved.bundles).collect(),
        })
    }

    fn writer(&self, new_id: fn(u64, u64) -> TailBundleId) -> TailBundleWriter<'_> {
        TailBundleWriter::new(&self.tier, self.point, self.began, new_id)
    }

    async fn plan_moves(
        &self,
        tails: Vec<(TopicIdPartition, Tail, bool)>,
        logs: &Logs,
    ) -> Result<Vec<(TailBundleWriter<'_>, Tails)>, RecoveryError> {
        let mut with_gaps = std::collections::BTreeSet::new();
        let mut planned = Vec::new();
        for (id, tail, has_gaps) in tails {
            with_gaps.extend(has_gaps.then_some(id));
            let mut rewrite = TailRewrite::new(id, tail, &self.rewrites);
            rewrite.is_compacted = logs
                .get(&id)
                .is_some_and(|log| log.partition.is_or_was_compacted());
            planned.push(rewrite);
        }
        merge_fresh_runs(&mut planned, self.point, BUNDLE_BYTES);
        let mut compared = Vec::new();
        for mut rewrite in planned {
            let Some(log) = logs.get(&rewrite.partition) else {
                continue;
            };
            let comparing = async {
                if with_gaps.contains(&rewrite.partition)
                    || self.must_compare(&rewrite, log).await?
                {
                    self.move_stale_runs(&mut rewrite, log).await?;
                }
                Ok(())
            };
            compared.extend(if_readable(log, comparing.await)?.map(|()| rewrite));
        }
        let groups = group_rewrites(compared).into_iter().map(|group| {
            let mut writer = self.writer(TailBundleId::settled);
            if let [only] = group.as_slice()
                && only.is_compacted
            {
                writer.halve_bundles(only.moved_bytes());
            }
            (
                writer,
                group
                    .into_iter()
                    .map(|one| (one.partition, one.tail))
                    .collect(),
            )
        });
        Ok(groups.collect())
    }

    async fn write(
        &self,
        groups: Vec<(TailBundleWriter<'_>, Tails)>,
        logs: &Logs,
    ) -> Result<Written, RecoveryError> {
        let mut writing = Vec::new();
        for (writer, tails) in groups {
            writing.push(self.write_group(writer, tails, logs));
        }
        let mut writing = futures::stream::iter(writing).buffer_unordered(CONCURRENCY);
        let mut all = Written::default();
        while let Some(written) = writing.try_next().await? {
            all.tails.extend(written.tails);
            all.bundles.extend(written.bundles);
        }
        Ok(all)
    }

    async fn write_group(
        &self,
        mut writer: TailBundleWriter<'_>,
        tails: Tails,
        logs: &Logs,
    ) -> Result<Written, RecoveryError> {
        let has_bytes = tails.iter().any(|(_, tail)| !tail.missing().is_empty());
        let _reservation = self
            .tier
            .uploader
            .memory
            .reserve(if has_bytes { BUNDLE_BYTES } else { 0 })
            .await;
        let mut written = Written::default();
        for (id, mut tail) in tails {
            if let Some(log) = logs.get(&id) {
                let added = if_readable(
                    log,
                    writer
                        .add_missing(&mut tail, SourceLog::of_leader(log))
                        .await,
                )?;
                written
                    .tails
                    .extend(added.map(|has_gaps| (id, tail, has_gaps)));
            }
        }
        written.bundles = writer.finish().await?;
        Ok(written)
    }
}

/// A view is stable only below the high watermark: a follower truncates the same files above it.
async fn is_committed(log: &LeaderLog, deadline: Instant) -> bool {
    let mut high_watermark = log.view.high_watermark;
    while high_watermark < log.view.log_end_offset {
        // The role is published before any view of a later epoch.
        high_watermark = log.partition.view().high_watermark;
        if log.partition.leader_epoch() != log.leader_epoch {
            return false;
        }
        if high_watermark < log.view.log_end_offset {
            if Instant::now() > deadline || log.partition.is_offline() {
                return false;
            }
            tokio::time::sleep(COMMIT_POLL).await;
        }
    }
    true
}

/// Measures the new records of each tail, and leaves out the logs that cannot be read.
async fn plan_tails(tails: Tails, logs: &Logs) -> Result<Vec<TailPlan>, RecoveryError> {
    let mut plans = Vec::new();
    for (partition, tail) in tails {
        let Some(log) = logs.get(&partition) else {
            continue;
        };
        let measuring = async {
            let mut bytes = 0;
            for offsets in tail.missing() {
                bytes += SourceLog::of_leader(log).bytes_of(offsets).await?;
            }
            Ok(bytes)
        };
        let measured = if_readable(log, measuring.await)?;
        plans.extend(measured.map(|missing_bytes| TailPlan {
            partition,
            tail,
            clean: None,
            missing_bytes,
        }));
    }
    Ok(plans)
}

/// The tails of a group share bundles. Each group comes with its new bytes.
fn group_new_records(mut plans: Vec<TailPlan>) -> Vec<(Tails, u64)> {
    if plans.iter().map(|plan| plan.tail.runs.len()).sum::<usize>() > MAX_RUNS {
        merge_small_runs(&mut plans, BUNDLE_BYTES);
    }
    // Partitions of one topic have one retention.
    plans.sort_by_key(|plan| (plan.missing_bytes >= OWN_BUNDLE_BYTES, plan.partition));
    let mut groups = Vec::<(Tails, u64)>::new();
    for plan in plans {
        let joins = |(_, bytes): &mut (_, u64)| {
            *bytes + plan.missing_bytes <= BUNDLE_BYTES && plan.missing_bytes < OWN_BUNDLE_BYTES
        };
        let (mut tails, bytes) = groups.pop_if(joins).unwrap_or_default();
        tails.push((plan.partition, plan.tail));
        groups.push((tails, bytes + plan.missing_bytes));
    }
    groups
}

/// An error of the log makes only its partition unavailable.
fn if_readable<T>(
    log: &LeaderLog,
    result: Result<T, RecoveryError>,
) -> Result<Option<T>, RecoveryError> {
    match result {
        Err(error @ (RecoveryError::Read(_) | RecoveryError::Log(_))) => {
            report_unreadable(log, &error);
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn report_unreadable(log: &LeaderLog, error: &RecoveryError) {
    if let RecoveryError::Log(error) | RecoveryError::Read(ReadError::Log(error)) = error {
        log.partition.report(error);
    }
    if !log.partition.is_offline() {
        tracing::warn!(partition = %log.partition.topic_partition, %error, "a log cannot be read for a restore point");
    }
}
