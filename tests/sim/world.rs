//! One replicated partition, with the real controller and the real state machine of each replica.
//! The network loses, delays and reorders messages. Disks flush late, hang, and lose unflushed
//! records. Brokers crash, or are fenced although they are healthy. Everything follows from the seed.

mod fetches;
mod hangs;
mod log;

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_metadata::controller::{
    Answer, Command, ControllerContext, NewTopic, Refusal, Registration, decide,
};
use strandline_metadata::{ClusterImage, PartitionImage};
use strandline_replica::partition::leadership_of;
use strandline_replication::AlterPartitionRequest;
use strandline_replication::machine::{
    Effect, Event, FlushResult, ReplicaMachine, RequiredAcks, Timeouts,
};
use strandline_types::{BrokerEpoch, BrokerId, MonotonicMs, TopicId, TopicIdPartition};
use uuid::Uuid;

use self::fetches::{FetchRequest, FetchResponse};
use self::hangs::Disk;
use self::log::{Log, Record};
use crate::replica::{SimulatedLog, alter_partition, step};

pub const REPLICAS: i32 = 3;
const LAG_MS: i64 = 100;
const TIMEOUTS: Timeouts = Timeouts {
    max_lag_ms: LAG_MS,
    max_silence_ms: None,
};
const TOPIC: TopicId = TopicId(Uuid::from_u128(7));
const PARTITION: TopicIdPartition = TopicIdPartition {
    topic_id: TOPIC,
    partition: 0,
};

/// A producer's value and its offset.
type Produced = (u32, i64);

#[derive(Debug)]
pub struct Node {
    id: BrokerId,
    up: bool,
    pub log: Log,
    disk: Disk,
    machine: ReplicaMachine<Produced>,
    broker_epoch: BrokerEpoch,
    image: Arc<ClusterImage>,
    /// Producers that have no response yet.
    waiting: usize,
    /// The fetch whose answer the node still accepts.
    outstanding: Option<u64>,
    /// The machine's deadline, if its last event was a timer.
    idle_until: Option<MonotonicMs>,
}

enum Message {
    Image(usize, Arc<ClusterImage>),
    Fetch(FetchRequest),
    Fetched(FetchResponse),
    AlterIsr(usize, BrokerEpoch, AlterPartitionRequest),
    /// Refused for good, or the answer was lost.
    IsrRefused(usize, i32),
    IsrUnanswered(usize, i32),
}

pub struct World {
    pub seed: u64,
    random: StdRng,
    image: ClusterImage,
    context: ControllerContext,
    pub nodes: Vec<Node>,
    messages: Vec<Message>,
    now: MonotonicMs,
    next_value: u32,
    next_fetch: u64,
    /// The records that clients know to be written: value and offset.
    pub acknowledged: Vec<Produced>,
    /// How often something happened, so that a test can tell that its seeds reach it.
    pub seen: BTreeMap<&'static str, usize>,
}

impl Node {
    /// For a leader: its epoch, the size of its ISR, and the minimum size.
    pub fn leads(&self) -> Option<(i32, usize, usize)> {
        let state = self.machine.leader()?;
        Some((state.leader_epoch().0, state.isr().len(), state.min_isr()))
    }
}

impl World {
    pub fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let min = random.random_range(1..=2);
        let mut world = Self {
            seed,
            random,
            image: ClusterImage::default(),
            context: ControllerContext::default(),
            nodes: Vec::new(),
            messages: Vec::new(),
            now: MonotonicMs::new(1000),
            next_value: 0,
            next_fetch: 0,
            acknowledged: Vec::new(),
            seen: BTreeMap::new(),
        };
        for id in 1..=REPLICAS {
            let mut log = Log::default();
            // In three of eight worlds, one broker's file has a lower minimum than the controller's.
            log.min_insync_replicas = if seed % 8 == id as u64 { 1 } else { min };
            world.nodes.push(Node {
                id: BrokerId(id),
                up: true,
                log,
                disk: Disk::new(world.now),
                machine: ReplicaMachine::new(BrokerId(id), false, world.now),
                broker_epoch: BrokerEpoch(-1),
                image: Arc::default(),
                waiting: 0,
                outstanding: None,
                idle_until: None,
            });
            world.register(id as usize - 1);
            world.unfence(id as usize - 1);
        }
        let replicas = (1..=REPLICAS).map(BrokerId).collect();
        let topic = NewTopic {
            name: "t".into(),
            id: TOPIC,
            partitions: -1,
            replication_factor: -1,
            assignments: [(0, replicas)].into(),
            configs: [("min.insync.replicas".to_owned(), min.to_string())].into(),
        };
        world.submit(Command::CreateTopic(topic));
        for node in 0..world.nodes.len() {
            world.apply_image(node, Arc::new(world.image.clone()));
        }
        world
    }

    fn count(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }

    /// Decides at once, as the quorum does in order; brokers apply the records later.
    fn submit(&mut self, command: Command) -> Option<Answer> {
        let decision = decide(&self.image, &self.context, command).ok()?;
        if decision.records.is_empty() {
            return Some(decision.answer);
        }
        for record in decision.records {
            self.image.apply(record);
        }
        self.image.applied_index += 1;
        let image = Arc::new(self.image.clone());
        for node in 0..self.nodes.len() {
            self.messages.push(Message::Image(node, image.clone()));
        }
        Some(decision.answer)
    }

    fn register(&mut self, node: usize) {
        let id = self.nodes[node].id;
        let registration = Registration {
            id,
            incarnation: Uuid::from_u128(self.random.random()),
            rack: None,
            listeners: vec![],
            log_dirs: vec![Uuid::from_u128(u128::from(id.0.unsigned_abs()))],
            cluster_id: "c".into(),
            clean_start: false,
            defers_flushes: None,
        };
        self.submit(Command::RegisterBroker(registration, Vec::new()));
        self.nodes[node].broker_epoch = self.image.brokers[&id].epoch;
    }

    fn unfence(&mut self, node: usize) {
        let (id, epoch) = (self.nodes[node].id, self.nodes[node].broker_epoch);
        self.submit(Command::UnfenceBroker { id, epoch });
    }

    pub fn partition(&self) -> &PartitionImage {
        self.image.partition(PARTITION).expect("the topic is there")
    }

    /// Does one random step.
    pub fn step(&mut self) {
        self.now = self.now.plus_ms(self.random.random_range(0..10));
        let node = self.random.random_range(0..self.nodes.len());
        self.monitor_disk(node);
        match self.random.random_range(0..103) {
            0..45 => self.deliver_any(),
            45..60 => self.produce(node),
            60..75 => self.end_flush(node, FlushResult::Durable),
            75..90 => self.fetch(node),
            90..93 => self.run_timer(node),
            93..95 => self.crash(node),
            95..97 => self.restart(node),
            97 => self.fence(node),
            98 => {
                if self.nodes[node].up {
                    self.unfence(node);
                }
            }
            101 => {
                let timeouts = Timeouts {
                    max_silence_ms: Some(LAG_MS / 4),
                    ..TIMEOUTS
                };
                self.handle(node, Event::Timer(timeouts));
            }
            99 => self.end_flush(node, FlushResult::Postponed),
            100 => {
                self.nodes[node].disk.hang =
                    self.now..self.now.plus_ms(self.random.random_range(0..300));
            }
            _ => {
                let log = &mut self.nodes[node].log;
                log.checkpointed_high_watermark = log.high_watermark;
            }
        }
    }

    fn deliver_any(&mut self) {
        if self.messages.is_empty() {
            return;
        }
        let at = self.random.random_range(0..self.messages.len());
        let message = self.messages.swap_remove(at);
        // Commands to a controller that changes are lost more often than anything between two brokers.
        let one_in = if matches!(message, Message::AlterIsr(..)) {
            3
        } else {
            20
        };
        if self.random.random_range(0..one_in) != 0 {
            return self.deliver(message);
        }
        match message {
            Message::Fetch(_) | Message::Fetched(_) => self.count("lost messages"),
            // The wish, or only its answer: the leader cannot tell.
            Message::AlterIsr(node, _, ref request) => {
                let epoch = request.partition_epoch;
                if self.random.random() {
                    self.deliver(message);
                }
                self.count("lost messages");
                self.messages.push(Message::IsrUnanswered(node, epoch));
            }
            // Metadata is not lost, only late: the quorum sends it again.
            Message::Image(..) | Message::IsrRefused(..) | Message::IsrUnanswered(..) => {
                self.deliver(message);
            }
        }
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::Image(node, image) => self.apply_image(node, image),
            Message::Fetch(request) => self.serve_fetch(request),
            Message::Fetched(response) => self.receive_fetched(response),
            Message::AlterIsr(node, broker_epoch, request) => {
                let epoch = request.partition_epoch;
                let command =
                    alter_partition(self.nodes[node].id, broker_epoch, PARTITION, request);
                let answer = self.submit(command);
                match answer {
                    Some(Answer::Results(results)) => match &results[0] {
                        Ok(()) => self.count("ISR changes"),
                        Err(Refusal::InvalidUpdateVersion | Refusal::Fenced(_)) => {}
                        Err(_) => self.messages.push(Message::IsrRefused(node, epoch)),
                    },
                    _ => self.messages.push(Message::IsrUnanswered(node, epoch)),
                }
            }
            Message::IsrRefused(node, epoch) => {
                self.handle(node, Event::AlterPartitionRejected(epoch));
            }
            Message::IsrUnanswered(node, epoch) => {
                self.handle(node, Event::AlterPartitionLost(epoch));
            }
        }
    }

    fn handle(&mut self, at: usize, event: Event<Produced>) {
        let node = &mut self.nodes[at];
        node.idle_until = None;
        for effect in step(&mut node.machine, &mut node.log, event, self.now) {
            match effect {
                Effect::Complete(produced, result) => {
                    node.waiting -= 1;
                    self.acknowledged.extend(result.map(|_| produced));
                }
                Effect::AlterPartition(request) => {
                    self.messages
                        .push(Message::AlterIsr(at, node.broker_epoch, request));
                }
                other => panic!("{other:?}"),
            }
        }
        if let Some(state) = node.machine.leader() {
            assert_eq!(
                state.high_watermark(),
                node.log.high_watermark,
                "the high watermark moved back"
            );
        }
    }

    fn apply_image(&mut self, at: usize, image: Arc<ClusterImage>) {
        let Some(state) = image.partition(PARTITION) else {
            return;
        };
        let node = &mut self.nodes[at];
        if !node.up || image.applied_index <= node.image.applied_index {
            return;
        }
        node.image = image.clone();
        node.log.has_eligible_replicas = !state.eligible_leader_replicas.is_empty();
        if state.leader != Some(node.id) {
            return self.handle(at, Event::Follow(state.leader_epoch));
        }
        if !node.machine.leads_in(state.leader_epoch) {
            node.log.epochs.assign(state.leader_epoch, node.log.end());
            self.count("leaders");
        }
        self.handle(at, Event::Lead(leadership_of(&image, state)));
    }

    fn produce(&mut self, at: usize) {
        let Node { machine, log, .. } = &mut self.nodes[at];
        let acks = RequiredAcks::All;
        if machine.admit(acks, &log.state()).is_err() {
            return;
        }
        self.next_value += 1;
        let waiter = (self.next_value, log.end());
        log.push(Record {
            epoch: machine.leader_epoch().0,
            value: self.next_value,
        });
        let end_offset = log.end();
        self.nodes[at].waiting += 1;
        self.handle(
            at,
            Event::Appended {
                end_offset,
                acks,
                waiter,
            },
        );
        self.count("appends");
    }

    fn end_flush(&mut self, at: usize, result: FlushResult) {
        let node = &mut self.nodes[at];
        if !node.disk.hang.contains(&self.now)
            && let Some(flush) = node.log.end_flush(result == FlushResult::Durable)
        {
            self.handle(at, Event::Flushed(flush, result));
        }
    }

    /// The broker runs no timer before the machine's deadline, so such a timer must have no effect.
    fn run_timer(&mut self, at: usize) {
        let now = self.now;
        let node = &mut self.nodes[at];
        let timer = Event::Timer(TIMEOUTS);
        if node.idle_until.is_some_and(|deadline| now < deadline) {
            let effects = node.machine.handle(timer, &node.log.state(), now);
            return assert_eq!(effects, [], "a deadline is too late");
        }
        self.handle(at, timer);
        let node = &mut self.nodes[at];
        let deadline = node.machine.deadline(TIMEOUTS, &node.log.state(), now);
        node.idle_until = Some(deadline.unwrap_or(MonotonicMs::new(i64::MAX)));
    }

    /// The machine loses its power: unflushed records are gone.
    fn crash(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if !node.up {
            return;
        }
        node.up = false;
        node.log.lose_power();
        node.waiting = 0;
        node.disk = Disk::new(self.now);
        node.machine = ReplicaMachine::new(node.id, false, self.now);
        node.image = Arc::default();
        node.outstanding = None;
        node.idle_until = None;
        self.count("crashes");
        if self.random.random() {
            self.fence(at);
        }
    }

    fn restart(&mut self, at: usize) {
        if !self.nodes[at].up {
            self.nodes[at].up = true;
            self.register(at);
            self.apply_image(at, Arc::new(self.image.clone()));
        }
    }

    fn fence(&mut self, at: usize) {
        let (id, epoch) = (self.nodes[at].id, self.nodes[at].broker_epoch);
        self.submit(Command::FenceBroker { id, epoch });
        self.count("fencings");
    }

    /// No more faults: every broker starts, applies all metadata and catches up. Panics where a broker does not.
    pub fn heal(&mut self) {
        for _ in 0..400 {
            for at in 0..self.nodes.len() {
                self.restart(at);
                self.unfence(at);
                self.monitor_disk(at);
                self.end_flush(at, FlushResult::Durable);
                self.fetch(at);
                self.run_timer(at);
            }
            while !self.messages.is_empty() {
                for message in std::mem::take(&mut self.messages) {
                    self.deliver(message);
                }
            }
            self.now = self.now.plus_ms(10);
            let ends: Vec<_> = self
                .nodes
                .iter()
                .map(|n| (n.log.end(), n.log.flushed))
                .collect();
            let whole = self.partition().isr.len() == self.nodes.len();
            let leader = self.partition().leader;
            let equal = ends.iter().all(|e| *e == ends[0] && e.0 == e.1);
            let led = leader.is_some_and(|l| {
                let node = &self.nodes[l.0 as usize - 1];
                node.log.high_watermark == node.log.end()
            });
            if whole && equal && led && self.nodes.iter().all(|node| node.waiting == 0) {
                return;
            }
        }
        panic!(
            "never in sync again: {:?}, {:?}",
            self.partition(),
            self.nodes
        );
    }
}
