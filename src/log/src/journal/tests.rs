//! Power losses at random moments: what the disk must have by then, and a random part of what it may have.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use strandline_types::{Offset, TopicId, TopicPartition};
use strandline_wire::batch::split_batches;
use uuid::Uuid;

use super::frame::{self, Change, FRAME_HEADER_BYTES};
use super::{FlushJournal, NAMES, THIN_TURN_TIME};
use crate::durability::FileId;
use crate::log_dir::LogDir;
use crate::scenario_tests::{EPOCH, append, batch, open};
use crate::{PartitionLog, Segment};

const PARTITIONS: usize = 4;
const PAGE: usize = 4096;
/// Small, so that its files change places often.
const JOURNAL_BYTES: u64 = 64 << 10;

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) as usize % limit.max(1)
    }
}

/// A batch, by its offset and checksum.
pub(super) type Batches = Vec<(Offset, u32)>;

struct Partition {
    path: PathBuf,
    log: PartitionLog,
    written: Batches,
    /// Everything below was flushed.
    acknowledged: Offset,
}

struct World {
    directory: tempfile::TempDir,
    journal: FlushJournal,
    partitions: Vec<Partition>,
    /// Contents of the segments as the disk must have them.
    disk: BTreeMap<PathBuf, Vec<u8>>,
    random: Random,
    number: i64,
    journaled: u64,
    turns: u64,
}

pub(super) fn batches(log: &PartitionLog) -> Batches {
    let mut all = Vec::new();
    for segment in log.view().segments.iter() {
        let mut bytes = vec![0; segment.bytes() as usize];
        segment.read_at(&mut bytes, 0).unwrap();
        for found in split_batches(&bytes) {
            let (at, header) = found.unwrap();
            strandline_wire::batch::verify_crc(&header, &bytes[at..at + header.size()]).unwrap();
            all.push((header.base_offset, header.crc));
        }
    }
    all
}

impl World {
    fn new(seed: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (journal, partitions) = Self::open(directory.path());
        Self {
            directory,
            journal,
            partitions,
            disk: BTreeMap::new(),
            random: Random(seed),
            number: 0,
            journaled: 0,
            turns: 0,
        }
    }

    fn open(directory: &Path) -> (FlushJournal, Vec<Partition>) {
        let dir = LogDir::open(directory, 1, None, 0).unwrap();
        assert!(dir.corrupt_journals().is_empty(), "a false alarm");
        let partitions = (0..PARTITIONS).map(|number| {
            let path = directory.join(format!("t-{number}"));
            if !path.exists() {
                let name = TopicPartition::new("t", number as i32);
                let id = TopicId(Uuid::from_u128(7));
                dir.create_partition(&name, id).unwrap();
            }
            let mut log = open(&path, 0, false).unwrap();
            log.start_leader_epoch(EPOCH);
            Partition {
                written: batches(&log),
                path,
                log,
                acknowledged: 0,
            }
        });
        let partitions = partitions.collect();
        (FlushJournal::new(&dir, JOURNAL_BYTES), partitions)
    }

    fn append(&mut self) {
        let at = self.random.below(PARTITIONS);
        self.number += 1;
        let batch = batch(1 + self.random.below(8), self.number * 100);
        let partition = &mut self.partitions[at];
        let info = append(&mut partition.log, batch.clone()).unwrap();
        partition.written.push((info.base_offset, batch.header.crc));
    }

    fn truncate(&mut self) {
        let at = self.random.below(PARTITIONS);
        let back = self.random.below(30) as Offset;
        let partition = &mut self.partitions[at];
        let to = partition.log.log_end_offset() - back;
        if to <= partition.log.view().segments[0].base_offset {
            return;
        }
        partition.log.truncate(to).unwrap();
        let end = partition.log.log_end_offset();
        let stays = partition.written.partition_point(|(base, _)| *base < end);
        partition.written.truncate(stays);
        partition.acknowledged = partition.acknowledged.min(end);
        // The next file of the same name is another one.
        self.disk.retain(|path, _| path.exists());
        if back > 0 {
            let path = partition
                .log
                .view()
                .segments
                .last()
                .unwrap()
                .log_path
                .clone();
            self.disk.insert(path.clone(), fs::read(path).unwrap());
        }
    }

    /// Compares every log with its appends. Returns how many logs are longer than their files.
    fn read(&self) -> usize {
        let is_buffered = |partition: &&Partition| {
            assert_eq!(batches(&partition.log), partition.written);
            let active = partition.log.view().segments.last().unwrap().clone();
            fs::metadata(&active.log_path).unwrap().len() < active.bytes()
        };
        self.partitions.iter().filter(is_buffered).count()
    }

    fn segments(&self) -> Vec<PathBuf> {
        let files = self
            .partitions
            .iter()
            .flat_map(|p| fs::read_dir(&p.path).unwrap());
        let paths = files.map(|file| file.unwrap().path());
        paths
            .filter(|path| path.extension().is_some_and(|e| e == "log"))
            .collect()
    }

    fn flush(&mut self) {
        let some = self.random.below(1 << PARTITIONS);
        let chosen: Vec<usize> = (0..PARTITIONS).filter(|at| some >> at & 1 == 1).collect();
        let requests: Vec<_> = chosen
            .iter()
            .map(|at| self.partitions[*at].log.to_flush())
            .collect();
        let segments: Vec<Arc<Segment>> = requests.iter().flat_map(|r| r.0.clone()).collect();
        let journaled = self.journal.0.lock().segments.clone().into_values();
        let journaled = journaled.filter_map(|segment| segment.upgrade());
        let journaled: HashSet<_> = journaled.map(|s| s.log_path.clone()).collect();
        let generation = self.journal.0.lock().generation;
        // Turns also end by time: by the world's, so that a seed decides and not how busy the machine is.
        let ages = self.random.below(8) == 0;
        self.journal.0.lock().began = Instant::now();
        if ages {
            self.journal.0.lock().began -= THIN_TURN_TIME * 2;
        }
        self.journal.flush(&segments).unwrap();
        if self.journal.0.lock().generation != generation {
            // The segments were flushed behind what the other file has of them.
            self.turns += 1;
            self.journal.0.lock().settled().unwrap();
            for path in journaled.into_iter().filter(|path| path.exists()) {
                self.disk.insert(path.clone(), fs::read(path).unwrap());
            }
        }
        let journaled = self.in_last_frame();
        self.journaled += journaled.len() as u64;
        for segment in segments
            .iter()
            .filter(|s| !journaled.contains(&s.file_id()))
        {
            self.disk.insert(
                segment.log_path.clone(),
                fs::read(&segment.log_path).unwrap(),
            );
        }
        for (at, (_, end)) in chosen.into_iter().zip(requests) {
            let partition = &mut self.partitions[at];
            partition.log.mark_flushed(end);
            partition.acknowledged = end;
        }
    }

    fn in_last_frame(&mut self) -> HashSet<FileId> {
        let mut journal = self.journal.0.lock();
        let frame = journal.frame.bytes();
        let (header, entries) = frame.split_first_chunk::<FRAME_HEADER_BYTES>().unwrap();
        let entries = frame::read_entries(header, entries).unwrap();
        let appended = entries
            .into_iter()
            .filter(|e| matches!(e.change, Change::Appended { .. }));
        appended.map(|e| e.file).collect()
    }

    /// Leaves of each segment what the disk must have, and random pages of the rest.
    fn lose_power(&mut self) {
        for path in self.segments() {
            let cached = fs::read(&path).unwrap();
            let kept = self.disk.get(&path).cloned().unwrap_or_default();
            let length = match self.random.below(3) {
                0 => kept.len(),
                _ => kept.len() + self.random.below(cached.len() - kept.len() + 1),
            };
            let mut left = kept;
            left.resize(length, 0);
            for start in (0..length).step_by(PAGE) {
                let end = length.min(start + PAGE);
                if self.random.below(2) == 0 && end <= cached.len() {
                    left[start..end].copy_from_slice(&cached[start..end]);
                }
            }
            let file = OpenOptions::new().write(true).open(&path).unwrap();
            file.set_len(0).unwrap();
            file.write_all_at(&left, 0).unwrap();
        }
        let (journal, partitions) = Self::open(self.directory.path());
        self.journal = journal;
        self.disk.clear();
        for (before, mut now) in std::mem::take(&mut self.partitions)
            .into_iter()
            .zip(partitions)
        {
            let at = format!("{} of {:?}", before.acknowledged, now.path);
            let acknowledged = before.written.iter().filter(|b| b.0 < before.acknowledged);
            let acknowledged: Vec<_> = acknowledged.copied().collect();
            assert!(now.written.starts_with(&acknowledged), "lost below {at}");
            assert!(
                before.written.starts_with(&now.written),
                "a hole or a truncated batch above {at}"
            );
            now.acknowledged = before.acknowledged;
            self.partitions.push(now);
        }
        // As a start does, before a partition is led.
        for partition in &mut self.partitions {
            let (segments, end) = partition.log.to_flush();
            crate::flush_segments(&partition.path, &segments).unwrap();
            partition.log.mark_flushed(end);
            partition.acknowledged = end;
            for segment in segments {
                self.disk.insert(
                    segment.log_path.clone(),
                    fs::read(&segment.log_path).unwrap(),
                );
            }
        }
    }
}

#[test]
fn no_acknowledged_batch_is_lost_with_the_power_and_none_comes_back() {
    let (mut journaled, mut turns, mut buffered) = (0, 0, 0);
    for seed in 0..60 {
        let mut world = World::new(seed);
        for _ in 0..400 {
            if seed % 3 > 0 {
                world.journal.buffer_appends();
            }
            match world.random.below(100) {
                0..58 => world.append(),
                58..60 => buffered += world.read(),
                60..94 => world.flush(),
                94 => world.journal.write_buffers().unwrap(),
                95..98 => world.truncate(),
                _ => world.lose_power(),
            }
        }
        journaled += world.journaled;
        turns += world.turns;
    }
    assert!(journaled > 5_000 && turns > 100, "{journaled} {turns}");
    assert!(buffered > 100, "{buffered}");
}

/// A directory with a segment, and a journal that has ranges of it.
pub(super) fn with_open_journal() -> (tempfile::TempDir, PathBuf, FlushJournal) {
    let mut world = World::new(1);
    let mut log = world.partitions.remove(0).log;
    for number in 0..20 {
        // No turn ends by time, however slow the machine is.
        world.journal.0.lock().began = Instant::now();
        append(&mut log, batch(1, number)).unwrap();
        let (segments, end) = log.to_flush();
        world.journal.flush(&segments).unwrap();
        log.mark_flushed(end);
    }
    let path = log.view().segments[0].log_path.clone();
    (world.directory, path, world.journal)
}

/// A directory whose segment lacks what its journal has, and the segment's whole contents.
fn with_journal() -> (tempfile::TempDir, PathBuf, Vec<u8>) {
    let (directory, path, _) = with_open_journal();
    let whole = fs::read(&path).unwrap();
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    file.set_len(whole.len() as u64 / 20).unwrap();
    (directory, path, whole)
}

#[test]
fn a_damaged_journal_restores_what_comes_before_the_damage() {
    let (directory, path, whole) = with_journal();
    let name = NAMES.map(|name| directory.path().join(name));
    let name = name.into_iter().find(|name| name.exists()).unwrap();
    let journal = fs::read(&name).unwrap();
    let short = fs::read(&path).unwrap();
    let mut longest = 0;
    for damaged in (0..journal.len()).step_by(97) {
        for cut in [true, false] {
            let mut bytes = journal.clone();
            if cut {
                bytes.truncate(damaged);
            } else {
                bytes[damaged] ^= 1;
            }
            fs::write(&name, bytes).unwrap();
            fs::write(&path, &short).unwrap();
            super::replay(directory.path()).unwrap();
            let found = fs::read(&path).unwrap();
            assert!(whole.starts_with(&found) && found.len() >= short.len());
            longest = longest.max(found.len());
            assert!(!name.exists());
        }
    }
    assert!(longest > whole.len() * 3 / 4);
}

#[test]
fn a_file_that_took_the_place_of_another_gets_nothing_of_it() {
    let (directory, path, _) = with_journal();
    fs::remove_file(&path).unwrap();
    fs::write(&path, b"new").unwrap();
    assert_eq!(super::replay(directory.path()).unwrap(), 0);
    assert_eq!(fs::read(&path).unwrap(), b"new");
}

/// A file system may give a removed file's inode to the next one within a tick of its clock.
#[test]
fn a_new_file_with_the_identity_of_a_removed_one_keeps_its_bytes() {
    for turns in 0..2 {
        let (directory, path, journal) = with_open_journal();
        let mut journal = journal;
        for _ in 0..turns {
            assert!(journal.0.lock().turn().unwrap());
            journal.0.lock().settled().unwrap();
        }
        let parent = directory.path().join("other-0");
        fs::create_dir(&parent).unwrap();
        let new = parent.join(path.file_name().unwrap());
        fs::rename(&path, &new).unwrap();
        fs::write(&new, b"new").unwrap();
        let segment = Segment::open(&parent, 0).unwrap();
        segment.new_in_directory.store(true, Ordering::Release);
        journal.flush(&[Arc::new(segment)]).unwrap();
        assert_eq!(super::replay(directory.path()).unwrap(), 0);
        assert_eq!(fs::read(&new).unwrap(), b"new", "{turns}");
    }
}

/// The first frame of a turn is written over older ones. Torn, it may leave a range of the earlier turn without the cut behind it.
#[test]
fn a_torn_frame_brings_back_nothing_of_an_earlier_turn() {
    let mut world = World::new(1);
    let mut log = world.partitions.remove(0).log;
    let journal = &mut world.journal;
    let write = |journal: &mut FlushJournal, log: &mut PartitionLog, timestamp| {
        // No turn ends by time, however slow the machine is.
        journal.0.lock().began = Instant::now();
        append(log, batch(1, timestamp)).unwrap();
        let (segments, end) = log.to_flush();
        journal.flush(&segments).unwrap();
        log.mark_flushed(end);
    };
    for timestamp in 0..3 {
        write(journal, &mut log, timestamp);
    }
    let name = NAMES[(journal.0.lock().generation % 2) as usize];
    let path = world.directory.path().join(name);
    let first = journal.0.lock().position as usize;
    log.truncate(2).unwrap();
    write(journal, &mut log, 100);
    let before = fs::read(&path).unwrap();
    for timestamp in 101..103 {
        assert!(journal.0.lock().turn().unwrap());
        journal.0.lock().settled().unwrap();
        write(journal, &mut log, timestamp);
    }
    let wanted = batches(&log);
    let torn = [&before[..first], &vec![7; before.len() - first][..]].concat();
    fs::write(&path, torn).unwrap();
    super::replay(world.directory.path()).unwrap();
    assert_eq!(batches(&log), wanted);
}
