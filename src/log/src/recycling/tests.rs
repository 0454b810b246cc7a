//! Recycled files under crashes, readers and deadlines. The directory of the tests must be on ext4 or XFS.

use std::fs;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use proptest::prelude::*;
use strandline_types::{TopicId, TopicPartition};
use strandline_wire::batch::{BatchBuilder, RecordToWrite, ValidatedBatch};
use strandline_wire::compression::Compression;
use uuid::Uuid;

use super::segment_file_bytes;
use crate::journal::shortage_tests::{is_alone, take_descriptors};
use crate::read_tests::on_disk;
use crate::scenario_tests::{EPOCH, append, flush, open};
use crate::{FlushJournal, LogDir, PartitionLog, Segment};

const HOUR: Duration = Duration::from_secs(3600);
const SECTOR: usize = 512;
/// Batches of this size begin 8 bytes before the end of a sector, and at every other distance.
const BATCH_BYTES: u64 = 4088;
const BATCHES: i64 = 80;

/// All batches have the same size, so each new one lies exactly over an old one.
fn batch(fill: u8) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&RecordToWrite {
        value: Some(Bytes::from(vec![fill; BATCH_BYTES as usize - 70])),
        ..RecordToWrite::default()
    });
    let (bytes, header) = builder.build_with_header();
    assert_eq!(bytes.len() as u64, BATCH_BYTES);
    ValidatedBatch::new(bytes, header)
}

struct Replica {
    log: PartitionLog,
    journal: FlushJournal,
    dir: LogDir,
    parent: tempfile::TempDir,
}

impl Replica {
    /// Has two full segments.
    fn new() -> Self {
        let parent = on_disk();
        let dir = LogDir::open(&parent.path().join("logs"), 1, None, 0).unwrap();
        let mut journal = FlushJournal::new(&dir, 8 << 20);
        journal.buffer_appends();
        journal.set_level_5(true).unwrap();
        let name = TopicPartition::new("t", 0);
        let path = dir.create_replica(&name, TopicId(Uuid::from_u128(7)), None);
        let mut log = open(&path.unwrap(), 0, false).unwrap();
        log.start_leader_epoch(EPOCH);
        log.config.segment_bytes = BATCHES as u64 * BATCH_BYTES;
        log.config.flush_messages = 1;
        let mut replica = Self {
            log,
            journal,
            dir,
            parent,
        };
        replica.produce(2 * BATCHES, 1);
        replica
    }

    /// The active segment is empty, and has the file of the first one.
    fn recycled() -> Self {
        let mut replica = Self::new();
        replica.delete_first();
        assert!(replica.roll(), "the file system cannot detach pages");
        flush(&mut replica.log);
        replica
    }

    fn produce(&mut self, batches: i64, fill: u8) {
        for _ in 0..batches {
            append(&mut self.log, batch(fill)).unwrap();
        }
        flush(&mut self.log);
        self.log.advance_high_watermark(i64::MAX);
    }

    fn delete_first(&mut self) {
        self.log.review_recycling(Some(HOUR), Instant::now());
        let second = self.log.view().segments[1].base_offset;
        self.log.delete_local_below(second).unwrap();
    }

    /// Returns whether the new segment is recycled.
    fn roll(&mut self) -> bool {
        self.log.seal_active().unwrap();
        self.active().recycled.is_recycled()
    }

    fn active(&self) -> Arc<Segment> {
        self.log.view().segments.last().unwrap().clone()
    }

    fn commit(&mut self) {
        let active = self.active();
        self.journal.restart_clock();
        self.journal.flush(&[active]).unwrap();
    }

    fn expire(&mut self, max_age: Option<Duration>, now: Instant) -> bool {
        let is_due = self.log.review_recycling(max_age, now);
        self.log.remove_expired_bytes(now).unwrap();
        is_due
    }

    /// Whether a file of the partition has a value of this byte.
    fn has_value(&self, fill: u8) -> bool {
        let has = |path| fs::read(path).unwrap().windows(64).any(|w| w == [fill; 64]);
        files(self.log.directory()).into_iter().any(has)
    }

    /// Starts on a copy of the log directory, in which the active segment's file has these bytes.
    /// Returns the bytes of that segment afterwards.
    fn recover(&self, image: &[u8]) -> Vec<u8> {
        let copy = tempfile::tempdir_in(self.parent.path()).unwrap();
        let partition = copy.path().join("t-0");
        fs::create_dir(&partition).unwrap();
        let target = |path: &Path| copy.path().join(path.strip_prefix(&self.dir.path).unwrap());
        for path in [files(&self.dir.path), files(self.log.directory())].concat() {
            fs::copy(&path, target(&path)).unwrap();
        }
        let segment = target(&self.active().log_path);
        fs::write(&segment, image).unwrap();
        let _dir = LogDir::open(copy.path(), 1, None, 0).unwrap();
        open(&partition, self.active().base_offset, false).unwrap();
        assert!(has_only_kafkas_files(&partition));
        fs::read(segment).unwrap()
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|e| e.unwrap().path());
    paths.filter(|path| path.is_file()).collect()
}

fn has_only_kafkas_files(directory: &Path) -> bool {
    let is_ours = |path: &PathBuf| {
        path.extension()
            .is_some_and(|e| e == "recycled" || e == "deleted")
    };
    !files(directory).iter().any(is_ours)
}

fn contents(segment: &Segment) -> Vec<u8> {
    let mut bytes = vec![0; segment.bytes() as usize];
    segment.read_at(&mut bytes, 0).unwrap();
    bytes
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Append,
    Flush,
    /// Appends arrive while the flush is in flight.
    SlowFlush,
    Commit,
    ClearJournal,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Each sector of the disk has one of its versions since the last flush of the file began.
    #[test]
    fn a_power_loss_keeps_every_acknowledged_byte_and_recovers_no_old_one(
        steps in prop::collection::vec(prop::sample::select(&[
            Step::Append, Step::Append, Step::Append, Step::Flush, Step::SlowFlush, Step::Commit, Step::ClearJournal,
        ][..]), 1..30),
        choices in prop::collection::vec(prop::collection::vec(any::<usize>(), 1..40), 6),
    ) {
        let mut replica = Replica::recycled();
        let active = replica.active();
        let image = || fs::read(&active.log_path).unwrap();
        let mut versions = vec![image()];
        let mut acknowledged = 0;
        for step in steps {
            match step {
                Step::Append => {
                    append(&mut replica.log, batch(2)).unwrap();
                    replica.log.write_buffer().unwrap();
                }
                Step::Flush => {
                    flush(&mut replica.log);
                    versions.clear();
                    acknowledged = active.bytes();
                }
                Step::SlowFlush => {
                    versions = vec![image()];
                    acknowledged = active.bytes();
                    let write = || {
                        append(&mut replica.log, batch(3)).unwrap();
                        active.write_buffer()
                    };
                    active.recycled.flush_with(write).unwrap();
                }
                Step::Commit => {
                    replica.commit();
                    acknowledged = active.bytes();
                }
                Step::ClearJournal => {
                    let has_ranges = crate::journal::is_journaled(&active);
                    replica.journal.clear().unwrap();
                    if has_ranges {
                        versions.clear();
                    }
                }
            }
            versions.push(image());
        }
        let written = contents(&active);
        for choice in choices {
            let sector = |number: usize| {
                let version = &versions[choice[number % choice.len()] % versions.len()];
                version[number * SECTOR..][..SECTOR].to_vec()
            };
            let disk: Vec<_> = (0..versions[0].len() / SECTOR).flat_map(sector).collect();
            let recovered = replica.recover(&disk);
            prop_assert!(recovered.len() as u64 >= acknowledged);
            prop_assert!(written.starts_with(&recovered));
        }
    }
}

#[test]
fn an_old_batch_behind_a_new_base_offset_is_not_recovered() {
    let mut replica = Replica::recycled();
    let active = replica.active();
    let old = fs::read(&active.log_path).unwrap();
    replica.produce(1, 2);
    append(&mut replica.log, batch(2)).unwrap();
    // The disk has the marks, and the first page with the base offset of the second batch.
    let mut disk = fs::read(&active.log_path).unwrap();
    disk[4096..12288].copy_from_slice(&old[4096..12288]);
    let header = strandline_wire::batch::BatchHeader::decode(&disk[4088..]).unwrap();
    assert_eq!(header.base_offset, active.base_offset + 1);
    strandline_wire::batch::verify_crc(&header, &disk[4088..8176]).unwrap();
    assert!(replica.recover(&disk) == contents(&active)[..4088]);
}

#[test]
fn a_kill_keeps_appends_that_were_not_flushed() {
    let mut replica = Replica::recycled();
    for _ in 0..5 {
        append(&mut replica.log, batch(2)).unwrap();
    }
    let active = replica.active();
    assert_eq!(
        segment_file_bytes(&active.log_path).unwrap(),
        active.bytes()
    );
    assert!(replica.recover(&fs::read(&active.log_path).unwrap()) == contents(&active));
}

#[test]
fn a_sealed_a_truncated_and_a_closed_segment_have_only_their_own_bytes() {
    let ends: [fn(&mut Replica); 4] = [
        |replica| _ = replica.roll(),
        |replica| replica.produce(BATCHES, 2),
        |replica| replica.log.prepare_to_close().unwrap(),
        |replica| {
            append(&mut replica.log, batch(2)).unwrap();
            replica.log.truncate(2 * BATCHES + 3).unwrap();
        },
    ];
    for (end, batches) in ends.into_iter().zip([3, BATCHES, 3, 3]) {
        let mut replica = Replica::recycled();
        let segment = replica.active();
        replica.produce(3, 2);
        end(&mut replica);
        let mut ordinary = Replica::new();
        ordinary.produce(batches, 2);
        assert!(fs::read(&segment.log_path).unwrap() == contents(&ordinary.active()));
        assert!(has_only_kafkas_files(replica.log.directory()));
    }
}

#[test]
fn an_append_that_outgrows_the_file_counts_as_one_that_flushes() {
    let mut replica = Replica::recycled();
    let next = || std::iter::once(batch(2).header);
    while !replica.log.may_roll(next()) {
        replica.produce(1, 2);
        assert!(replica.active().recycled.is_recycled());
    }
    replica.produce(1, 2);
    assert!(!replica.active().recycled.is_recycled());
    assert_eq!(replica.active().base_offset, 2 * BATCHES);
}

#[test]
fn a_socket_keeps_the_bytes_that_were_sent_to_it() {
    let mut replica = Replica::new();
    let first = replica.log.view().segments[0].clone();
    let bytes = contents(&first);
    let (sender, mut receiver) = UnixStream::pair().unwrap();
    let parts = [0..20_000, bytes.len() - 20_000..bytes.len()];
    for part in parts.clone() {
        let file = first.file_to_send().unwrap();
        let sent = strandline_platform::send_file(&sender, file, part.start as u64, part.len());
        assert_eq!(sent.unwrap(), part.len());
    }
    drop(first);
    replica.delete_first();
    assert!(replica.roll());
    replica.produce(BATCHES, 2);
    for part in parts {
        let mut received = vec![0; part.len()];
        receiver.read_exact(&mut received).unwrap();
        assert!(received == bytes[part]);
    }
}

#[test]
fn a_file_is_reused_only_after_its_readers_and_its_ranges_are_gone() {
    let mut replica = Replica::new();
    let view = replica.log.view();
    let inode = fs::metadata(&view.segments[0].log_path).unwrap().ino();
    let slice = view.slice(0, 100_000, BATCHES).unwrap().unwrap();
    let response = slice.checked_in_cache().unwrap().unwrap();
    drop(slice);
    replica.delete_first();
    assert!(!replica.roll());
    replica.produce(1, 2);
    drop(view);
    assert!(!replica.roll());
    replica.produce(1, 2);
    drop(response);
    assert!(replica.roll());
    assert_eq!(replica.active().file_id().inode, inode);

    let mut replica = Replica::new();
    replica.produce(1, 2);
    append(&mut replica.log, batch(2)).unwrap();
    replica.commit();
    replica.produce(BATCHES, 2);
    replica.log.delete_local_below(2 * BATCHES).unwrap();
    replica.delete_first();
    assert!(!replica.roll());
    replica.produce(1, 2);
    replica.journal.clear().unwrap();
    assert!(replica.roll());
}

#[test]
fn a_file_with_another_name_is_left_alone() {
    let mut replica = Replica::new();
    let backup = replica.parent.path().join("backup");
    fs::hard_link(&replica.log.view().segments[0].log_path, &backup).unwrap();
    let bytes = fs::read(&backup).unwrap();
    replica.delete_first();
    assert!(!replica.roll());
    assert!(has_only_kafkas_files(replica.log.directory()));
    assert!(fs::read(backup).unwrap() == bytes);
}

#[test]
fn deleted_records_leave_the_disk_at_their_age_when_idle_and_when_recycling_is_off() {
    for (max_age, later, is_busy, stays) in [
        (Some(HOUR), HOUR / 4, true, true),
        (Some(HOUR), HOUR, true, false),
        (Some(HOUR), HOUR / 120, false, true),
        (Some(HOUR), HOUR / 60, false, false),
        (None, Duration::ZERO, true, false),
    ] {
        // One old file is the active segment, and one is a spare.
        let mut replica = Replica::recycled();
        replica.produce(1, 2);
        replica.delete_first();
        if is_busy {
            replica.produce(1, 2);
        }
        assert!(replica.has_value(1));
        assert_eq!(replica.expire(max_age, Instant::now() + later), !stays);
        assert_eq!(replica.has_value(1), stays, "{max_age:?} {later:?}");
        assert_eq!(replica.log.old_bytes() > 0, stays);
        assert!(replica.has_value(2));
    }
}

#[test]
fn a_partition_that_slows_down_returns_the_spares_that_it_will_not_need_soon() {
    let mut replica = Replica::new();
    replica.produce(4 * BATCHES, 2);
    (0..5).for_each(|_| replica.delete_first());
    let began = Instant::now();
    // The first append rolls, and takes a spare.
    for (minutes, spares) in [(0, 4), (3, 3), (20, 1), (31, 0)] {
        // The partition is not idle, but fills no segment.
        replica.produce(1, 3);
        replica.expire(Some(HOUR), began + Duration::from_secs(60 * minutes));
        let is_spare = |path: &&PathBuf| path.extension().is_some_and(|e| e == "deleted");
        let found = files(replica.log.directory());
        assert_eq!(found.iter().filter(is_spare).count(), spares, "{minutes}");
    }
}

#[test]
fn the_journal_takes_a_recycled_segment_only_at_level_5() {
    for has_level_5 in [true, false] {
        let mut replica = Replica::recycled();
        replica.journal.set_level_5(has_level_5).unwrap();
        append(&mut replica.log, batch(2)).unwrap();
        let active = replica.active();
        let left = replica.journal.commit(&[active]).unwrap();
        assert_eq!(left.is_empty(), has_level_5);
    }
}

#[test]
fn a_journal_whose_removal_waits_for_a_file_descriptor_keeps_its_age() {
    if !is_alone("a_journal_whose_removal_waits_for_a_file_descriptor_keeps_its_age") {
        return;
    }
    let mut replica = Replica::recycled();
    append(&mut replica.log, batch(2)).unwrap();
    replica.commit();
    replica.journal.write_buffers().unwrap();
    // The files of another log displace that of the recycled segment.
    crate::limit_open_files(1);
    let _other = Replica::new();
    let taken = take_descriptors();
    let cleared = replica.journal.clear();
    drop(taken);
    assert!(cleared.unwrap_err().postpones_flush());
    assert!(replica.journal.age().is_some());
    replica.journal.clear().unwrap();
    assert_eq!(replica.journal.age(), None);
}

#[test]
fn an_emptied_log_keeps_no_old_bytes() {
    let mut replica = Replica::recycled();
    replica.produce(1, 2);
    replica.log.advance_log_start(i64::MAX).unwrap();
    assert!(!replica.has_value(1) && !replica.has_value(2));
}

#[test]
fn a_name_that_a_truncation_has_freed_gets_a_new_file() {
    let mut replica = Replica::new();
    replica.produce(5, 2);
    replica.log.truncate(2 * BATCHES - 1).unwrap();
    replica.produce(1, 2);
    replica.delete_first();
    assert!(!replica.roll());
    replica.produce(6, 2);
    assert!(replica.roll());
}

#[test]
fn a_second_process_changes_nothing_before_it_finds_the_directory_locked() {
    let mut replica = Replica::recycled();
    append(&mut replica.log, batch(2)).unwrap();
    replica.commit();
    let path = replica.active().log_path.clone();
    let bytes = fs::read(&path).unwrap();
    let other = replica.parent.path().join("other");
    crate::check_moved_partitions(&[replica.dir.path.clone(), other]).unwrap();
    LogDir::open(&replica.dir.path, 1, None, 0).unwrap_err();
    assert!(fs::read(path).unwrap() == bytes);
}

#[test]
fn a_directory_that_is_set_aside_keeps_its_records_and_no_old_bytes() {
    let mut replica = Replica::recycled();
    replica.produce(3, 2);
    replica.delete_first();
    let active = replica.active();
    let records = contents(&active);
    let stray = LogDir::quarantine(replica.log.directory(), 0).unwrap();
    assert!(has_only_kafkas_files(&stray));
    assert!(fs::read(stray.join(active.log_path.file_name().unwrap())).unwrap() == records);
}
