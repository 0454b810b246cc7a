//! Clones of the partitions and of each other. A clone restores its tail, and is then a partition like
//! any other, while its source goes on or is deleted.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};
use strandline_log::LeaderEpochs;
use strandline_metadata::controller::{Command, RecoveryCommand};
use strandline_metadata::recovery::PendingTail;
use strandline_tiering::restore_point::clone_of;
use strandline_types::{LeaderEpoch, TopicIdPartition};

use super::cluster::{Cluster, Partition, broker_id};
use super::oracle::History;

impl Cluster {
    pub fn step_clones(&mut self) {
        let live = self.live();
        if live.len() > 3 && self.random.random_range(4..8) <= live.len() {
            let at = *live.choose(&mut self.random).unwrap();
            self.submit(Command::DeleteTopic(self.id(at).topic_id))
                .unwrap();
        } else {
            self.create_clone();
        }
    }

    fn create_clone(&mut self) {
        let Some(stored) = self.points.objects.values().choose(&mut self.random) else {
            return;
        };
        let topic = stored.image.topics().choose(&mut self.random).unwrap();
        let is_source = |partition: &Partition| partition.id.topic_id == topic.id;
        let number = stored.partitions.iter().position(is_source).unwrap();
        let source = &stored.partitions[number];
        let mut partition = Partition {
            id: self.next_id(),
            is_clone: true,
            // The records of an unavailable partition are not known.
            history: if stored.served.contains_key(&number) {
                source
                    .history
                    .clone()
                    .until(stored.point.tails[&source.id].end_offset)
            } else {
                History::new(false)
            },
            ..*source
        };
        partition.rules.copy_disabled = false;
        let new = self.new_topic(&partition);
        let clone = clone_of(&stored.point, &stored.image, topic, new, &BTreeSet::new());
        if self.submit(RecoveryCommand::CreateClone(clone)).is_ok() {
            self.partitions.push(partition);
            self.add_replicas(self.replicas[number * 3].disk.record_bytes);
            self.count("clones", true);
        }
    }

    pub fn restore_tail(&mut self, at: usize, epoch: LeaderEpoch, pending: &PendingTail) {
        // A broker whose metadata are behind may find the restore point expired.
        if self.store_is_down || self.image.pending_tail(self.id(at)).is_none() {
            return;
        }
        let source = TopicIdPartition {
            topic_id: pending.topic_id,
            partition: 0,
        };
        let tail = &self.points.objects[&pending.point].point.tails[&source];
        let disk = &mut self.replicas[at].disk;
        let epochs = || LeaderEpochs::from_entries(tail.epochs.clone());
        disk.begin_behind_tier(tail.start_offset, tail.log_start_offset, epochs());
        for offset in tail.start_offset..pending.end_offset {
            let record = self.points.tail_record(tail, offset);
            disk.append(record.expect("the tail has its bundles"), self.now);
        }
        disk.flush();
        disk.high_watermark = disk.end();
        let restored = vec![(self.id(at), epoch)];
        let _ = self.submit(RecoveryCommand::TailsRestored(broker_id(at), restored));
        self.hear(at);
    }

    /// Deletes one clone after the other; the others must keep their records.
    pub fn end_clones(&mut self) -> Result<(), String> {
        for at in self.live() {
            if self.partitions[at / 3].is_clone {
                self.submit(Command::DeleteTopic(self.id(at).topic_id))?;
                (0..3).for_each(|at| self.hear(at));
                (0..40).for_each(|round| self.collect(round % 3));
                self.check()?;
            }
        }
        Ok(())
    }
}
