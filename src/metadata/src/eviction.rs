//! The decisions that free local disks before the local retention does (ADR 74).
//!
//! A replica commits an eviction before it deletes or skips a segment. The controller therefore knows
//! which records a disabling of tiered storage would drop against the topic's settings.

use minicbor::{Decode, Encode};
use strandline_types::{LeaderEpoch, Offset, TimestampMs, TopicIdPartition};

use crate::config::TopicConfig;
use crate::controller::{Refusal, tiering_epoch};
use crate::{ClusterImage, RemoteLogImage, TopicImage};

/// The state of one partition, or a replica's request to advance it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct Eviction {
    #[n(0)]
    pub partition: TopicIdPartition,
    #[n(1)]
    tiering_epoch: i32,
    /// The epoch in which `upload_end_offset` counts.
    #[n(2)]
    pub leader_epoch: LeaderEpoch,
    /// The leader must seal and upload the records below this offset at once.
    #[n(3)]
    pub upload_end_offset: Offset,
    /// Replicas may have evicted the records below this offset.
    #[n(4)]
    pub end_offset: Offset,
    /// Of the evicted records.
    #[n(5)]
    pub newest_record_ms: TimestampMs,
}

impl ClusterImage {
    /// The state in the current epochs; `None` if the partition is not tiered.
    pub fn eviction(&self, partition: TopicIdPartition) -> Option<Eviction> {
        let leader_epoch = self
            .partition(partition)
            .filter(|_| self.is_tiered(partition.topic_id))?
            .leader_epoch;
        let tiering_epoch = tiering_epoch(self, partition);
        let known = self
            .remote_state(partition)
            .and_then(|log| log.eviction)
            .filter(|known| known.tiering_epoch == tiering_epoch);
        Some(Eviction {
            partition,
            tiering_epoch,
            leader_epoch,
            upload_end_offset: known
                .filter(|known| known.leader_epoch == leader_epoch)
                .map_or(0, |known| known.upload_end_offset),
            end_offset: known.map_or(0, |known| known.end_offset),
            newest_record_ms: known.map_or(0, |known| known.newest_record_ms),
        })
    }

    /// The end of the records whose upload a replica waits for, because its disk fills up.
    pub fn requested_upload(&self, partition: TopicIdPartition) -> Option<Offset> {
        let log = self
            .remote_state(partition)
            .filter(|log| log.eviction.is_some())?;
        Some(self.eviction(partition)?.upload_end_offset).filter(|end| {
            *end > log
                .highest_remote_offset()
                .saturating_add(1)
                .max(log_start_offset(log))
        })
    }
}

impl Eviction {
    /// Whether this state has all that `request` asks for.
    pub fn covers(&self, request: &Self) -> bool {
        self.joined(request) == Some(*self)
    }

    /// The next state; `None` if the request is out of date or changes nothing.
    pub(crate) fn decide(&self, image: &ClusterImage) -> Option<Self> {
        image
            .eviction(self.partition)
            .filter(|state| !state.covers(self))?
            .joined(self)
    }

    fn joined(&self, request: &Self) -> Option<Self> {
        ((self.tiering_epoch, self.leader_epoch) == (request.tiering_epoch, request.leader_epoch))
            .then(|| Self {
                upload_end_offset: self.upload_end_offset.max(request.upload_end_offset),
                end_offset: self.end_offset.max(request.end_offset),
                newest_record_ms: self.newest_record_ms.max(request.newest_record_ms),
                ..*self
            })
    }

    /// The controller has no clock, and knows no local sizes. The remote segments give lower bounds of both.
    fn may_be_retained(&self, log: &RemoteLogImage, config: &TopicConfig) -> bool {
        let now_ms = log
            .readable()
            .map(|entry| entry.event_timestamp_ms)
            .max()
            .unwrap_or(0);
        let mut next_offset = self.end_offset;
        let mut newer_bytes = 0;
        for entry in log.readable() {
            if entry.base_offset >= next_offset {
                newer_bytes += entry.log_bytes();
                next_offset = entry.end_offset;
            }
        }
        self.end_offset > log_start_offset(log)
            && !strandline_types::is_expired(
                self.newest_record_ms,
                config.local_retention_ms,
                now_ms,
            )
            && !u64::try_from(config.local_retention_bytes).is_ok_and(|limit| newer_bytes >= limit)
    }
}

fn log_start_offset(log: &RemoteLogImage) -> Offset {
    log.tiering().unwrap_or_default().log_start_offset
}

/// Rejects a disabling that would drop records which the local retention of `config` keeps.
pub(crate) fn check_disabling(
    image: &ClusterImage,
    topic: &TopicImage,
    config: &TopicConfig,
) -> Result<(), Refusal> {
    let mut affected = topic.partitions.keys().filter_map(|number| {
        let partition = TopicIdPartition {
            topic_id: topic.id,
            partition: *number,
        };
        let log = image.remote_log(partition)?;
        image
            .eviction(partition)
            .filter(|eviction| eviction.may_be_retained(log, config))
    });
    let Some(first) = affected.next() else {
        return Ok(());
    };
    Err(Refusal::InvalidConfig(format!(
        "Disabling remote storage would delete records within the local retention: {} partition(s) have evicted records \
         from full disks, or have a restored or new replica that left them in the bucket, such as {}-{} below offset {}. To keep them, set `remote.log.copy.disable=true` instead. To delete \
         them, add `local.retention.bytes=0` to this change.",
        affected.count() + 1,
        topic.name,
        first.partition.partition,
        first.end_offset
    )))
}
