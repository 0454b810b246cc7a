//! Invariant 13: a transaction is visible in all its partitions or in none, as its client was told, and every transaction ends
//! (KIP-98, KIP-890). Producers of the old and of the new protocol write to three partitions. Processes die, leaders lose
//! records that are not committed, coordinators die between a decision and its markers; the network loses, delays and repeats
//! requests, answers and markers. A consumer reads up to the last stable offset all the time. In some runs, a sink with ever new
//! transactional ids fills the coordinator's memory, so that ids expire early.

mod client;
mod home;
mod markers;
mod partition;
mod replication;
mod requests;
mod restore;
mod world;

use std::collections::BTreeMap;

use crate::{catch, seeds};
use world::World;

const STEPS: usize = 600;
const EVENTS: [&str; 10] = [
    "commits",
    "aborts",
    "abandoned",
    "fenced",
    "processes",
    "failovers",
    "cuts",
    "elections",
    "early expiries",
    "early expiries of a client",
];

#[test]
fn transactions_are_whole() {
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in 0..seeds() {
        let world = catch(seed, || {
            let mut world = World::new(seed);
            for _ in 0..STEPS {
                world.step();
            }
            world.settle();
            world.check();
            world
        });
        let world = world.unwrap_or_else(|error| panic!("{error}"));
        for (event, times) in world.seen {
            *seen.entry(event).or_default() += times;
        }
        *seen.entry("completed").or_default() += world.home.completed as u64;
        let expired = &world.home.expired;
        *seen.entry("early expiries").or_default() += expired.len() as u64;
        let of_client = expired.iter().filter(|id| *id == world::ID_LIKE_THE_SINK);
        *seen.entry("early expiries of a client").or_default() += of_client.count() as u64;
    }
    println!("{} seeds: {seen:?}", seeds());
    for event in EVENTS {
        let times = seen.get(event).copied().unwrap_or(0);
        assert!(times > seeds() / 50, "{event}: {times}");
    }
}

/// The cluster takes restore points, is lost, and continues from the last complete one with the same clients.
#[test]
fn transactions_are_whole_after_a_restore() {
    let mut restored = 0;
    for seed in 0..seeds() {
        let run = catch(seed, || {
            let (mut world, mut points) = (World::new(seed), restore::RestorePoints::new(seed));
            for _ in 0..STEPS {
                world.step();
                points.step(&mut world);
            }
            restored += u64::from(points.restore(&mut world));
            (0..STEPS / 3).for_each(|_| world.step());
            world.settle();
            world.check();
        });
        run.unwrap_or_else(|error| panic!("{error}"));
    }
    println!("{} seeds: {restored} restores", seeds());
    assert!(restored > seeds() / 2);
}
