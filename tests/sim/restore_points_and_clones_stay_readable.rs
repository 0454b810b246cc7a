//! Every restore point in the bucket, and every clone, serves the records that the leader served at
//! its capture, whatever retention, elections and the garbage collector do afterwards.

use crate::seeds;
use crate::tiered::{Level, Scenario, run_seeds};

#[test]
fn restore_points_and_clones_stay_readable() {
    let all = run_seeds(seeds(), |seed| Scenario {
        level: Level::Three,
        has_restore_points: true,
        ..Scenario::of(seed, !seed.is_multiple_of(3))
    });
    let all = all.unwrap_or_else(|error| panic!("{error}"));
    println!("{} seeds: {all:?}", seeds());
    assert!(
        [all.restore_points, all.clones, all.collected]
            .iter()
            .all(|count| *count > seeds()),
        "{all:?}"
    );
}
