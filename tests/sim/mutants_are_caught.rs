//! The simulation finds defects: each defect, put in on purpose, breaks an invariant within a bounded number of seeds.

use std::process::Command;

use crate::acknowledged_records_are_never_lost::check_acknowledged;
use crate::replicas_agree_below_the_high_watermark::check_agreement;
use crate::{catch, run, seeds};

/// Defects in production code itself, by their names in `strandline_types::Mutant`.
const OF_TRANSACTIONS: [&str; 6] = [
    "end-next-verification",
    "append-after-end",
    "refuse-repeated-markers",
    "trust-uncommitted-markers",
    "fence-twice",
    "forget-markers",
];

#[test]
#[ignore = "runs in the processes of mutants_of_replication_are_caught"]
fn records_are_safe() {
    for seed in 0..seeds() {
        let checked =
            run(seed, check_agreement).and_then(|world| catch(seed, || check_acknowledged(&world)));
        checked.unwrap_or_else(|error| panic!("{error}"));
    }
}

#[test]
#[ignore = "needs a build with --features strandline-types/mutants"]
fn mutants_of_replication_are_caught() {
    let mutants = [
        "acknowledge-before-isr",
        "truncate-to-high-watermark",
        "never-truncate",
        "trust-unflushed-records",
        "commit-at-log-end",
    ];
    are_caught("mutants_are_caught::records_are_safe", &mutants);
}

/// A process has one defect, so each defect runs in a process of its own, for ten times the seeds.
#[test]
#[ignore = "needs a build with --features strandline-types/mutants"]
fn mutants_of_transactions_are_caught() {
    are_caught(
        "transactions_are_whole::transactions_are_whole",
        &OF_TRANSACTIONS,
    );
}

#[test]
#[ignore = "needs a build with --features strandline-types/mutants"]
fn mutants_of_restore_points_are_caught() {
    let of_the_instant = [
        "abort-decided-transactions",
        "capture-without-pause",
        "capture-high-watermark",
        "capture-last-stable-offset",
        "accept-lost-producers",
    ];
    are_caught(
        "transactions_are_whole::transactions_are_whole_after_a_restore",
        &of_the_instant,
    );
    are_caught(
        "restore_points_and_clones_stay_readable::restore_points_and_clones_stay_readable",
        &["ignore-restore-points", "expire-without-owner-check"],
    );
}

fn are_caught(test: &str, mutants: &[&str]) {
    let program = std::env::current_exe().expect("the test has a program");
    let most = seeds() * 10;
    let mut missed = Vec::new();
    for mutant in mutants {
        let output = Command::new(&program)
            .args(["--include-ignored", "--exact", test])
            .env("STRANDLINE_MUTANT", mutant)
            .env("STRANDLINE_SIM_SEEDS", most.to_string())
            .output()
            .expect("the test runs again");
        let text = String::from_utf8_lossy(&output.stdout);
        let caught = text.lines().find(|line| line.starts_with("seed "));
        println!("{mutant}: {caught:?}");
        if output.status.success() || caught.is_none() {
            missed.push(mutant);
        }
    }
    assert!(
        missed.is_empty(),
        "{missed:?} were not caught in {most} seeds"
    );
}
