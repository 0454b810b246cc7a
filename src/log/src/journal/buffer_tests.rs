//! Appends that stay in memory while the journal makes them durable.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use strandline_types::{Offset, TopicId, TopicPartition};
use uuid::Uuid;

use super::tests::batches;
use super::{FlushJournal, THIN_TURN_TIME};
use crate::scenario_tests::{EPOCH, append, batch, open};
use crate::write_buffer::before_flush;
use crate::{LogDir, LogError, PartitionLog, Segment, flush_segments};

struct Directory {
    journal: FlushJournal,
    logs: Vec<PartitionLog>,
}

impl Directory {
    /// The journal has taken a batch of each log, so the next ones may be buffered.
    fn new(path: &Path, partitions: i32, journal_bytes: u64) -> Self {
        let dir = LogDir::open(path, 1, None, 0).unwrap();
        let mut journal = FlushJournal::new(&dir, journal_bytes);
        journal.buffer_appends();
        let logs = (0..partitions).map(|number| {
            let (name, id) = (TopicPartition::new("t", number), Uuid::from_u128(7));
            let path = dir.create_partition(&name, TopicId(id)).unwrap();
            let mut log = open(&path, 0, false).unwrap();
            log.config.segment_bytes = 1 << 30;
            log
        });
        let logs = logs.collect();
        let mut directory = Self { journal, logs };
        directory.produce(1);
        directory.produce(1);
        directory
    }

    /// Appends a batch to each log, and flushes them.
    fn produce(&mut self, records: usize) {
        for log in &mut self.logs {
            append(log, batch(records, 1000)).unwrap();
        }
        self.journal.restart_clock();
        let segments: Vec<_> = self.logs.iter().map(active).collect();
        self.journal.flush(&segments).unwrap();
    }

    fn unwritten_bytes(&self) -> u64 {
        self.logs.iter().map(|log| unwritten(&active(log))).sum()
    }
}

fn active(log: &PartitionLog) -> Arc<Segment> {
    log.view().segments.last().unwrap().clone()
}

fn unwritten(segment: &Segment) -> u64 {
    segment.bytes() - fs::metadata(&segment.log_path).unwrap().len()
}

#[test]
fn a_turn_with_few_bytes_for_each_segment_lasts_longer() {
    for (records, age, has_turned) in [
        (1, THIN_TURN_TIME / 10, false),
        (1, THIN_TURN_TIME, true),
        (100, THIN_TURN_TIME / 10, true),
    ] {
        let path = crate::read_tests::on_disk();
        let mut directory = Directory::new(path.path(), 10, 8 << 20);
        directory.produce(records);
        let mut journal = directory.journal.0.lock();
        journal.began = Instant::now().checked_sub(age).unwrap();
        assert_eq!(journal.should_turn(), has_turned, "{records} {age:?}");
    }
}

#[test]
fn many_small_appends_cost_one_write_and_every_read_sees_them() {
    let path = crate::read_tests::on_disk();
    let mut directory = Directory::new(path.path(), 1, 8 << 20);
    let segment = active(&directory.logs[0]);
    let mut lengths = std::collections::HashSet::new();
    for _ in 0..300 {
        directory.produce(5);
        lengths.insert(segment.bytes() - unwritten(&segment));
    }
    assert_eq!(lengths.len(), 3, "{lengths:?}");
    let border = segment.bytes() - unwritten(&segment);
    let places = [border - 70, border - 30, border, segment.bytes() - 70];
    let read = places.map(|position| {
        let (mut blocking, mut cached) = ([0; 70], [0; 70]);
        segment.read_at(&mut blocking, position).unwrap();
        assert_eq!(segment.read_at_cached(&mut cached, position).unwrap(), 70);
        assert_eq!(blocking, cached);
        blocking
    });
    assert!(segment.read_at(&mut [0; 70], segment.bytes() - 69).is_err());
    let view = directory.logs[0].view();
    let whole = view.slice(0, usize::MAX, Offset::MAX).unwrap().unwrap();
    assert!(whole.checked_in_cache().unwrap().is_none());

    directory.journal.write_buffers().unwrap();
    let file = fs::read(&segment.log_path).unwrap();
    assert_eq!(read, places.map(|at| &file[at as usize..][..70]));
    assert_eq!(
        whole.checked_in_cache().unwrap().unwrap().length,
        file.len()
    );
}

#[test]
fn write_buffers_stay_within_the_limit_of_their_directory() {
    const JOURNAL_BYTES: u64 = 1 << 20;
    for partitions in [10, 100] {
        let path = tempfile::tempdir().unwrap();
        let mut directory = Directory::new(path.path(), partitions, JOURNAL_BYTES);
        let unwritten = (0..30).map(|_| {
            directory.produce(10);
            directory.journal.0.lock().settled().unwrap();
            directory.unwritten_bytes()
        });
        let most = unwritten.max().unwrap();
        assert!((JOURNAL_BYTES / 16..=JOURNAL_BYTES / 4).contains(&most));
        assert!(directory.logs.iter().all(|log| batches(log).len() == 32));
    }
}

#[test]
fn an_append_that_is_acknowledged_before_its_flush_is_in_the_file() {
    let path = tempfile::tempdir().unwrap();
    let mut directory = Directory::new(path.path(), 2, 1 << 20);
    directory.produce(1);
    assert!(directory.unwritten_bytes() > 0);
    let appended = directory.logs[0].append_unbuffered(&[batch(1, 1000)], EPOCH, 0);
    assert!(appended[0].is_ok());
    directory.logs[1].config.flush_messages = 2;
    append(&mut directory.logs[1], batch(1, 1000)).unwrap();
    assert_eq!(directory.unwritten_bytes(), 0);
}

#[test]
fn a_segment_that_the_journal_cannot_name_is_written_at_once() {
    let path = tempfile::tempdir().unwrap();
    let mut directory = Directory::new(path.path(), 1, 1 << 20);
    directory.produce(1);
    // A move to another directory begins so, and may then fail.
    directory.logs[0].keep_open().unwrap();
    directory.produce(1);
    assert_eq!(directory.unwritten_bytes(), 0);
}

#[test]
fn only_a_shortage_in_front_of_a_flush_postpones_it() {
    use rustix::io::Errno;
    let error = |source| LogError::io(Path::new("t-0"))(source);
    for errno in [Errno::NOSPC, Errno::DQUOT, Errno::MFILE, Errno::NFILE] {
        let before = error(before_flush(errno.into()));
        assert!(before.postpones_flush() && !error(errno.into()).postpones_flush());
        assert_eq!(
            before.is_full(),
            [Errno::NOSPC, Errno::DQUOT].contains(&errno)
        );
    }
    assert!(!error(before_flush(Errno::IO.into())).postpones_flush());
}

#[test]
fn a_roll_a_stop_and_the_removal_of_the_journal_complete_the_files() {
    let endings: [fn(Directory, &Path); 3] = [
        |mut directory, _| {
            for log in &mut directory.logs {
                log.seal_active().unwrap();
            }
        },
        |directory, path| {
            let segments: Vec<_> = directory.logs.iter().map(active).collect();
            flush_segments(path, &segments).unwrap();
        },
        // A replica that is offline is closed without a flush.
        |mut directory, _| {
            directory.logs.clear();
            directory.journal.clear().unwrap();
        },
    ];
    for end in endings {
        let path = tempfile::tempdir().unwrap();
        // So many that a stop flushes the whole file system.
        let mut directory = Directory::new(path.path(), 13, 1 << 20);
        directory.produce(1);
        assert!(directory.unwritten_bytes() > 0);
        let wanted = batches(&directory.logs[12]);
        end(directory, path.path());
        let without_replay = open(&path.path().join("t-12"), 0, false).unwrap();
        assert_eq!(batches(&without_replay), wanted);
    }
}

#[test]
fn the_buffers_of_a_killed_process_come_back_from_the_journal() {
    let path = tempfile::tempdir().unwrap();
    let mut directory = Directory::new(path.path(), 2, 1 << 20);
    (1..10).for_each(|records| directory.produce(records));
    assert!(directory.unwritten_bytes() > 0);
    let wanted = batches(&directory.logs[1]);
    drop(directory);
    let _replayed = LogDir::open(path.path(), 1, None, 0).unwrap();
    let log = open(&path.path().join("t-1"), 0, false).unwrap();
    assert_eq!(batches(&log), wanted);
}

#[test]
fn an_append_that_counts_as_in_memory_changes_no_file() {
    let path = tempfile::tempdir().unwrap();
    let mut directory = Directory::new(path.path(), 1, 8 << 20);
    let lengths = |log: &PartitionLog| {
        let files = fs::read_dir(log.directory()).unwrap().map(Result::unwrap);
        files
            .map(|file| (file.file_name(), file.metadata().unwrap().len()))
            .collect::<BTreeMap<_, _>>()
    };
    let mut counts = BTreeMap::<_, u32>::new();
    for number in 0..2000 {
        if number % 700 == 699 {
            directory.logs[0].seal_active().unwrap();
            assert!(!directory.logs[0].appends_in_memory([batch(1, 1000).header].into_iter()));
            directory.produce(1);
            directory.produce(1);
        }
        let log = &mut directory.logs[0];
        let next = batch([1, 20, 100, 5, 2000][number % 5], 1000 + number as i64);
        let in_memory = log.appends_in_memory([next.header].into_iter());
        let before = lengths(log);
        append(log, next).unwrap();
        assert!(!in_memory || lengths(log) == before, "append {number}");
        *counts.entry(in_memory).or_default() += 1;
        if number % 50 == 0 {
            directory.produce(1);
        }
    }
    assert!(counts[&true] > 1000 && counts[&false] > 100, "{counts:?}");
}

/// Makes batches of a default producer's `batch.size`.
fn full_batches() -> impl Fn() -> strandline_wire::batch::ValidatedBatch + Sync {
    let records = (1..1000).find(|n| batch(*n, 1000).header.size() >= 16 << 10);
    move || batch(records.unwrap(), 1000)
}

#[test]
fn most_full_batches_of_a_default_producer_stay_in_memory() {
    let path = tempfile::tempdir().unwrap();
    let mut directory = Directory::new(path.path(), 1, 8 << 20);
    let full = full_batches();
    let in_memory = (0..70).filter(|_| {
        let log = &mut directory.logs[0];
        let in_memory = log.appends_in_memory([full().header].into_iter());
        append(log, full()).unwrap();
        in_memory
    });
    assert!(in_memory.count() >= 55);
}

#[test]
fn an_append_that_counts_as_in_memory_stays_there_when_others_reach_the_limit_first() {
    let path = tempfile::tempdir().unwrap();
    let mut directory = Directory::new(path.path(), 40, 2 << 20);
    let full = full_batches();
    let (first, others) = directory.logs.split_first_mut().unwrap();
    let (second, others) = others.split_first_mut().unwrap();
    for log in [&first, &second] {
        assert!(log.appends_in_memory([full().header].into_iter()));
    }
    let is_buffered = |log: &mut PartitionLog| {
        let before = unwritten(&active(log));
        append(log, full()).unwrap();
        unwritten(&active(log)) > before
    };
    let buffered = others.iter_mut().map(is_buffered).collect::<Vec<_>>();
    assert_eq!(buffered.last(), Some(&false), "the limit is reached");
    assert!(is_buffered(first));
    assert!(!is_buffered(first), "the promise was for one append");
    let elsewhere = std::thread::scope(|scope| scope.spawn(|| is_buffered(second)).join());
    assert!(!elsewhere.unwrap(), "the promise was for one thread");
}
