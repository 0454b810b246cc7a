//! The committed progress of a partition's remote compaction (ADR 68). Level 3.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use strandline_types::{Offset, TimestampMs, TopicIdPartition};

use crate::ClusterImage;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct CompactionState {
    /// Rises with each round, and when other records appear at offsets that a round may have read.
    #[n(0)]
    pub version: u64,
    /// Below this offset, no remote segment has an aborted record, or a value in front of its tombstone.
    #[n(1)]
    pub cleaned_offset: Offset,
    /// The time of the newest record below `cleaned_offset`.
    #[n(2)]
    pub cleaned_timestamp_ms: TimestampMs,
    /// Tombstones and unneeded markers below this offset have been removed.
    #[n(3)]
    pub removed_offset: Offset,
    /// Since when segments have kept superseded records, because these were too few for a rewrite.
    #[n(4)]
    pub superseded_since_ms: Option<TimestampMs>,
    /// The first and the last round that has left tombstones or markers to expire.
    #[n(5)]
    pub first_expiry: Option<TombstoneExpiry>,
    #[n(6)]
    pub last_expiry: Option<TombstoneExpiry>,
}

/// `delete.retention.ms` counts from `cleaned_at_ms` for the tombstones below `end_offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct TombstoneExpiry {
    #[n(0)]
    pub end_offset: Offset,
    #[n(1)]
    pub cleaned_at_ms: TimestampMs,
}

impl CompactionState {
    pub fn expiries(&self) -> impl Iterator<Item = TombstoneExpiry> + use<> {
        self.first_expiry.into_iter().chain(self.last_expiry)
    }

    /// The state after an overlapping upload, or a truncation, has changed the records from `offset` on.
    pub(crate) fn dirty_from(self, offset: Offset) -> Self {
        let limit = |expiry: TombstoneExpiry| TombstoneExpiry {
            end_offset: expiry.end_offset.min(offset),
            ..expiry
        };
        Self {
            version: self.version.wrapping_add(1),
            cleaned_offset: self.cleaned_offset.min(offset),
            removed_offset: self.removed_offset.min(offset),
            first_expiry: self.first_expiry.map(limit),
            last_expiry: self.last_expiry.map(limit),
            ..self
        }
    }
}

/// The facts on which a round relies. The controller rejects the round's commands once they have changed.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct CompactionFence {
    #[n(0)]
    version: u64,
    #[n(1)]
    settings: BTreeMap<String, String>,
}

impl ClusterImage {
    pub fn compaction(&self, partition: TopicIdPartition) -> CompactionState {
        self.remote_state(partition)
            .and_then(|log| log.tiering()?.compaction)
            .unwrap_or_default()
    }

    pub fn compaction_fence(&self, partition: TopicIdPartition) -> CompactionFence {
        let mut settings = self
            .topic_by_id(partition.topic_id)
            .map_or_default(|topic| self.topic_configs(&topic.name).clone());
        settings.retain(|key, _| {
            [
                "cleanup.policy",
                "delete.retention.ms",
                "min.compaction.lag.ms",
            ]
            .contains(&key.as_str())
        });
        CompactionFence {
            version: self.compaction(partition).version,
            settings,
        }
    }
}
