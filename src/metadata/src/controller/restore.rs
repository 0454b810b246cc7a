//! Creates restored topics, in the decision that unfences the last broker that they wait for.

use super::Refusal;
use super::placement::Placer;
use super::topics::new_partition;
use crate::UnplacedTopics;
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

/// The records that follow those of an unfencing.
pub(super) fn place_restored(
    image: &ClusterImage,
    unfencing: &[MetadataRecord],
) -> Vec<MetadataRecord> {
    let Some(unplaced) = image.unplaced_topics() else {
        return Vec::new();
    };
    let mut image = image.clone();
    unfencing
        .iter()
        .for_each(|record| image.apply(record.clone()));
    place_on(image, unplaced, unplaced.brokers)
}

/// Stops waiting for further brokers.
pub(super) fn place_on_fewer(image: &ClusterImage) -> Vec<MetadataRecord> {
    image.unplaced_topics().map_or_else(Vec::new, |unplaced| {
        place_on(image.clone(), unplaced, unplaced.fewest_brokers())
    })
}

fn place_on(
    mut image: ClusterImage,
    unplaced: &UnplacedTopics,
    brokers: u16,
) -> Vec<MetadataRecord> {
    image.brokers.retain(|_, broker| broker.is_active());
    if image.brokers.len() < brokers.into() {
        return Vec::new();
    }
    let (mut placer, mut records) = (
        Placer::new(&image),
        vec![MetadataRecord::UnplacedTopics(None)],
    );
    for topic in &unplaced.topics {
        records.push(MetadataRecord::Topic {
            id: topic.id,
            name: topic.name.clone(),
        });
        for (partition, replicas) in placer.place(
            0..topic.partitions,
            topic
                .replication_factor
                .unwrap_or(unplaced.replication_factor)
                .into(),
        ) {
            records.push(new_partition(
                &image,
                topic.id,
                partition,
                replicas,
                unplaced.leader_epoch,
            ));
        }
    }
    records
}

/// No topic is created before the restored ones, so that a waiting producer cannot take a name.
pub(super) fn check_placed(image: &ClusterImage) -> Result<(), Refusal> {
    image.unplaced_topics().map_or(Ok(()), |unplaced| {
        Err(Refusal::InvalidReplicationFactor(format!(
            "The restored cluster creates no topic until {} brokers are up.",
            unplaced.brokers
        )))
    })
}
