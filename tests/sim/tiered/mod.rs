//! Tiered partitions on three brokers. Production code makes every decision: the state machine and
//! the takeover of each partition, replication, bundles, merges, remote compaction, restore points,
//! clones, the garbage collector and the controller. Disks, the bucket and the network are
//! simulated: any action may fail, take effect after it has failed, or be cut off by a crash.

mod bootstrap;
mod bucket;
mod clones;
mod cluster;
mod collector;
mod disk;
mod effects;
mod formats;
mod operations;
mod oracle;
mod points;
mod replication;
mod rewrites;
mod salvage;
mod tables;

use std::collections::BTreeMap;

use cluster::Cluster;

const STEPS: usize = 500;
const STEPS_BETWEEN_CHECKS: usize = 10;

/// How often the seeds have reached each situation.
pub type Counts = BTreeMap<&'static str, u64>;

/// A defect that the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A new leader does not compare its log with the remote segments.
    SkipTakeover,
    /// Disabling releases one segment after the other, and a new leader infers its log start from those that remain.
    InferLogStart,
    /// A new replica starts after the uploaded segments, and does not tell the controller.
    SkipWithoutEviction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Three,
    /// Level 2 until it is finalised, which may happen at any step.
    Upgrading,
    /// Level 2 with a controller that disables tiering without releasing anything.
    OldController,
}

#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Every append is flushed, and every election is clean: no acknowledged record may be lost.
    pub is_clean: bool,
    pub is_compacted: bool,
    pub level: Level,
    pub defect: Option<Defect>,
    /// Three partitions, with bundles, rewrites, restore points and clones. Otherwise one.
    pub is_mixed: bool,
    pub has_outages: bool,
    /// In an outage, requests wait for its end or for their deadline. Otherwise they fail at once.
    pub store_hangs: bool,
    pub loses_pages: bool,
    /// Level 4, at which new replicas start after the uploaded segments. Needs [`Level::Three`].
    pub skips_uploaded: bool,
    /// Level 5, at which topics change `strandline.remote.format`. Needs `is_mixed`.
    pub switches_formats: bool,
}

impl Scenario {
    pub fn of(seed: u64, is_clean: bool) -> Self {
        Self {
            is_clean,
            is_compacted: seed.is_multiple_of(5),
            level: match seed % 7 {
                0 => Level::Upgrading,
                1 => Level::OldController,
                _ => Level::Three,
            },
            defect: None,
            is_mixed: false,
            has_outages: false,
            store_hangs: false,
            loses_pages: false,
            skips_uploaded: false,
            switches_formats: false,
        }
    }

    pub fn mixed(seed: u64, is_clean: bool) -> Self {
        Self {
            level: Level::Three,
            is_mixed: true,
            ..Self::of(seed, is_clean)
        }
    }

    fn partitions(self) -> usize {
        if self.is_mixed { 3 } else { 1 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Value,
    Tombstone,
    InTransaction,
    Marker,
}

/// A record as the oracle tells it from all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub id: u64,
    pub epoch: i32,
    /// The record before it in the log that it was first appended to; 0 for none.
    pub previous: u64,
    /// The first offset of the transaction that is open after this record.
    pub open_since: Option<i64>,
    pub kind: Kind,
    pub key: u8,
    /// Compaction has removed the record from this copy of the log.
    pub is_removed: bool,
}

pub fn run(seed: u64, scenario: Scenario) -> Result<Counts, String> {
    let mut cluster = Cluster::new(seed, scenario);
    let is_long = scenario.is_mixed || scenario.loses_pages;
    for step in 1..=STEPS * if is_long { 4 } else { 1 } {
        // Under constant faults, few logs grow long enough for a manifest page.
        if is_long && step % 300 == 0 {
            cluster.store_is_down = false;
            cluster.heal()?;
        }
        if scenario.has_outages && step % 80 == 0 {
            cluster.store_is_down = step % 160 == 0;
        }
        cluster.step();
        if step % (STEPS_BETWEEN_CHECKS * scenario.partitions()) == 0 {
            let checked = cluster.check();
            checked.map_err(|error| format!("step {step}: {error}"))?;
        }
    }
    let finished = cluster.finish();
    finished.map_err(|error| format!("at the end: {error}"))?;
    Ok(cluster.counts)
}

/// Runs one in `share` of the seeds. Each situation must occur more than once in so many of them.
pub fn expect(share: u64, scenario: impl Fn(u64) -> Scenario + Sync, situations: &[(&str, u64)]) {
    let seeds = crate::seeds() / share;
    let all = run_seeds(seeds, scenario).unwrap_or_else(|error| panic!("{error}"));
    println!("{seeds} seeds: {all:?}");
    for (name, rarity) in situations {
        assert!(all.get(name) > Some(&(seeds / rarity)), "{name}: {all:?}");
    }
}

fn add(all: &mut Counts, more: Counts) {
    for (name, count) in more {
        *all.entry(name).or_default() += count;
    }
}

/// Runs the seeds from `STRANDLINE_SIM_FIRST_SEED` on, on all processors; the error is the first violation that a thread found.
pub fn run_seeds(seeds: u64, scenario: impl Fn(u64) -> Scenario + Sync) -> Result<Counts, String> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let from = std::env::var("STRANDLINE_SIM_FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let share = |first: usize| {
        let mut all = Counts::default();
        for seed in (from + first as u64..from + seeds).step_by(threads) {
            let scenario = scenario(seed);
            let counts = crate::catch(seed, || run(seed, scenario))?;
            add(
                &mut all,
                counts.map_err(|error| format!("seed {seed}, {scenario:?}, {error}"))?,
            );
        }
        Ok::<_, String>(all)
    };
    std::thread::scope(|scope| {
        let shares: Vec<_> = (0..threads)
            .map(|first| scope.spawn(move || share(first)))
            .collect();
        let mut all = Counts::default();
        for share in shares {
            add(&mut all, share.join().unwrap()?);
        }
        Ok(all)
    })
}
