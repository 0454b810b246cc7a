//! Replays after a kill, a failed flush or a second crash, and in a copy of the log directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};

use strandline_types::{TopicId, TopicPartition};
use tempfile::TempDir;
use uuid::Uuid;

use super::contents::Contents;
use super::{FlushJournal, NAMES, replay};
use crate::durability::FileId;
use crate::scenario_tests::{append, batch, open};
use crate::segment::file_name;
use crate::{LogDir, PartitionLog, check_moved_partitions, write_offset_checkpoint};

/// Batches of each partition: the first is flushed in its segment, the others in the journal.
pub(super) const BATCHES: i64 = 6;

/// A log directory with two partitions that differ in nothing but their records.
pub(super) struct Crashed {
    directory: TempDir,
    pub journal: FlushJournal,
    pub logs: Vec<PartitionLog>,
}

impl Crashed {
    pub fn with(prepare: fn(&mut FlushJournal)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let dir = LogDir::open(directory.path(), 1, None, 0).unwrap();
        let mut journal = FlushJournal::new(&dir, 1 << 20);
        prepare(&mut journal);
        let logs = [0, 1].map(|number| {
            let (name, id) = (TopicPartition::new("t", number), Uuid::from_u128(7));
            open(&dir.create_partition(&name, TopicId(id)).unwrap(), 0, false).unwrap()
        });
        let mut crashed = Self {
            directory,
            journal,
            logs: logs.into(),
        };
        for number in 0..2 * BATCHES {
            crashed.write(number as usize % 2, number);
        }
        crashed
    }

    pub fn named() -> Self {
        Self::with(FlushJournal::name_segments)
    }

    /// As the first release writes its journal.
    pub fn unnamed() -> Self {
        Self::with(|_| ())
    }

    pub fn write(&mut self, partition: usize, timestamp: i64) {
        // No turn ends by time, however slow the machine is.
        self.journal.0.lock().began = Instant::now();
        let log = &mut self.logs[partition];
        append(log, batch(1, timestamp)).unwrap();
        let (segments, end) = log.to_flush();
        self.journal.flush(&segments).unwrap();
        log.mark_flushed(end);
    }

    pub fn turn(&self) {
        assert!(self.journal.0.lock().turn().unwrap());
        self.journal.0.lock().settled().unwrap();
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// A copy whose files are all younger than those of the original.
    pub fn copy(&self) -> TempDir {
        let created = |path: &Path| FileId::of(&fs::metadata(path).unwrap()).created_ns;
        let newest = created(&segment(self.path(), 1));
        let directories = std::iter::repeat_with(|| tempfile::tempdir().unwrap());
        let mut younger = directories.skip_while(|d| created(d.path()) <= newest);
        let copy = younger.next().unwrap();
        for (name, bytes) in files(self.path()) {
            let path = copy.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
        copy
    }
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = PathBuf::from(path.file_name().unwrap());
        if path.is_dir() {
            all.extend(files(&path).into_iter().map(|(n, b)| (name.join(n), b)));
        } else {
            all.insert(name, fs::read(path).unwrap());
        }
    }
    all
}

pub(super) fn segment(directory: &Path, partition: i32) -> PathBuf {
    file_name(&directory.join(format!("t-{partition}")), 0, "log")
}

pub(super) fn records(directory: &Path) -> [Vec<u8>; 2] {
    [0, 1].map(|partition| fs::read(segment(directory, partition)).unwrap())
}

pub(super) fn batch_bytes(batches: u64) -> u64 {
    batch(1, 0).bytes.len() as u64 * batches
}

pub(super) fn keep_batches(directory: &Path, partition: i32, batches: u64) {
    let file = File::options()
        .write(true)
        .open(segment(directory, partition));
    file.unwrap().set_len(batch_bytes(batches)).unwrap();
}

#[test]
fn ranges_are_written_again_although_the_segment_shows_them() {
    let crashed = Crashed::unnamed();
    let (wanted, file) = (
        records(crashed.path()),
        File::open(segment(crashed.path(), 0)).unwrap(),
    );
    file.set_modified(UNIX_EPOCH).unwrap();
    assert_eq!(replay(crashed.path()).unwrap(), 0);
    assert_ne!(file.metadata().unwrap().modified().unwrap(), UNIX_EPOCH);
    assert_eq!(records(crashed.path()), wanted);
}

#[test]
fn a_directory_that_is_no_partitions_is_not_read() {
    let crashed = Crashed::unnamed();
    let wanted = records(crashed.path());
    // Root reads any directory, but cannot follow this link.
    let unreadable = file_name(&crashed.path().join("lost+found"), 0, "log");
    fs::create_dir(unreadable.parent().unwrap()).unwrap();
    symlink(&unreadable, &unreadable).unwrap();
    keep_batches(crashed.path(), 0, 1);
    LogDir::open(crashed.path(), 1, None, 0).unwrap();
    assert_eq!(records(crashed.path()), wanted);
}

#[test]
fn a_directory_that_was_set_aside_gets_its_ranges() {
    let crashed = Crashed::unnamed();
    let [wanted, _] = records(crashed.path());
    keep_batches(crashed.path(), 0, 1);
    let aside = LogDir::quarantine(&crashed.path().join("t-0"), 5).unwrap();
    replay(crashed.path()).unwrap();
    assert_eq!(fs::read(file_name(&aside, 0, "log")).unwrap(), wanted);
}

#[test]
fn a_truncation_is_in_the_journal_before_anything_is_appended() {
    let mut crashed = Crashed::unnamed();
    crashed.logs[0].truncate(2).unwrap();
    let wanted = records(crashed.path());
    replay(crashed.path()).unwrap();
    assert_eq!(records(crashed.path()), wanted);
}

/// The first release writes a cut with the next flush, which a kill may prevent.
#[test]
fn ranges_without_their_cut_overwrite_no_batch_and_leave_no_hole() {
    let crashed = Crashed::unnamed();
    keep_batches(crashed.path(), 0, 2);
    let file = File::options().write(true).open(segment(crashed.path(), 0));
    let other = batch(1, 999).bytes;
    file.unwrap().write_all_at(&other, batch_bytes(2)).unwrap();
    keep_batches(crashed.path(), 1, 0);
    let wanted = records(crashed.path());
    replay(crashed.path()).unwrap();
    assert_eq!(records(crashed.path()), wanted);
}

#[test]
fn the_older_file_of_a_journal_is_removed_first() {
    for turns in 1..=2 {
        let mut crashed = Crashed::unnamed();
        for turn in 0..turns {
            crashed.turn();
            crashed.write(0, 100 + turn);
        }
        let newer = NAMES[(1 + turns as usize) % 2];
        let contents = Contents::read(crashed.path()).unwrap().unwrap();
        assert_eq!(contents.file_names().last(), Some(newer));
        // The removal stops at the newer file.
        fs::remove_file(crashed.path().join(newer)).unwrap();
        fs::create_dir(crashed.path().join(newer)).unwrap();
        crashed.journal.clear().unwrap_err();
        assert!(!crashed.path().join(NAMES[turns as usize % 2]).exists());
    }
}

#[test]
fn a_copy_of_a_crashed_directory_opens_whole() {
    for turns in 0..3 {
        let mut crashed = Crashed::named();
        for turn in 0..turns {
            crashed.turn();
            crashed.write(0, 100 + turn);
            crashed.write(1, 200 + turn);
        }
        let copy = crashed.copy();
        let durable = if turns < 2 { 1 } else { BATCHES as u64 };
        keep_batches(copy.path(), 0, durable);
        keep_batches(copy.path(), 1, durable);
        LogDir::open(copy.path(), 1, None, 0).unwrap();
        assert_eq!(records(copy.path()), records(crashed.path()), "{turns}");
    }
}

#[test]
fn partitions_that_are_restored_into_the_original_directory_get_their_ranges() {
    let crashed = Crashed::named();
    let wanted = records(crashed.path());
    let backup = crashed.copy();
    keep_batches(backup.path(), 0, 1);
    fs::remove_dir_all(crashed.path().join("t-0")).unwrap();
    fs::rename(backup.path().join("t-0"), crashed.path().join("t-0")).unwrap();
    LogDir::open(crashed.path(), 1, None, 0).unwrap();
    assert_eq!(records(crashed.path()), wanted);
}

#[test]
fn a_partition_that_was_moved_away_from_its_journal_keeps_the_broker_from_starting() {
    let crashed = Crashed::named();
    let other = tempfile::tempdir().unwrap();
    let log_dirs = [other.path(), crashed.path()].map(Path::to_path_buf);
    let checkpoint = |partitions: &[i32]| {
        let points = partitions.iter().map(|p| (TopicPartition::new("t", *p), 1));
        let path = crashed.path().join(crate::log_dir::RECOVERY_POINTS);
        write_offset_checkpoint(&path, &points.collect()).unwrap();
    };
    checkpoint(&[0, 1]);
    keep_batches(crashed.path(), 0, 1);
    fs::rename(crashed.path().join("t-1"), other.path().join("t-1")).unwrap();
    check_moved_partitions(&log_dirs).expect("the moved segment has all its records");
    keep_batches(other.path(), 1, BATCHES as u64 - 1);
    let error = check_moved_partitions(&log_dirs).unwrap_err().to_string();
    assert!(error.contains("t-1") && error.contains("Move"), "{error}");
    checkpoint(&[0]);
    check_moved_partitions(&log_dirs).expect_err("the checkpoint does not know a new partition");
    let metadata = File::open(other.path().join("t-1/partition.metadata")).unwrap();
    let created = metadata.metadata().unwrap().modified().unwrap();
    metadata
        .set_modified(created + Duration::from_secs(3600))
        .unwrap();
    check_moved_partitions(&log_dirs).expect("the broker itself has moved the partition");
    checkpoint(&[0, 1]);
    check_moved_partitions(&log_dirs).expect_err("a copy without the times of its files");
}

#[test]
fn in_a_copy_no_successor_and_no_compacted_segment_gets_the_ranges_of_its_name() {
    let crashed = Crashed::named();
    let copy = crashed.copy();
    keep_batches(copy.path(), 0, 1);
    let metadata = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAACA\n";
    fs::write(copy.path().join("t-0/partition.metadata"), metadata).unwrap();
    // The cleaner has split the other segment behind its third batch.
    keep_batches(copy.path(), 1, 3);
    fs::write(file_name(&copy.path().join("t-1"), 3, "log"), "").unwrap();
    let wanted = records(copy.path());
    LogDir::open(copy.path(), 1, None, 0).unwrap();
    assert_eq!(records(copy.path()), wanted);
}

#[test]
fn in_a_copy_no_truncated_batch_comes_back() {
    // Below the high watermark, a truncation replaces the segment's file.
    for high_watermark in [0, BATCHES] {
        let mut crashed = Crashed::named();
        crashed.logs[0].advance_high_watermark(high_watermark);
        crashed.logs[0].truncate(3).unwrap();
        let copy = crashed.copy();
        LogDir::open(copy.path(), 1, None, 0).unwrap();
        assert_eq!(records(copy.path()), records(crashed.path()));
    }
}

#[test]
fn in_a_copy_a_log_that_has_begun_again_gets_no_batch_of_a_removed_segment() {
    for retained_from in [0, BATCHES] {
        let mut crashed = Crashed::named();
        crashed.logs[0].advance_high_watermark(BATCHES);
        crashed.logs[0].retain_from(retained_from).unwrap();
        crashed.logs[0].truncate(0).unwrap();
        // The new segment ends where the ranges of the old one begin.
        crashed.write(0, 99);
        let copy = crashed.copy();
        LogDir::open(copy.path(), 1, None, 0).unwrap();
        assert_eq!(records(copy.path())[0].len() as u64, batch_bytes(1));
        assert_eq!(records(copy.path()), records(crashed.path()));
    }
}

#[test]
fn a_copy_with_a_journal_without_names_opens_whole_or_is_refused_untouched() {
    let crashed = Crashed::unnamed();
    let whole = crashed.copy();
    LogDir::open(whole.path(), 1, None, 0).unwrap();
    assert_eq!(records(whole.path()), records(crashed.path()));
    for batches in [1, 4] {
        let copy = crashed.copy();
        keep_batches(copy.path(), 1, batches);
        let before = files(copy.path());
        let error = LogDir::open(copy.path(), 1, None, 0)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("is a copy") && error.contains("t-1"),
            "{error}"
        );
        assert_eq!(files(copy.path()), before);
    }
}

#[test]
fn the_ranges_of_a_deleted_partition_do_not_make_a_directory_a_copy() {
    for crashed in [Crashed::named(), Crashed::unnamed()] {
        // Both successors exist before an inode is free.
        let paths = [0, 1].map(|partition| segment(crashed.path(), partition));
        for path in &paths {
            let first = &fs::read(path).unwrap()[..batch_bytes(1) as usize];
            fs::write(path.with_extension("new"), first).unwrap();
        }
        for path in &paths {
            fs::rename(path.with_extension("new"), path).unwrap();
        }
        let wanted = records(crashed.path());
        LogDir::open(crashed.path(), 1, None, 0).unwrap();
        assert_eq!(records(crashed.path()), wanted);
    }
}

#[test]
fn a_journal_of_level_5_displaces_no_batch_that_an_earlier_release_has_acknowledged_since() {
    let Crashed {
        directory, logs, ..
    } = Crashed::with(|journal| journal.set_level_5(true).unwrap());
    let path = directory.path();
    let file = File::options().write(true).open(segment(path, 0)).unwrap();
    let first_batch_bytes = file.metadata().unwrap().len() / BATCHES as u64;
    drop(logs);
    file.set_len(first_batch_bytes).unwrap();
    // The earlier release does not know these names.
    let rename = |from: &str, to: &str| {
        let names = super::LEVEL_5_NAMES.iter();
        let at = |name, suffix| path.join(format!("{name}{suffix}"));
        let renamed = names.filter(|name| fs::rename(at(*name, from), at(*name, to)).is_ok());
        assert!(renamed.count() > 0);
    };
    rename("", ".hidden");
    let mut journal = FlushJournal::new(&LogDir::open(path, 1, None, 0).unwrap(), 1 << 20);
    let mut log = open(&path.join("t-0"), 0, false).unwrap();
    journal.flush(&log.view().segments).unwrap();
    append(&mut log, batch(1, 777)).unwrap();
    journal.flush(&log.to_flush().0).unwrap();
    let acknowledged = fs::read(segment(path, 0)).unwrap();
    file.set_len(first_batch_bytes).unwrap();
    rename(".hidden", "");

    replay(path).unwrap();
    assert!(fs::read(segment(path, 0)).unwrap() == acknowledged);
}

#[test]
fn a_range_is_not_appended_to_a_segment_whose_successor_has_its_offsets() {
    for successor_batches in [0, 1] {
        let Crashed {
            directory, logs, ..
        } = Crashed::with(|journal| journal.set_level_5(true).unwrap());
        let path = directory.path();
        drop(logs);
        let whole = fs::read(segment(path, 0)).unwrap();
        let first_batch = &whole[..whole.len() / BATCHES as usize];
        // A release that does not know this journal finds only the first batch, and rolls.
        let file = File::options().write(true).open(segment(path, 0)).unwrap();
        file.set_len(first_batch.len() as u64).unwrap();
        let mut log = open(&path.join("t-0"), 0, false).unwrap();
        log.seal_active().unwrap();
        for _ in 0..successor_batches {
            append(&mut log, batch(1, 777)).unwrap();
        }
        drop(log);
        replay(path).unwrap();
        let expected = if successor_batches > 0 {
            first_batch
        } else {
            &whole
        };
        assert!(fs::read(segment(path, 0)).unwrap() == expected);
    }
}

#[test]
fn a_range_is_not_written_into_the_middle_of_a_later_batch() {
    let Crashed {
        directory, logs, ..
    } = Crashed::with(|journal| journal.set_level_5(true).unwrap());
    let path = directory.path();
    drop(logs);
    // A release that does not know this journal truncates the segment, and appends other batches.
    let file = File::options().write(true).open(segment(path, 0)).unwrap();
    file.set_len(0).unwrap();
    let mut log = open(&path.join("t-0"), 0, false).unwrap();
    for number in 0..8 {
        append(&mut log, batch(10, number)).unwrap();
    }
    drop(log);
    let acknowledged = fs::read(segment(path, 0)).unwrap();
    replay(path).unwrap();
    assert!(fs::read(segment(path, 0)).unwrap() == acknowledged);

    let batch_bytes = acknowledged.len() as u64 / 8;
    let files = super::segment_file::segment_files(path).unwrap();
    let found = files
        .iter()
        .find(|file| file.path == segment(path, 0))
        .unwrap();
    let file = File::open(&found.path).unwrap();
    let entry = |offset: u64, position: u64| (offset << 32 | position).to_be_bytes();
    for index in [
        [entry(29, 2 * batch_bytes), entry(59, 5 * batch_bytes)],
        [entry(29, 77), [0; 8]],
    ] {
        fs::write(found.path.with_extension("index"), index.concat()).unwrap();
        for start in (0..8).map(|number| number * batch_bytes) {
            assert!(!found.has_batch_across(&file, start).unwrap());
            assert!(found.has_batch_across(&file, start + 1).unwrap());
        }
    }
}
