//! Topics, their cold tiers, the bucket, and what must hold of them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_metadata::ClusterImage;
use strandline_metadata::controller::{
    Command, ControllerContext, IsrChange, NewTopic, Registration, decide,
};
use strandline_tiering::known::KnownObjects;
use strandline_tiering::manifest::ManifestPage;
use strandline_types::{
    BrokerEpoch, BrokerId, ObjectKey, ObjectName, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    TopicId, TopicIdPartition,
};
use uuid::Uuid;

use super::leader::Node;

/// Steps after which nobody goes on with what he began, and the sweep takes what nothing names.
const GRACE: u64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Faults {
    LeadersDie,
    /// Cuts and lost pages too.
    All,
}

/// The contents of an object: a side object tells its segment, a page its segments.
#[derive(Clone, Debug)]
pub enum Body {
    Log,
    Side(RemoteLogSegmentMetadata),
    Page(ManifestPage),
}

#[derive(Clone, Debug)]
pub struct Object {
    pub written: u64,
    pub body: Body,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub copies: u64,
    pub clones: u64,
    pub refused: u64,
    pub pages: u64,
    pub taken: u64,
    pub rebuilt: u64,
    pub swept: u64,
}

pub struct World {
    pub random: StdRng,
    pub faults: Faults,
    pub now: u64,
    pub image: ClusterImage,
    pub nodes: Vec<Node>,
    pub bucket: BTreeMap<ObjectName, Object>,
    /// Every page that was ever written, also where its object is lost.
    pages: HashMap<RemoteLogSegmentId, ManifestPage>,
    /// Objects that readable segments have named.
    named: BTreeSet<ObjectName>,
    topics: u128,
    pub counts: Counts,
}

impl World {
    pub fn new(seed: u64, faults: Faults) -> Self {
        let mut world = Self {
            random: StdRng::seed_from_u64(seed),
            faults,
            now: 0,
            image: ClusterImage::default(),
            nodes: Vec::new(),
            bucket: BTreeMap::new(),
            pages: HashMap::new(),
            named: BTreeSet::new(),
            topics: 0,
            counts: Counts::default(),
        };
        for id in 1..=2 {
            let registration = Registration {
                id: BrokerId(id),
                incarnation: Uuid::from_u128(id.unsigned_abs().into()),
                rack: None,
                listeners: vec![],
                log_dirs: vec![],
                cluster_id: "c".into(),
                clean_start: true,
                defers_flushes: None,
            };
            world.submit(Command::RegisterBroker(registration, Vec::new()));
            world.stand(id, false);
            world.nodes.push(Node::new(BrokerId(id)));
        }
        (0..2).for_each(|_| world.create_topic());
        world
    }

    fn create_topic(&mut self) {
        self.topics += 1;
        let created = self.submit(Command::CreateTopic(NewTopic {
            name: format!("topic-{}", self.topics),
            id: TopicId(Uuid::from_u128(self.topics)),
            partitions: -1,
            replication_factor: -1,
            assignments: [(0, (1..=2).map(BrokerId).collect())].into(),
            configs: BTreeMap::new(),
        }));
        assert!(created, "a topic is created while a broker runs");
    }

    pub fn submit(&mut self, command: Command) -> bool {
        let context = ControllerContext::default();
        let Ok(decision) = decide(&self.image, &context, command) else {
            return false;
        };
        let records = decision.records.into_iter();
        records.for_each(|record| self.image.apply(record));
        self.image.applied_index += 1;
        true
    }

    /// A topic's partition, of those that exist in an image.
    pub fn any_partition(&mut self, image: &ClusterImage) -> Option<TopicIdPartition> {
        let topics: Vec<_> = image.topics().map(|topic| topic.id).collect();
        let at = self.random.random_range(0..topics.len().max(1));
        let topic_id = *topics.get(at)?;
        Some(TopicIdPartition {
            topic_id,
            partition: 0,
        })
    }

    pub fn new_id(&mut self) -> RemoteLogSegmentId {
        RemoteLogSegmentId(Uuid::from_u128(self.random.random()))
    }

    pub fn put(&mut self, name: ObjectName, body: Body) {
        if let (Body::Page(page), Some(key)) = (&body, ObjectKey::parse(&name.key)) {
            self.pages.insert(key.id, page.clone());
        }
        let written = self.now;
        self.bucket.insert(name, Object { written, body });
    }

    fn stand(&mut self, id: i32, fenced: bool) {
        let id = BrokerId(id);
        let known = self.image.brokers.get(&id);
        let epoch = known.map_or(BrokerEpoch(-1), |b| b.epoch);
        self.submit(if fenced {
            Command::FenceBroker { id, epoch }
        } else {
            Command::UnfenceBroker { id, epoch }
        });
    }

    /// Leaders add every broker that runs to their in-sync sets.
    fn rejoin(&mut self) {
        let partitions = self.image.topics().flat_map(|topic| {
            let of_topic = topic.partitions.iter();
            of_topic.map(|(number, state)| (topic.id, *number, state.clone()))
        });
        for (topic_id, partition, state) in partitions.collect::<Vec<_>>() {
            let Some(leader) = state.leader else { continue };
            let up = self.image.brokers.values().filter(|b| b.is_active());
            let change = IsrChange {
                partition: TopicIdPartition {
                    topic_id,
                    partition,
                },
                leader_epoch: state.leader_epoch,
                partition_epoch: state.partition_epoch,
                new_isr: up.map(|b| (b.id, b.epoch)).collect(),
                recovered: false,
            };
            let broker_epoch = self.image.brokers[&leader].epoch;
            self.submit(Command::AlterIsr {
                broker: leader,
                broker_epoch,
                changes: vec![change],
            });
        }
    }

    pub fn step(&mut self) {
        self.now += 1;
        let at = self.random.random_range(0..self.nodes.len());
        match self.random.random_range(0..42) {
            0..8 => self.nodes[at].image = self.image.clone(),
            8..13 => self.start_copy(at),
            13..17 => self.start_clone(at),
            17..25 => self.go_on(at),
            25..28 => self.start_page(at),
            28..30 => self.retain(at),
            30..33 => self.clean_up(at),
            33 => self.purge(at),
            34 => self.sweep(),
            35 => self.nodes[at].work.clear(),
            36 => {
                self.stand(at as i32 + 1, true);
                (1..=2).for_each(|id| self.stand(id, false));
                self.rejoin();
            }
            37 if self.random.random_range(0..4) == 0 => {
                let image = self.image.clone();
                if let Some(tp) = self.any_partition(&image) {
                    self.submit(Command::DeleteTopic(tp.topic_id));
                    self.create_topic();
                }
            }
            38 if self.faults == Faults::All => self.cut(at),
            39..42 if self.faults == Faults::All => self.lose_or_rebuild(at),
            _ => {}
        }
        for node in &mut self.nodes {
            node.work.retain(|work| work.begun + GRACE > self.now);
        }
        self.note_named();
    }

    /// The segments of an entry, whether its page can be read or not.
    fn segments_of(&self, entry: &RemoteLogSegmentMetadata) -> Vec<RemoteLogSegmentMetadata> {
        match entry.page() {
            Some(_) => self.pages[&entry.id].named_by(entry),
            None => vec![entry.clone()],
        }
    }

    fn readable(&self) -> Vec<RemoteLogSegmentMetadata> {
        let logs = self.image.remote_logs();
        let live = logs.filter(|(tp, _)| self.image.topic_by_id(tp.topic_id).is_some());
        let entries = live.flat_map(|(_, log)| log.readable());
        entries.flat_map(|entry| self.segments_of(entry)).collect()
    }

    fn note_named(&mut self) {
        for segment in self.readable() {
            self.named.extend(segment.objects());
        }
    }

    pub fn check(&self) -> Result<(), String> {
        for segment in self.readable() {
            let lost = |object: &ObjectName| !self.bucket.contains_key(object);
            if let Some(object) = segment.objects().into_iter().find(lost) {
                return Err(format!("{object} is gone, and {segment:?} can be read"));
            }
        }
        Ok(())
    }

    /// Objects that readable segments have named, and that only a sweep would find now.
    pub fn forgotten(&self) -> Vec<ObjectName> {
        let mut orphans = self.orphans(0);
        orphans.retain(|name| self.named.contains(name));
        orphans
    }

    pub fn delete_everything(&mut self) {
        let topics: Vec<_> = self.image.topics().map(|topic| topic.id).collect();
        for id in topics {
            self.submit(Command::DeleteTopic(id));
        }
        self.nodes[0].work.clear();
        self.nodes[1].work.clear();
        self.nodes[0].image = self.image.clone();
        self.purge(0);
        assert_eq!(self.image.purging().count(), 0);
        assert_eq!(self.image.remote_logs().count(), 0);
        assert!(self.image.shared_objects().is_empty());
    }

    pub fn sweep_everything(&mut self) {
        self.now += GRACE + 1;
        self.sweep();
    }

    fn sweep(&mut self) {
        for name in self.orphans(GRACE) {
            self.counts.swept += 1;
            self.bucket.remove(&name);
        }
    }

    /// Objects older than `age` that the newest image does not name.
    fn orphans(&self, age: u64) -> Vec<ObjectName> {
        let entries = self.image.remote_logs().flat_map(|(_, log)| log.segments());
        let known = KnownObjects::new(entries, self.image.shared_objects().keys());
        let page = |entry: &RemoteLogSegmentMetadata| {
            let object = self.bucket.get(entry.objects().first()?)?;
            match &object.body {
                Body::Page(page) => Some(page),
                _ => None,
            }
        };
        let is_orphan = |name: &ObjectName| {
            let key = ObjectKey::parse(&name.key).expect("all objects are a copy's");
            let mut pages = known.pages_about(&key);
            !known.is_live(name, &key)
                && pages.all(|entry| page(entry).is_some_and(|page| !page.names(entry, key.id)))
        };
        let objects = self.bucket.iter();
        let old = objects.filter(|(_, object)| object.written + age < self.now);
        let names = old.map(|(name, _)| name.clone());
        names.filter(is_orphan).collect()
    }
}
