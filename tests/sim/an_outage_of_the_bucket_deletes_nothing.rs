//! Invariants 4 and 10: an outage of the object store fails no produce, and no replica deletes a
//! record that the bucket lacks.

use crate::tiered::{Scenario, expect};

#[test]
fn an_outage_of_the_bucket_deletes_nothing() {
    let scenario = |seed| Scenario {
        has_outages: true,
        ..Scenario::of(seed, true)
    };
    expect(3, scenario, &[("appends in an outage", 1), ("copies", 1)]);
}
