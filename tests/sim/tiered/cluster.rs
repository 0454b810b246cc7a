//! Brokers, the controller and the bucket, and the choice of the next step.
//!
//! `at` is the index of a replica. Its partition is `at / 3`, and its broker `at % 3`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use strandline_metadata::controller::{
    Answer, Command, ControllerContext, Decision, Registration, decide, decide_command,
};
use strandline_metadata::features::STRANDLINE_VERSION;
use strandline_metadata::{
    ClusterImage, CommandExtension, ControllerCommand, MetadataRecord, PartitionImage,
    RemoteLogImage,
};
use strandline_replication::AlterPartitionRequest;
use strandline_replication::machine::ReplicaMachine;
use strandline_tiering::collector::{Collector, Garbage, LINGER_MS};
use strandline_tiering::machine::{Event, PartitionMachine, Step};
use strandline_tiering::planner::TierRules;
use strandline_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, MonotonicMs, TopicId, TopicIdPartition,
};
use uuid::Uuid;

use super::bootstrap::PendingSkip;
use super::bucket::Bucket;
use super::disk::Disk;
use super::effects::{Late, Pending};
use super::oracle::History;
use super::points::Points;
use super::rewrites::Jobs;
use super::{Counts, Level, Scenario};

/// A few segments of such records are worth a manifest page.
const LARGE_RECORD_BYTES: u64 = 2 << 30;

static CONTEXT: LazyLock<ControllerContext> = LazyLock::new(|| ControllerContext {
    remote_enabled: true,
    ..ControllerContext::default()
});

#[derive(Default)]
pub struct Broker {
    pub up: bool,
    /// The metadata, as far as the broker has applied it.
    pub image: Arc<ClusterImage>,
    pub collector: Collector,
    /// Chosen by the collector, with whether its objects are deleted.
    pub garbage: Vec<(Garbage, bool)>,
    /// The metadata on which the collector has chosen them.
    pub chosen_in: Arc<ClusterImage>,
    pub jobs: Jobs,
    pub lost_disks: u128,
    pub incarnations: u128,
}

/// A crash keeps only the disk.
pub struct Replica {
    pub disk: Disk,
    /// The epoch in which it leads, once its takeover has ended.
    pub leads: Option<LeaderEpoch>,
    pub machine: PartitionMachine,
    pub pending: Vec<Pending>,
    pub is_cleaning: bool,
    pub replication: ReplicaMachine<()>,
    /// The leader's AlterPartition request, until the controller gets it.
    pub alter_partition: Option<AlterPartitionRequest>,
    pub skip: Option<PendingSkip>,
}

impl Replica {
    pub fn new(at: usize, disk: Disk, random: &mut SmallRng) -> Self {
        Self {
            disk,
            leads: None,
            machine: PartitionMachine::new(random.random()),
            pending: Vec::new(),
            is_cleaning: false,
            replication: ReplicaMachine::new(broker_id(at), false, MonotonicMs::new(0)),
            alter_partition: None,
            skip: None,
        }
    }
}

/// The only partition of a topic.
#[derive(Clone)]
pub struct Partition {
    pub id: TopicIdPartition,
    pub rules: TierRules,
    pub compacted_since: Option<i64>,
    pub is_clone: bool,
    pub is_parquet: bool,
    pub history: History,
}

pub struct Cluster {
    pub random: SmallRng,
    /// For the choices that a lone partition does not need, so that its seeds keep their histories.
    pub mixing: SmallRng,
    pub scenario: Scenario,
    /// Every append is flushed before it is acknowledged.
    pub flushes: bool,
    pub now: i64,
    pub image: Arc<ClusterImage>,
    pub brokers: [Broker; 3],
    pub partitions: Vec<Partition>,
    pub replicas: Vec<Replica>,
    pub bucket: Bucket,
    pub store_is_down: bool,
    /// No action fails any more.
    pub is_healed: bool,
    pub late: Vec<Late>,
    pub points: Points,
    pub last_record: u64,
    pub violation: Option<String>,
    pub counts: Counts,
}

pub fn broker_id(at: usize) -> BrokerId {
    BrokerId(at as i32 % 3 + 1)
}

/// All replicas of the same partition.
pub fn siblings(at: usize) -> Range<usize> {
    at / 3 * 3..at / 3 * 3 + 3
}

impl Cluster {
    pub fn new(seed: u64, scenario: Scenario) -> Self {
        let mut cluster = Self {
            random: SmallRng::seed_from_u64(seed),
            mixing: SmallRng::seed_from_u64(!seed),
            scenario,
            flushes: true,
            now: 1_000_000_000,
            image: Arc::default(),
            brokers: Default::default(),
            partitions: Vec::new(),
            replicas: Vec::new(),
            bucket: Bucket::default(),
            store_is_down: false,
            is_healed: false,
            late: Vec::new(),
            points: Points::default(),
            last_record: 0,
            violation: None,
            counts: Counts::new(),
        };
        for number in 0..scenario.partitions() {
            cluster.add_replicas(if number == 0 { LARGE_RECORD_BYTES } else { 1 });
        }
        cluster.flushes = scenario.is_clean || cluster.random.random();
        (0..3).for_each(|at| cluster.register(at));
        cluster.set_level(match scenario.level {
            Level::Three if scenario.switches_formats => 5,
            Level::Three if scenario.skips_uploaded => 4,
            Level::Three => 3,
            _ => 2,
        });
        for number in 0..scenario.partitions() {
            let record_bytes = cluster.replicas[number * 3].disk.record_bytes as i64;
            let partition = Partition {
                id: cluster.next_id(),
                rules: TierRules {
                    retention_ms: -1,
                    retention_bytes: -1,
                    local_retention_ms: -1,
                    local_retention_bytes: cluster.random.random_range(0..12) * record_bytes,
                    copy_disabled: false,
                    copy_lag_ms: 0,
                    copy_lag_bytes: 0,
                },
                compacted_since: (scenario.is_compacted && number == 0).then_some(0),
                is_clone: false,
                is_parquet: scenario.switches_formats && cluster.mixing.random(),
                history: History::new(scenario.is_clean),
            };
            cluster
                .submit(Command::CreateTopic(cluster.new_topic(&partition)))
                .unwrap();
            cluster.partitions.push(partition);
        }
        (0..3).for_each(|at| cluster.hear(at));
        cluster
    }

    pub fn next_id(&self) -> TopicIdPartition {
        let topic_id = TopicId(Uuid::from_u128(7 + self.partitions.len() as u128));
        TopicIdPartition {
            topic_id,
            partition: 0,
        }
    }

    pub fn add_replicas(&mut self, record_bytes: u64) {
        let new = |at| Replica::new(at, Disk::new(record_bytes), &mut self.random);
        self.replicas.extend((0..3).map(new));
    }

    pub fn count(&mut self, situation: &'static str, has_occurred: bool) {
        *self.counts.entry(situation).or_default() += u64::from(has_occurred);
    }

    pub fn decide(&self, command: Command) -> Result<Decision, String> {
        decide(&self.image, &CONTEXT, command).map_err(|e| e.to_string())
    }

    pub fn apply(&mut self, records: Vec<MetadataRecord>) {
        if !records.is_empty() {
            let image = Arc::make_mut(&mut self.image);
            records.into_iter().for_each(|record| image.apply(record));
            image.applied_index += 1;
        }
    }

    pub fn submit(&mut self, command: impl Into<Command>) -> Result<Answer, String> {
        let decision = self.decide(command.into())?;
        self.apply(decision.records);
        Ok(decision.answer)
    }

    pub fn submit_extension(&mut self, command: CommandExtension) {
        let command = ControllerCommand::Extension(command);
        let decision = decide_command(&self.image, &CONTEXT, command).unwrap();
        let image = Arc::make_mut(&mut self.image);
        image.applied_index += u64::from(!decision.records.is_empty());
        for record in decision.records {
            image.apply_record(record);
        }
    }

    pub fn set_level(&mut self, level: i16) {
        let name = STRANDLINE_VERSION.into();
        self.apply(vec![MetadataRecord::FeatureLevel { name, level }]);
    }

    pub fn id(&self, at: usize) -> TopicIdPartition {
        self.partitions[at / 3].id
    }

    /// `None` once the topic is deleted.
    pub fn state(&self, at: usize) -> Option<&Arc<PartitionImage>> {
        self.image.partition(self.id(at))
    }

    /// The remote log as the replica's broker knows it.
    pub fn heard_log(&self, at: usize) -> Option<&Arc<RemoteLogImage>> {
        self.brokers[at % 3].image.remote_log(self.id(at))
    }

    /// The first replica of each partition that exists.
    pub fn live(&self) -> Vec<usize> {
        let firsts = (0..self.replicas.len()).step_by(3);
        firsts.filter(|at| self.state(*at).is_some()).collect()
    }

    /// All replicas on the same broker.
    pub fn neighbours(&self, at: usize) -> impl Iterator<Item = usize> + use<> {
        (at % 3..self.replicas.len()).step_by(3)
    }

    pub fn epoch_of(&self, id: BrokerId) -> BrokerEpoch {
        let broker = self.image.brokers.get(&id);
        broker.map_or(BrokerEpoch(-1), |broker| broker.epoch)
    }

    /// A process starts: it registers, reads the metadata up to there, and is unfenced.
    pub fn register(&mut self, at: usize) {
        let broker = &mut self.brokers[at % 3];
        broker.up = true;
        broker.incarnations += 1;
        let id = broker_id(at);
        let number = u128::from(id.0.unsigned_abs());
        let registration = Registration {
            id,
            incarnation: Uuid::from_u128(broker.incarnations << 8 | number),
            rack: None,
            listeners: vec![],
            log_dirs: vec![Uuid::from_u128((broker.lost_disks + 1) << 8 | number)],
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
        self.brokers[at % 3].image = self.image.clone();
    }

    /// The replica of the same partition that serves clients as the leader.
    pub fn leader(&self, at: usize) -> Option<usize> {
        let state = self.state(at)?;
        let at = siblings(at).find(|at| Some(broker_id(*at)) == state.leader)?;
        (self.replicas[at].leads == Some(state.leader_epoch)).then_some(at)
    }

    pub fn step(&mut self) {
        let scale = self.scenario.partitions() as i64;
        self.now += self.random.random_range(0..2000) / scale;
        let first = self.live().into_iter().choose(&mut self.mixing).unwrap();
        let any = first + self.random.random_range(0..3_usize);
        let busy = self
            .leader(any)
            .filter(|_| self.random.random_range(0..4) > 0);
        let busy = busy.unwrap_or(any);
        // Each partition meets as many faults of brokers as a lone one does.
        let may_stop = self.mixing.random_range(0..scale) == 0;
        let is_unclean = may_stop && !self.scenario.is_clean;
        match self.random.random_range(0..200) {
            0..24 => self.produce(any),
            24..64 => self.fetch(any),
            64..68 => self.replicas[any].disk.flush(),
            68..82 => self.hear(any),
            82..94 => self.tick(busy),
            94..98 => self.tick(any),
            98..154 => self.work(busy),
            154..160 => self.collect(any),
            160..166 => self.rejoin(any),
            166..169 => self.arrive(),
            169..175 => self.compact(busy),
            175..184 => self.start(any),
            184..188 if may_stop => self.stop(any),
            // Often one broker is up alone, and another one later.
            188..191 if is_unclean => self.stop(any),
            191..194 if !self.scenario.is_clean => self.elect(any),
            194..200 => self.disturb(busy),
            _ => {}
        }
        self.take_over(any);
        self.take_over(busy);
        if self.scenario.is_mixed {
            self.step_points();
            self.step_rewrites(busy);
        }
        if self.scenario.switches_formats {
            self.step_formats(busy);
        }
        if self.scenario.loses_pages {
            self.step_losses(any);
        }
    }

    /// The interval passes.
    fn tick(&mut self, at: usize) {
        self.deliver(at, Event::Due(BTreeSet::from(Step::ALL)));
    }

    /// Ends all faults, lets the cluster finish its work, and checks the result.
    pub fn finish(&mut self) -> Result<(), String> {
        self.check()?;
        if self.random.random_range(0..10) == 0 {
            self.submit(Command::DeleteTopic(self.id(self.live()[0]).topic_id))?;
            (0..40).for_each(|round| self.collect(round % 3));
        }
        self.store_is_down = false;
        self.is_healed = true;
        self.come_to_rest()?;
        if self.scenario.is_mixed {
            self.end_points()?;
            self.come_to_rest()?;
            self.check_dead_bytes()?;
            self.end_clones()?;
            self.come_to_rest()?;
        }
        self.check_leftovers()
    }

    fn come_to_rest(&mut self) -> Result<(), String> {
        let progress = |cluster: &Self| {
            let marks = cluster.replicas.iter().map(|r| r.disk.high_watermark);
            (cluster.image.applied_index, marks.collect::<Vec<_>>())
        };
        let mut quiet_rounds = 0;
        for _ in 0..100 {
            let before = progress(self);
            self.heal()?;
            quiet_rounds = if before == progress(self) {
                quiet_rounds + 1
            } else {
                0
            };
            if quiet_rounds >= self.scenario.partitions() && self.unrest().is_ok() {
                self.check()?;
                return self
                    .live()
                    .into_iter()
                    .try_for_each(|at| self.check_at_rest(at));
            }
            self.now += LINGER_MS;
        }
        Err(format!(
            "the cluster does not come to rest: {:?}",
            self.unrest()
        ))
    }

    pub fn heal(&mut self) -> Result<(), String> {
        while !self.late.is_empty() {
            self.arrive();
        }
        (0..3).for_each(|at| self.start(at));
        if !self.scenario.is_clean {
            self.live().into_iter().for_each(|at| self.elect(at));
        }
        for at in 0..self.replicas.len() {
            self.hear(at);
            self.take_over(at);
            (0..8).for_each(|_| self.fetch(at));
            self.replicas[at].disk.flush();
            self.replicas[at].is_cleaning = false;
            self.tick(at);
            let mut actions = 0;
            while !self.replicas[at].pending.is_empty() || self.advance_jobs(at) {
                self.work(at);
                actions += 1;
                if actions > 1000 {
                    let next = self.replicas[at].pending.first();
                    return Err(format!("the machine does not stop: {next:?}"));
                }
            }
            if !self.replicas[at].machine.is_idle() && self.brokers[at % 3].up {
                return Err("the machine waits for nothing".into());
            }
            if self.scenario.is_mixed {
                self.finish_rewrites(at);
            }
        }
        self.collect(0);
        while !self.brokers[0].garbage.is_empty() {
            self.collect(0);
        }
        self.live().into_iter().for_each(|at| self.rejoin(at));
        Ok(())
    }
}
