//! Random histories of one group: members restart and resubscribe, responses are lost, appends fail
//! with or without reaching the log, and the coordinator fails over to a compacted log.
//!
//! `STRANDLINE_SIM_SEEDS` sets the number of histories, and `STRANDLINE_SIM_FIRST_SEED` the first seed.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::ops::Range;

use strandline_wire::ErrorCode;

use super::*;
pub use crate::tests::replay::random::Random;

/// The client of one protocol, with the protocol's invariants.
pub trait Member: Debug + Sized {
    fn start(slot: usize, random: &mut Random) -> Self;
    /// The request that has no response yet.
    fn waits_for(&self) -> Option<Token>;
    /// Sends the next request. A slow member has not revoked yet.
    fn send(
        &mut self,
        c: &mut GroupCoordinator,
        cluster: &Cluster,
        token: Token,
        is_slow: bool,
        now: Now,
    ) -> Outcome;
    fn receive(&mut self, response: Response, cluster: &Cluster, now: Now);
    fn lose_response(&mut self);
    /// Stops consuming if nothing was confirmed for a session timeout.
    fn check_lease(&mut self, now: Now);
    fn resubscribe(&mut self, random: &mut Random);
    fn leave(
        &self,
        c: &mut GroupCoordinator,
        token: Token,
        random: &mut Random,
        now: Now,
    ) -> Outcome;

    /// Does the work that a response leaves to the broker.
    fn follow_up(world: &mut World<Self>, response: &Response);
    fn topics_changed(_: &mut World<Self>, _topic: &str) {}
    /// Holds after every step.
    fn check(world: &World<Self>) -> Result<(), String>;
    /// Holds some time after the last fault.
    fn check_end(world: &World<Self>) -> Result<(), String>;
}

pub struct World<C> {
    pub h: Harness,
    pub random: Random,
    pub clients: Vec<C>,
    appends: VecDeque<PendingAppend>,
    token: Token,
    has_faults: bool,
    /// Changes of the group's type.
    conversions: u64,
    /// A failed history runs again with this set.
    prints: bool,
}

impl<C: Member> World<C> {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut h = Harness::new(&[("t", 4), ("u", 3), ("v", 1)]);
        h.change(|cluster| {
            let interval_ms = random.pick(&[0, 1000]).unwrap();
            cluster.config.assignment_interval_ms = interval_ms;
            cluster.share.assignment_interval_ms = interval_ms;
            cluster.streams.assignment_interval_ms = interval_ms;
            cluster.streams.initial_rebalance_delay_ms = 3 * interval_ms;
            cluster.streams.standby_replicas = random.below(3) as i32;
            cluster.config.assignors.rotate_left(random.below(2));
            cluster.config.migration.downgrades = !random.one_in(5);
        });
        let clients = (0..2 + random.below(4))
            .map(|slot| C::start(slot, &mut random))
            .collect();
        Self {
            h,
            random,
            clients,
            appends: VecDeque::new(),
            token: 0,
            has_faults: true,
            conversions: 0,
            prints: false,
        }
    }

    fn print(&self, event: std::fmt::Arguments) {
        if self.prints {
            println!("{} {event}", self.h.now.monotonic.get());
        }
    }

    pub fn is_faulty(&mut self, one_in: usize) -> bool {
        self.has_faults && self.random.one_in(one_in)
    }

    pub fn take(&mut self, outcome: Outcome) {
        for append in &outcome.appends {
            self.print(format_args!("append {:?}", append.records));
            for record in &append.modern {
                self.print(format_args!("append {record:?}"));
            }
        }
        self.appends.extend(outcome.appends);
        for (token, reply) in self.h.responses(outcome.replies) {
            C::follow_up(self, &reply);
            let is_lost = self.is_faulty(15);
            self.print(format_args!("response {token}, lost: {is_lost}: {reply:?}"));
            match self
                .clients
                .iter_mut()
                .find(|c| c.waits_for() == Some(token))
            {
                Some(client) if is_lost => client.lose_response(),
                Some(client) => client.receive(reply, &self.h.cluster, self.h.now),
                None => {}
            }
        }
    }

    fn send(&mut self, slot: usize) {
        let is_slow = self.is_faulty(3);
        self.token += 1;
        if self.clients[slot].waits_for().is_none() {
            self.print(format_args!(
                "request {}: {:?}",
                self.token, self.clients[slot]
            ));
            let Harness {
                coordinator,
                cluster,
                now,
                ..
            } = &mut self.h;
            let outcome = self.clients[slot].send(coordinator, cluster, self.token, is_slow, *now);
            self.take(outcome);
        }
    }

    fn end_append(&mut self) {
        let Some(append) = self.appends.pop_front() else {
            return;
        };
        let fails = self.is_faulty(25);
        self.print(format_args!("an append ends, fails: {fails}"));
        // Only a backlog is retried; a classic group assumes that a failed append is not in the log.
        let is_retried = matches!(append.effect, crate::outcome::Effect::Backlog { .. });
        if !fails || is_retried && self.random.one_in(2) {
            self.h.log.extend(append.log_records());
        }
        let outcome = if fails {
            self.h
                .coordinator
                .failed(append, ErrorCode::CoordinatorNotAvailable, self.h.now)
        } else {
            self.h.coordinator.committed(append, self.h.now)
        };
        self.take(outcome);
    }

    fn wait(&mut self, ms: usize) {
        self.h.now = at(self.h.now.monotonic.get() + ms as i64);
        self.clients
            .iter_mut()
            .for_each(|client| client.check_lease(self.h.now));
        if self
            .h
            .coordinator
            .next_deadline()
            .is_some_and(|at| at <= self.h.now.monotonic)
        {
            let outcome = self.h.coordinator.tick(self.h.now);
            self.take(outcome);
        }
    }

    /// Removes some of the records that later ones replace.
    fn compact(&mut self) {
        let mut seen = std::collections::BTreeSet::new();
        let log = std::mem::take(&mut self.h.log).into_iter().rev();
        self.h.log = log
            .filter(|(key, _)| seen.insert(key.clone()) || self.random.one_in(3))
            .collect();
        self.h.log.reverse();
    }

    fn fail_over(&mut self) {
        let survivors = self.random.below(self.appends.len() + 1);
        self.print(format_args!("failover; {survivors} appends survive"));
        let appends = std::mem::take(&mut self.appends).into_iter();
        self.h.log.extend(
            appends
                .take(survivors)
                .flat_map(|append| append.log_records().collect::<Log>()),
        );
        self.compact();
        self.h.fail_over();
        self.clients.iter_mut().for_each(C::lose_response);
    }

    fn restart(&mut self, slot: usize) {
        let before = std::mem::replace(&mut self.clients[slot], C::start(slot, &mut self.random));
        self.token += 1;
        self.print(format_args!("restart of {before:?}"));
        if !self.random.one_in(4) {
            let outcome = before.leave(
                &mut self.h.coordinator,
                self.token,
                &mut self.random,
                self.h.now,
            );
            self.take(outcome);
        }
    }

    fn change_topic(&mut self) {
        let name = self.random.pick(&["t", "u", "v"]).unwrap();
        let is_recreated = self.random.one_in(3);
        self.h.change(|cluster| {
            let (id, count) = cluster.topics.get_mut(name).unwrap();
            *count += 1;
            if is_recreated {
                *id = topic(100 + cluster.version as u128);
            }
        });
        C::topics_changed(self, name);
    }

    fn step(&mut self) {
        let slot = self.random.below(self.clients.len());
        let was_consumer_group = self.h.coordinator.is_consumer_group("g");
        match self.random.below(200) {
            0..100 => self.send(slot),
            100..165 => self.end_append(),
            165..188 => {
                let ms = self.random.below(3000);
                self.wait(ms);
            }
            188 => self.wait(30_000),
            189..193 => self.restart(slot),
            193..195 => self.clients[slot].resubscribe(&mut self.random),
            195 => self.change_topic(),
            196 => {
                let outcome = self.h.coordinator.expire_offsets(self.h.now.wall_ms);
                self.take(outcome);
            }
            197 => self.clients[slot].lose_response(),
            _ => self.fail_over(),
        }
        self.conversions +=
            u64::from(was_consumer_group != self.h.coordinator.is_consumer_group("g"));
    }

    fn run(&mut self) -> Result<(), String> {
        for _ in 0..400 {
            self.step();
            C::check(self)?;
        }
        self.has_faults = false;
        for _ in 0..60 {
            for slot in 0..self.clients.len() {
                self.send(slot);
                while !self.appends.is_empty() {
                    self.end_append();
                }
                C::check(self)?;
            }
            self.wait(3000);
        }
        C::check_end(self)?;
        self.compact();
        let state = |c: &GroupCoordinator| {
            (
                c.modern
                    .consumer
                    .get("g")
                    .map(crate::consumer::tests::state),
                c.modern.share.get("g").map(|g| g.durable.clone()),
                c.modern.streams.get("g").map(|g| g.durable.clone()),
            )
        };
        let replayed = loaded(&self.h.log, &self.h.cluster, self.h.now);
        if state(&replayed) != state(&self.h.coordinator) {
            return Err(format!("the log replays to {:?}", state(&replayed)));
        }
        Ok(())
    }

    /// Every partition of these topics.
    pub fn partitions<'a>(&self, topics: impl Iterator<Item = &'a str>) -> Partitions {
        let topics = topics.map(|name| self.h.cluster.topics[name]);
        let each = topics.flat_map(|(topic_id, count)| {
            (0..count).map(move |partition| TopicIdPartition {
                topic_id,
                partition,
            })
        });
        each.collect()
    }
}

pub fn seeds() -> Range<u64> {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let first = number("STRANDLINE_SIM_FIRST_SEED", 0);
    first..first + number("STRANDLINE_SIM_SEEDS", 2000)
}

/// Runs all seeds. Returns how often the group has changed its type.
pub fn simulate<C: Member>() -> u64 {
    seeds().map(run_seed::<C>).sum()
}

pub fn run_seed<C: Member>(seed: u64) -> u64 {
    let mut world = World::<C>::new(seed);
    if let Err(error) = world.run() {
        let _ = World {
            prints: true,
            ..World::<C>::new(seed)
        }
        .run();
        panic!("seed {seed}: {error}: {:?}", world.clients);
    }
    world.conversions
}
