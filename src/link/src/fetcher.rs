//! Copies the partitions of one link that this broker leads. One [`Round`] is in flight to each
//! broker of the source, and owns its partitions until it ends.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::link::Link;
use strandline_node::limits::throttle::Throttle;
use strandline_types::TopicIdPartition;
use tokio::task::JoinSet;

use crate::Links;
use crate::round::{Connection, Round};
use crate::slot::Slot;
use crate::source::{Source, SourceMetadata};

const TICK: Duration = Duration::from_millis(100);
const METADATA_INTERVAL: Duration = Duration::from_millis(200);
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// The responses of all source brokers together. A larger batch still arrives, alone.
const IN_FLIGHT_BYTES: usize = 48 << 20;
const MAX_RESPONSE_BYTES: usize = 16 << 20;
const CONCURRENT_PREPARATIONS: usize = 32;

enum Event {
    Prepared(Box<Slot>),
    Metadata(Vec<String>, Result<(Arc<Source>, SourceMetadata), String>),
    Fetched(Box<Round>),
    GapsDecided(Vec<Slot>),
}

pub(crate) struct Fetcher {
    links: Arc<Links>,
    link: Arc<Link>,
    source: Option<Arc<Source>>,
    throttle: Arc<Throttle>,
    response_bytes: usize,
    /// `None` while a task has the slot.
    slots: BTreeMap<TopicIdPartition, Option<Slot>>,
    connections: HashMap<i32, Connection>,
    busy_brokers: BTreeSet<i32>,
    /// The brokers whose quota is reached, each since when and for how long.
    muted_brokers: HashMap<i32, (Instant, Duration)>,
    /// One task at a time decides about gaps, so no round waits for it.
    is_deciding: bool,
    preparations: usize,
    /// `None` while a request is in flight.
    metadata_at: Option<Instant>,
    tasks: JoinSet<Event>,
}

impl Fetcher {
    pub fn new(links: Arc<Links>, link: Arc<Link>) -> Self {
        Self {
            links,
            link,
            source: None,
            throttle: Arc::default(),
            response_bytes: MAX_RESPONSE_BYTES,
            slots: BTreeMap::new(),
            connections: HashMap::new(),
            busy_brokers: BTreeSet::new(),
            muted_brokers: HashMap::new(),
            is_deciding: false,
            preparations: 0,
            metadata_at: Some(Instant::now()),
            tasks: JoinSet::new(),
        }
    }

    pub async fn run(mut self) {
        let mut ticked = Instant::now();
        loop {
            if ticked.elapsed() >= TICK {
                ticked = Instant::now();
                self.follow_leadership();
                self.request_metadata();
            }
            self.dispatch();
            tokio::select! {
                Some(Ok(event)) = self.tasks.join_next() => self.handle(event).await,
                () = tokio::time::sleep(TICK) => {}
            }
        }
    }

    fn follow_leadership(&mut self) {
        let image = self.links.image();
        let mut before = std::mem::take(&mut self.slots);
        for mirror in image
            .links()
            .mirrors_of(&self.link.name)
            .filter(|m| m.state.copies())
        {
            let topic = image.topic_by_id(mirror.topic_id);
            let replicas = topic
                .into_iter()
                .flat_map(|topic| self.links.partitions.of_topic(&topic.name));
            let led = replicas.filter(|one| one.is_leader() && one.topic_id == mirror.topic_id);
            for partition in led.filter(|one| mirror.copies_partition(one.id().partition)) {
                let is_current = |slot: &Slot| {
                    (slot.partition.key(), slot.leader_epoch)
                        == (partition.key(), partition.leader_epoch())
                };
                let known = before
                    .remove(&partition.id())
                    .filter(|slot| slot.as_ref().is_none_or(is_current));
                self.slots.insert(
                    partition.id(),
                    known.unwrap_or_else(|| Some(Slot::new(partition))),
                );
            }
        }
        self.slots
            .extend(before.into_iter().filter(|(_, slot)| slot.is_none()));
        if self.slots.is_empty() {
            self.connections.clear();
        }
        let mut all = self.links.progress.lock();
        let progress = all.entry(self.link.name.clone()).or_default();
        progress.retain(|id, _| self.slots.contains_key(id));
        for (id, slot) in &self.slots {
            progress.extend(slot.as_ref().map(|slot| (*id, slot.progress.clone())));
        }
    }

    fn request_metadata(&mut self) {
        let waiting = self
            .slots
            .values()
            .flatten()
            .filter(|slot| (slot.source.is_none() || self.source.is_none()) && slot.is_due());
        let names: BTreeSet<_> = waiting
            .map(|slot| &*slot.partition.topic_partition.topic)
            .collect();
        if names.is_empty()
            || self
                .metadata_at
                .is_none_or(|at| at.elapsed() < METADATA_INTERVAL)
        {
            return;
        }
        self.metadata_at = None;
        let names: Vec<_> = names.into_iter().map(str::to_owned).collect();
        let (links, link, known) = (self.links.clone(), self.link.clone(), self.source.clone());
        self.tasks.spawn(async move {
            let result = async {
                let source = match known {
                    Some(source) => source,
                    None => Arc::new(Source::open(&links.node, &link).await?),
                };
                let metadata = source.metadata(Some(&names)).await?;
                Ok((source, metadata))
            };
            let result = result.await;
            Event::Metadata(names, result)
        });
    }

    fn dispatch(&mut self) {
        let mut rounds = BTreeMap::<i32, Vec<Slot>>::new();
        let mut gaps = Vec::new();
        self.muted_brokers
            .retain(|_, (since, pause)| since.elapsed() < *pause);
        for place in self.slots.values_mut() {
            let Some(slot) = place.as_mut().filter(|slot| slot.is_due()) else {
                continue;
            };
            if slot.gap.is_some() {
                gaps.extend(place.take_if(|_| !self.is_deciding));
            } else if slot.copier.is_none() {
                if let Some(slot) = place.take_if(|_| self.preparations < CONCURRENT_PREPARATIONS) {
                    self.preparations += 1;
                    let links = self.links.clone();
                    self.tasks.spawn(async move {
                        Event::Prepared(Box::new(slot.prepare(&links).await))
                    });
                }
            } else if let Some(leader) = slot.source
                && self.source.is_some()
                && !self.busy_brokers.contains(&leader.broker)
                && !self.muted_brokers.contains_key(&leader.broker)
            {
                match self.links.obstacle(&slot.partition) {
                    Some(obstacle) => slot.defer(obstacle.into(), TICK),
                    None => rounds
                        .entry(leader.broker)
                        .or_default()
                        .extend(place.take()),
                }
            }
        }
        if !gaps.is_empty() {
            self.is_deciding = true;
            let (links, link) = (self.links.clone(), self.link.clone());
            self.tasks.spawn(async move {
                links.decide_gaps(&link.name, &mut gaps).await;
                Event::GapsDecided(gaps)
            });
        }
        let Some(source) = &self.source else {
            return;
        };
        for (broker, slots) in rounds {
            self.busy_brokers.insert(broker);
            let round = Round {
                links: self.links.clone(),
                source: source.clone(),
                throttle: self.throttle.clone(),
                max_bytes: self.response_bytes,
                broker,
                connection: self.connections.remove(&broker),
                muted: Duration::ZERO,
                slots,
            };
            self.tasks
                .spawn(async move { Event::Fetched(Box::new(round.run().await)) });
        }
    }

    async fn handle(&mut self, event: Event) {
        let slots = match event {
            Event::Metadata(names, result) => return self.follow_metadata(&names, result).await,
            Event::Prepared(slot) => {
                self.preparations -= 1;
                vec![*slot]
            }
            Event::Fetched(round) => {
                self.busy_brokers.remove(&round.broker);
                self.muted_brokers
                    .insert(round.broker, (Instant::now(), round.muted));
                self.connections
                    .extend(round.connection.map(|open| (round.broker, open)));
                round.slots
            }
            Event::GapsDecided(slots) => {
                self.is_deciding = false;
                slots
            }
        };
        let mut all = self.links.progress.lock();
        let progress = all.entry(self.link.name.clone()).or_default();
        for slot in slots {
            let id = slot.partition.id();
            progress.insert(id, slot.progress.clone());
            let copies = slot
                .partition
                .mirror()
                .is_some_and(|mirror| mirror.copies_partition(id.partition));
            if copies
                && slot.partition.is_leader()
                && slot.partition.leader_epoch() == slot.leader_epoch
            {
                self.slots.insert(id, Some(slot));
            } else {
                self.slots.remove(&id);
            }
        }
    }

    /// `names` are sorted.
    async fn follow_metadata(
        &mut self,
        names: &[String],
        result: Result<(Arc<Source>, SourceMetadata), String>,
    ) {
        self.metadata_at = Some(Instant::now());
        self.source = result.as_ref().ok().map(|(source, _)| source.clone());
        if let Ok((source, metadata)) = &result {
            self.throttle.set_rate(source.bytes_per_second);
            let share = IN_FLIGHT_BYTES
                .checked_div(metadata.broker_count)
                .unwrap_or(0);
            let second = usize::try_from(source.bytes_per_second).unwrap_or(usize::MAX);
            self.response_bytes = share.min(second).clamp(1, MAX_RESPONSE_BYTES);
        }
        let mut replaced = BTreeMap::new();
        for slot in self.slots.values_mut().flatten() {
            let name = slot.partition.topic_partition.clone();
            let is_asked = || {
                names
                    .binary_search_by(|asked| asked.as_str().cmp(&name.topic))
                    .is_ok()
            };
            if result.is_ok() && (slot.source.is_some() || !is_asked()) {
                continue;
            }
            let found = result
                .as_ref()
                .map_err(Clone::clone)
                .and_then(|(_, metadata)| {
                    let topic = metadata.topic(&name.topic)?;
                    if let Some(reason) = slot
                        .partition
                        .mirror()
                        .and_then(|mirror| topic.replaces(&mirror))
                    {
                        replaced.insert(
                            slot.partition.topic_id,
                            (name.topic.clone(), reason.clone()),
                        );
                        return Err(reason);
                    }
                    metadata
                        .leader(&name)
                        .ok_or_else(|| "the source's partition has no leader".to_owned())
                });
            match found {
                Ok(leader) => slot.source = Some(leader),
                Err(problem) => slot.lose_leader(problem, RETRY),
            }
        }
        for (id, (topic, reason)) in replaced {
            self.links.fail(id, &topic, reason).await;
        }
    }
}
