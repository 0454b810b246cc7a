//! Invariants 4 and 10: an outage of the object store fails no produce, and no replica deletes a
//! record that the bucket lacks.

use crate::tiered::{Level, Scenario, expect};

#[test]
fn an_outage_of_the_bucket_deletes_nothing() {
    let scenario = |seed| Scenario {
        has_outages: true,
        ..Scenario::of(seed, true)
    };
    expect(3, scenario, &[("appends in an outage", 1), ("copies", 1)]);
}

#[test]
fn a_store_that_is_slow_or_hangs_loses_nothing() {
    let scenario = |seed: u64| Scenario {
        has_outages: true,
        store_hangs: true,
        is_mixed: seed.is_multiple_of(16),
        level: Level::Three,
        ..Scenario::of(seed, true)
    };
    let counts = [
        ("appends in an outage", 1),
        ("requests that hang", 1),
        ("idle", 1),
        ("copies", 1),
    ];
    expect(3, scenario, &counts);
}
