//! Brokers, the controller and the bucket, and the choice of the next step.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use strandline_metadata::controller::{Command, ControllerContext, NewTopic, Registration, decide};
use strandline_metadata::features::STRANDLINE_VERSION;
use strandline_metadata::{ClusterImage, MetadataRecord, PartitionImage};
use strandline_tiering::collector::{Collector, Garbage, LINGER_MS};
use strandline_tiering::machine::{Event, PartitionMachine, Step};
use strandline_tiering::planner::TierRules;
use strandline_types::{BrokerEpoch, BrokerId, LeaderEpoch, TopicId, TopicIdPartition};
use uuid::Uuid;

use super::bucket::Bucket;
use super::disk::{Disk, RECORD_BYTES};
use super::effects::{Late, Pending};
use super::oracle::History;
use super::points::Points;
use super::{Level, Scenario};

pub const PARTITION: TopicIdPartition = TopicIdPartition {
    topic_id: TopicId(Uuid::from_u128(7)),
    partition: 0,
};

static CONTEXT: LazyLock<ControllerContext> = LazyLock::new(|| ControllerContext {
    remote_enabled: true,
    ..ControllerContext::default()
});

/// The state that a crash erases.
pub struct Process {
    /// The epoch in which it leads, once its takeover has ended.
    pub leads: Option<LeaderEpoch>,
    pub machine: PartitionMachine,
    pub pending: Vec<Pending>,
    pub is_cleaning: bool,
    pub collector: Collector,
    /// Chosen by the collector, with whether its objects are deleted.
    pub garbage: Vec<(Garbage, bool)>,
}

impl Process {
    pub fn new(random: &mut SmallRng) -> Self {
        Self {
            leads: None,
            machine: PartitionMachine::new(random.random()),
            pending: Vec::new(),
            is_cleaning: false,
            collector: Collector::default(),
            garbage: Vec::new(),
        }
    }
}

pub struct Node {
    pub id: BrokerId,
    pub disk: Disk,
    pub up: bool,
    /// The metadata, as far as the node has applied it.
    pub image: Arc<ClusterImage>,
    pub process: Process,
    /// The leader epoch and the offset of its last fetch.
    pub fetched: Option<(LeaderEpoch, i64)>,
    pub disks: u128,
    incarnations: u128,
}

/// Counts that show whether the seeds reached the situations that matter.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub copies: u64,
    pub pages: u64,
    pub retained: u64,
    pub disabled: u64,
    pub raised_at_takeover: u64,
    pub behind_tier: u64,
    pub truncated: u64,
    pub late: u64,
    pub collected: u64,
    pub restore_points: u64,
    pub clones: u64,
}

impl Counts {
    pub fn add(&mut self, other: Self) {
        self.copies += other.copies;
        self.pages += other.pages;
        self.retained += other.retained;
        self.disabled += other.disabled;
        self.raised_at_takeover += other.raised_at_takeover;
        self.behind_tier += other.behind_tier;
        self.truncated += other.truncated;
        self.late += other.late;
        self.collected += other.collected;
        self.restore_points += other.restore_points;
        self.clones += other.clones;
    }
}

pub struct Cluster {
    pub random: SmallRng,
    pub scenario: Scenario,
    /// Every append is flushed before it is acknowledged.
    pub flushes: bool,
    pub now: i64,
    pub rules: TierRules,
    pub image: Arc<ClusterImage>,
    pub nodes: Vec<Node>,
    pub bucket: Bucket,
    pub store_is_down: bool,
    /// No action fails any more.
    pub is_healed: bool,
    pub late: Vec<Late>,
    pub history: History,
    pub points: Points,
    pub counts: Counts,
}

impl Cluster {
    pub fn new(seed: u64, scenario: Scenario) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let node = |id| Node {
            id: BrokerId(id),
            disk: Disk::new(),
            up: true,
            image: Arc::default(),
            process: Process::new(&mut random),
            fetched: None,
            disks: 1,
            incarnations: 0,
        };
        let nodes = (1..=3).map(node).collect();
        let mut cluster = Self {
            flushes: scenario.is_clean || random.random(),
            now: 1_000_000_000,
            rules: TierRules {
                retention_ms: -1,
                retention_bytes: -1,
                local_retention_ms: -1,
                local_retention_bytes: random.random_range(0..12) * RECORD_BYTES as i64,
                copy_disabled: false,
                copy_lag_ms: 0,
                copy_lag_bytes: 0,
            },
            random,
            scenario,
            image: Arc::default(),
            nodes,
            bucket: Bucket::default(),
            store_is_down: false,
            is_healed: false,
            late: Vec::new(),
            history: History::default(),
            points: Points::default(),
            counts: Counts::default(),
        };
        (0..3).for_each(|at| cluster.register(at));
        cluster.set_level(if scenario.level == Level::Three { 3 } else { 2 });
        let created = cluster.submit(Command::CreateTopic(NewTopic {
            name: "t".into(),
            id: PARTITION.topic_id,
            partitions: -1,
            replication_factor: -1,
            assignments: [(0, (1..=3).map(BrokerId).collect())].into(),
            configs: cluster.topic_configs(true),
        }));
        created.unwrap();
        (0..3).for_each(|at| cluster.hear(at));
        cluster
    }

    pub fn decide(&self, command: Command) -> Result<Vec<MetadataRecord>, String> {
        let decision = decide(&self.image, &CONTEXT, command);
        decision.map(|d| d.records).map_err(|e| e.to_string())
    }

    pub fn apply(&mut self, records: Vec<MetadataRecord>) {
        if !records.is_empty() {
            let image = Arc::make_mut(&mut self.image);
            records.into_iter().for_each(|record| image.apply(record));
            image.applied_index += 1;
        }
    }

    pub fn submit(&mut self, command: Command) -> Result<(), String> {
        self.decide(command).map(|records| self.apply(records))
    }

    pub fn set_level(&mut self, level: i16) {
        let name = STRANDLINE_VERSION.into();
        self.apply(vec![MetadataRecord::FeatureLevel { name, level }]);
    }

    pub fn state(&self) -> Option<&Arc<PartitionImage>> {
        self.image.partition(PARTITION)
    }

    pub fn epoch_of(&self, id: BrokerId) -> BrokerEpoch {
        let broker = self.image.brokers.get(&id);
        broker.map_or(BrokerEpoch(-1), |broker| broker.epoch)
    }

    /// A process starts: it registers, reads the metadata up to there, and is unfenced.
    pub fn register(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.incarnations += 1;
        let id = node.id;
        let number = id.0.unsigned_abs();
        let registration = Registration {
            id,
            incarnation: Uuid::from_u128(node.incarnations << 8 | u128::from(number)),
            rack: None,
            listeners: vec![],
            log_dirs: vec![Uuid::from_u128(node.disks << 8 | u128::from(number))],
            cluster_id: "c".into(),
            clean_start: self.scenario.is_clean,
            defers_flushes: None,
        };
        self.submit(Command::RegisterBroker(registration, Vec::new()))
            .unwrap();
        let epoch = self.epoch_of(id);
        self.submit(Command::UnfenceBroker { id, epoch }).unwrap();
        self.hear(at);
    }

    /// A broker applies the metadata.
    pub fn hear(&mut self, at: usize) {
        self.nodes[at].image = self.image.clone();
    }

    /// The node that serves clients as the leader.
    pub fn leader(&self) -> Option<usize> {
        let state = self.state()?;
        let at = self.nodes.iter().position(|n| Some(n.id) == state.leader)?;
        let node = &self.nodes[at];
        (node.up && node.process.leads == Some(state.leader_epoch)).then_some(at)
    }

    pub fn step(&mut self) {
        self.now += self.random.random_range(0..2000);
        let any = self.random.random_range(0..self.nodes.len());
        let busy = self.leader().filter(|_| self.random.random_range(0..4) > 0);
        let busy = busy.unwrap_or(any);
        match self.random.random_range(0..200) {
            0..24 => self.produce(),
            24..64 => self.fetch(any),
            64..68 => self.nodes[any].flush(),
            68..82 => self.hear(any),
            82..94 => self.tick(busy),
            94..98 => self.tick(any),
            98..154 => self.work(busy),
            154..160 => self.collect(any),
            160..166 => self.rejoin(),
            166..169 => self.arrive(),
            169..175 => self.compact(busy),
            175..184 => self.start(any),
            184..188 => self.stop(any),
            // Often one broker is up alone, and another one later.
            188..191 if !self.scenario.is_clean => self.stop(any),
            191..194 if !self.scenario.is_clean => self.elect(),
            194..200 => self.disturb(busy),
            _ => {}
        }
        self.take_over(any);
        self.take_over(busy);
    }

    /// The interval passes.
    fn tick(&mut self, at: usize) {
        self.deliver(at, Event::Due(BTreeSet::from(Step::ALL)));
    }

    /// Ends all faults, lets the cluster finish its work, and checks the result.
    pub fn finish(&mut self) -> Result<(), String> {
        self.check()?;
        if self.random.random_range(0..10) == 0 {
            self.submit(Command::DeleteTopic(PARTITION.topic_id))?;
            (0..40).for_each(|round| self.collect(round % 3));
        }
        (self.store_is_down, self.is_healed) = (false, true);
        if self.scenario.has_restore_points {
            self.end_points()?;
        }
        for _ in 0..100 {
            let before = (self.image.applied_index, self.high_watermarks());
            self.heal()?;
            if before == (self.image.applied_index, self.high_watermarks()) && self.is_at_rest() {
                return self.check().and_then(|()| self.check_at_rest());
            }
            self.now += LINGER_MS;
        }
        Err(format!(
            "the cluster does not come to rest: {:?}",
            self.check_agreement()
        ))
    }

    fn high_watermarks(&self) -> Vec<i64> {
        self.nodes
            .iter()
            .map(|node| node.disk.high_watermark)
            .collect()
    }

    fn heal(&mut self) -> Result<(), String> {
        while !self.late.is_empty() {
            self.arrive();
        }
        (0..3).for_each(|at| self.start(at));
        if !self.scenario.is_clean {
            self.elect();
        }
        for at in 0..3 {
            self.hear(at);
            self.take_over(at);
            (0..8).for_each(|_| self.fetch(at));
            self.nodes[at].flush();
            self.nodes[at].process.is_cleaning = false;
            self.tick(at);
            let mut actions = 0;
            while !self.nodes[at].process.pending.is_empty() {
                self.work(at);
                actions += 1;
                if actions > 1000 {
                    let next = self.nodes[at].process.pending.first();
                    return Err(format!("the machine does not stop: {next:?}"));
                }
            }
            if !self.nodes[at].process.machine.is_idle() && self.nodes[at].up {
                return Err("the machine waits for nothing".into());
            }
        }
        self.collect(0);
        while !self.nodes[0].process.garbage.is_empty() {
            self.collect(0);
        }
        self.rejoin();
        Ok(())
    }
}

impl Node {
    pub fn flush(&mut self) {
        self.disk.flushed = self.disk.end();
    }
}
