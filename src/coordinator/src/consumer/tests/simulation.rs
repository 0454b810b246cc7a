//! Random histories of one group: clients of both protocols restart and resubscribe, responses are
//! lost, appends fail with or without reaching the log, and the coordinator fails over to a compacted log.
//!
//! No partition ever has two owners. Once the faults end, every subscribed partition gets one, and the
//! log replays to the coordinator's state. `STRANDLINE_SIM_SEEDS` sets the number of histories, and
//! `STRANDLINE_SIM_FIRST_SEED` the first seed.

use std::collections::VecDeque;

use super::clients::{Client, PATTERN};
use super::*;
use crate::tests::replay::random::Random;

struct World {
    h: Harness,
    random: Random,
    clients: Vec<Client>,
    appends: VecDeque<PendingAppend>,
    token: Token,
    has_faults: bool,
    conversions: usize,
    /// A failed history runs again with this set.
    prints: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut h = Harness::new(&[("t", 4), ("u", 3), ("v", 1)]);
        h.change(|cluster| {
            cluster.config.assignment_interval_ms = random.pick(&[0, 1000]).unwrap();
            cluster.config.assignors.rotate_left(random.below(2));
            cluster.config.migration.downgrades = !random.one_in(5);
        });
        let clients = (0..2 + random.below(4))
            .map(|slot| Client::new(slot, &mut random))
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

    fn is_faulty(&mut self, one_in: usize) -> bool {
        self.has_faults && self.random.one_in(one_in)
    }

    fn take(&mut self, outcome: Outcome) {
        for append in &outcome.appends {
            self.print(format_args!("append {:?}", append.records));
            for record in &append.of_consumers {
                self.print(format_args!("append {record:?}"));
            }
        }
        self.appends.extend(outcome.appends);
        for (token, reply) in self.h.responses(outcome.replies) {
            if let Response::ConsumerHeartbeat(Ok(HeartbeatResponse {
                resolve: Some(_), ..
            })) = &reply
            {
                let topics = ["t", "u"].map(str::to_owned).into();
                let resolved = ResolvedPattern {
                    topics,
                    version: self.h.cluster.version,
                    timestamp_ms: 0,
                };
                let outcome = self
                    .h
                    .coordinator
                    .pattern_resolved("g", PATTERN.into(), resolved);
                self.take(outcome);
            }
            let is_lost = self.is_faulty(15);
            self.print(format_args!("response {token}, lost: {is_lost}: {reply:?}"));
            match self
                .clients
                .iter_mut()
                .find(|c| c.waits.is_some_and(|(own, _)| own == token))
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
        if self.clients[slot].waits.is_none() {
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
        self.clients.iter_mut().for_each(Client::lose_response);
    }

    fn restart(&mut self, slot: usize) {
        let before =
            std::mem::replace(&mut self.clients[slot], Client::new(slot, &mut self.random));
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
        // A classic consumer sees new metadata and joins again. The simulation spares it the offsets of a deleted topic.
        for client in self.clients.iter_mut().filter(|client| client.is_classic) {
            client
                .owned
                .retain(|p| self.h.cluster.topic_name(p.topic_id).is_some());
            client.resubscribe(&mut self.random);
        }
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
            usize::from(was_consumer_group != self.h.coordinator.is_consumer_group("g"));
    }

    /// The partitions that have an owner, or the first with two.
    fn owned(&self) -> Result<Partitions, String> {
        let mut all = Partitions::new();
        let mut each = self.clients.iter().flat_map(|client| &client.owned);
        match each.find(|partition| !all.insert(**partition)) {
            Some(partition) => Err(format!("{partition} has two owners: {:?}", self.clients)),
            None => Ok(all),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        for _ in 0..400 {
            self.step();
            self.owned()?;
        }
        self.has_faults = false;
        for _ in 0..60 {
            for slot in 0..self.clients.len() {
                self.send(slot);
                while !self.appends.is_empty() {
                    self.end_append();
                }
                self.owned()?;
            }
            self.wait(3000);
        }
        self.check_end()
    }

    fn check_end(&mut self) -> Result<(), String> {
        let names = self.clients.iter().flat_map(|client| {
            client
                .topics
                .iter()
                .chain(["t", "u"].iter().filter(|_| client.uses_pattern))
        });
        let expected =
            names
                .map(|name| self.h.cluster.topics[*name])
                .flat_map(|(topic_id, count)| {
                    (0..count).map(move |partition| TopicIdPartition {
                        topic_id,
                        partition,
                    })
                });
        if self.owned()? != expected.collect() {
            return Err(format!("the assignment is incomplete: {:?}", self.clients));
        }
        self.compact();
        let state = |c: &GroupCoordinator| {
            c.consumer_groups
                .get("g")
                .map(|g| (g.durable.clone(), g.index.clone()))
        };
        let replayed = loaded(&self.h.log, &self.h.cluster, self.h.now);
        if state(&replayed) != state(&self.h.coordinator) {
            return Err(format!("the log replays to {:?}", state(&replayed)));
        }
        Ok(())
    }
}

#[test]
fn no_partition_has_two_owners_and_each_gets_one() {
    let seeds = std::env::var("STRANDLINE_SIM_SEEDS").map_or(2000, |n| n.parse().unwrap());
    let mut conversions = 0;
    let first = std::env::var("STRANDLINE_SIM_FIRST_SEED").map_or(0, |n| n.parse().unwrap());
    for seed in first..first + seeds {
        let mut world = World::new(seed);
        if let Err(error) = world.run() {
            let _ = World {
                prints: true,
                ..World::new(seed)
            }
            .run();
            panic!("seed {seed}: {error}");
        }
        conversions += world.conversions as u64;
    }
    assert!(conversions > seeds, "{conversions} conversions");
}
