//! The benchmark of "no client can stall another". `docs/FIGURES.md` describes its method.
//!
//! | module | job |
//! |---|---|
//! | `neighbours` | a bystander beside each offender and its control, and memory under all offenders |
//! | `crowd` | many connections and consumers |
//! | `overhead` | CPU time and latency without an offender, beside another binary |
//! | `bystander`, `offenders`, `clients` | the loads |
//! | `broker`, `connection` | the process, and a connection to it |
//!
//! The program is a debug build, so large frames are built once, and no loop here visits their bytes.

mod broker;
mod bystander;
mod clients;
mod connection;
mod crowd;
mod neighbours;
mod offenders;
mod overhead;
mod scram;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ValueEnum, value_parser};

use crate::{Failure, Options};
use offenders::Offender;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The bystander's latency beside each offender.
    Offenders,
    /// Many connections and consumers.
    Crowd,
    /// The resident memory under all offenders at once.
    Memory,
    /// CPU time and latency without an offender, beside --baseline.
    Overhead,
}

#[derive(clap::Args)]
#[command(next_help_heading = "The bystander benchmark")]
pub struct Targets {
    /// Runs this benchmark instead of the load above.
    #[arg(long)]
    pub bystander: bool,
    /// The default is all.
    #[arg(long, value_delimiter = ',')]
    parts: Vec<Part>,
    /// For the parts `offenders` and `memory`. The default is all.
    #[arg(long, value_delimiter = ',')]
    offenders: Vec<Offender>,
    /// Measured seconds of each run beside offenders, and of the crowd.
    #[arg(long, default_value_t = 15, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Runs of each offender and of its control, whose samples are joined.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(1..))]
    rounds: u64,
    /// Connections of the crowd. All but the consumers are idle.
    #[arg(long, default_value_t = 10_000)]
    crowd_connections: usize,
    /// Consumers of the crowd.
    #[arg(long, default_value_t = 5000)]
    crowd_consumers: usize,
    /// The bound of the crowd's resident memory: "Memory" in docs/SIZING.md, less the pools of producers.
    #[arg(long, default_value_t = 1300)]
    crowd_megabytes: usize,
    /// The optimised broker that the part `overhead` compares with.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Runs of each binary under each load of `overhead`.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(1..))]
    pairs: u64,
    /// Measured seconds of each of these runs.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u64).range(1..=3600))]
    pair_seconds: u64,
}

impl Targets {
    fn window(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    fn offenders(&self) -> &[Offender] {
        chosen(&self.offenders)
    }
}

fn chosen<T: ValueEnum>(named: &[T]) -> &[T] {
    if named.is_empty() {
        T::value_variants()
    } else {
        named
    }
}

fn name_of(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no variant is skipped");
    value.get_name().to_owned()
}

/// The targets that were met, and those that were missed.
#[derive(Default)]
struct Verdict {
    met: usize,
    missed: Vec<String>,
}

impl Verdict {
    /// Prints a figure with its result.
    fn check(&mut self, is_met: bool, subject: &str, figure: String) {
        let result = if is_met { "ok" } else { "MISSED" };
        println!("{result:<7}{subject}: {figure}");
        if is_met {
            self.met += 1;
        } else {
            self.missed.push(format!("{subject}: {figure}"));
        }
    }

    /// A run that broke off has missed its targets, and does not stop the other runs.
    fn note_end(&mut self, subject: &str, end: Result<(), Failure>) {
        if let Err(error) = end {
            self.check(false, subject, format!("the run failed: {error}"));
        }
    }
}

/// In milliseconds; not a number without samples, so that no comparison holds.
fn p99_ms(samples: &mut [Duration]) -> f64 {
    samples.sort_unstable();
    let sample = samples.get(samples.len() * 99 / 100);
    sample.map_or(f64::NAN, |sample| sample.as_secs_f64() * 1000.0)
}

pub async fn run(options: &Options) -> ExitCode {
    let mut verdict = Verdict::default();
    let mut has_skipped = false;
    for part in chosen(&options.targets.parts) {
        match (part, &options.targets.baseline) {
            (Part::Offenders, _) => {
                for offender in options.targets.offenders() {
                    let end = neighbours::latency(options, *offender, &mut verdict).await;
                    verdict.note_end(&name_of(offender), end);
                }
            }
            (Part::Crowd, _) => {
                let end = crowd::run(options, &mut verdict).await;
                verdict.note_end("crowd", end);
            }
            (Part::Memory, _) => {
                let end = neighbours::memory(options, &mut verdict).await;
                verdict.note_end("memory", end);
            }
            (Part::Overhead, Some(baseline)) => {
                let end = overhead::run(options, baseline, &mut verdict).await;
                verdict.note_end("overhead", end);
            }
            (Part::Overhead, None) => {
                println!("NOT RUN overhead: it needs --baseline");
                has_skipped = true;
            }
        }
    }
    let missed = verdict.missed.len();
    println!("bystander: {} met, {missed} missed", verdict.met);
    verdict.missed.iter().for_each(|line| println!("  {line}"));
    match (missed, has_skipped) {
        (0, false) => ExitCode::SUCCESS,
        (0, true) => ExitCode::from(3),
        _ => ExitCode::FAILURE,
    }
}
