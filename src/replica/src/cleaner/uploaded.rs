//! Local segments with a remote copy are cleaned as far as remote compaction has come (ADR 68), so
//! that neither tier keeps a deleted value. A tombstone leaves the bucket after every replica has
//! cleaned past it.

use std::time::{Duration, Instant};

use strandline_types::Offset;

use super::replicated::first_dirty_offsets;
use super::{LogCleaner, confirm_metadata};
use crate::partition::{CleaningScope, Partition};

impl Partition {
    /// Below this offset, the replica has no record that compaction would remove.
    pub fn first_dirty_offset(&self) -> Offset {
        self.cleaned
            .get(CleaningScope::Whole)
            .unwrap_or(0)
            .max(self.view().local_log_start_offset)
    }

    /// Below this offset, the replica has served no deleted value for `delete.retention.ms`.
    pub(super) fn tombstone_removal_offset(&self) -> Offset {
        let retention = Duration::from_millis(self.config().delete_retention_ms.max(0) as u64);
        let cleaned = self.cleaned.as_of(retention, Instant::now());
        cleaned.max(self.view().local_log_start_offset)
    }
}

impl LogCleaner {
    /// The lowest [`Partition::tombstone_removal_offset`] of all assigned replicas; 0 if one does
    /// not respond.
    pub async fn cleaned_by_replicas(&self, partition: &Partition) -> Offset {
        let replicas = || {
            self.node
                .quorum
                .image()
                .partition(partition.id())
                .map(|state| (state.replicas.clone(), state.assignment_epochs.clone()))
        };
        let Some(asked) = replicas().filter(|(brokers, _)| {
            brokers
                .iter()
                .all(|broker| self.node.quorum.image().is_active(*broker))
        }) else {
            return 0;
        };
        let (name, mut lowest) = (
            &partition.topic_partition,
            partition.tombstone_removal_offset(),
        );
        for broker in &asked.0 {
            if broker.0 != self.node.id() {
                lowest = lowest.min(
                    first_dirty_offsets(self, *broker, vec![(name.clone(), None)])
                        .await
                        .remove(name)
                        .unwrap_or(0),
                );
            }
        }
        if confirm_metadata(self).await && replicas() == Some(asked) {
            lowest
        } else {
            0
        }
    }
}
