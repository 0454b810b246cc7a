//! Reads the missing offsets of tails from captured logs, and uploads them in bundles.
//!
//! A bundle is one PUT, so no multipart upload is ever left open. The bundles of a failed upload stay
//! until the garbage collector finds that no restore point names them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use minicbor::{Decode, Encode};
use strandline_log::{LogView, ReadError};
use strandline_replica::partition::{LeaderLog, Reach, has_gaps, read_batches};
use strandline_tiering::restore_point::{
    CleanPart, Rewrites, Run, Tail, TailBundleId, TailPlan, merge_small_runs,
};
use strandline_tiering::upload::PART_BYTES;
use strandline_types::{Offset, TopicIdPartition};
use strandline_wire::batch::split_batches;

use crate::{RecoveryError, Tier};

const BUNDLE_BYTES: u64 = PART_BYTES as u64;
const READ_BYTES: usize = 1 << 20;

/// A tail that uploads this much shares no bundle, so its records keep no others in the bucket.
const OWN_BUNDLE_BYTES: u64 = 8 << 20;
const CONCURRENCY: usize = 3;

/// A partition is unavailable if its high watermark takes longer to reach the captured end.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const COMMIT_POLL: Duration = Duration::from_millis(5);

#[derive(Clone, Default, Encode, Decode)]
pub struct Uploaded {
    /// Without those of unavailable partitions.
    #[n(0)]
    pub tails: BTreeMap<TopicIdPartition, Tail>,
    #[n(1)]
    pub bundles: BTreeMap<TailBundleId, u64>,
}

pub(crate) async fn upload_tails(
    tier: Arc<Tier>,
    point: u64,
    captured: Vec<(Tail, LeaderLog)>,
    rewrites: Rewrites,
) -> Result<Uploaded, RecoveryError> {
    if !tier.store.is_owned() {
        let reason = "the bucket prefix is not known to belong to this cluster";
        return Err(RecoveryError::Unavailable(reason.into()));
    }
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    let mut committed = Vec::new();
    for (tail, log) in captured {
        if is_committed(&log, deadline).await {
            committed.push((tail, log));
        }
    }
    let groups = tokio::task::spawn_blocking(move || plan_groups(committed, &rewrites)).await?;
    let writers: Vec<_> = groups
        .into_iter()
        .map(|group| write_group(&tier, point, group))
        .collect();
    let mut writers = futures::stream::iter(writers).buffer_unordered(CONCURRENCY);
    let mut all = Uploaded::default();
    while let Some(uploaded) = writers.try_next().await? {
        all.tails.extend(uploaded.tails);
        all.bundles.extend(uploaded.bundles);
    }
    Ok(all)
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

/// The tails of a group share bundles. Reads files.
fn plan_groups(
    captured: Vec<(Tail, LeaderLog)>,
    rewrites: &Rewrites,
) -> Vec<Vec<(Tail, LeaderLog)>> {
    let mut plans = Vec::new();
    let mut logs = BTreeMap::new();
    for (tail, log) in captured {
        match plan_tail(tail, &log, rewrites) {
            Ok(plan) => plans.push(plan),
            Err(error) => report_unreadable(&log, &error.into()),
        }
        logs.insert(log.partition.id(), log);
    }
    merge_small_runs(&mut plans, BUNDLE_BYTES);
    // Partitions of one topic have one retention.
    plans.sort_by_key(|plan| (plan.missing_bytes >= OWN_BUNDLE_BYTES, plan.partition));
    let mut groups = Vec::new();
    let mut group = Vec::new();
    let mut bytes = 0_u64;
    for plan in plans {
        bytes = bytes.saturating_add(plan.missing_bytes);
        if bytes > BUNDLE_BYTES || plan.missing_bytes >= OWN_BUNDLE_BYTES {
            groups.push(std::mem::take(&mut group));
            bytes = plan.missing_bytes;
        }
        group.extend(logs.remove(&plan.partition).map(|log| (plan.tail, log)));
    }
    groups.push(group);
    groups
}

fn plan_tail(tail: Tail, log: &LeaderLog, rewrites: &Rewrites) -> Result<TailPlan, ReadError> {
    let cleaned_offset = log.partition.cleaned.get(Reach::BehindCopies);
    let clean = match cleaned_offset.zip(tail.runs.last()) {
        Some((end_offset, last)) => Some(CleanPart {
            end_offset,
            bytes_of_runs: log.view.bytes_of(tail.start_offset..last.end_offset)?,
        }),
        None => None,
    };
    let mut plan = TailPlan {
        partition: log.partition.id(),
        tail,
        clean,
        missing_bytes: 0,
    };
    plan.drop_wasteful_runs(rewrites);
    for offsets in plan.tail.missing() {
        plan.missing_bytes += log.view.bytes_of(offsets)?;
    }
    Ok(plan)
}

fn report_unreadable(log: &LeaderLog, error: &RecoveryError) {
    if let RecoveryError::Log(error) | RecoveryError::Read(ReadError::Log(error)) = error {
        log.partition.report(error);
    }
    if !log.partition.is_offline() {
        tracing::warn!(partition = %log.partition.topic_partition, %error, "a log cannot be read for a restore point");
    }
}

async fn write_group(
    tier: &Tier,
    point: u64,
    group: Vec<(Tail, LeaderLog)>,
) -> Result<Uploaded, RecoveryError> {
    let _room = tier.uploader.memory.room(BUNDLE_BYTES).await;
    let mut writer = TailBundleWriter {
        tier,
        id: TailBundleId {
            point,
            random: rand::random(),
        },
        bytes: Vec::new(),
        uploaded: Uploaded::default(),
    };
    for (mut tail, log) in group {
        match writer.add_tail(&mut tail, &log.view).await {
            Ok(()) => {
                writer.uploaded.tails.insert(log.partition.id(), tail);
            }
            Err(error @ (RecoveryError::Read(_) | RecoveryError::Log(_))) => {
                report_unreadable(&log, &error);
            }
            Err(error) => return Err(error),
        }
    }
    writer.flush().await?;
    Ok(writer.uploaded)
}

struct TailBundleWriter<'a> {
    tier: &'a Tier,
    id: TailBundleId,
    bytes: Vec<u8>,
    uploaded: Uploaded,
}

impl TailBundleWriter<'_> {
    async fn add_tail(&mut self, tail: &mut Tail, view: &LogView) -> Result<(), RecoveryError> {
        let began = (self.id, self.bytes.len());
        if self.add_missing(tail, view).await? {
            return Ok(());
        }
        self.bytes
            .truncate(if self.id == began.0 { began.1 } else { 0 });
        tail.runs.clear();
        let is_large = view.bytes_of(tail.start_offset..tail.end_offset)? >= OWN_BUNDLE_BYTES;
        if is_large {
            self.flush().await?;
        }
        self.add_missing(tail, view).await?;
        if is_large {
            self.flush().await?;
        }
        Ok(())
    }

    /// Returns `false` if compaction has left a gap, and the tail has older runs.
    async fn add_missing(
        &mut self,
        tail: &mut Tail,
        view: &LogView,
    ) -> Result<bool, RecoveryError> {
        let allows_gaps = tail.runs.is_empty();
        for Range { mut start, end } in tail.missing() {
            while start < end {
                let batches = match view.slice(start, READ_BYTES, end)? {
                    Some(slice) => read_batches(slice).await?,
                    None => Bytes::new(),
                };
                if !allows_gaps && (batches.is_empty() || has_gaps(&batches, start)) {
                    return Ok(false);
                }
                let last = split_batches(&batches).map_while(Result::ok).last();
                let next = last.map_or(end, |(_, header)| header.end_offset());
                self.add_batches(&mut tail.runs, start..next, &batches)
                    .await?;
                start = next;
            }
        }
        tail.runs.sort_by_key(|run| run.base_offset);
        Ok(true)
    }

    async fn add_batches(
        &mut self,
        runs: &mut Vec<Run>,
        offsets: Range<Offset>,
        batches: &[u8],
    ) -> Result<(), RecoveryError> {
        if self.bytes.len().saturating_add(batches.len()) as u64 > BUNDLE_BYTES {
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
        // Reads from the page cache never yield.
        tokio::task::yield_now().await;
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), RecoveryError> {
        if !self.bytes.is_empty() {
            let object = self.id.object();
            let bytes = std::mem::take(&mut self.bytes).into();
            let (length, _) = self.tier.uploader.upload_object(&object, bytes).await?;
            self.uploaded.bundles.insert(self.id, length);
            self.id.random = rand::random();
        }
        Ok(())
    }
}
