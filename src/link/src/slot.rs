//! The state of one partition that this broker copies, and its side of the local log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::link::{Mirror, SkippedOffsets};
use strandline_node::config::reserve_bytes;
use strandline_replica::partition::{AppendReply, Partition};
use strandline_types::{LeaderEpoch, Offset, TimestampMs};
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader};
use tokio::sync::oneshot;

use crate::Links;
use crate::copier::{Copier, Tail, is_placeholder};
use crate::report::shortened_line;
use crate::source::{SourceLeader, TopicSettings};

/// Beside the reserve of a log directory.
const MIN_FREE_BYTES: u64 = 32 << 20;
/// Enough for the largest gap.
const MAX_TRAILING_PLACEHOLDERS: usize = 4096;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// For the history, a shorter `delete.retention.ms` counts as this, or no such copy could begin.
pub(crate) const MIN_LAG_LIMIT_MS: i64 = 600_000;
const DEFAULT_DELETE_RETENTION_MS: i64 = 86_400_000;

#[derive(Clone, Default)]
pub(crate) struct CopyProgress {
    pub source_end: Option<Offset>,
    pub caught_up_ms: TimestampMs,
    pub problem: Option<String>,
    /// The source's quota counts as reached until this time.
    pub throttled_until_ms: TimestampMs,
}

pub(crate) struct Slot {
    pub partition: Arc<Partition>,
    pub leader_epoch: LeaderEpoch,
    pub copier: Option<Copier>,
    pub source: Option<SourceLeader>,
    /// Of the last append.
    pub commit: Option<oneshot::Receiver<AppendReply>>,
    pub out_of_range_since: Option<Instant>,
    /// Waits for a decision (`gaps.rs`).
    pub gap: Option<SkippedOffsets>,
    /// The last response with records. The longest wait is served first.
    pub served: Instant,
    pub progress: CopyProgress,
    deferred: Option<(Instant, Duration)>,
}

/// The time for which a compacted mirror may lag without missing a tombstone.
pub(crate) fn lag_limit_ms(mirror: &Mirror) -> Option<i64> {
    lag_limit_of(&mirror.source_settings)
}

/// As [`lag_limit_ms`], for these settings of the source.
pub(crate) fn lag_limit_of(settings: &TopicSettings) -> Option<i64> {
    settings
        .get("cleanup.policy")
        .filter(|policy| policy.contains("compact"))?;
    settings.get("delete.retention.ms")?.parse().ok()
}

/// The longest time between two commits that say that a mirror is caught up. Any source may switch
/// to compaction while its mirror has no leader, and the lag then counts from the last of them.
pub(crate) fn note_interval_ms(mirror: &Mirror) -> i64 {
    let limit_ms = lag_limit_ms(mirror).unwrap_or(DEFAULT_DELETE_RETENTION_MS);
    limit_ms.max(MIN_LAG_LIMIT_MS) / 8
}

/// The first offset that was written after the mirror's creation.
pub(crate) fn history_end(mirror: &Mirror, partition: &Partition) -> Offset {
    let number = partition.topic_partition.partition as usize;
    mirror.history_ends.get(number).copied().unwrap_or(0)
}

impl Slot {
    pub fn new(partition: Arc<Partition>) -> Self {
        Self {
            leader_epoch: partition.leader_epoch(),
            partition,
            copier: None,
            source: None,
            commit: None,
            out_of_range_since: None,
            gap: None,
            served: Instant::now(),
            progress: CopyProgress::default(),
            deferred: None,
        }
    }

    pub fn is_due(&self) -> bool {
        self.deferred
            .is_none_or(|(since, pause)| since.elapsed() >= pause)
    }

    /// The source may change while nothing is fetched.
    pub fn defer(&mut self, problem: String, pause: Duration) {
        self.copier.iter_mut().for_each(Copier::doubt);
        self.progress.problem = Some(shortened_line(problem));
        self.deferred = Some((Instant::now(), pause));
    }

    /// As [`Self::defer`], and asks for the source's leader again.
    pub fn lose_leader(&mut self, problem: String, pause: Duration) {
        self.source = None;
        self.defer(problem, pause);
    }

    /// Continues at the end of the log.
    pub async fn prepare(mut self, links: &Links) -> Self {
        let read = tokio::time::timeout(READ_TIMEOUT, links.read_tail(&self.partition)).await;
        match read.unwrap_or_else(|late| Err(late.to_string())) {
            Ok(copier) => self.copier = Some(copier),
            Err(reason) => {
                let problem = format!("the last copied batch cannot be read: {reason}");
                self.defer(problem, Duration::from_secs(2));
            }
        }
        self
    }
}

impl Links {
    /// The reason why nothing may be appended now. The copy stops within the headroom of the
    /// eviction, which seals, uploads and deletes segments, so the disk stays usable for other topics.
    pub(crate) fn obstacle(&self, partition: &Partition) -> Option<&'static str> {
        let directory = partition.log_dir();
        let available = self
            .partitions
            .log_dirs
            .dirs
            .get(directory)?
            .space
            .available_bytes();
        let headroom = self
            .tier
            .as_ref()
            .map_or(0, |tier| tier.eviction.headroom_bytes(directory));
        let needed =
            reserve_bytes(&self.node.config()).saturating_add(MIN_FREE_BYTES.max(headroom / 2));
        if !partition.role().enough_in_sync {
            Some("fewer replicas are in sync than min.insync.replicas requires")
        } else if available >= needed {
            None
        } else if partition.config().remote_storage_enable {
            Some("the disk is nearly full, so the copy waits for uploads")
        } else {
            Some("the disk is nearly full, and the mirror has no tiered storage")
        }
    }

    async fn read_tail(&self, partition: &Partition) -> Result<Copier, String> {
        let view = partition.view();
        let mut end = view.log_end_offset;
        for _ in 0..MAX_TRAILING_PLACEHOLDERS {
            if end == 0 {
                let mirror = partition.mirror().ok_or("the topic is no mirror")?;
                let history_end = history_end(&mirror, partition);
                return Ok(Copier::new(
                    view.log_end_offset,
                    Tail::Fresh { history_end },
                ));
            } else if end <= view.log_start_offset {
                break;
            }
            let bytes = if end > view.local_log_start_offset {
                match partition
                    .slice(&view, end - 1, 1, end)
                    .await
                    .map_err(|error| error.to_string())?
                {
                    Some(slice) => partition
                        .read_batches(slice)
                        .await
                        .map_err(|error| error.to_string())?,
                    None => break,
                }
            } else {
                let tier = self.tier.as_ref().ok_or("tiered storage is off")?;
                let image = self.image();
                let read = tier
                    .read(&image, partition.id(), view.epochs.entries(), end - 1, 1)
                    .await;
                let slices = read
                    .map_err(|error| error.to_string())?
                    .unwrap_or_default()
                    .slices;
                slices
                    .iter()
                    .flatten()
                    .take(BATCH_HEADER_BYTES)
                    .copied()
                    .collect()
            };
            match BatchHeader::decode(&bytes)
                .ok()
                .filter(|header| header.base_offset < end)
            {
                Some(header) if is_placeholder(&header) => end = header.base_offset,
                Some(header) => return Ok(Copier::new(view.log_end_offset, Tail::Batch(header))),
                None => break,
            }
        }
        Ok(Copier::new(view.log_end_offset, Tail::Removed))
    }
}

#[cfg(test)]
mod tests {
    use strandline_metadata::link::Link;
    use strandline_types::TopicId;

    use super::*;

    #[test]
    fn a_caught_up_mirror_is_within_the_lag_limit_when_its_source_switches_to_compaction() {
        let id = TopicId(uuid::Uuid::nil());
        let mut mirror = Mirror::new(id, &Link::default(), id);
        let age_ms = note_interval_ms(&mirror);
        let compacted = [
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", "86400000"),
        ];
        mirror.source_settings = compacted
            .map(|(key, value)| (key.into(), value.into()))
            .into();
        assert!(age_ms < lag_limit_ms(&mirror).unwrap() / 4);
    }
}
