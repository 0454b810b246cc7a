//! Selects the partitions whose open transactions `hanging` checks, so that idle ones cost nothing.
//!
//! A transaction needs a check when a leadership begins or a coordinator moves. Both follow a
//! change of the metadata, so only such a change causes a scan of all partitions. A replica may
//! begin to lead long after the change, and stays a candidate until it does. A replica may also
//! resume its leadership without a change, which the scan after [`RESCAN_INTERVAL`] covers.

use std::time::{Duration, Instant};

use strandline_metadata::ClusterImage;
use strandline_types::{BrokerId, LeaderEpoch, TopicPartition};

const RESCAN_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct CheckSchedule {
    /// The applied index of the image at the last scan, and the time of that scan.
    last_scan: Option<(u64, Instant)>,
    candidates: Vec<(TopicPartition, LeaderEpoch)>,
}

impl CheckSchedule {
    /// The partitions of `leader` that may need a check. A partition for which `is_settled` holds
    /// is not visited again before the next scan.
    pub fn candidates(
        &mut self,
        image: &ClusterImage,
        leader: BrokerId,
        now: Instant,
        is_settled: impl Fn(&TopicPartition, LeaderEpoch) -> bool,
    ) -> impl Iterator<Item = &TopicPartition> {
        let is_current = self.last_scan.is_some_and(|(index, at)| {
            index == image.applied_index && now.saturating_duration_since(at) < RESCAN_INTERVAL
        });
        if !is_current {
            self.last_scan = Some((image.applied_index, now));
            self.candidates.clear();
            for topic in image.topics() {
                let led = topic.partitions.iter();
                let led = led.filter(|(_, state)| state.leader == Some(leader));
                self.candidates.extend(led.map(|(index, state)| {
                    (
                        TopicPartition::new(topic.name.clone(), *index),
                        state.leader_epoch,
                    )
                }));
            }
        }
        self.candidates
            .retain(|(partition, epoch)| !is_settled(partition, *epoch));
        self.candidates.iter().map(|(partition, _)| partition)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use strandline_metadata::{MetadataRecord, PartitionImage};
    use strandline_types::TopicId;

    use super::*;

    #[test]
    fn a_settled_partition_is_visited_only_after_a_change_or_the_interval() {
        let id = TopicId(uuid::Uuid::from_u128(1));
        let mut image = ClusterImage::default();
        image.apply(MetadataRecord::Topic {
            id,
            name: "t".into(),
        });
        for (partition, leader) in [(0, 1), (1, 1), (2, 1), (3, 2)] {
            image.apply(MetadataRecord::Partition {
                topic_id: id,
                partition,
                state: PartitionImage {
                    leader: Some(BrokerId(leader)),
                    ..PartitionImage::default()
                },
            });
        }
        let mut schedule = CheckSchedule::default();
        // Returns the number of visits. Only partition 1 is not settled.
        let mut visits = |image: &ClusterImage, now| {
            let visits = Cell::new(0);
            let candidates = schedule.candidates(image, BrokerId(1), now, |partition, _| {
                visits.set(visits.get() + 1);
                partition.partition != 1
            });
            assert!(candidates.map(|found| found.partition).eq([1]));
            visits.get()
        };
        let began = Instant::now();
        assert_eq!(visits(&image, began), 3);
        assert_eq!(visits(&image, began + RESCAN_INTERVAL / 2), 1);
        assert_eq!(visits(&image, began + RESCAN_INTERVAL), 3);
        assert_eq!(visits(&image, began + RESCAN_INTERVAL), 1);
        image.applied_index += 1;
        assert_eq!(visits(&image, began + RESCAN_INTERVAL), 3);
    }
}
