//! Faults, and the requests of operators.

use std::collections::BTreeMap;

use rand::RngExt;
use strandline_metadata::controller::{Command, ElectionKind, NewTopic};
use strandline_metadata::{ConfigResource, MetadataRecord};
use strandline_types::TopicPartition;

use super::Level;
use super::cluster::{Broker, Cluster, Partition, Replica, broker_id};
use super::disk::Disk;

impl Cluster {
    pub fn new_topic(&self, partition: &Partition) -> NewTopic {
        NewTopic {
            name: partition.id.topic_id.to_string(),
            id: partition.id.topic_id,
            partitions: -1,
            replication_factor: -1,
            assignments: [(0, (0..3).map(broker_id).collect())].into(),
            configs: self.topic_configs(partition, true),
        }
    }

    fn topic_configs(&self, partition: &Partition, is_tiered: bool) -> BTreeMap<String, String> {
        let policy = partition
            .compacted_since
            .map_or("delete", |_| "compact,delete");
        let configs = [
            ("flush.messages", if self.flushes { "1" } else { "1000000" }),
            (
                "remote.storage.enable",
                if is_tiered { "true" } else { "false" },
            ),
            ("remote.log.delete.on.disable", "true"),
            ("cleanup.policy", policy),
        ];
        // The controller then rejects each disabling that would drop an evicted record.
        let retention = self
            .scenario
            .skips_uploaded
            .then_some(("retention.ms", "-1"));
        configs
            .into_iter()
            .chain(retention)
            .chain(
                partition
                    .is_parquet
                    .then_some(("strandline.remote.format", "parquet")),
            )
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    }

    /// One of the rarer events.
    pub fn disturb(&mut self, at: usize) {
        let is_tiered = self.image.is_tiered(self.id(at).topic_id);
        let Partition {
            rules,
            compacted_since,
            ..
        } = &mut self.partitions[at / 3];
        match self.random.random_range(0..16) {
            0..8 if !is_tiered => self.set_tiering(at, true),
            0..2 => self.set_tiering(at, false),
            2..4 if compacted_since.is_none() || self.scenario.is_mixed => {
                let record_bytes = self.replicas[at].disk.record_bytes as i64;
                rules.retention_bytes = (self.random.random_range(-10..30) * record_bytes).max(-1);
            }
            4 => self.delete_records(at),
            5 => rules.copy_disabled = !rules.copy_disabled && self.random.random(),
            6..8 => rules.copy_disabled = false,
            8 => self.store_is_down = true,
            9..12 if self.store_is_down => self.store_is_down = false,
            9 if self.scenario.level == Level::Upgrading => self.set_level(3),
            10 => self.lose_disk(),
            12..15 => self.fence(at),
            15 => self.stop(at),
            _ => {}
        }
    }

    pub fn set_tiering(&mut self, at: usize, is_tiered: bool) {
        let remote = self.image.remote_log(self.id(at));
        let end = remote.map_or(0, |log| log.highest_remote_offset() + 1);
        let is_old = self.scenario.level == Level::OldController;
        // An old controller fences no deletion, so operators are told to let it end.
        let is_deleting = end > 0 || !self.late.is_empty();
        if is_tiered && is_old && is_deleting {
            return;
        }
        let mut configs = self.topic_configs(&self.partitions[at / 3], is_tiered);
        let evicted = self.image.eviction(self.id(at)).map_or(0, |e| e.end_offset);
        if !is_tiered && evicted > 0 && self.mixing.random() {
            configs.insert("local.retention.bytes".into(), "0".into());
            self.partitions[at / 3].history.allow_deletion(evicted);
        }
        let command = Command::ReplaceConfigs {
            resource: ConfigResource::Topic(self.id(at).topic_id.to_string()),
            configs,
        };
        let mut records = match self.decide(command) {
            Err(_) if !is_tiered && evicted > 0 => return self.count("disablings rejected", true),
            decision => decision.unwrap().records,
        };
        records.retain(|record| !is_old || matches!(record, MetadataRecord::Config { .. }));
        self.apply(records);
        if !is_tiered {
            self.count("disabled", end > 0);
            self.note_disabled(at, end);
        }
    }

    fn delete_records(&mut self, at: usize) {
        let Some(at) = self.leader(at) else { return };
        let disk = &mut self.replicas[at].disk;
        let to = disk
            .high_watermark
            .min(disk.log_start + self.random.random_range(0..6));
        disk.advance_log_start(to);
        self.partitions[at / 3].history.allow_deletion(to);
    }

    /// A round of the log cleaner begins or ends.
    pub fn compact(&mut self, at: usize) {
        if self.partitions[at / 3].compacted_since.is_none() || !self.brokers[at % 3].up {
            return;
        }
        let from = self
            .heard_log(at)
            .map_or(0, |log| log.highest_remote_offset() + 1);
        let replica = &mut self.replicas[at];
        if std::mem::take(&mut replica.is_cleaning) {
            replica.disk.compact(from);
        } else {
            replica.is_cleaning = !replica.machine.is_uploading();
        }
    }

    /// The controller gives up a broker, which goes on with the metadata that it has.
    fn fence(&mut self, at: usize) {
        let id = broker_id(at);
        let epoch = self.epoch_of(id);
        let _ = self.submit(Command::FenceBroker { id, epoch });
    }

    pub fn stop(&mut self, at: usize) {
        let broker = &mut self.brokers[at % 3];
        if !broker.up {
            return;
        }
        *broker = Broker {
            image: broker.image.clone(),
            lost_disks: broker.lost_disks,
            incarnations: broker.incarnations,
            ..Broker::default()
        };
        for at in self.neighbours(at) {
            let fresh = Replica::new(at, self.replicas[at].disk.clone(), &mut self.random);
            for pending in std::mem::replace(&mut self.replicas[at], fresh).pending {
                self.leave_behind(at, pending);
            }
        }
        if self.random.random() {
            self.neighbours(at)
                .for_each(|at| self.replicas[at].disk.lose_power());
        }
        self.fence(at);
    }

    pub fn start(&mut self, at: usize) {
        let id = broker_id(at);
        if !self.brokers[at % 3].up {
            for at in self.neighbours(at) {
                // Opening a log finds no record below both tiers.
                let remote = self.image.remote_log(self.id(at));
                let first = remote.and_then(|log| log.readable().next());
                let first = first.map_or(i64::MAX, |entry| entry.base_offset);
                let disk = &mut self.replicas[at].disk;
                disk.log_start = disk.log_start.max(first.min(disk.start));
            }
            self.register(at);
        } else if !self.image.is_active(id) {
            let epoch = self.epoch_of(id);
            self.submit(Command::UnfenceBroker { id, epoch }).unwrap();
        }
    }

    /// Without unclean elections, only a disk whose records other replicas have.
    fn lose_disk(&mut self) {
        let is_spare = self.live().into_iter().all(|at| {
            self.leader(at).is_some() && self.state(at).unwrap().eligible_leader_replicas.is_empty()
        });
        let stopped = self.brokers.iter().position(|broker| !broker.up);
        if let Some(at) = stopped.filter(|_| is_spare || !self.scenario.is_clean) {
            self.brokers[at].lost_disks += 1;
            for at in self.neighbours(at) {
                self.replicas[at].disk = Disk::new(self.replicas[at].disk.record_bytes);
            }
        }
    }

    /// An operator stops waiting for the replicas that were in sync, and elects uncleanly.
    pub fn elect(&mut self, at: usize) {
        let partition = TopicPartition::new(&*self.id(at).topic_id.to_string(), 0);
        let _ = self.submit(Command::ElectLeaders {
            kind: ElectionKind::Unclean,
            partitions: Some(vec![partition]),
        });
    }
}
