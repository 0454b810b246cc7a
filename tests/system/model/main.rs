//! A seeded test that drives real broker processes through the Kafka protocol and compares every response with a model.
//!
//! This file runs the seeds and prints their results. Read `run` next for the life of one seed, `operations` for the
//! table of operations, and `model` for the rules. `docs/TESTING.md` is the manual.

mod audit;
mod client;
mod cluster;
mod corruption;
mod disk;
#[allow(dead_code, reason = "the integration tests use the rest")]
#[path = "../../harness/flush_shim.rs"]
mod flush_shim;
mod history;
mod layout;
mod model;
mod operations;
mod options;
#[allow(dead_code, reason = "other suites use the rest")]
#[path = "../../harness/process.rs"]
mod process;
mod random;
mod restore;
mod run;
#[allow(dead_code, reason = "the integration tests use the rest")]
#[path = "../../harness/s3/mod.rs"]
mod s3;
mod security;
mod settings;
mod store;
#[allow(dead_code, reason = "the integration tests use the rest")]
#[path = "../../harness/table.rs"]
mod table;
mod violation;
#[allow(dead_code, reason = "other suites use the rest")]
#[path = "../../harness/wait.rs"]
mod wait;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;

use clap::Parser;

use crate::options::Options;
use crate::run::{Report, run_seed};
use crate::violation::Violation;

#[derive(Default)]
struct Totals {
    started: u64,
    on_three_nodes: u64,
    failed: Vec<u64>,
    acknowledged_records: usize,
    lost_records: usize,
    cuts: usize,
    operations: BTreeMap<&'static str, usize>,
}

impl Totals {
    /// Whether another seed is due.
    fn wants_more(&self, options: &Options, began: Instant) -> bool {
        match (options.duration, options.cuts) {
            (Some(seconds), _) => self.started == 0 || began.elapsed().as_secs() < seconds,
            // Seeds that fail before their first cut must not keep the test running for ever.
            (_, Some(cuts)) => self.cuts + self.failed.len() < cuts,
            _ => self.started < options.seeds.unwrap_or(1),
        }
    }

    fn add(&mut self, seed: u64, nodes: usize, seconds: f64, report: Report) {
        let records = report.acknowledged_records;
        let head = format!("seed {seed}, {nodes} node(s), {seconds:.1} s, {records} records");
        match &report.failure {
            None => println!("ok      {head}"),
            Some(error) => {
                println!("FAILED  {head}\n  {error:#}\n{}", report.evidence);
                self.failed.push(seed);
                let violation = error.downcast_ref::<Violation>();
                self.lost_records += violation.map_or(0, |violation| violation.lost_records);
            }
        }
        self.on_three_nodes += u64::from(nodes == 3);
        self.acknowledged_records += records;
        self.cuts += report.cuts;
        for (name, count) in report.operations {
            *self.operations.entry(name).or_default() += count;
        }
    }

    fn print(&self, began: Instant) {
        let operations = self.operations.iter();
        let operations: Vec<_> = operations.map(|(o, n)| format!("{o} {n}")).collect();
        println!("operations: {}", operations.join(", "));
        println!(
            "{} seeds ({} on three nodes) in {} s, {} power cuts, {} records acknowledged, {} found lost, {} failures {:?}",
            self.started,
            self.on_three_nodes,
            began.elapsed().as_secs(),
            self.cuts,
            self.acknowledged_records,
            self.lost_records,
            self.failed.len(),
            self.failed,
        );
    }
}

fn main() -> ExitCode {
    let options = Options::parse();
    let first_seed = options.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let began = Instant::now();
    let totals = Mutex::new(Totals::default());
    let next_seed = || {
        let mut totals = totals.lock().unwrap();
        totals.wants_more(&options, began).then(|| {
            totals.started += 1;
            first_seed.wrapping_add(totals.started - 1)
        })
    };
    std::thread::scope(|scope| {
        for job in 0..options.jobs {
            let (options, totals, next_seed) = (&options, &totals, &next_seed);
            scope.spawn(move || {
                while let Some(seed) = next_seed() {
                    let nodes = options.nodes.unwrap_or(1 + 2 * (seed % 2) as usize);
                    let began = Instant::now();
                    let report = run_seed(options, seed, nodes, job).unwrap_or_else(Report::from);
                    let seconds = began.elapsed().as_secs_f64();
                    totals.lock().unwrap().add(seed, nodes, seconds, report);
                }
            });
        }
    });
    let totals = totals.into_inner().unwrap();
    totals.print(began);
    ExitCode::from(u8::from(!totals.failed.is_empty()))
}
