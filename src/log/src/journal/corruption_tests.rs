//! Corrupt frames in the journal, and the torn tails and old frames that look like them.

use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::NAMES;
use super::contents::Contents;
use super::frame::{FrameWriter, Turn};
use super::loss::affected_partitions;
use super::replay_tests::{BATCHES, Crashed, batch_bytes, keep_batches, records};
use super::scan::Scan;
use super::segment_file::segment_files;
use crate::LogDir;
use crate::durability::FileId;

/// The file of the first turn. Its frames belong to the partitions 0, 1, 0, 1 and so on.
const FIRST: &str = NAMES[1];

fn frames(path: &Path) -> Vec<Range<usize>> {
    let scan = Scan::begin("", File::open(path).unwrap()).unwrap();
    let frames = scan.frames.iter().map(|frame| &frame.bytes);
    frames.map(|b| b.start as usize..b.end as usize).collect()
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1 << (at % 8);
    fs::write(path, bytes).unwrap();
}

/// The affected partitions; `None` if the journal is not corrupt.
fn affected(directory: &Path) -> Option<Vec<i32>> {
    let journal = Contents::read(directory).unwrap().unwrap();
    journal.corruption()?;
    let all = affected_partitions(&journal, &segment_files(directory).unwrap());
    Some(all.into_iter().map(|name| name.partition).collect())
}

fn suspects(dir: &LogDir) -> Vec<i32> {
    let all = dir.read_suspect_replicas().unwrap().into_keys();
    all.map(|name| name.partition).collect()
}

#[test]
fn a_wrong_bit_in_any_byte_before_the_last_frame_is_found_with_its_partition() {
    for crashed in [Crashed::named(), Crashed::unnamed()] {
        let copy = crashed.copy();
        let path = crashed.path().join(FIRST);
        let frames = frames(&path);
        for number in [0, 1, 4, frames.len() - 2] {
            for at in frames[number].clone() {
                flip(&path, at);
                let found = affected(crashed.path()).expect("the bit is found");
                assert!(found.contains(&(number as i32 % 2)), "{number} {at}");
                flip(&path, at);
            }
            let in_copy = copy.path().join(FIRST);
            for at in [0, 15, 27, 200].map(|at| frames[number].start + at) {
                flip(&in_copy, at);
                let found = affected(copy.path()).expect("the bit is found in a copy");
                assert!(found.contains(&(number as i32 % 2)), "{number} {at}");
                flip(&in_copy, at);
            }
        }
        assert_eq!(affected(crashed.path()), None);
    }
}

#[test]
fn a_corrupt_frame_costs_only_its_partition_and_the_journal_is_kept() {
    let crashed = Crashed::named();
    let [mut first, second] = records(crashed.path());
    let path = crashed.path().join(FIRST);
    flip(&path, frames(&path)[4].end - 1);
    let corrupt = fs::read(&path).unwrap();
    keep_batches(crashed.path(), 0, 1);
    keep_batches(crashed.path(), 1, 1);
    let files = segment_files(crashed.path()).unwrap();
    let are_alike = files[0].id.created_ns == files[1].id.created_ns;
    first.truncate(batch_bytes(3) as usize);
    // The second start has no journal, and must know as much as the first.
    for _ in 0..2 {
        let dir = LogDir::open(crashed.path(), 1, None, 0).unwrap();
        assert!(records(crashed.path()) == [first.clone(), second.clone()]);
        assert_eq!(suspects(&dir), [0, 1][..=usize::from(are_alike)]);
        let kept = dir.corrupt_journals().iter().map(|p| fs::read(p).unwrap());
        assert!(kept.eq([corrupt.clone()]) && !path.exists());
        // Another test's child process may share the lock for a moment.
        dir.release().unwrap();
    }
}

#[test]
fn frames_that_are_zeroed_affect_every_partition() {
    let crashed = Crashed::named();
    let path = crashed.path().join(FIRST);
    let mut bytes = fs::read(&path).unwrap();
    bytes[frames(&path)[4].clone()].fill(0);
    fs::write(&path, bytes).unwrap();
    assert_eq!(affected(crashed.path()), Some(vec![0, 1]));
}

/// The search reads 64 KiB at a time.
#[test]
fn a_frame_behind_a_gap_is_found_across_the_border_of_two_reads() {
    let crashed = Crashed::named();
    let path = crashed.path().join(FIRST);
    let bytes = fs::read(&path).unwrap();
    let last = frames(&path).pop().unwrap();
    for before_border in [0, 1, 7, 31, 47, 91, 92] {
        let gap = vec![0; (64 << 10) - before_border];
        let parts = [&bytes[..last.start], &gap, &bytes[last.clone()]];
        fs::write(&path, parts.concat()).unwrap();
        assert!(affected(crashed.path()).is_some(), "{before_border}");
    }
}

#[test]
fn the_next_turn_proves_that_the_last_frames_of_the_older_file_are_corrupt() {
    let mut crashed = Crashed::named();
    crashed.turn();
    crashed.write(0, 100);
    let path = crashed.path().join(FIRST);
    assert_eq!(affected(crashed.path()), None);
    let last_append = frames(&path).into_iter().nth_back(1).unwrap();
    flip(&path, last_append.end - 1);
    assert_eq!(affected(crashed.path()), Some(vec![0, 1]));
    fs::write(&path, []).unwrap();
    assert_eq!(affected(crashed.path()), Some(vec![0, 1]));
    crashed.turn();
    assert_eq!(affected(crashed.path()), None, "the file is not needed");
}

/// Any part of the last write may be missing, with zeros or an earlier turn's frames in its place.
#[test]
fn a_torn_tail_and_the_frames_of_an_earlier_turn_are_no_corruption() {
    const SECTOR: usize = 64;
    let mut crashed = Crashed::named();
    for number in 0..12 {
        if number % 3 == 2 {
            crashed.turn();
        }
        let [_, name] = crashed.journal.0.lock().file_names();
        let path: PathBuf = crashed.path().join(name);
        let mut before = fs::read(&path).unwrap_or_default();
        let start = crashed.journal.0.lock().position as usize;
        crashed.write(number % 2, 100 + number as i64);
        let end = crashed.journal.0.lock().position as usize;
        let after = fs::read(&path).unwrap();
        before.resize(after.len(), 0);
        for border in (start..end).step_by(SECTOR) {
            for (front, back) in [(&before, &after), (&after, &before)] {
                fs::write(&path, [&front[..border], &back[border..]].concat()).unwrap();
                assert_eq!(affected(crashed.path()), None, "{number} {border}");
            }
        }
        fs::write(&path, after).unwrap();
    }
}

#[test]
fn a_frame_inside_a_record_of_an_earlier_turn_is_no_corruption() {
    let crashed = Crashed::named();
    let path = crashed.path().join(FIRST);
    let mut bytes = fs::read(&path).unwrap();
    let mut forged = FrameWriter::default();
    for generation in 1..4 {
        let needed_from = generation - 1;
        forged.begin(Turn {
            generation,
            needed_from,
        });
        let mut guess: FileId = segment_files(crashed.path()).unwrap()[0].id;
        guess.created_ns += 1;
        forged.cut(guess, 0);
        bytes.extend(forged.bytes());
    }
    fs::write(&path, bytes).unwrap();
    assert_eq!(affected(crashed.path()), None);
}

#[test]
fn a_corrupt_cut_brings_no_truncated_batch_back_in_front_of_later_ones() {
    let mut crashed = Crashed::named();
    let path = crashed.path().join(FIRST);
    let cut = frames(&path).len();
    crashed.logs[0].truncate(BATCHES - 3).unwrap();
    crashed.write(0, 100);
    let wanted = records(crashed.path());
    flip(&path, frames(&path)[cut].end - 1);
    keep_batches(crashed.path(), 0, BATCHES as u64 - 3);
    let dir = LogDir::open(crashed.path(), 1, None, 0).unwrap();
    assert!(records(crashed.path()) == wanted);
    assert!(suspects(&dir).contains(&0));
}
