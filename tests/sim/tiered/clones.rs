//! Clones of the partition and of each other. They have metadata only: each is created, expires
//! records and is deleted, while the source goes on.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::seq::IteratorRandom;
use strandline_metadata::ClusterImage;
use strandline_metadata::controller::{
    Command, NewTopic, RecoveryCommand, TierAction, tier_command,
};
use strandline_metadata::recovery::Pins;
use strandline_tiering::restore_point::clone_of;
use strandline_types::{ObjectKey, ObjectKind, ObjectName, TopicId, TopicIdPartition};
use uuid::Uuid;

use super::bucket::{Bucket, Object};
use super::cluster::{Cluster, PARTITION};

fn partition_of(topic_id: TopicId) -> TopicIdPartition {
    TopicIdPartition {
        topic_id,
        ..PARTITION
    }
}

impl Cluster {
    pub fn step_clones(&mut self) {
        let any = self.points.clones.keys().copied().choose(&mut self.random);
        match (self.random.random_range(0..5), any) {
            (0, Some(id)) => self.delete_clone(id),
            (1 | 2, Some(id)) => self.expire_in_clone(partition_of(id)),
            _ => self.create_clone(),
        }
    }

    fn create_clone(&mut self) {
        let Some(mut stored) = self
            .points
            .objects
            .values()
            .choose(&mut self.random)
            .cloned()
        else {
            return;
        };
        let source = stored
            .image
            .topics()
            .choose(&mut self.random)
            .unwrap()
            .clone();
        let id = TopicId(Uuid::from_u128(self.random.random()));
        let topic = NewTopic {
            name: id.to_string(),
            id,
            partitions: 1,
            replication_factor: 3,
            assignments: BTreeMap::new(),
            configs: self.topic_configs(true),
        };
        let clone = clone_of(
            &stored.point,
            &stored.image,
            &source,
            topic,
            &BTreeSet::new(),
        );
        if self
            .submit(RecoveryCommand::CreateClone(clone).into())
            .is_ok()
        {
            let state = self.image.partition(partition_of(id)).unwrap();
            self.submit(
                RecoveryCommand::TailsRestored(
                    state.leader.unwrap(),
                    vec![(partition_of(id), state.leader_epoch)],
                )
                .into(),
            )
            .unwrap();
            // The records of a clone's clone are not known here, and only their objects are checked.
            stored.served.retain(|_, _| source.id == PARTITION.topic_id);
            self.points.clones.insert(id, stored);
            self.counts.clones += 1;
        }
    }

    fn expire_in_clone(&mut self, partition: TopicIdPartition) {
        let state = self.image.partition(partition).unwrap().clone();
        let first = self
            .image
            .remote_log(partition)
            .and_then(|log| log.readable().next());
        let Some((leader, below)) = state.leader.zip(first.map(|entry| entry.end_offset)) else {
            return;
        };
        for action in [
            TierAction::AdvanceLogStart(below),
            TierAction::Release {
                below,
                event_timestamp_ms: self.now,
            },
        ] {
            self.submit(
                tier_command(&self.image, partition, (leader, state.leader_epoch), action).unwrap(),
            )
            .unwrap();
        }
    }

    fn delete_clone(&mut self, id: TopicId) {
        self.points.clones.remove(&id);
        self.submit(Command::DeleteTopic(id)).unwrap();
    }

    pub fn check_clones(&self) -> Result<(), String> {
        for (id, stored) in &self.points.clones {
            let log = self.image.remote_state(partition_of(*id)).unwrap();
            for entry in log.readable().filter(|entry| !entry.is_gap()) {
                let entry = entry.borrowed_by(PARTITION.topic_id);
                let lost = || format!("clone {id} has lost records of {entry:?}");
                let segments = if entry.page().is_some() {
                    self.bucket
                        .page(entry.id)
                        .ok_or_else(lost)?
                        .named_by(&entry)
                } else {
                    vec![entry.clone()]
                };
                for segment in segments {
                    let record = self
                        .bucket
                        .record(&segment, segment.last_offset())
                        .ok_or_else(lost)?;
                    if stored
                        .served
                        .get(&segment.last_offset())
                        .is_some_and(|id| *id != record.id)
                    {
                        return Err(lost());
                    }
                }
            }
        }
        Ok(())
    }

    pub fn end_clones(&mut self) -> Result<(), String> {
        while let Some(id) = self.points.clones.keys().next().copied() {
            (0..3).for_each(|at| self.hear(at));
            (0..40).for_each(|round| self.collect(round % 3));
            self.check_clones()?;
            self.delete_clone(id);
        }
        Ok(())
    }
}

impl Bucket {
    /// Empties the prefix of a deleted topic, and deletes the objects that it has left elsewhere.
    pub fn purge(&mut self, image: &ClusterImage, topic: TopicId) {
        let (pins, left) = (Pins::of(image), image.left_by(topic));
        self.objects.retain(|id, object| {
            let key = match object {
                Object::Segment { entry, .. } => entry.key(ObjectKind::Log),
                Object::Page(page) => page.segments()[0].key(ObjectKind::Page),
            };
            let is_own = topic == PARTITION.topic_id
                || left
                    .iter()
                    .any(|name| ObjectKey::parse(&name.key).unwrap().id == *id);
            !is_own || pins.holds_object(topic, &ObjectName { store: None, key })
        });
    }
}
