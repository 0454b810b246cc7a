//! Leader epochs survive whatever removes the batches that show them.

use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use strandline_types::{EpochStart, LeaderEpoch, Offset, TopicPartition};
use strandline_wire::batch::{BatchBuilder, RecordToWrite, ValidatedBatch, patch_for_append};
use strandline_wire::compression::Compression;

use crate::scenario_tests::{config, flush};
use crate::{
    Cleaner, CleaningPlan, CleaningRound, CompactionRules, LastBatches, OpenOptions, PartitionLog,
    ProducerState,
};

fn lineage(entries: &[(i32, Offset)]) -> Vec<EpochStart> {
    let entry = |(epoch, start_offset): &(i32, Offset)| EpochStart {
        epoch: LeaderEpoch(*epoch),
        start_offset: *start_offset,
    };
    entries.iter().map(entry).collect()
}

/// Opens a log as after a kill before any checkpoint. Its first records may be remote.
fn open(path: &Path, remote_epochs: &[(i32, Offset)]) -> PartitionLog {
    let options = OpenOptions {
        first_remote_offset: Some(0),
        remote_epochs: lineage(remote_epochs),
        ..OpenOptions::new(config())
    };
    PartitionLog::open(TopicPartition::new("t", 0), path, options).unwrap()
}

fn keyed(key: &'static str) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&RecordToWrite {
        key: Some(Bytes::from_static(key.as_bytes())),
        value: Some(Bytes::from_static(b"v")),
        ..RecordToWrite::default()
    });
    let (bytes, header) = builder.build_with_header();
    ValidatedBatch::new(bytes, header)
}

/// Writes one committed segment for each epoch, with a batch for each key.
fn lead(log: &mut PartitionLog, epochs: &[(i32, &[&'static str])]) {
    for (epoch, keys) in epochs {
        log.start_leader_epoch(LeaderEpoch(*epoch));
        let batches: Vec<_> = keys.iter().map(|key| keyed(key)).collect();
        for result in log.append(&batches, LeaderEpoch(*epoch), 0) {
            result.unwrap();
        }
        log.seal_active().unwrap();
    }
    flush(log);
    log.advance_high_watermark(Offset::MAX);
}

/// Appends batches of one record, by offset and epoch, as a follower.
fn follow(log: &mut PartitionLog, batches: &[(Offset, i32)]) {
    for (offset, epoch) in batches {
        let batch = keyed("k");
        let front = patch_for_append(&batch.header, *offset, *epoch);
        let bytes = [&front[..], &batch.bytes[16..]].concat();
        log.append_fetched(&bytes.into(), 0).unwrap();
    }
}

fn compact(log: &mut PartitionLog) {
    let (view, rules) = (log.view(), CompactionRules::new(&log.config));
    let plan = CleaningPlan {
        first_dirty_offset: 0,
        end_offset: view.log_end_offset,
        stays_from: view.log_end_offset,
        dirty_ratio: 1.0,
        is_overdue: false,
        removal_limit: Offset::MAX,
    };
    let round = CleaningRound {
        view: &view,
        producers: &LastBatches::new(),
        plan: &plan,
        rules: &rules,
        now_ms: 0,
    };
    let cleaned =
        Cleaner::new(1 << 16).clean(&round, &mut |_| ControlFlow::Continue(()), &mut |group| {
            log.replace_cleaned(group)
        });
    cleaned.unwrap().unwrap();
}

#[test]
fn epochs_are_on_disk_before_their_segments_are_removed() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path(), &[]);
    lead(&mut log, &[(0, &["a"])]);
    log.epoch_checkpoint().store().unwrap();
    lead(&mut log, &[(1, &["b", "c"]), (2, &["d"]), (2, &["e"])]);
    log.delete_local_below(4).unwrap();
    assert_eq!(log.local_log_start_offset(), 4);
    let log = open(directory.path(), &[]);
    assert_eq!(log.epochs().entries(), lineage(&[(0, 0), (1, 1), (2, 3)]));
}

#[test]
fn epochs_are_on_disk_before_their_first_batches_are_compacted_away() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path(), &[]);
    lead(&mut log, &[(0, &["a", "k"]), (1, &["k"]), (4, &["k", "k"])]);
    compact(&mut log);
    let first = log.first_batch_from(1).unwrap().unwrap();
    assert_eq!((first.epoch.0, first.start_offset), (4, 4));
    let log = open(directory.path(), &[]);
    assert_eq!(log.epochs().entries(), lineage(&[(0, 0), (1, 2), (4, 3)]));
}

#[test]
fn a_follower_keeps_the_leaders_epochs_of_a_gap_through_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path(), &[]);
    follow(&mut log, &[(0, 0)]);
    // The replica led once, and wrote nothing.
    log.start_leader_epoch(LeaderEpoch(3));
    log.learn_epochs(&lineage(&[(0, 0), (1, 2), (4, 3)]))
        .unwrap();
    follow(&mut log, &[(4, 4), (5, 5)]);
    let expected = lineage(&[(0, 0), (1, 2), (4, 3), (5, 5)]);
    assert_eq!(log.epochs().entries(), expected);
    assert_eq!(open(directory.path(), &[]).epochs().entries(), expected);
}

#[test]
fn lost_epochs_of_a_compacted_log_reach_its_start_and_begin_as_early_as_they_can() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path(), &[]);
    follow(&mut log, &[(3, 1), (7, 2)]);
    let log = open(directory.path(), &[]);
    assert_eq!(log.epochs().entries(), lineage(&[(1, 0), (2, 4)]));

    // The remote segments have epochs that were rebuilt from their first batch.
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path(), &[]);
    let producers = ProducerState::default();
    log.start_behind_cold_tier(10, 0, Vec::new(), producers)
        .unwrap();
    follow(&mut log, &[(10, 2)]);
    std::fs::remove_file(directory.path().join("leader-epoch-checkpoint")).unwrap();
    let log = open(directory.path(), &[(1, 3)]);
    assert_eq!(log.epochs().entries(), lineage(&[(1, 0), (2, 10)]));
}

#[test]
fn batches_correct_a_stored_lineage_that_contradicts_them() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path(), &[]);
    lead(&mut log, &[(0, &["a", "b"]), (3, &["c", "d"]), (4, &["e"])]);
    let right = log.epochs().clone();
    let wrong: [&[(i32, Offset)]; 4] = [
        &[(0, 0), (1, 1)],
        &[(0, 0), (3, 3), (9, 4)],
        &[(2, 0)],
        &[(4, 4), (7, 20)],
    ];
    for stored in wrong {
        log.repair_epochs(lineage(stored)).unwrap();
        assert_eq!(*open(directory.path(), &[]).epochs(), right, "{stored:?}");
    }
}

#[test]
fn batches_of_all_segments_correct_a_lineage_that_no_recovery_point_vouches_for() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path(), &[]);
    log.learn_epochs(&lineage(&[(0, 0), (1, 4), (2, 5)]))
        .unwrap();
    let segments: [&[(Offset, i32)]; 5] = [
        &[(0, 0), (1, 0)],
        &[(2, 0), (6, 2), (7, 3), (8, 4)],
        &[(9, 4), (10, 4)],
        &[(11, 4)],
        &[(12, 6), (13, 7)],
    ];
    for batches in segments {
        follow(&mut log, batches);
        log.seal_active().unwrap();
    }
    let right = [(0, 0), (1, 4), (2, 5), (3, 7), (4, 8), (6, 12), (7, 13)];
    for end in 3..=right.len() {
        for last in [None, Some((7, 13)), Some((4, 11)), Some((5, 10))] {
            let known = right[..end].iter().copied();
            let stale: Vec<_> = known
                .chain(last.filter(|l| l.0 > right[end - 1].0))
                .collect();
            log.repair_epochs(lineage(&stale)).unwrap();
            log.correct_epochs().unwrap();
            assert_eq!(log.epochs().entries(), lineage(&right), "{stale:?}");
        }
    }
    // Batches below the log start bring no epoch back.
    flush(&mut log);
    log.advance_high_watermark(Offset::MAX);
    log.advance_log_start(8).unwrap();
    log.correct_epochs().unwrap();
    assert_eq!(log.epochs().entries(), lineage(&right[4..]));
}

/// Three segments of each of the epochs 0, 2 and 4, with two batches in each.
fn nine_segments(path: &Path) -> (PartitionLog, Vec<EpochStart>) {
    let mut log = open(path, &[]);
    for epoch in [0, 0, 0, 2, 2, 2, 4, 4, 4] {
        lead(&mut log, &[(epoch, &["a", "b"])]);
    }
    (log, lineage(&[(0, 0), (2, 6), (4, 12)]))
}

fn overwrite(path: &Path, base_offset: Offset, position: u64, bytes: &[u8]) {
    let path = crate::segment::file_name(path, base_offset, "log");
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, bytes, position).unwrap();
}

const EPOCH_FIELD: u64 = 12;
const MAGIC_FIELD: u64 = 16;

#[test]
fn the_correction_passes_over_an_unreadable_segment() {
    for unreadable in [2, 4, 10] {
        let directory = tempfile::tempdir().unwrap();
        let (mut log, right) = nine_segments(directory.path());
        overwrite(directory.path(), unreadable, MAGIC_FIELD, &[9]);
        log.repair_epochs(lineage(&[(0, 0)])).unwrap();
        log.correct_epochs().unwrap();
        assert_eq!(log.epochs().entries(), right, "segment {unreadable}");
    }
}

#[test]
fn a_corrupt_epoch_that_is_out_of_order_does_not_spoil_a_right_lineage() {
    for (segment, epoch) in [(14, 0_i32), (14, 66), (16, 0), (16, 66)] {
        let directory = tempfile::tempdir().unwrap();
        let (mut log, right) = nine_segments(directory.path());
        log.epoch_checkpoint().store().unwrap();
        overwrite(directory.path(), segment, EPOCH_FIELD, &epoch.to_be_bytes());
        log.correct_epochs().unwrap();
        assert_eq!(log.epochs().entries(), right, "{segment} {epoch}");
        // The recovery point decides where the walk begins.
        for recovery_point in [0, 14, 16] {
            let options = OpenOptions {
                recovery_point,
                ..OpenOptions::new(config())
            };
            let log = PartitionLog::open(TopicPartition::new("t", 0), directory.path(), options);
            let case = format!("{segment} {epoch} {recovery_point}");
            assert_eq!(log.unwrap().epochs().entries(), right, "{case}");
        }
    }
}

#[test]
fn a_log_that_was_copied_into_a_cleanly_stopped_directory_gets_its_last_epochs() {
    for recovery_point in [0, OpenOptions::NOTHING_MAY_BE_CUT] {
        let directory = tempfile::tempdir().unwrap();
        let (mut log, right) = nine_segments(directory.path());
        log.repair_epochs(lineage(&[(0, 0)])).unwrap();
        let options = OpenOptions {
            clean: true,
            recovery_point,
            ..OpenOptions::new(config())
        };
        let log = PartitionLog::open(TopicPartition::new("t", 0), directory.path(), options);
        assert_eq!(log.unwrap().epochs().entries(), right);
    }
}

#[test]
fn no_corrupt_epoch_below_the_recovery_point_changes_the_lineage() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path(), &[]);
    let epochs = [0, 0, 2, 3, 3, 6];
    let batches: Vec<_> = (0..).zip(epochs).collect();
    follow(&mut log, &batches);
    flush(&mut log);
    log.epoch_checkpoint().store().unwrap();
    let right = log.epochs().clone();
    let batch_bytes = keyed("k").bytes.len() as u64;
    for (offset, epoch) in batches {
        let position = offset as u64 * batch_bytes + EPOCH_FIELD;
        for corrupt in (-1..8).chain([64, i32::MAX]) {
            overwrite(directory.path(), 0, position, &corrupt.to_be_bytes());
            for clean in [false, true] {
                let options = OpenOptions {
                    recovery_point: 6,
                    clean,
                    ..OpenOptions::new(config())
                };
                let log =
                    PartitionLog::open(TopicPartition::new("t", 0), directory.path(), options);
                assert_eq!(*log.unwrap().epochs(), right, "{offset}: {corrupt}");
            }
        }
        overwrite(directory.path(), 0, position, &epoch.to_be_bytes());
    }
}

#[test]
fn several_batches_below_the_recovery_point_correct_a_stale_lineage() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = open(directory.path(), &[]);
    follow(&mut log, &[(0, 0), (1, 2), (2, 2)]);
    log.repair_epochs(lineage(&[(0, 0)])).unwrap();
    let options = OpenOptions {
        recovery_point: 3,
        ..OpenOptions::new(config())
    };
    let log = PartitionLog::open(TopicPartition::new("t", 0), directory.path(), options);
    assert_eq!(log.unwrap().epochs().entries(), lineage(&[(0, 0), (2, 1)]));
}
