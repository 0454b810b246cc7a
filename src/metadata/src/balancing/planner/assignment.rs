//! The planner's working copy of a layout, with each broker's totals.

use std::collections::{BTreeMap, HashMap};

use strandline_types::BrokerId;

use super::PlannedMove;
use crate::balancing::{BrokerRole, Layout};

/// A position in the brokers of an [`Assignment`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct BrokerIndex(usize);

/// A position in the partitions of an [`Assignment`], and of its layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartitionIndex(usize);

/// A position in the topics of an [`Assignment`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct TopicIndex(usize);

/// Brokers without a rack share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Rack(usize);

pub(super) struct Broker {
    id: BrokerId,
    pub rack: Rack,
    pub role: BrokerRole,
    /// `false` for a broker that only a list of replicas names.
    pub is_registered: bool,
    pub free_bytes: u64,
    pub replicas: usize,
    /// By topic. Each move reads these of all brokers, so a hash table would dominate a plan.
    topic_replicas: Vec<u32>,
    pub bytes: u64,
    /// The replicas that may move, with their bytes. Their order is unrelated to their topics, so
    /// any part of the list has a share of each topic.
    pub movable: Vec<(PartitionIndex, u64)>,
}

impl Broker {
    pub fn replicas_of(&self, topic: TopicIndex) -> usize {
        self.topic_replicas
            .get(topic.0)
            .map_or(0, |count| *count as usize)
    }
}

pub(super) struct Partition {
    pub topic: TopicIndex,
    pub replicas: Vec<BrokerIndex>,
    pub bytes: u64,
    pub is_movable: bool,
    pub is_changed: bool,
}

pub(super) struct Assignment {
    brokers: Vec<Broker>,
    partitions: Vec<Partition>,
}

impl Assignment {
    pub fn new(layout: &Layout) -> Self {
        let mut racks = BTreeMap::new();
        let mut broker = |id, rack, role, free_bytes| {
            let next = Rack(racks.len());
            Broker {
                id,
                rack: *racks.entry(rack).or_insert(next),
                role,
                is_registered: true,
                free_bytes,
                replicas: 0,
                topic_replicas: Vec::new(),
                bytes: 0,
                movable: Vec::new(),
            }
        };
        let known = layout.brokers.iter();
        let known = known.map(|b| broker(b.id, b.rack.as_deref(), b.role, b.free_bytes));
        let mut brokers: Vec<_> = known.collect();
        let ids = brokers.iter().map(|b| b.id);
        let mut indexes: HashMap<_, _> = ids.zip((0..).map(BrokerIndex)).collect();
        let mut index_of = |id: &BrokerId| {
            *indexes.entry(*id).or_insert_with(|| {
                let index = BrokerIndex(brokers.len());
                brokers.push(Broker {
                    is_registered: false,
                    ..broker(*id, None, BrokerRole::Down, 0)
                });
                index
            })
        };
        let mut topics = HashMap::new();
        let mut topic_of = |id| {
            let next = TopicIndex(topics.len());
            *topics.entry(id).or_insert(next)
        };
        let partitions = layout.partitions.iter().map(|partition| Partition {
            topic: topic_of(partition.id.topic_id),
            replicas: partition.replicas.iter().map(&mut index_of).collect(),
            bytes: partition.bytes,
            is_movable: partition.is_movable,
            is_changed: false,
        });
        let partitions = partitions.collect();
        for broker in &mut brokers {
            broker.topic_replicas = vec![0; topics.len()];
        }
        let mut assignment = Self {
            brokers,
            partitions,
        };
        for partition in assignment.partitions() {
            for broker in assignment.partition(partition).replicas.clone() {
                assignment.count(partition, broker);
            }
        }
        assignment
    }

    pub fn broker(&self, index: BrokerIndex) -> &Broker {
        &self.brokers[index.0]
    }

    fn broker_mut(&mut self, index: BrokerIndex) -> &mut Broker {
        &mut self.brokers[index.0]
    }

    pub fn partition(&self, index: PartitionIndex) -> &Partition {
        &self.partitions[index.0]
    }

    pub fn partition_mut(&mut self, index: PartitionIndex) -> &mut Partition {
        &mut self.partitions[index.0]
    }

    pub fn brokers(&self) -> impl Iterator<Item = BrokerIndex> + use<> {
        (0..self.brokers.len()).map(BrokerIndex)
    }

    pub fn active_brokers(&self) -> Vec<BrokerIndex> {
        let all = self.brokers();
        all.filter(|b| self.broker(*b).role == BrokerRole::Active)
            .collect()
    }

    pub fn partitions(&self) -> impl Iterator<Item = PartitionIndex> + use<> {
        (0..self.partitions.len()).map(PartitionIndex)
    }

    /// The topics that have several partitions, with these. Any other topic is even.
    pub fn divided_topics(&self) -> Vec<(TopicIndex, Vec<PartitionIndex>)> {
        let mut topics = BTreeMap::<usize, Vec<_>>::new();
        for partition in self.partitions() {
            topics
                .entry(self.partition(partition).topic.0)
                .or_default()
                .push(partition);
        }
        let divided = topics
            .into_iter()
            .filter(|(_, partitions)| partitions.len() > 1);
        divided
            .map(|(topic, partitions)| (TopicIndex(topic), partitions))
            .collect()
    }

    /// Whether a move leaves the partition's topic spread at least as evenly.
    pub fn keeps_topic(
        &self,
        partition: PartitionIndex,
        from: BrokerIndex,
        to: BrokerIndex,
    ) -> bool {
        let topic = self.partition(partition).topic;
        self.broker(from).replicas_of(topic) > self.broker(to).replicas_of(topic)
    }

    /// The replicas in `rack` that stay when the one on `leaving` and those on draining brokers go.
    pub fn neighbours(&self, partition: PartitionIndex, leaving: BrokerIndex, rack: Rack) -> usize {
        let others = self
            .partition(partition)
            .replicas
            .iter()
            .filter(|b| **b != leaving);
        others
            .map(|broker| self.broker(*broker))
            .filter(|broker| broker.rack == rack && broker.role != BrokerRole::Draining)
            .count()
    }

    /// Whether a move to `rack` leaves the partition's replicas spread at least as widely.
    pub fn keeps_racks(&self, partition: PartitionIndex, from: BrokerIndex, rack: Rack) -> bool {
        let own = self.broker(from).rack;
        own == rack
            || self.neighbours(partition, from, rack) <= self.neighbours(partition, from, own)
    }

    /// Whether a broker can take a replica of the partition, whatever its rack.
    pub fn accepts(&self, broker: BrokerIndex, partition: PartitionIndex) -> bool {
        let (target, partition) = (self.broker(broker), self.partition(partition));
        target.role == BrokerRole::Active
            && target.free_bytes > partition.bytes
            && !partition.replicas.contains(&broker)
    }

    pub fn may_move(&self, partition: PartitionIndex, from: BrokerIndex, to: BrokerIndex) -> bool {
        self.accepts(to, partition) && self.keeps_racks(partition, from, self.broker(to).rack)
    }

    /// Replaces a replica. Leaves the lists of movable replicas as they are.
    pub fn replace(&mut self, partition: PartitionIndex, from: BrokerIndex, to: BrokerIndex) {
        let moved = self.partition_mut(partition);
        moved.is_changed = true;
        let bytes = moved.bytes;
        let topic = moved.topic;
        if let Some(replica) = moved.replicas.iter_mut().find(|b| **b == from) {
            *replica = to;
        }
        let source = self.broker_mut(from);
        source.replicas = source.replicas.saturating_sub(1);
        if let Some(count) = source.topic_replicas.get_mut(topic.0) {
            *count = count.saturating_sub(1);
        }
        source.bytes = source.bytes.saturating_sub(bytes);
        self.count(partition, to);
        let target = self.broker_mut(to);
        target.free_bytes = target.free_bytes.saturating_sub(bytes);
    }

    /// Moves the replica at `position` of the movable ones of `from`.
    pub fn transfer(&mut self, from: BrokerIndex, position: usize, to: BrokerIndex) {
        let replica = self.broker_mut(from).movable.swap_remove(position);
        self.replace(replica.0, from, to);
        self.broker_mut(to).movable.push(replica);
    }

    /// Fills each broker's list of movable replicas with those of `partitions`.
    pub fn list_movable(&mut self, partitions: impl Iterator<Item = PartitionIndex>) {
        self.brokers.iter_mut().for_each(|b| b.movable.clear());
        let mut movable: Vec<_> = partitions
            .filter(|p| self.partition(*p).is_movable)
            .collect();
        movable.sort_unstable_by_key(|partition| scramble(partition.0));
        for partition in movable {
            let bytes = self.partition(partition).bytes;
            for broker in self.partition(partition).replicas.clone() {
                self.broker_mut(broker).movable.push((partition, bytes));
            }
        }
    }

    pub fn freeze_unchanged(&mut self) {
        for partition in &mut self.partitions {
            partition.is_movable &= partition.is_changed;
        }
    }

    /// The differences from `layout`.
    pub fn moves(&self, layout: &Layout) -> Vec<PlannedMove> {
        let both = layout.partitions.iter().zip(&self.partitions);
        both.filter(|(_, after)| after.is_changed)
            .map(|(before, after)| PlannedMove {
                partition: before.id,
                from: before.replicas.clone(),
                to: after.replicas.iter().map(|b| self.broker(*b).id).collect(),
            })
            .filter(|planned| planned.from != planned.to)
            .collect()
    }

    fn count(&mut self, partition: PartitionIndex, broker: BrokerIndex) {
        let Partition { topic, bytes, .. } = *self.partition(partition);
        let broker = self.broker_mut(broker);
        if let Some(count) = broker.topic_replicas.get_mut(topic.0) {
            *count = count.saturating_add(1);
        }
        broker.replicas = broker.replicas.saturating_add(1);
        broker.bytes = broker.bytes.saturating_add(bytes);
    }
}

/// Fibonacci hashing: neighbouring numbers land far apart.
pub(super) fn scramble(number: usize) -> u64 {
    (number as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}
