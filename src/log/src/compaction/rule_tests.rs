//! Kafka's rules of compaction, one test a rule.

use std::ops::ControlFlow;

use strandline_types::Offset;
use strandline_wire::batch::{BATCH_HEADER_BYTES, TransactionResult};
use strandline_wire::compression::Compression;

use super::test_log::{RETENTION_MS, TestLog, batches, committed, offsets};
use super::{Cleaner, CleaningRound, LastBatches};
use crate::LogError;

const LARGE: u64 = 1 << 20;

/// Base offset, record count and delete horizon of each batch.
fn shape(log: &TestLog) -> Vec<(Offset, i32, Option<i64>)> {
    let all = batches(&log.log, Offset::MAX);
    let shape = all.iter().map(|(header, _)| {
        let horizon = header.delete_horizon_ms();
        (header.base_offset, header.record_count, horizon)
    });
    shape.collect()
}

#[test]
fn the_newest_record_of_each_key_stays_at_its_offset_under_every_codec() {
    for codec in Compression::ALL {
        let mut log = TestLog::new(LARGE);
        log.codec = codec;
        log.write(&[("a", Some("1")), ("b", Some("1")), ("c", Some("1"))]);
        log.write(&[("a", Some("2")), ("", Some("no key"))]);
        log.roll();
        log.write(&[("b", Some("2")), ("d", Some("1"))]);
        log.roll();
        log.write(&[("d", Some("active"))]);
        let cleaned = log.clean();
        assert_eq!((cleaned.end_offset, cleaned.keys), (7, 4));
        assert!(!cleaned.map_was_full);
        assert_eq!(offsets(&log.log), [2, 3, 5, 6, 7], "{codec:?}");
        assert_eq!(
            log.log.view().segments.len(),
            2,
            "small segments are joined"
        );
        log.restart();
        assert_eq!(offsets(&log.log), [2, 3, 5, 6, 7], "{codec:?}");
        assert_eq!(log.log.log_end_offset(), 8);
    }
}

#[test]
fn only_records_before_a_limit_go_and_those_behind_it_replace_them() {
    let mut log = TestLog::new(LARGE);
    log.write(&[("a", Some("1")), ("b", Some("1"))]);
    log.write(&[("a", Some("2")), ("b", Some("2")), ("a", Some("3"))]);
    log.stays_from = 2;
    log.roll();
    assert_eq!(log.clean().end_offset, 2);
    assert_eq!(offsets(&log.log), [2, 3, 4]);
    log.stays_from = Offset::MAX;
    log.clean();
    assert_eq!(offsets(&log.log), [3, 4]);
}

#[test]
fn a_tombstone_stays_from_its_first_round_until_its_horizon_and_the_removal_limit() {
    let mut log = TestLog::new(LARGE);
    log.write(&[("a", Some("1"))]);
    log.write(&[("a", None), ("b", Some("1"))]);
    log.write(&[("c", Some("1"))]);
    log.roll_and_clean();
    let horizon = log.now_ms + RETENTION_MS;
    assert_eq!(shape(&log), [(1, 2, Some(horizon)), (3, 1, None)]);
    log.now_ms = horizon - 1;
    log.write(&[("x", Some("1"))]);
    log.roll_and_clean();
    assert_eq!(offsets(&log.log), [1, 2, 3, 4]);
    log.now_ms = horizon;
    log.removal_limit = 2;
    log.write(&[("x", Some("2"))]);
    log.roll_and_clean();
    assert_eq!(
        offsets(&log.log),
        [1, 2, 3, 5],
        "a replica has not cleaned offset 2"
    );
    log.removal_limit = Offset::MAX;
    log.write(&[("x", Some("3"))]);
    log.roll_and_clean();
    assert_eq!(offsets(&log.log), [2, 3, 6]);
}

/// Each segment is a group of its own if `segment_bytes` is small.
fn aborted(segment_bytes: u64) {
    let mut log = TestLog::new(segment_bytes);
    let value = "v".repeat(100);
    log.write(&[("a", Some("committed"))]);
    log.transact(7, &[("a", Some("aborted")), ("b", Some(&value))]);
    log.roll();
    log.write(&[("c", Some(&value))]);
    let marker = log.end(7, TransactionResult::Abort);
    log.roll();
    let entries = |log: &TestLog| log.log.view().aborted_transactions(0, 99).unwrap().len();
    let marker_of = |log: &TestLog| {
        let all = shape(log);
        all.into_iter().find(|(base, ..)| *base == marker)
    };
    assert_eq!(entries(&log), 1);
    log.clean();
    assert_eq!(offsets(&log.log), [0, 3], "aborted data goes at once");
    assert_eq!(
        (entries(&log), marker_of(&log)),
        (1, Some((marker, 1, None)))
    );
    log.write(&[("x", Some("1"))]);
    log.roll_and_clean();
    let horizon = log.now_ms + RETENTION_MS;
    let stamped = Some((marker, 1, Some(horizon)));
    assert_eq!((entries(&log), marker_of(&log)), (0, stamped));
    log.now_ms = horizon - 1;
    log.write(&[("x", Some("2"))]);
    log.roll_and_clean();
    assert_eq!(marker_of(&log), stamped);
    log.now_ms = horizon;
    log.write(&[("x", Some("3"))]);
    log.roll_and_clean();
    assert_ne!(
        marker_of(&log),
        stamped,
        "removed, or the header that ends a group"
    );
    assert!(marker_of(&log).is_none_or(|(_, records, _)| records == 0));
    assert_eq!(offsets(&log.log), [0, 3, 7]);
}

#[test]
fn a_marker_outlives_its_data_by_three_rounds() {
    aborted(LARGE);
}

#[test]
fn a_transaction_over_several_groups_keeps_its_marker_as_long() {
    aborted(300);
}

#[test]
fn a_committed_transaction_keeps_its_marker_while_it_has_records() {
    let mut log = TestLog::new(LARGE);
    log.transact(7, &[("a", Some("1"))]);
    log.end(7, TransactionResult::Commit);
    log.write(&[("b", Some("1"))]);
    for round in 0..3 {
        log.write(&[("x", Some("1"))]);
        log.roll_and_clean();
        log.now_ms += 2 * RETENTION_MS;
        assert_eq!(shape(&log)[..2], [(0, 1, None), (1, 1, None)], "{round}");
    }
    log.write(&[("a", Some("2"))]);
    log.roll_and_clean();
    assert_eq!(shape(&log)[0], (1, 1, None));
    log.write(&[("x", Some("1"))]);
    log.roll_and_clean();
    assert_eq!(shape(&log)[0], (1, 1, Some(log.now_ms + RETENTION_MS)));
    log.now_ms += RETENTION_MS;
    log.write(&[("x", Some("1"))]);
    log.roll_and_clean();
    assert_eq!(shape(&log)[0], (2, 1, None));
}

#[test]
fn a_marker_and_a_record_with_the_same_key_do_not_replace_each_other() {
    // Version 0, type 1.
    const KEY_OF_COMMIT: &str = "\0\0\0\x01";
    let mut log = TestLog::new(LARGE);
    for key in ["a", KEY_OF_COMMIT] {
        log.transact(7, &[(key, Some("1"))]);
        log.end(7, TransactionResult::Commit);
    }
    log.roll_and_clean();
    assert_eq!(shape(&log), [0, 1, 2, 3].map(|offset| (offset, 1, None)));
}

#[test]
fn the_last_batch_of_a_live_producer_and_the_end_of_the_range_stay_as_headers() {
    let mut log = TestLog::new(LARGE);
    log.produce(5, &[("a", Some("1"))]);
    log.produce(5, &[("a", Some("2")), ("b", Some("1"))]);
    log.produce(6, &[("b", Some("2"))]);
    log.transact(8, &[("z", Some("aborted"))]);
    log.write(&[("b", Some("3")), ("a", Some("3"))]);
    log.end(8, TransactionResult::Abort);
    log.transact(9, &[("q", Some("aborted"))]);
    log.end(9, TransactionResult::Abort);
    log.roll();
    log.producers = Some(LastBatches::from([(5, 2), (8, 4)]));
    log.clean();
    let expected = [
        (1, 0, None),
        (4, 0, None),
        (5, 2, None),
        (7, 1, None),
        (9, 1, None),
    ];
    assert_eq!(shape(&log), expected);
    let (header, batch) = &batches(&log.log, Offset::MAX)[0];
    assert_eq!(batch.len(), BATCH_HEADER_BYTES);
    assert_eq!((header.base_sequence, header.last_sequence()), (1, 2));
    // The last batch of the range loses its only record.
    let mut log = TestLog::new(LARGE);
    log.write(&[("a", Some("1"))]);
    log.write(&[("", Some("no key"))]);
    log.roll_and_clean();
    assert_eq!(shape(&log), [(0, 1, None), (1, 0, None)]);
    let active = log.log.view().segments[1].log_path.clone();
    log.restart();
    assert_eq!(log.log.log_end_offset(), 2);
    // Not even where the name of the new active segment was lost.
    std::fs::remove_file(active).unwrap();
    log.restart();
    assert_eq!(log.log.log_end_offset(), 2);
}

#[test]
fn a_full_map_ends_the_round_and_the_next_ones_finish_the_work() {
    for keys_at_a_time in [1, 2, 5] {
        let mut log = TestLog::new(400);
        for round in 0..4 {
            for pair in [["a", "b"], ["c", "d"], ["e", "f"]] {
                let value = round.to_string();
                log.write(&[(pair[0], Some(&value)), (pair[1], Some(&value))]);
            }
        }
        log.roll();
        let end = log.log.log_end_offset();
        let mut rounds = 0;
        while log.checkpoint != Some(end) {
            let before = log.checkpoint.unwrap_or(0);
            let slots = (keys_at_a_time * 10_usize).div_ceil(9);
            let cleaned = log.clean_within(slots * super::offset_map::SLOT_BYTES);
            assert!(cleaned.end_offset > before, "every round advances");
            assert_eq!(cleaned.map_was_full, cleaned.end_offset < end);
            rounds += 1;
        }
        assert!(rounds > 1);
        assert_eq!(offsets(&log.log), (end - 6..end).collect::<Vec<_>>());
    }
}

#[test]
fn a_segment_that_would_grow_beyond_its_limit_becomes_two() {
    let mut log = TestLog::new(2000);
    let mut number = 0;
    while log.log.view().segments.len() < 4 {
        // A stamp makes each of these batches longer.
        log.write(&[(&format!("key {number}"), None)]);
        number += 1;
    }
    log.roll();
    let before = log.log.view().segments.len();
    log.clean();
    let view = log.log.view();
    assert!(view.segments.len() > before);
    assert!(view.segments.iter().all(|s| s.bytes() <= 2000));
    assert_eq!(offsets(&log.log), (0..number).collect::<Vec<_>>());
    log.restart();
    assert_eq!(offsets(&log.log), (0..number).collect::<Vec<_>>());
}

#[test]
fn readers_of_an_earlier_view_keep_the_old_segments_and_their_aborted_transactions() {
    let mut log = TestLog::new(LARGE);
    log.transact(7, &[("a", Some("aborted"))]);
    log.end(7, TransactionResult::Abort);
    log.write(&[("a", Some("1"))]);
    log.write(&[("a", Some("2"))]);
    log.roll();
    let view = log.log.view();
    log.clean();
    log.write(&[("b", Some("1"))]);
    log.roll_and_clean();
    assert!(
        log.log
            .view()
            .aborted_transactions(0, 9)
            .unwrap()
            .is_empty()
    );
    assert_eq!(view.aborted_transactions(0, 9).unwrap().len(), 1);
    let slice = view.slice(2, 1, Offset::MAX).unwrap().unwrap();
    let mut bytes = vec![0; slice.length];
    slice.segment.read_at(&mut bytes, slice.position).unwrap();
    assert_eq!(bytes[..8], 2i64.to_be_bytes());
}

fn dirty() -> TestLog {
    let mut log = TestLog::new(LARGE);
    log.write(&[("a", Some("1"))]);
    log.write(&[("a", Some("2"))]);
    log.roll();
    log
}

/// A round that is ended after so many `steps`, and in which the caller does `before` to the log when a group is ready.
fn clean_after(
    log: &mut TestLog,
    mut steps: usize,
    mut before: impl FnMut(&mut TestLog),
) -> Result<bool, LogError> {
    let (view, plan, rules) = (log.log.view(), log.plan(), log.rules());
    let producers = LastBatches::new();
    let round = CleaningRound {
        view: &view,
        producers: &producers,
        plan: &plan,
        rules: &rules,
        now_ms: log.now_ms,
    };
    let mut cleaner = Cleaner::new(1000);
    let mut pace = |_| match steps.checked_sub(1) {
        Some(left) => {
            steps = left;
            ControlFlow::Continue(())
        }
        None => ControlFlow::Break(()),
    };
    let cleaned = cleaner.clean(&round, &mut pace, &mut |group| {
        before(log);
        log.log.replace_cleaned(group)
    });
    cleaned.map(|cleaned| cleaned.is_some())
}

#[test]
fn a_round_that_is_ended_or_comes_too_late_leaves_nothing() {
    let mut log = dirty();
    let before = log.files();
    // Two blocks are read, and one batch written.
    for steps in 0..3 {
        assert!(!clean_after(&mut log, steps, |_| ()).unwrap());
        assert_eq!(
            (log.files(), offsets(&log.log)),
            (before.clone(), vec![0, 1])
        );
    }
    let truncated = clean_after(&mut log, usize::MAX, |log| {
        log.log.truncate(1).unwrap();
        // The segment has as many bytes as before.
        log.write(&[("a", Some("3"))]);
        log.log.seal_active().unwrap();
    });
    assert!(!truncated.unwrap());
    assert!(!log.files().iter().any(|name| name.ends_with("cleaned")));
    assert_eq!(committed(&log.log)[1], (1, "a".into(), Some("3".into())));
    let deleted = clean_after(&mut log, usize::MAX, |log| {
        log.log.advance_log_start(2).unwrap();
    });
    assert!(!deleted.unwrap());
    assert!(offsets(&log.log).is_empty());
}

#[test]
fn a_disk_error_before_the_exchange_changes_nothing() {
    for extension in ["log.cleaned", "log.swap", "index.swap"] {
        let mut log = dirty();
        let in_the_way = format!("{:020}.{extension}", 0);
        let in_the_way = log.directory.path().join(in_the_way);
        std::fs::create_dir(&in_the_way).unwrap();
        let failed = clean_after(&mut log, usize::MAX, |_| ());
        // A `.swap` that cannot be taken back must not meet the files of a later round.
        match failed {
            Err(LogError::Io { .. }) if extension.ends_with("cleaned") => {}
            Err(LogError::Unfinished { .. }) if extension.ends_with("swap") => {}
            other => panic!("{extension}: {other:?}"),
        }
        assert_eq!(offsets(&log.log), [0, 1]);
        std::fs::remove_dir(&in_the_way).unwrap();
        log.restart();
        assert_eq!(offsets(&log.log), [0, 1]);
        log.clean();
        assert_eq!(offsets(&log.log), [1]);
    }
}

#[test]
fn a_disk_error_within_the_exchange_says_so_and_the_next_start_finishes_it() {
    let mut log = dirty();
    let in_the_way = log.directory.path().join(format!("{:020}.index", 1));
    std::fs::create_dir(&in_the_way).unwrap();
    let failed = clean_after(&mut log, usize::MAX, |_| ());
    assert!(
        matches!(failed, Err(LogError::Unfinished { .. })),
        "{failed:?}"
    );
    std::fs::remove_dir(&in_the_way).unwrap();
    log.restart();
    assert_eq!(offsets(&log.log), [1]);
}

#[test]
fn the_marker_of_a_producer_that_only_a_snapshot_knows_keeps_its_header() {
    let mut log = TestLog::new(LARGE);
    log.end(7, TransactionResult::Abort);
    let loaded = crate::producer_state::decode_snapshot(&log.log.producers().encode());
    log.producers = Some(loaded.unwrap().last_batches());
    for _ in 0..3 {
        log.write(&[("a", Some("1"))]);
        log.roll_and_clean();
        log.now_ms += RETENTION_MS;
    }
    let (first, _) = &batches(&log.log, Offset::MAX)[0];
    assert_eq!((first.producer_id, first.record_count), (7, 0));
}

#[test]
fn a_damaged_batch_ends_the_round_and_gets_no_new_checksum() {
    let mut log = dirty();
    let path = log.log.view().segments[0].log_path.clone();
    let mut bytes = std::fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    let failed = clean_after(&mut log, usize::MAX, |_| ());
    assert!(matches!(failed, Err(LogError::Corrupt { .. })));
    assert_eq!(std::fs::read(&path).unwrap(), bytes);
}

/// Kafka's reader of index files asks the batch of each entry for a record with the entry's timestamp.
#[test]
fn time_indexes_name_no_batch_without_records() {
    let mut log = TestLog::new(LARGE);
    log.producers = None;
    for producer in 0..40 {
        log.now_ms += 10;
        log.produce(producer, &[("a", Some("v"))]);
    }
    log.roll_and_clean();
    let emptied = shape(&log).iter().filter(|batch| batch.1 == 0).count();
    assert_eq!(emptied, 39);
    for made_again in [false, true] {
        if made_again {
            for name in log.files() {
                if name.ends_with(".timeindex") {
                    std::fs::remove_file(log.directory.path().join(name)).unwrap();
                }
            }
            log.restart();
        }
        let view = log.log.view();
        let segment = &view.segments[0];
        let index = std::fs::read(&segment.time_index.0.path).unwrap();
        let (entries, _) = index.as_chunks::<12>();
        assert!(!entries.is_empty());
        for entry in entries {
            let offset = i64::from(u32::from_be_bytes(*entry.last_chunk().unwrap()));
            let named = segment.find_batch(offset, segment.bytes()).unwrap();
            let (_, header) = named.unwrap();
            assert_eq!(header.record_count, 1, "the batch at {offset}");
        }
    }
}

/// A checkpoint behind unread records would let a later round remove the tombstone and keep the value.
#[test]
fn a_round_does_not_count_whose_last_segment_has_become_active_again() {
    let mut log = TestLog::new(LARGE);
    log.write(&[("a", Some("1")), ("a", None)]);
    log.roll();
    let border = log.write(&[("b", Some("of an old leader"))]);
    let plan = log.plan();
    log.log.truncate(border).unwrap();
    let round = CleaningRound {
        view: &log.log.view(),
        producers: &LastBatches::new(),
        plan: &plan,
        rules: &log.rules(),
        now_ms: log.now_ms,
    };
    let mut replace = |group| log.log.replace_cleaned(group);
    let cleaned =
        Cleaner::new(1 << 16).clean(&round, &mut |_| ControlFlow::Continue(()), &mut replace);
    assert_eq!(cleaned.unwrap(), None);
}
