//! Real processes, real faults, and a checker: `tests/run chaos` builds and starts this. Needs root, `ip`, `iptables`
//! and `gcc`. `history` runs one history; `measures` and `clock_steps` run the measurements.

mod addresses;
mod appending;
mod checker;
mod clock_steps;
mod cluster;
mod compacted;
mod copies;
mod delay_proxy;
mod deletions;
mod direct;
mod disks;
mod dying;
mod groups;
mod history;
mod lists;
mod measures;
mod moves;
mod nemesis;
mod network;
mod panics;
mod purged;
mod reborn;
mod relay;
mod replicas;
mod restored;
mod secured;
mod shims;
mod silence;
mod slow;
mod streams;
mod transactional;
mod transactional_client;
mod upgraded_tiers;
mod upgrades;
mod workload;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use crate::cluster::Shape;
use crate::history::Summary;
use crate::nemesis::Nemesis;

/// Of every partition.
const REPLICAS: i32 = 3;
/// After all faults are gone.
const RECOVERY: Duration = Duration::from_secs(60);

#[derive(Parser)]
struct Options {
    /// The broker that is tested.
    #[arg(long)]
    binary: PathBuf,
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[arg(long, default_value_t = 4)]
    histories: u64,
    /// How long each history applies faults.
    #[arg(long, default_value_t = 120)]
    seconds: u64,
    #[arg(long, default_value_t = 3)]
    brokers: i32,
    /// Processes that are controllers only; with none, every broker is one.
    #[arg(long, default_value_t = 0)]
    controllers: i32,
    /// Only these faults, by name (kill-leader, pause, …). move-addresses applies only if it is named.
    #[arg(long, value_delimiter = ',')]
    faults: Vec<String>,
    /// Instead of histories: kill the leader this many times and measure how long its partition is silent.
    #[arg(long)]
    failovers: Option<usize>,
    /// Stop at the first history that fails.
    #[arg(long)]
    until_failure: bool,
    /// `segment.bytes` of the topic. Small ones go to the cold tier sooner.
    #[arg(long, default_value_t = 1 << 20)]
    segment_bytes: u32,
    /// The topic is not flushed before records are acknowledged, as Kafka's are: a process may die, no machine does.
    #[arg(long)]
    unflushed: bool,
    /// Several runs at once need numbers of their own.
    #[arg(long, default_value_t = 0)]
    lane: u8,
    /// Instead of histories: kill the active controller this many times; how long until there is another, and what
    /// partitions that it does not lead notice of it.
    #[arg(long)]
    controller_kills: Option<usize>,
    /// Instead of histories: stop and start the leader this many times; how long its partition is silent.
    #[arg(long)]
    restarts: Option<usize>,
    /// Instead of histories: set the wall clock of one node and set it back this many times; what stands still meanwhile.
    #[arg(long)]
    clock_steps: Option<usize>,
    /// Instead of histories: deletes this many topics, kills the broker that deletes their objects half-way, and
    /// measures when the bucket is empty of them.
    #[arg(long)]
    deletions: Option<usize>,
    /// Instead of histories: do something to the disk of a leader this many times; how long its partition is silent.
    #[arg(long)]
    directories: Option<usize>,
    /// Instead of histories: pause or isolate the leader this many times; how long its partition is silent.
    #[arg(long)]
    silence: Option<usize>,
    /// Instead of histories: for so many seconds on busy processors, pause controllers and stall disks; nobody is fenced.
    #[arg(long)]
    false_alarms: Option<u64>,
    /// Instead of histories: on slow disks and networks, form a cluster and kill the active controller this many times.
    #[arg(long)]
    slow: Option<usize>,
    /// Instead of faults: roll each history's cluster from this release to `--binary` and back, and at last up for good.
    #[arg(long)]
    before: Option<PathBuf>,
    /// Histories with TLS, logins and access control everywhere, while certificates and passwords are replaced.
    #[arg(long)]
    secured: bool,
    /// Histories in three racks, while the relay is switched on and off and its objects are deleted.
    #[arg(long, conflicts_with_all = ["secured", "before"])]
    relay: bool,
    /// Where data and logs of failed histories stay.
    #[arg(long, default_value = "target/chaos")]
    keep: PathBuf,
}

impl Options {
    fn shape(&self) -> Shape {
        Shape {
            brokers: self.brokers,
            controllers: self.controllers,
            relays: self.relay,
        }
    }

    fn moves_addresses(&self) -> bool {
        let mut named = self.faults.iter().map(|name| Nemesis::named(name));
        named.any(|fault| fault == Some(Nemesis::MoveAddresses))
    }

    /// Where a history's data and logs are: of each lane elsewhere, as lanes run side by side.
    fn directory(&self, name: &str) -> PathBuf {
        self.keep.join(format!("lane{}", self.lane)).join(name)
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::parse();
    if options.brokers < REPLICAS || options.controllers < 0 {
        eprintln!("a partition has {REPLICAS} replicas: there must be as many brokers");
        return ExitCode::FAILURE;
    }
    if options.secured && options.moves_addresses() {
        eprintln!("move-addresses has no secured layout");
        return ExitCode::FAILURE;
    }
    if options.secured
        && let Err(error) = secured::prepare(&options.directory("secured"))
    {
        eprintln!("--secured: {error}");
        return ExitCode::FAILURE;
    }
    if options.relay {
        // The clients and the other brokers would starve the relay, which then falls back.
        strandline_tests::level_priorities();
    }
    let named: Option<Vec<Nemesis>> = options.faults.iter().map(|f| Nemesis::named(f)).collect();
    let faults = match named {
        None => {
            eprintln!("known faults: {:?}", Nemesis::ALL);
            return ExitCode::FAILURE;
        }
        Some(named) if named.is_empty() => Nemesis::ALL.to_vec(),
        Some(named) => named,
    };
    let measured = if let Some(count) = options.failovers {
        Some(measures::failovers(&options, count).await)
    } else if let Some(count) = options.controller_kills {
        Some(measures::controller_kills(&options, count).await)
    } else if let Some(count) = options.restarts {
        Some(measures::restarts(&options, count).await)
    } else if let Some(count) = options.clock_steps {
        Some(clock_steps::run(&options, count).await)
    } else if let Some(count) = options.directories {
        Some(dying::run(&options, &faults, count).await)
    } else if let Some(count) = options.silence {
        Some(silence::run(&options, count).await)
    } else if let Some(seconds) = options.false_alarms {
        Some(silence::false_alarms(&options, seconds).await)
    } else if let Some(kills) = options.slow {
        Some(slow::run(&options, kills).await)
    } else if let Some(before) = &options.before {
        Some(upgrades::run(&options, before).await)
    } else if let Some(count) = options.deletions {
        Some(deletions::run(&options, count).await)
    } else {
        None
    };
    match measured {
        Some(Ok(())) => return ExitCode::SUCCESS,
        Some(Err(error)) => {
            println!("FAILED: {error}");
            return ExitCode::FAILURE;
        }
        None => {}
    }
    let mut total = Summary::default();
    let (mut passed, mut failed) = (0, 0);
    for number in 0..options.histories {
        println!("history {number}, seed {}", options.seed);
        match history::run(&options, &faults, number).await {
            Ok(summary) => {
                println!(
                    "  {} of {} records acknowledged, longest gap of a partition {:.1} s, from {:.1} s on, in sync again after {:.1} s",
                    summary.acknowledged,
                    summary.sent,
                    summary.longest_gap.0.as_secs_f64(),
                    summary.longest_gap.1.as_secs_f64(),
                    summary.recovery.as_secs_f64()
                );
                println!(
                    "  a topic was made again {} times, {} of its lives were read to the end; {} deletions of records",
                    summary.lives.0, summary.lives.1, summary.purges
                );
                let transactions = summary.transactions;
                println!(
                    "  {} transactions committed, {} aborted, {} commits without an answer; {} of {} updates are left of a compacted topic",
                    transactions.committed,
                    transactions.aborted,
                    transactions.unknown,
                    summary.updates.0,
                    summary.updates.1
                );
                let (lists, values) = summary.lists;
                println!(
                    "  lists: {} transactions committed, {} aborted, {} commits without an answer; {values} values read in them",
                    lists.committed, lists.aborted, lists.unknown
                );
                println!(
                    "  groups: {} records read by a consumer group, {} by a share group, {} by a streams group",
                    summary.groups[0], summary.groups[1], summary.groups[2]
                );
                if options.secured {
                    let (authorities, users) = summary.replaced;
                    println!(
                        "  the authority was replaced {authorities} times, the producers' user {users} times"
                    );
                }
                passed += 1;
                total.acknowledged += summary.acknowledged;
                total.longest_gap = total.longest_gap.max(summary.longest_gap);
                let name = format!("history{number}");
                let _ = std::fs::remove_dir_all(options.directory(&name));
            }
            Err(error) => {
                failed += 1;
                println!("  FAILED: {error}");
                if options.until_failure {
                    break;
                }
            }
        }
    }
    println!("{} records acknowledged", total.acknowledged);
    println!("chaos: {passed} passed, {failed} failed");
    if failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

async fn wait_until(what: &str, mut holds: impl FnMut() -> bool) -> Result<(), String> {
    strandline_tests::within(RECOVERY, what, async || holds().then_some(())).await
}
