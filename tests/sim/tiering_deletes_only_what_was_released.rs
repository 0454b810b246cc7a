//! Without unclean elections, an acknowledged record stays readable until retention, `DeleteRecords` or the disabling of tiering
//! permits its deletion, and the bucket holds no object that the quorum does not know.

use strandline_replication::must_truncate_fully;

use crate::tiered::{Defect, Level, Scenario, expect, run};

#[test]
fn tiering_deletes_only_what_was_released() {
    let often = ["copies", "collected", "late"].map(|name| (name, 1));
    let sometimes = ["pages", "retained", "disabled", "raised at takeover"].map(|name| (name, 50));
    expect(
        1,
        |seed| Scenario::of(seed, true),
        &[&often[..], &sometimes].concat(),
    );
}

/// The leader has not followed a disabling at level 2 when an upload, or a second disabling, is committed at level 3.
#[test]
fn a_hole_that_level_2_has_left_does_not_stop_uploads_at_level_3() {
    for seed in [1_075_158, 1_925_616] {
        run(seed, Scenario::of(seed, true)).unwrap();
    }
}

#[test]
fn a_log_start_inferred_from_the_remaining_segments_loses_records() {
    let loses = |seed| {
        let scenario = Scenario {
            level: Level::OldController,
            defect: Some(Defect::InferLogStart),
            ..Scenario::of(seed, true)
        };
        let error = run(seed, scenario).err()?;
        error.contains("must stay").then_some((seed, error))
    };
    let caught = (0..5000).find_map(loses);
    println!("{caught:?}");
    assert!(caught.is_some(), "not caught in 5000 seeds");
}

/// A follower has followed a `DeleteRecords` that its next leader has missed, and has only diverging records.
#[test]
fn an_in_sync_follower_that_truncates_everything_keeps_its_log_end_offset() {
    assert!(!must_truncate_fully(4, 4..5, 4, 0, true));
    assert!(must_truncate_fully(4, 4..5, 4, 0, false));
    assert!(!must_truncate_fully(4, 3..5, 3, 0, false));
    assert!(!must_truncate_fully(4, 4..5, 4, 4, false));
}
