//! A producer snapshot and the batches behind it give the same transactions as the whole log: after compaction, behind a cold
//! tier, and in another directory.

use strandline_wire::batch::{BatchHeader, TransactionResult};

use super::test_log::{RETENTION_MS, TestLog, batches, offsets, open};
use crate::Relocation;
use crate::aborted_scan::REPORTED;
use crate::transaction_checksums::CHECKPOINT;

const SEGMENT_BYTES: u64 = 1000;

#[test]
fn a_transaction_that_is_open_in_a_snapshot_stays_ended_when_its_marker_expires() {
    for result in [TransactionResult::Commit, TransactionResult::Abort] {
        let mut log = TestLog::new(SEGMENT_BYTES);
        // The first segment stays too full to take up the second one.
        log.write(&[("large", Some(&"x".repeat(800)))]);
        log.transact(7, &[("a", Some("1"))]);
        log.roll();
        log.end(7, result);
        for _ in 0..4 {
            log.produce(8, &[("a", Some(&"x".repeat(100)))]);
            log.roll_and_clean();
            log.now_ms += RETENTION_MS;
        }
        log.restart();
        assert_eq!(log.log.last_stable_offset(), log.log.log_end_offset());
    }
}

#[test]
fn an_entry_that_the_cleaner_has_dropped_is_not_reported_as_missing() {
    let mut log = TestLog::new(SEGMENT_BYTES);
    // The first segment stays too full to take up the second one.
    log.write(&[("large", Some(&"x".repeat(800)))]);
    log.transact(7, &[("a", Some("1"))]);
    log.roll();
    log.end(7, TransactionResult::Abort);
    for _ in 0..2 {
        log.produce(8, &[("a", Some(&"x".repeat(100)))]);
        log.roll_and_clean();
    }
    let entries = |log: &TestLog| log.log.view().aborted_transactions(0, 99).unwrap().len();
    assert_eq!(entries(&log), 0);
    crate::scenario_tests::flush(&mut log.log);
    let _ = std::fs::remove_file(log.directory.path().join(CHECKPOINT));
    log.restart();
    assert_eq!((entries(&log), REPORTED.get()), (1, false));
}

#[test]
fn a_replica_that_begins_inside_a_copied_segment_hides_the_aborted_records_and_no_others() {
    let mut leader = TestLog::new(SEGMENT_BYTES);
    leader.write(&[("a", Some("cold"))]);
    let start = leader.transact(7, &[("a", Some("aborted"))]);
    leader.end(7, TransactionResult::Abort);
    let kept = leader.transact(7, &[("a", Some("committed"))]);
    // The segment that an earlier leader has copied ends here.
    let producers = leader.log.producers().clone();
    leader.end(7, TransactionResult::Commit);
    let mut replica = TestLog::new(SEGMENT_BYTES);
    let epochs = leader.log.epochs().entries().to_vec();
    replica
        .log
        .start_behind_cold_tier(start, 0, epochs, producers)
        .unwrap();
    for (_, batch) in batches(&leader.log, i64::MAX).into_iter().skip(1) {
        replica.log.append_fetched(&batch.into(), 0).unwrap();
    }
    replica.log.advance_high_watermark(i64::MAX);
    assert_eq!(offsets(&replica.log), [kept]);
    replica.restart();
    assert_eq!(offsets(&replica.log), [kept]);
}

/// Moves the log into a new temporary directory.
fn relocate(log: &mut TestLog) -> tempfile::TempDir {
    let parent = tempfile::tempdir().unwrap();
    let target = parent.path().join("future");
    let relocation = Relocation::begin(&target, log.directory.path(), log.log.cuts()).unwrap();
    log.log
        .relocate(relocation, &parent.path().join("t-0"))
        .unwrap()
        .unwrap();
    parent
}

#[test]
fn a_moved_log_knows_the_producers_before_its_first_segment_after_a_restart() {
    let mut log = TestLog::new(SEGMENT_BYTES);
    log.transact(7, &[("a", Some("1"))]);
    log.roll();
    log.write(&[("b", Some("1"))]);
    log.log.delete_local_below(1).unwrap();
    let _parent = relocate(&mut log);
    let restarted = open(log.log.directory(), SEGMENT_BYTES, 2);
    assert!(restarted.producers().has_open_transaction(7, 0));
}

#[test]
fn a_moved_log_knows_after_a_restart_that_it_has_forgotten_producers() {
    let mut log = TestLog::new(SEGMENT_BYTES);
    log.produce(7, &[("a", Some("1"))]);
    let next = BatchHeader {
        base_sequence: 1,
        ..batches(&log.log, i64::MAX)[0].0
    };
    log.log.forget_unknown_producers(&[], 1);
    log.roll();
    let _parent = relocate(&mut log);
    let restarted = open(log.log.directory(), SEGMENT_BYTES, 1);
    assert!(restarted.producers().is_empty());
    assert_eq!(restarted.producers().check(&next, false), Ok(()));
}

#[test]
fn verifications_that_are_under_way_move_with_their_log() {
    let mut log = TestLog::new(SEGMENT_BYTES);
    let begin = |log: &mut TestLog, id| {
        log.log
            .begin_verification(&BatchHeader::in_transaction(id, 0), true)
            .unwrap()
    };
    let numbers = [7, 8].map(|id| begin(&mut log, id));
    let _parent = relocate(&mut log);
    assert_eq!(begin(&mut log, 8), numbers[1]);
    assert!(!numbers.contains(&begin(&mut log, 9)));
}

#[test]
fn an_open_transaction_outlives_its_segments_where_the_next_one_had_no_snapshot() {
    let mut log = TestLog::new(SEGMENT_BYTES);
    log.transact(7, &[("a", Some("1"))]);
    log.roll();
    log.write(&[("b", Some("1"))]);
    log.roll();
    std::fs::remove_file(&log.log.sealed_segments()[0].producer_snapshot_path).unwrap();
    log.log.delete_local_below(1).unwrap();
    log.restart();
    assert!(log.log.producers().has_open_transaction(7, 0));
}

#[test]
fn a_truncation_of_all_local_batches_keeps_the_producers_before_them() {
    let mut log = TestLog::new(SEGMENT_BYTES);
    log.transact(7, &[("a", Some("1"))]);
    log.roll();
    log.write(&[("b", Some("1"))]);
    log.log.delete_local_below(1).unwrap();
    assert!(log.log.truncate(1).unwrap());
    assert!(log.log.producers().has_open_transaction(7, 0));
    log.restart();
    assert!(log.log.producers().has_open_transaction(7, 0));
}
