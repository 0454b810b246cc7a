//! The truncations with which repairs have ended the diverged history of a mirror's partition.
//!
//! A truncation voids the records from its offset on that earlier leader epochs have appended. A
//! replica may be down for any time, so truncations outlive the mirror and the link, and are
//! removed only with their topic.

use minicbor::{Decode, Encode};
use strandline_types::{EpochStart, LeaderEpoch, Offset, TopicIdPartition};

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
        let mut epochs = self.truncations.get(&partition)?.epochs.iter();
        epochs.find(|entry| entry.epoch > last_epoch).copied()
    }

    #[doc(hidden)]
    pub fn was_truncated(&self, partition: TopicIdPartition) -> bool {
        self.truncations.contains_key(&partition)
    }

    /// A truncation replaces the earlier ones at or above its offset.
    pub(crate) fn with_truncation(
        &self,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
        start_offset: Offset,
    ) -> Truncations {
        let earlier = self.truncations.get(&partition);
        let mut epochs = earlier.map(|all| all.epochs.clone()).unwrap_or_default();
        epochs.retain(|entry| entry.start_offset < start_offset);
        epochs.push(EpochStart {
            epoch,
            start_offset,
        });
        Truncations { partition, epochs }
    }
}

#[cfg(test)]
mod tests {
    use strandline_types::TopicId;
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
                .with_truncation(partition, LeaderEpoch(epoch), offset);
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
}
