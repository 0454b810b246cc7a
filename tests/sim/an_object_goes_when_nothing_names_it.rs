//! Invariant 5 where the bucket loses manifest pages and an operator deletes the orphans: every object
//! of a readable segment exists, and no object outlives the last entry that names it.

use crate::tiered::{Level, Scenario, expect};

#[test]
fn an_object_goes_when_nothing_names_it() {
    let scenario = |seed: u64| Scenario {
        level: Level::Three,
        is_compacted: false,
        loses_pages: true,
        ..Scenario::of(seed, seed.is_multiple_of(2))
    };
    expect(
        15,
        scenario,
        &[("pages", 2), ("rebuilt", 50), ("orphans", 50)],
    );
}
