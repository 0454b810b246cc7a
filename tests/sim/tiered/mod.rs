//! One tiered partition on three brokers. Production code makes every decision: the partition's state machine, the takeover, the
//! garbage collector and the controller. Disks, replication, the bucket and the network are simulated: any action may fail,
//! take effect after it has failed, or be cut off by a crash.

mod bucket;
mod clones;
pub mod cluster;
mod disk;
mod effects;
mod operations;
mod oracle;
mod points;
mod replication;
mod salvage;

use cluster::{Cluster, Counts};

const STEPS: usize = 500;
const STEPS_BETWEEN_CHECKS: usize = 10;

/// A defect that the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A new leader does not compare its log with the remote segments.
    SkipTakeover,
    /// Disabling releases one segment after the other, and a new leader infers its log start from those that remain.
    InferLogStart,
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
    pub has_restore_points: bool,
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
            has_restore_points: false,
        }
    }
}

/// A record as the oracle tells it from all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub id: u64,
    pub epoch: i32,
    /// The record before it in the log that it was first appended to; 0 for none.
    pub previous: u64,
    /// The first offset of the transaction that is open after this record. The next record without one is the marker.
    pub open_since: Option<i64>,
    pub key: u8,
    /// Compaction has removed the record from this copy of the log.
    pub is_removed: bool,
}

pub fn run(seed: u64, scenario: Scenario) -> Result<Counts, String> {
    let mut cluster = Cluster::new(seed, scenario);
    for step in 1..=STEPS {
        cluster.step();
        if scenario.has_restore_points {
            cluster.step_points();
        }
        if step % STEPS_BETWEEN_CHECKS == 0 {
            let checked = cluster.check();
            checked.map_err(|error| format!("step {step}: {error}"))?;
        }
    }
    let finished = cluster.finish();
    finished.map_err(|error| format!("at the end: {error}"))?;
    Ok(cluster.counts)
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
            all.add(counts.map_err(|error| format!("seed {seed}, {scenario:?}, {error}"))?);
        }
        Ok::<_, String>(all)
    };
    std::thread::scope(|scope| {
        let shares: Vec<_> = (0..threads)
            .map(|first| scope.spawn(move || share(first)))
            .collect();
        let mut all = Counts::default();
        for share in shares {
            all.add(share.join().unwrap()?);
        }
        Ok(all)
    })
}
