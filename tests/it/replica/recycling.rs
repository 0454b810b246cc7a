//! Segments that are written over the files of deleted ones. The build directory must be on ext4
//! or XFS, with 8 GiB or a tenth of the disk free.

use std::fs;
use std::path::PathBuf;

use bytes::Bytes;
use strandline_client::Connection;
use strandline_tests::{PATIENCE, TestBroker, eventually, within};
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::LATEST;
use tempfile::TempDir;

use super::compaction_settings::set;
use super::log_starts::delete_records;
use crate::bystander::metric;
use crate::recovery::TOPIC_RESOURCE;
use crate::{produce, read_all, run_tool, value_of};

const BROKER_RESOURCE: i8 = 4;
/// Ten records fill a segment. Each is too large for the flush journal.
const RECORD_BYTES: usize = 100_000;
const SPARE: &str = ".log.deleted";
const SPARE_BYTES: &str = "strandline_log_spare_bytes";
const MARKER: &str = ".recycled";

/// A partition whose records are deleted as fast as they are written.
struct Stream {
    broker: TestBroker,
    start: usize,
    end: usize,
}

impl Stream {
    async fn new() -> Self {
        // The directory for temporary files may be a tmpfs, which cannot recycle a file.
        let directory = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let properties = [
            ("log.retention.check.interval.ms", "20"),
            ("log.segment.delete.delay.ms", "0"),
        ];
        let broker = TestBroker::start_in(directory, &properties).await;
        let configs = [("segment.bytes", "1048576"), ("retention.ms", "-1")];
        let mut client = broker.client().await;
        client.create_topic("t", 1, &configs).await.unwrap();
        Self {
            broker,
            start: 0,
            end: 0,
        }
    }

    fn files(&self, suffix: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.broker.path().join("log/t-0")).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        let paths = paths.filter(|path| path.to_str().unwrap().ends_with(suffix));
        paths.collect()
    }

    async fn append(&mut self, count: usize) {
        let mut client = self.broker.client().await;
        for number in self.end..self.end + count {
            let record = [RecordToWrite {
                value: Some(value_of(number, RECORD_BYTES)),
                ..RecordToWrite::default()
            }];
            let producing = client.produce("t", 0, Compression::None, &record);
            assert_eq!(producing.await.unwrap(), number as i64);
        }
        self.end += count;
    }

    /// Rolls a segment, and deletes the earlier ones.
    async fn advance(&mut self) {
        self.append(11 - self.end % 10).await;
        self.start = self.end - 1;
        let mut connection = Connection::open(&self.broker.address()).await.unwrap();
        delete_records(&mut connection, "t", 0, self.start as i64).await;
        let is_deleted = || async { (self.files(".log").len() == 1).then_some(()) };
        eventually("only the active segment is left", is_deleted).await;
    }

    /// Ends with one record in a recycled segment, and with a spare.
    async fn advance_until_recycled(&mut self) {
        let began = std::time::Instant::now();
        loop {
            self.advance().await;
            if !self.files(MARKER).is_empty() && !self.files(SPARE).is_empty() {
                assert!(metric(&self.broker, SPARE_BYTES).await > 0.0);
                return assert!(self.has_deleted_record());
            }
            assert!(began.elapsed() < PATIENCE, "no file is recycled");
        }
    }

    /// Whether the files are longer than the records that are left.
    fn has_deleted_record(&self) -> bool {
        let kept = (self.end - self.start) * (RECORD_BYTES + 100);
        let files = [self.files(".log"), self.files(SPARE)].concat();
        let sizes = files.iter().filter_map(|path| fs::metadata(path).ok());
        sizes.map(|found| found.len()).sum::<u64>() > kept as u64
    }

    async fn expect_records(&self) {
        let mut client = self.broker.client().await;
        let end = client.list_offset("t", 0, LATEST).await.unwrap();
        assert_eq!(end, self.end as i64);
        let values = (self.start..self.end).map(|number| value_of(number, RECORD_BYTES));
        let values: Vec<Bytes> = values.collect();
        assert!(read_all(&mut client, "t", self.start as i64).await == values);
    }

    async fn expect_removal(&self) {
        let is_clean =
            async || (!self.has_deleted_record() && self.files(MARKER).is_empty()).then_some(());
        // After a minute, they would leave because the partition is idle.
        let leaving = within(PATIENCE / 2, "the deleted records leave the disk", is_clean);
        leaving.await.unwrap();
        self.expect_records().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_deleted_record_comes_back_after_a_kill_and_none_is_left_after_a_stop() {
    let mut stream = Stream::new().await;
    stream.advance_until_recycled().await;
    stream.append(3).await;
    stream.expect_records().await;
    stream.broker.kill().await;
    assert!(stream.has_deleted_record());
    stream.broker.resume().await;
    stream.expect_removal().await;

    stream.advance_until_recycled().await;
    stream.broker.stop().await;
    assert!(!stream.has_deleted_record() && stream.files(MARKER).is_empty());
    stream.broker.resume().await;
    stream.expect_records().await;
    stream.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deleted_records_of_an_idle_partition_leave_when_a_setting_no_longer_allows_them() {
    const MAX_AGE: &str = "strandline.log.dir.recycling.ms";
    let mut stream = Stream::new().await;
    let changes = [
        (BROKER_RESOURCE, "", MAX_AGE, ["0", "3600000"]),
        (BROKER_RESOURCE, "", MAX_AGE, ["500", "3600000"]),
        (TOPIC_RESOURCE, "t", "flush.messages", ["1000", "1"]),
    ];
    for (kind, name, key, [changed, default]) in changes {
        stream.advance_until_recycled().await;
        set(&stream.broker, kind, name, &[(key, changed)]).await;
        stream.expect_removal().await;
        set(&stream.broker, kind, name, &[(key, default)]).await;
    }
    stream.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_file_is_recycled_below_level_5() {
    let mut stream = Stream::new().await;
    let address = stream.broker.address();
    let downgrade = "downgrade --feature strandline.version=4";
    assert!(run_tool(&address, "kafka-features", downgrade).await);
    for _ in 0..20 {
        stream.advance().await;
        assert!(stream.files(MARKER).is_empty() && stream.files(SPARE).is_empty());
    }
    let upgrade = "upgrade --feature strandline.version=5";
    assert!(run_tool(&address, "kafka-features", upgrade).await);
    stream.advance_until_recycled().await;
    stream.expect_records().await;
    stream.broker.stop().await;
}

/// Such a release replays and removes the journal before it finds that it cannot run at level 5.
#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_release_finds_a_flush_journal_only_below_level_5() {
    let mut broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let mut values = Vec::new();
    for (change, level) in [("downgrade", 4), ("upgrade", 5)] {
        values.extend(produce(&mut client, "t", 30, 100).await);
        let command = format!("{change} --feature strandline.version={level}");
        assert!(run_tool(&broker.address(), "kafka-features", &command).await);
        let has_only_its_files = async || {
            values.extend(produce(&mut client, "t", 30, 100).await);
            let exists = |n| {
                broker
                    .path()
                    .join(format!("log/flush-journal-{n}"))
                    .exists()
            };
            let found = [[0, 1], [2, 3]].map(|pair| pair.into_iter().any(exists));
            (found == [level == 4, level == 5]).then_some(())
        };
        let renaming = within(PATIENCE, "the journal has its names", has_only_its_files);
        renaming.await.unwrap();
        broker.kill().await;
        broker.resume().await;
        client = broker.client().await;
        assert!(read_all(&mut client, "t", 0).await == values);
    }
    broker.stop().await;
}
