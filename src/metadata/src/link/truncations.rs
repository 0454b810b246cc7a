//! The truncations with which repairs have ended the diverged history of a mirror's partition.
//!
//! A truncation voids the records from its offset on that earlier leader epochs have appended. A
//! replica may be down for any time, so truncations outlive the mirror and the link. They are
//! removed with their topic, once no replica keeps its log for a restore point.
//!
//! A repair may truncate below the *divergence*, which is the first offset at which the source has
//! other records. The records in between return at the same offsets, so consumers need not go back.

use minicbor::{Decode, Encode};
use strandline_types::{EpochStart, LeaderEpoch, Offset, TopicId, TopicIdPartition};

use super::LinkImage;

/// All truncations of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[doc(hidden)]
pub struct Truncations {
    #[n(0)]
    pub(crate) partition: TopicIdPartition,
    /// The first leader epoch after each truncation, with the offset. Both ascend.
    #[n(1)]
    pub(crate) epochs: Vec<EpochStart>,
    /// The same, with the offset of each divergence.
    #[n(2)]
    divergences: Vec<EpochStart>,
    /// The first leader epoch in which the topic is writable.
    #[n(3)]
    writable_epoch: Option<LeaderEpoch>,
}

fn first_after(entries: &[EpochStart], epoch: LeaderEpoch) -> Option<EpochStart> {
    entries.iter().find(|entry| entry.epoch > epoch).copied()
}

/// An entry replaces the earlier ones at or above its offset.
fn push(entries: &mut Vec<EpochStart>, epoch: LeaderEpoch, start_offset: Offset) {
    entries.retain(|entry| entry.start_offset < start_offset);
    entries.push(EpochStart {
        epoch,
        start_offset,
    });
}

impl LinkImage {
    /// The offset at which a log must end whose last record is of `last_epoch`, with the leader
    /// epoch that has begun there. `None` if no repair has followed that record.
    #[doc(hidden)]
    pub fn truncation_after(
        &self,
        partition: TopicIdPartition,
        last_epoch: LeaderEpoch,
    ) -> Option<EpochStart> {
        first_after(&self.truncations.get(&partition)?.epochs, last_epoch)
    }

    /// The end of the records that a consumer has read in `epoch`, and that the log has or will get
    /// again. `epochs` are those of the leader's log. `None` if no repair has followed `epoch`.
    #[doc(hidden)]
    pub fn divergence_after(
        &self,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
        epochs: &[EpochStart],
        log_end_offset: Offset,
    ) -> Option<Offset> {
        let all = self.truncations.get(&partition)?;
        let divergence = first_after(&all.divergences, epoch)?.start_offset;
        // A failover may have ended the copy before the divergence.
        let copied_end = all.writable_epoch.map_or(divergence, |writable| {
            let own = epochs.iter().find(|entry| entry.epoch >= writable);
            own.map_or(log_end_offset, |entry| entry.start_offset)
        });
        Some(divergence.min(copied_end))
    }

    #[doc(hidden)]
    pub fn was_truncated(&self, partition: TopicIdPartition) -> bool {
        self.truncations.contains_key(&partition)
    }

    pub(crate) fn with_truncation(
        &self,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
        offset: Offset,
        divergence: Offset,
    ) -> Truncations {
        let earlier = self.truncations.get(&partition).cloned();
        let mut all = earlier.unwrap_or(Truncations {
            partition,
            epochs: Vec::new(),
            divergences: Vec::new(),
            writable_epoch: None,
        });
        push(&mut all.epochs, epoch, offset);
        push(&mut all.divergences, epoch, divergence);
        all
    }

    /// `None` if the partition was never truncated.
    pub(crate) fn with_writable_epoch(
        &self,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
    ) -> Option<Truncations> {
        let mut all = self.truncations.get(&partition)?.clone();
        all.writable_epoch.get_or_insert(epoch);
        Some(all)
    }

    pub(crate) fn remove_truncations(&mut self, topic: TopicId) {
        let partitions = self.truncations.keys().copied();
        let partitions: Vec<_> = partitions.filter(|one| one.topic_id == topic).collect();
        for partition in partitions {
            self.truncations.remove(&partition);
        }
    }

    /// For a restored cluster, which has no unsaved topics.
    #[doc(hidden)]
    #[must_use]
    pub fn without_truncations_of(&self, topics: impl Iterator<Item = TopicId>) -> Self {
        let mut links = self.clone();
        topics.for_each(|topic| links.remove_truncations(topic));
        links
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{ClusterImage, ClusterRecord, MetadataRecord, RecordExtension};

    #[test]
    fn a_log_ends_at_the_lowest_later_truncation_until_its_topic_is_deleted() {
        let id = TopicId(Uuid::from_u128(1));
        let partition = TopicIdPartition {
            topic_id: id,
            partition: 0,
        };
        let mut image = ClusterImage::default();
        let name = "t".into();
        image.apply(MetadataRecord::Topic { id, name });
        for (epoch, offset) in [(2, 10), (4, 50), (6, 30)] {
            let all = image
                .links
                .with_truncation(partition, LeaderEpoch(epoch), offset, offset);
            image.apply_record(ClusterRecord::Extension(RecordExtension::Truncations(all)));
        }
        let mut loaded = ClusterImage::default();
        for record in image.all_records() {
            loaded.apply_record(record);
        }
        let ends = [1, 2, 5, 6].map(|epoch| {
            let found = loaded.links.truncation_after(partition, LeaderEpoch(epoch));
            found.map(|entry| entry.start_offset)
        });
        assert_eq!(ends, [Some(10), Some(30), Some(30), None]);
        loaded.apply(MetadataRecord::RemoveTopic { id });
        assert!(!loaded.links.was_truncated(partition));
    }

    #[test]
    fn consumers_agree_up_to_the_divergence_or_the_end_of_the_copy() {
        let partition = TopicIdPartition {
            topic_id: TopicId(Uuid::from_u128(1)),
            partition: 0,
        };
        let mut links = LinkImage::default();
        let all = links.with_truncation(partition, LeaderEpoch(2), 0, 100);
        links.truncations.insert(partition, all);
        let end = |links: &LinkImage, seen, starts: &[(i32, Offset)]| {
            let mut epochs = Vec::new();
            for (epoch, offset) in starts {
                push(&mut epochs, LeaderEpoch(*epoch), *offset);
            }
            links.divergence_after(partition, LeaderEpoch(seen), &epochs, 40)
        };
        assert_eq!(end(&links, 1, &[(2, 0)]), Some(100));
        assert_eq!(end(&links, 2, &[(2, 0)]), None);
        let all = links.with_writable_epoch(partition, LeaderEpoch(3));
        links.truncations.insert(partition, all.unwrap());
        assert_eq!(end(&links, 1, &[(2, 0)]), Some(40));
        assert_eq!(end(&links, 1, &[(2, 0), (4, 30)]), Some(30));
        assert_eq!(end(&links, 1, &[(2, 0), (3, 500)]), Some(100));
    }
}
