//! Every restore point in the bucket, and every clone, serves the records that the leader served at
//! its capture, whatever retention, elections and the garbage collector do afterwards.

use crate::tiered::{Scenario, expect};

#[test]
fn restore_points_and_clones_stay_readable() {
    let situations = [
        ("restore points", 1),
        ("bases", 2),
        ("clones", 1),
        ("collected", 1),
    ];
    expect(10, |seed| Scenario::mixed(seed, false), &situations);
}
