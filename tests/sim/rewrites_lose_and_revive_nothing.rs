//! Remote compaction, bundles, merges and clones in any order. The planners, the controller and the collector are
//! production code. A rewrite may be dropped or overtaken at any step, and uploads overlap as those of several leaders do.

mod rewriting;
mod world;

#[test]
fn every_topic_keeps_its_table_and_the_bucket_ends_without_dead_records() {
    let mut counts = std::collections::BTreeMap::<_, u64>::new();
    for seed in 0..crate::seeds() / 3 {
        let reached = crate::catch(seed, || world::World::new(seed).run()).unwrap();
        reached
            .into_iter()
            .for_each(|situation| *counts.entry(situation).or_default() += 1);
    }
    for situation in [
        "compacted",
        "merged",
        "rejected",
        "several passes",
        "cloned",
        "bundle deleted",
    ] {
        assert!(counts.contains_key(situation), "{counts:?}");
    }
}
