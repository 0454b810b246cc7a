//! Creates a topic from another topic's state in a restore point. The clone borrows the remote
//! segments, and its leaders download the tails.

use minicbor::{Decode, Encode};
use strandline_types::{LeaderEpoch, RemoteLogSegmentMetadata, TopicIdPartition};

use super::restore::check_placed;
use super::topics::{NewTopic, create_topic_after};
use super::{ControllerContext, Refusal};
use crate::recovery::{PartitionOrigin, PointEntry, RecoveryRecord};
use crate::{ClusterImage, MetadataRecord, TieringState};

#[derive(Clone, Debug, Encode, Decode)]
pub struct NewClone {
    #[n(0)]
    pub point: u64,
    #[n(1)]
    pub topic: NewTopic,
    /// Above every epoch of the source in the restore point.
    #[n(2)]
    pub leader_epoch: LeaderEpoch,
    /// In the order of their numbers.
    #[n(3)]
    pub partitions: Vec<ClonedPartition>,
}

#[derive(Clone, Debug, Encode, Decode)]
pub struct ClonedPartition {
    #[n(0)]
    pub entries: Vec<RemoteLogSegmentMetadata>,
    #[n(1)]
    pub tiering: TieringState,
    #[n(2)]
    pub origin: PartitionOrigin,
}

pub(super) fn create_clone(
    image: &ClusterImage,
    context: &ControllerContext,
    new: NewClone,
) -> Result<Vec<MetadataRecord>, Refusal> {
    // Until this decision, only the restore point keeps the objects.
    if !image
        .recovery()
        .point(new.point)
        .is_some_and(PointEntry::is_finished)
    {
        return Err(Refusal::InvalidRequest(format!(
            "restore point {} has expired",
            new.point
        )));
    }
    check_placed(image)?;
    let mut records = create_topic_after(image, context, &new.topic, Some(&new.topic.configs))?;
    // The defaults for new topics do not apply.
    records.retain(|record| !matches!(record, MetadataRecord::Config { key, .. } if !new.topic.configs.contains_key(key)));
    for record in &mut records {
        if let MetadataRecord::Partition { state, .. } = record {
            state.leader_epoch = new.leader_epoch;
            state.isr.truncate(1);
        }
    }
    for (partition, cloned) in (0..).zip(new.partitions) {
        let partition = TopicIdPartition {
            topic_id: new.topic.id,
            partition,
        };
        records.extend(
            cloned
                .entries
                .into_iter()
                .map(MetadataRecord::RemoteSegment),
        );
        records.push(MetadataRecord::Tiering {
            partition,
            state: cloned.tiering,
        });
        records.push(RecoveryRecord::Origin(partition, cloned.origin).into());
    }
    Ok(records)
}
