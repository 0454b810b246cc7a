//! The topics, the bucket, the steps beside rewrites, and the checks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::LazyLock;

use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use strandline_metadata::controller::{
    BundleCommand, ClonedPartition, Command, ControllerContext, NewClone, NewTopic,
    RecoveryCommand, Refusal, TierAction, TierRequest, decide,
};
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_metadata::recovery::{CloneSource, PartitionOrigin, Pins};
use strandline_metadata::{BrokerImage, ClusterImage, MetadataRecord, decode_image, encode_image};
use strandline_tiering::bundle::DeadBytes;
use strandline_tiering::collector::{Collector, Garbage};
use strandline_tiering::lineage::holder;
use strandline_types::{
    BrokerEpoch, BrokerId, Contents, LeaderEpoch, MonotonicMs, ObjectName, RemoteLogSegmentId,
    RemoteLogSegmentMetadata, RemoteLogSegmentState, TopicId, TopicIdPartition,
};
use uuid::Uuid;

use super::rewriting::Output;

pub const LEADER: (BrokerId, LeaderEpoch) = (BrokerId(1), LeaderEpoch(0));
const TOPICS: u128 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Value,
    Tombstone,
    InTransaction,
    Marker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item {
    pub offset: i64,
    pub key: u8,
    pub kind: Kind,
}

pub struct World {
    pub random: SmallRng,
    pub now: i64,
    pub image: ClusterImage,
    /// The log objects, by key and position.
    pub bucket: BTreeMap<(String, u64), Vec<Item>>,
    /// All that was ever uploaded.
    pub histories: BTreeMap<TopicIdPartition, Vec<Item>>,
    /// The commands of a round that are still to be committed.
    pub pending: VecDeque<Command>,
    pub dead_bytes: DeadBytes,
    pub reached: BTreeSet<&'static str>,
    collector: Collector,
}

pub fn place(entry: &RemoteLogSegmentMetadata) -> (String, u64) {
    let (extent, kind) = entry.extents().next().unwrap();
    (entry.object_of(extent, kind).key, extent.offset)
}

/// The offset of each key's value.
fn table(items: &[Item]) -> BTreeMap<u8, i64> {
    let last: BTreeMap<_, _> = items
        .iter()
        .filter(|item| item.kind != Kind::Marker)
        .map(|item| (item.key, item))
        .collect();
    last.into_values()
        .filter(|item| item.kind != Kind::Tombstone)
        .map(|item| (item.key, item.offset))
        .collect()
}

fn new_topic(id: TopicId) -> NewTopic {
    NewTopic {
        name: id.to_string(),
        id,
        partitions: 1,
        replication_factor: 1,
        assignments: BTreeMap::new(),
        configs: [("remote.storage.enable".into(), "true".into())].into(),
    }
}

impl World {
    pub fn new(seed: u64) -> Self {
        let mut world = Self {
            random: SmallRng::seed_from_u64(seed),
            now: 1 << 40,
            image: ClusterImage::default(),
            bucket: BTreeMap::new(),
            histories: BTreeMap::new(),
            pending: VecDeque::new(),
            dead_bytes: DeadBytes::default(),
            reached: BTreeSet::new(),
            collector: Collector::default(),
        };
        world.image.apply(MetadataRecord::FeatureLevel {
            name: STRANDLINE_VERSION.into(),
            level: LEVEL_3,
        });
        world.image.apply(MetadataRecord::Broker(BrokerImage {
            id: LEADER.0,
            incarnation: Uuid::nil(),
            epoch: BrokerEpoch(1),
            rack: None,
            listeners: Vec::new(),
            log_dirs: Vec::new(),
            fenced: false,
            in_controlled_shutdown: false,
        }));
        for topic_id in (1..=TOPICS).map(|number| TopicId(Uuid::from_u128(number))) {
            world
                .submit(Command::CreateTopic(new_topic(topic_id)))
                .unwrap();
            world.histories.insert(
                TopicIdPartition {
                    topic_id,
                    partition: 0,
                },
                Vec::new(),
            );
        }
        world
    }

    pub fn run(mut self) -> BTreeSet<&'static str> {
        for _ in 0..150 {
            self.now += self.random.random_range(0..50);
            let any = *self.histories.keys().choose(&mut self.random).unwrap();
            match self.random.random_range(0..40) {
                0..8 => self.upload(any),
                8..12 => self.upload_bundle(),
                12..18 if self.pending.is_empty() => self.begin_round(any, "9000000000"),
                12..28 => self.continue_round(),
                28 => self.crash(),
                29..33 => self.merge(),
                33 => self.clone_topic(any),
                34 if self.histories.len() > 2 => {
                    self.histories.remove(&any);
                    self.submit(Command::DeleteTopic(any.topic_id)).unwrap();
                }
                _ => self.collect(),
            }
            self.check();
        }
        self.come_to_rest();
        self.reached
    }

    pub fn submit(&mut self, command: Command) -> Result<(), Refusal> {
        static CONTEXT: LazyLock<ControllerContext> = LazyLock::new(|| ControllerContext {
            remote_enabled: true,
            ..ControllerContext::default()
        });
        decide(&self.image, &CONTEXT, command).map(|decision| {
            decision
                .records
                .into_iter()
                .for_each(|record| self.image.apply(record));
        })
    }

    pub fn request(&self, partition: TopicIdPartition, action: TierAction) -> TierRequest {
        TierRequest::new(&self.image, partition, LEADER, action)
    }

    pub fn new_id(&mut self) -> RemoteLogSegmentId {
        self.image
            .next_segment_id(Uuid::from_u128(self.random.random()))
    }

    pub fn readable(&self, partition: TopicIdPartition) -> Vec<RemoteLogSegmentMetadata> {
        self.image
            .remote_log(partition)
            .iter()
            .flat_map(|log| log.readable())
            .cloned()
            .collect()
    }

    fn next_segment(&mut self, partition: TopicIdPartition) -> Output {
        let (id, history) = (self.new_id(), self.histories.get_mut(&partition).unwrap());
        let base = history
            .len()
            .saturating_sub(self.random.random_range(-60..20).max(0) as usize);
        for _ in 0..self.random.random_range(1..25) {
            let kind = *[Kind::Tombstone, Kind::InTransaction, Kind::Marker]
                .get(self.random.random_range(0..12))
                .unwrap_or(&Kind::Value);
            let keys = if self.random.random() { 5 } else { 200 };
            history.push(Item {
                offset: history.len() as i64,
                key: self.random.random_range(0..keys),
                kind,
            });
        }
        let entry = RemoteLogSegmentMetadata {
            id,
            partition,
            base_offset: base as i64,
            end_offset: history.len() as i64,
            max_timestamp_ms: self.now,
            broker_id: LEADER.0,
            leader_epoch: LEADER.1,
            event_timestamp_ms: self.now,
            segment_leader_epochs: Vec::new(),
            state: RemoteLogSegmentState::CopySegmentStarted,
            contents: Contents::own((1, 0), (0, 0)),
        };
        Output {
            entry,
            items: history[base..].to_vec(),
            inputs: Vec::new(),
        }
    }

    fn upload(&mut self, partition: TopicIdPartition) {
        let segment = self.next_segment(partition);
        let finished = self.write_plain(segment, TierAction::StartUpload);
        self.submit(
            self.request(partition, TierAction::FinishUpload(finished))
                .into(),
        )
        .unwrap();
    }

    fn upload_bundle(&mut self) {
        let segments = self
            .histories
            .clone()
            .into_keys()
            .map(|partition| self.next_segment(partition))
            .collect();
        let finish = self.write_bundle(segments);
        self.submit(finish).unwrap();
    }

    fn clone_topic(&mut self, source: TopicIdPartition) {
        let (id, topic_id) = (
            self.image.newest_upload() + 1,
            TopicId(Uuid::from_u128(self.random.random())),
        );
        for command in [
            RecoveryCommand::StartPoint {
                id,
                time_ms: self.now,
            },
            RecoveryCommand::FinishPoint {
                id,
                newest_upload: id,
                error: None,
            },
        ] {
            self.submit(command.into()).unwrap();
        }
        let end_offset = self.histories[&source].len() as i64;
        let partitions = vec![ClonedPartition {
            entries: self
                .readable(source)
                .iter()
                .map(|entry| entry.borrowed_by(topic_id))
                .collect(),
            tiering: self
                .image
                .remote_state(source)
                .and_then(|log| log.tiering())
                .unwrap_or_default(),
            origin: PartitionOrigin {
                pending_tail: None,
                source: Some(CloneSource {
                    topic_id: source.topic_id,
                    remote_end_offset: end_offset,
                    end_offset,
                    newest_upload: Some(id),
                }),
            },
        }];
        // Meanwhile only the restore point keeps the inputs.
        self.continue_round();
        self.merge();
        (0..2).for_each(|_| self.collect());
        let clone = NewClone {
            point: id,
            topic: new_topic(topic_id),
            leader_epoch: LEADER.1,
            partitions,
        };
        for command in [
            RecoveryCommand::CreateClone(clone),
            RecoveryCommand::ExpirePoints(vec![id]),
            RecoveryCommand::ForgetPoints(vec![id]),
        ] {
            self.submit(command.into()).unwrap();
        }
        self.histories.insert(
            TopicIdPartition { topic_id, ..source },
            self.histories[&source].clone(),
        );
        self.reached.insert("cloned");
    }

    fn collect(&mut self) {
        self.submit(BundleCommand::ReleaseUnneeded.into()).unwrap();
        let (now, image) = (MonotonicMs::new(self.now), self.image.clone());
        for garbage in self.collector.choose(&image, now, usize::MAX, |_| true) {
            let deleted = match &garbage {
                Garbage::Entry(entry) => entry.objects(),
                Garbage::Bundle(bundle) => {
                    self.reached.insert("bundle deleted");
                    vec![bundle.object()]
                }
                Garbage::Topic { id, .. } => {
                    let listed = self
                        .bucket
                        .keys()
                        .filter(|(key, _)| key.contains(&format!("/{id}/")))
                        .map(|(key, _)| ObjectName {
                            store: None,
                            key: key.clone(),
                        });
                    listed
                        .chain(image.left_by(*id))
                        .filter(|object| !Pins::of(&image).holds_object(*id, object))
                        .collect()
                }
            };
            self.bucket
                .retain(|(key, _), _| deleted.iter().all(|object| object.key != *key));
            if let Some(forget) = self.collector.deleted(garbage, now) {
                self.submit(forget).unwrap();
            }
        }
    }

    /// Reads as a consumer does: in fetches of any length, each from one segment.
    fn read(&mut self, partition: TopicIdPartition) -> Vec<Item> {
        let (entries, mut items, mut offset) = (self.readable(partition), Vec::new(), 0);
        while let Some((entry, end)) = holder(entries.iter(), offset, &[]) {
            let end = end.min(offset + self.random.random_range(1..40));
            items.extend(
                self.bucket
                    .get(&place(entry))
                    .expect("the object exists")
                    .iter()
                    .filter(|item| (offset..end).contains(&item.offset)),
            );
            offset = end;
        }
        items
    }

    fn check(&mut self) {
        for (partition, history) in self.histories.clone() {
            let items = self.read(partition);
            assert_eq!(table(&items), table(&history));
            for record in items.iter().filter(|item| item.kind == Kind::InTransaction) {
                let marker = history[record.offset as usize..]
                    .iter()
                    .find(|item| item.kind == Kind::Marker);
                assert!(
                    marker.is_none_or(|marker| items.contains(marker)),
                    "{record:?} has lost its marker"
                );
            }
        }
    }

    fn come_to_rest(&mut self) {
        self.crash();
        for _ in 0..12 {
            self.now += 4_000_000;
            for partition in self.histories.clone().into_keys() {
                self.begin_round(partition, "1");
                while !self.pending.is_empty() {
                    self.continue_round();
                }
            }
            self.merge();
            self.collect();
        }
        self.check();
        let mut named = BTreeSet::new();
        for (partition, history) in self.histories.clone() {
            self.begin_round(partition, "1");
            assert!(self.pending.is_empty(), "rounds do not end");
            let items = self.read(partition);
            let count = |kind| items.iter().filter(|item| item.kind == kind).count();
            assert_eq!(
                items.len() - count(Kind::Marker),
                table(&history).len(),
                "dead records stay"
            );
            assert!(
                count(Kind::Marker) <= count(Kind::InTransaction),
                "markers stay"
            );
            named.extend(self.readable(partition).iter().map(place));
        }
        assert!(
            self.bucket.keys().eq(&named),
            "dead bytes stay in the bucket"
        );
        assert_eq!(
            decode_image(&encode_image(&self.image)).unwrap(),
            self.image
        );
    }
}
