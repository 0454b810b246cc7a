//! The status of each tiered partition, for `tier status` and the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_node::runtime::clock::now_ms;
use strandline_replica::partition::Partition;
use strandline_tiering::machine::{Observation, Role, Sealed, Step};
use strandline_types::sync::Mutex;
use strandline_types::{RemoteLogSegmentId, RemoteLogSegmentMetadata, TimestampMs, TopicPartition};

/// The tiered storage of one partition, as an operator sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PartitionTierStatus {
    pub topic: String,
    pub partition: i32,
    /// Whether the broker that says so leads the partition: only a leader copies, and only a leader can be behind.
    #[serde(default)]
    pub leads: bool,
    pub local_start_offset: i64,
    pub local_end_offset: i64,
    pub local_bytes: u64,
    /// −1 without remote segments.
    pub remote_start_offset: i64,
    /// Exclusive; −1 without remote segments.
    pub remote_end_offset: i64,
    pub remote_bytes: u64,
    pub remote_segments: u64,
    /// Sealed bytes that are not copied yet.
    pub copy_lag_bytes: u64,
    /// Time since the last append to the oldest of them.
    pub copy_lag_ms: i64,
    pub last_success_ms: Option<TimestampMs>,
    pub last_error: Option<String>,
    pub last_error_ms: Option<TimestampMs>,
    /// When the step that failed last is tried again.
    pub next_try_ms: Option<TimestampMs>,
    /// Steps whose last attempt failed.
    #[serde(skip)]
    failing: BTreeMap<Step, Failure>,
    /// The last released entry whose objects this broker's garbage collector failed to delete.
    #[serde(skip)]
    undeleted: Option<(RemoteLogSegmentId, Failure)>,
    /// Of remote compaction and of merges, by the name of the work.
    #[serde(skip)]
    rewrites: BTreeMap<&'static str, Failure>,
}

#[derive(Clone, Debug, PartialEq)]
struct Failure {
    error: String,
    at_ms: TimestampMs,
    next_try_ms: TimestampMs,
}

impl Failure {
    fn new(work: &str, error: &str, at_ms: TimestampMs, delay_ms: i64) -> Self {
        Self {
            error: format!("{work}: {error}"),
            at_ms,
            next_try_ms: at_ms.saturating_add(delay_ms),
        }
    }
}

impl PartitionTierStatus {
    pub fn step_failed(&mut self, step: Step, error: &str, at_ms: TimestampMs, delay_ms: i64) {
        let failure = Failure::new(step.name(), error, at_ms, delay_ms);
        self.failing.insert(step, failure);
        self.show_last();
    }

    pub fn step_succeeded(&mut self, step: Step) {
        if self.failing.remove(&step).is_some() {
            self.show_last();
        }
    }

    /// `failure` has the error and the delay of the next attempt.
    pub(crate) fn note_rewrite(&mut self, work: &'static str, failure: Option<(String, i64)>) {
        self.rewrites.remove(work);
        if let Some((error, delay_ms)) = failure {
            let failure = Failure::new(work, &error, now_ms(), delay_ms);
            self.rewrites.insert(work, failure);
        }
        self.show_last();
    }

    fn show_extent(&mut self, partition: &Partition, image: &ClusterImage) {
        let view = partition.view();
        let log = image.remote_log(partition.id());
        let highest = log.map_or(-1, |log| log.highest_remote_offset());
        self.remote_start_offset = log
            .and_then(|log| log.readable().next())
            .map_or(-1, |first| first.base_offset.max(view.log_start_offset));
        self.remote_end_offset = if highest < 0 { -1 } else { highest + 1 };
        self.remote_bytes = log.map_or(0, |log| log.readable_bytes());
        let entries = log.into_iter().flat_map(|log| log.readable());
        self.remote_segments = entries.map(RemoteLogSegmentMetadata::segment_count).sum();
        self.leads = partition.is_leader();
        self.local_start_offset = view.local_log_start_offset;
        self.local_end_offset = view.log_end_offset;
        self.local_bytes = view.local_bytes();
    }

    fn show_last(&mut self) {
        let undeleted = self.undeleted.iter().map(|(_, failure)| failure);
        let failures = undeleted
            .chain(self.rewrites.values().filter(|_| self.leads))
            .chain(self.failing.values());
        let last = failures.max_by_key(|failure| failure.at_ms);
        self.last_error = last.map(|failure| failure.error.clone());
        self.last_error_ms = last.map(|failure| failure.at_ms);
        self.next_try_ms = last.map(|failure| failure.next_try_ms);
    }
}

/// The latest status of every tiered partition.
#[derive(Default)]
pub struct TierStatus {
    partitions: Mutex<BTreeMap<TopicPartition, PartitionTierStatus>>,
}

impl TierStatus {
    pub fn update(&self, tp: &TopicPartition, change: impl FnOnce(&mut PartitionTierStatus)) {
        let mut partitions = self.partitions.lock();
        let status = partitions
            .entry(tp.clone())
            .or_insert_with(|| PartitionTierStatus {
                topic: tp.topic.to_string(),
                partition: tp.partition,
                remote_start_offset: -1,
                remote_end_offset: -1,
                ..PartitionTierStatus::default()
            });
        change(status);
    }

    pub(crate) fn note_copy(&self, partition: &TopicPartition) {
        self.update(partition, |status| status.last_success_ms = Some(now_ms()));
    }

    /// The status of these partitions where they are tiered, and of all that a pass has looked at.
    pub fn with_new(
        &self,
        partitions: &[Arc<Partition>],
        image: &ClusterImage,
    ) -> Vec<PartitionTierStatus> {
        let tiered = partitions.iter().filter(|p| !p.is_offline());
        tiered
            .filter(|p| p.config().remote_storage_enable)
            .for_each(|p| self.update(&p.topic_partition, |status| status.show_extent(p, image)));
        self.all()
    }

    pub fn retain(&self, keep: impl Fn(&TopicPartition) -> bool) {
        self.partitions.lock().retain(|tp, _| keep(tp));
    }

    pub fn last_error(&self, partition: &TopicPartition) -> Option<String> {
        self.partitions.lock().get(partition)?.last_error.clone()
    }

    /// The topic and the bytes of each partition that this broker leads and has yet to upload.
    pub fn copy_lags(&self) -> Vec<(Arc<str>, u64)> {
        let partitions = self.partitions.lock();
        let behind = partitions
            .iter()
            .filter(|(_, status)| status.leads && status.copy_lag_bytes > 0);
        behind
            .map(|(tp, status)| (tp.topic.clone(), status.copy_lag_bytes))
            .collect()
    }

    pub fn all(&self) -> Vec<PartitionTierStatus> {
        self.partitions.lock().values().cloned().collect()
    }

    /// Shows the collector's error in the status of the entry's partition, if this broker has a replica of it.
    pub(crate) fn note_deletion(
        &self,
        image: &ClusterImage,
        entry: &RemoteLogSegmentMetadata,
        error: Option<&str>,
    ) {
        let Some(topic) = image.topic_by_id(entry.partition.topic_id) else {
            return;
        };
        let tp = TopicPartition::new(&*topic.name, entry.partition.partition);
        if let Some(status) = self.partitions.lock().get_mut(&tp) {
            status.undeleted.take_if(|(id, _)| *id == entry.id);
            if let Some(error) = error {
                let failure = Failure::new(Step::FinishDeletions.name(), error, now_ms(), 0);
                status.undeleted = Some((entry.id, failure));
            }
            status.show_last();
        }
    }

    /// `obstacle` is the reason for which the broker does not use its prefix.
    pub(crate) fn refresh(
        &self,
        partition: &Partition,
        seen: &Observation,
        obstacle: Option<&str>,
    ) {
        let log = seen.image.remote_log(seen.partition);
        let highest = log.map_or(-1, |l| l.highest_remote_offset());
        // Only a leader copies, so only a leader can be behind.
        let copies = seen.replica.role == Role::Leader && partition.config().remote_storage_enable;
        let lags = |s: &&Sealed| copies && s.segment.end_offset - 1 > highest;
        let waiting: Vec<_> = seen.replica.sealed.iter().filter(lags).collect();
        self.update(&partition.topic_partition, |s| {
            s.show_extent(partition, &seen.image);
            s.copy_lag_bytes = waiting.iter().map(|s| s.segment.bytes).sum();
            s.copy_lag_ms = waiting
                .first()
                .map_or(0, |s| now_ms().saturating_sub(s.last_append_ms).max(0));
            s.undeleted
                .take_if(|(id, _)| log.is_none_or(|log| log.find(*id).is_none()));
            s.show_last();
            if let Some(obstacle) = obstacle.filter(|_| copies) {
                s.last_error = Some(format!(
                    "nothing is uploaded or deleted, because {obstacle}"
                ));
                s.last_error_ms = Some(now_ms());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_of_one_step_does_not_hide_the_failure_of_another() {
        let mut status = PartitionTierStatus::default();
        status.step_failed(Step::FinishDeletions, "denied", 10, 5);
        status.step_failed(Step::Copy, "slow", 20, 5);
        assert_eq!(status.last_error.as_deref(), Some("copy: slow"));
        status.step_succeeded(Step::Copy);
        status.step_succeeded(Step::TrimLocal);
        let last = (status.last_error.as_deref(), status.next_try_ms);
        assert_eq!(last, (Some("finish deletions: denied"), Some(15)));
        status.step_succeeded(Step::FinishDeletions);
        assert_eq!((status.last_error, status.next_try_ms), (None, None));
    }
}
