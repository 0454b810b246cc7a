//! Several partitions share bundles, are merged, compacted and cloned, while leaders change. Every
//! topic keeps its table, and the bucket ends without dead records.

use crate::tiered::{Scenario, expect};

#[test]
fn rewrites_lose_and_revive_nothing() {
    let situations = [
        ("shared bundles", 5),
        ("merged", 2),
        ("compacted", 2),
        ("bundle deleted", 1),
        ("clone rewritten", 5),
        ("bundled segment compacted", 50),
        ("page expanded", 100),
        ("several passes", 100),
        ("rejected", 5),
    ];
    expect(10, |seed| Scenario::mixed(seed, true), &situations);
}
