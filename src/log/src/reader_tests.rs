//! A reader keeps every file of its view, and the bytes that a socket refers to do not change.

use std::io::Read;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use strandline_types::{Offset, TopicPartition};
use strandline_wire::batch::{
    BatchBuilder, EndTransactionMarker, RecordToWrite, TransactionResult, ValidatedBatch,
    patch_for_append,
};
use strandline_wire::compression::Compression;

use crate::scenario_tests::{append, batch, flush, open, read_all};
use crate::{LogConfig, OpenOptions, PartitionLog, ProducerState};

/// Each segment has one aborted transaction.
fn with_aborts(path: &Path, segments: i64) -> PartitionLog {
    let mut log = open(path, 0, false).unwrap();
    for producer in 0..segments {
        let mut builder = BatchBuilder::new(Compression::None);
        (builder.producer_id, builder.producer_epoch) = (producer, 0);
        (builder.base_sequence, builder.is_transactional) = (0, true);
        builder.push(&RecordToWrite::default());
        let (bytes, header) = builder.build_with_header();
        let data = ValidatedBatch::new(bytes, header);
        let marker = EndTransactionMarker {
            result: TransactionResult::Abort,
            coordinator_epoch: 0,
        };
        for batch in [data, marker.batch((producer, 0), 2, 0)] {
            let front = patch_for_append(&batch.header, log.log_end_offset(), 0);
            let bytes = [&front[..], &batch.bytes[16..]].concat();
            log.append_fetched(&bytes.into(), 0).unwrap();
        }
        log.seal_active().unwrap();
    }
    log.advance_high_watermark(Offset::MAX);
    log
}

#[test]
fn a_view_lists_its_aborted_transactions_after_its_segments_are_removed() {
    let removals: [fn(&mut PartitionLog); 5] = [
        |log| log.delete_local_below(6).unwrap(),
        |log| log.advance_log_start(6).unwrap(),
        |log| log.retain_from(4).unwrap(),
        |log| assert!(log.truncate(1).unwrap()),
        |log| {
            let producers = ProducerState::default();
            log.start_behind_cold_tier(50, 0, Vec::new(), producers)
                .unwrap();
        },
    ];
    for (number, remove) in removals.into_iter().enumerate() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = with_aborts(directory.path(), 3);
        let view = log.view();
        remove(&mut log);
        let aborted = view.aborted_transactions(0, 6).unwrap();
        let first_offsets: Vec<_> = aborted.iter().map(|a| a.first_offset).collect();
        assert_eq!(first_offsets, [0, 2, 4], "removal {number}");
        log.check_files().unwrap();
    }
}

#[test]
fn a_missing_file_is_found_and_does_not_stop_retention() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = with_aborts(directory.path(), 2);
    std::fs::remove_file(&log.sealed_segments()[0].transaction_index_path).unwrap();
    assert!(log.check_files().unwrap_err().is_not_found());
    log.advance_log_start(2).unwrap();
    log.check_files().unwrap();
}

/// A committed log of one segment with 3 MB.
fn large(path: &Path) -> PartitionLog {
    let options = OpenOptions::new(LogConfig::default());
    let mut log = PartitionLog::open(TopicPartition::new("t", 0), path, options).unwrap();
    for _ in 0..150 {
        append(&mut log, batch(100, 0)).unwrap();
    }
    flush(&mut log);
    log.advance_high_watermark(Offset::MAX);
    log
}

/// A response whose pages wait in a socket.
struct Unread {
    socket: UnixStream,
    expected: Vec<u8>,
}

impl Unread {
    fn send(log: &PartitionLog, offset: Offset) -> Self {
        let slice = log
            .view()
            .slice(offset, 70_000, Offset::MAX)
            .unwrap()
            .unwrap();
        let mut expected = vec![0; slice.length];
        slice
            .segment
            .read_at(&mut expected, slice.position)
            .unwrap();
        let (sender, socket) = UnixStream::pair().unwrap();
        let (file, mut position) = (slice.segment.file_to_send().unwrap(), slice.position);
        let sent = rustix::fs::sendfile(sender, file, Some(&mut position), slice.length);
        assert_eq!(sent, Ok(slice.length));
        Self { socket, expected }
    }

    fn arrives_intact(mut self) -> bool {
        let mut received = Vec::new();
        self.socket.read_to_end(&mut received).unwrap();
        received == self.expected
    }
}

#[test]
fn a_removed_segment_is_shortened_only_if_it_was_never_sent() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [mut sent, mut unsent] = directories.each_ref().map(|d| large(d.path()));
    let responses: Vec<_> = (0..150)
        .step_by(3)
        .map(|n| Unread::send(&sent, n * 100))
        .collect();
    let bytes = sent.active_bytes();
    let [sent_file, unsent_file] = [&mut sent, &mut unsent].map(|log| {
        let file = std::fs::File::open(&log.view().segments[0].log_path).unwrap();
        log.advance_log_start(log.log_end_offset()).unwrap();
        file
    });
    // Files are shortened in order, so the first one has had its turn then.
    let began = Instant::now();
    while unsent_file.metadata().unwrap().len() == bytes {
        assert!(began.elapsed() < Duration::from_secs(30));
        std::thread::yield_now();
    }
    assert_eq!(sent_file.metadata().unwrap().len(), bytes);
    assert!(responses.into_iter().all(Unread::arrives_intact));
}

#[test]
fn a_truncation_below_the_high_watermark_changes_no_response() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = large(directory.path());
    let response = Unread::send(&log, 5000);
    assert!(log.truncate(5150).unwrap());
    assert_eq!(log.log_end_offset(), 5100);
    append(&mut log, batch(7, 99)).unwrap();
    flush(&mut log);
    assert!(response.arrives_intact());
    for mut log in [log, open(directory.path(), 0, false).unwrap()] {
        log.advance_high_watermark(Offset::MAX);
        assert_eq!(read_all(&log, 0), 5107);
        assert_eq!(read_all(&log, 5000), 5107);
    }
}

#[test]
fn a_log_whose_segment_file_was_removed_opens_only_after_its_index_is_removed_too() {
    for lost in [0, 1] {
        let directory = tempfile::tempdir().unwrap();
        let segment = with_aborts(directory.path(), 3)
            .sealed_segments()
            .remove(lost);
        std::fs::remove_file(&segment.log_path).unwrap();
        for clean in [true, false] {
            let error = open(directory.path(), 6, clean).unwrap_err().to_string();
            assert!(error.contains("the segment is missing"), "{error}");
        }
        std::fs::remove_file(&segment.offset_index_path).unwrap();
        assert_eq!(open(directory.path(), 6, true).unwrap().log_end_offset(), 6);
    }
}
