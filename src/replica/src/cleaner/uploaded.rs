//! Local segments with a remote copy are cleaned as far as remote compaction has come (ADR 68), so that
//! neither tier keeps a deleted value. A tombstone leaves the bucket after every replica has cleaned past it.

use strandline_types::Offset;

use super::replicated::first_dirty_offsets;
use super::{LogCleaner, confirm_metadata};
use crate::partition::{Partition, Reach};

impl Partition {
    /// Below this offset, the replica has no record that compaction would remove.
    pub fn first_dirty_offset(&self) -> Offset {
        self.cleaned
            .get(Reach::Whole)
            .unwrap_or(0)
            .max(self.view().local_log_start_offset)
    }
}

impl LogCleaner {
    /// The lowest first dirty offset of all assigned replicas; 0 if one does not respond.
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
        let (name, mut lowest) = (&partition.topic_partition, partition.first_dirty_offset());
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
