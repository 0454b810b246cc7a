//! Invariants 6 and 11: after unclean elections, lost disks and power losses, a leader's log begins or ends as its cold
//! tier requires, or the tier ends where the two histories diverge. No offset that the tier holds is assigned again,
//! and the records that clients read over both tiers are one log.

use crate::tiered::{Defect, Scenario, expect, run_seeds};

#[test]
fn no_offset_is_given_to_two_records() {
    let situations = [
        ("copies", 1),
        ("behind tier", 20),
        ("retained", 20),
        ("truncated", 200),
    ];
    expect(1, |seed| Scenario::of(seed, false), &situations);
}

#[test]
fn offsets_alone_mix_two_histories() {
    let caught = run_seeds(1000, |seed| Scenario {
        defect: Some(Defect::SkipTakeover),
        ..Scenario::of(seed, false)
    });
    println!("{caught:?}");
    assert!(caught.is_err(), "not caught in 1000 seeds");
}
