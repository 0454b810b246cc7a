//! `strandline demo`: produces real records, waits until they have left the local disk, reads them back and compares.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_client::{
    ClientError, ClientOptions, Cluster, Consumer, ConsumerOptions, Key, Producer, ProducerOptions,
    list_offsets,
};
use strandline_tools::client_options;
use strandline_types::sync::Mutex;
use strandline_wire::ErrorCode;
use strandline_wire::batch::RecordToWrite;
use strandline_wire::special_timestamp::{EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED};

use super::tier_status::screen::{Detail, counted};
use super::tier_status::{duration, of_cluster};
use crate::http_get::Pages;

const PARTITIONS: i32 = 3;
/// Records that follow each other into one partition.
const RECORDS_IN_A_ROW: u64 = 500;
/// Small segments, so that a small demonstration has some.
const SEGMENT_BYTES: u64 = 1 << 20;
/// Only a full segment is uploaded. With this size, at least one partition fills a segment.
const MIN_BYTES: u64 = PARTITIONS as u64 * SEGMENT_BYTES;
const OFFLOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// The longest wait for the next record.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(bootstrap: Option<String>, pages: &Pages, bytes: u64) -> Result<(), String> {
    if bytes < MIN_BYTES {
        return Err(format!(
            "--bytes: the demo needs at least {}MiB, because only full segments are uploaded",
            MIN_BYTES >> 20
        ));
    }
    let bootstrap = bootstrap.or_else(|| std::env::var(strandline_tools::BOOTSTRAP_VARIABLE).ok());
    let bootstrap = bootstrap.as_deref().unwrap_or("127.0.0.1:9092");
    let options = client_options(pages.command_config.as_deref(), "strandline-demo");
    let options = options.map_err(|failure| failure.stderr.unwrap_or_default())?;
    let done = demo(bootstrap, bytes, options).await;
    let done = done.map_err(|e| e.to_string())?;
    let stored = stored_size(pages, &done.topic).await;
    for line in done.lines(stored.as_deref(), Detail::of_stdout()) {
        println!("{line}");
    }
    if let Some(fault) = done.fault() {
        return Err(fault);
    }
    println!("ok: every record was read back unchanged");
    Ok(())
}

/// The way that the records of a demonstration have taken.
struct RoundTrip {
    topic: String,
    written: BTreeMap<i32, Digest>,
    uploaded_records: i64,
    /// The records that had left the local disk before the first was read.
    removed_records: i64,
    read: BTreeMap<i32, Digest>,
}

impl RoundTrip {
    /// `stored` describes the remote segments.
    fn lines(&self, stored: Option<&str>, detail: Detail) -> Vec<String> {
        let topic = &self.topic;
        let mut lines = Vec::new();
        for (partition, digest) in &self.written {
            let back = self.read.get(partition).copied().unwrap_or_default();
            let verdict = match detail {
                _ if back != *digest => "DIFFERENT",
                Detail::All => "equal",
                Detail::Summary => continue,
            };
            lines.push(format!(
                "{topic}-{partition}: {} records, {} bytes, crc32c {:#010x} written, {:#010x} read: {verdict}",
                digest.records, digest.bytes, digest.crc, back.crc
            ));
        }
        let records = |digests: &BTreeMap<i32, Digest>| -> u64 {
            digests.values().map(|digest| digest.records).sum()
        };
        let bytes = HumanBytes(self.written.values().map(|digest| digest.bytes).sum());
        let stored = stored.map_or_default(|size| format!(" ({size})"));
        let uploaded = self.uploaded_records;
        let removed = self.removed_records;
        lines.extend([
            format!(
                "written:           {} records ({bytes}) to the topic {topic}",
                records(&self.written)
            ),
            format!("uploaded:          {uploaded} records{stored} to the object store"),
            format!("removed from disk: {removed} records"),
            format!(
                "read back:         {} records, {removed} of them from the object store",
                records(&self.read)
            ),
        ]);
        lines
    }

    fn fault(&self) -> Option<String> {
        if self.read != self.written {
            return Some("the records that were read differ from those that were written".into());
        }
        (self.removed_records == 0).then(|| {
            format!(
                "no record left the local disk within {}; `strandline tier status --topic {}` shows the state of the uploads",
                duration(OFFLOAD_TIMEOUT.as_millis() as i64),
                self.topic
            )
        })
    }
}

/// Checksum and count of the records written to or read from a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Digest {
    crc: u32,
    records: u64,
    bytes: u64,
}

impl Digest {
    fn add(&mut self, value: &[u8]) {
        self.crc = crc32c::crc32c_append(self.crc, value);
        self.records += 1;
        self.bytes += value.len() as u64;
    }
}

fn bar(length: u64, what: &'static str) -> ProgressBar {
    let style =
        ProgressStyle::with_template("{msg:<28} {bar:32} {bytes}/{total_bytes} {bytes_per_sec}")
            .expect("the template is valid");
    ProgressBar::new(length)
        .with_style(style)
        .with_message(what)
}

#[expect(
    clippy::disallowed_methods,
    reason = "names and timestamps of the demonstration's records"
)]
async fn demo(
    bootstrap: &str,
    bytes: u64,
    options: ClientOptions,
) -> Result<RoundTrip, ClientError> {
    let cluster = Cluster::new(bootstrap, options);
    let stamp = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_secs());
    let topic = format!("strandline-demo-{stamp}");
    let segment_bytes = SEGMENT_BYTES.to_string();
    let configs = [
        ("remote.storage.enable", "true"),
        ("segment.bytes", segment_bytes.as_str()),
        // A broker that compresses the records might fill no segment.
        ("compression.type", "producer"),
        ("local.retention.bytes", "1"),
    ];
    cluster.create_topic(&topic, PARTITIONS, &configs).await?;
    let written = produce(&cluster, &topic, bytes).await?;
    let removed_records = wait_for_offload(&cluster, &topic).await?;
    let read = read_back(&cluster, &topic, &written).await?;
    // The last uploaded offset, or -1.
    let uploaded = offsets(&cluster, &topic, LATEST_TIERED).await?;
    Ok(RoundTrip {
        topic,
        written,
        uploaded_records: uploaded.values().map(|last| last.saturating_add(1)).sum(),
        removed_records,
        read,
    })
}

/// Lines such as a log has them, from a seed: the same in every run, and compressible as real ones are.
fn line(rng: &mut StdRng, number: u64) -> Bytes {
    const WORDS: [&str; 12] = [
        "GET",
        "POST",
        "/orders",
        "/users/",
        "200",
        "404",
        "timeout",
        "retry",
        "eu-west-1",
        "cache",
        "miss",
        "hit",
    ];
    let mut text = format!("{number:012} ");
    for _ in 0..rng.random_range(8..24) {
        text.push_str(WORDS[rng.random_range(0..WORDS.len())]);
        text.push_str(&format!(" {:x} ", rng.random::<u32>()));
    }
    text.into()
}

#[expect(
    clippy::disallowed_methods,
    reason = "names and timestamps of the demonstration's records"
)]
async fn produce(
    cluster: &Arc<Cluster>,
    topic: &str,
    bytes: u64,
) -> Result<BTreeMap<i32, Digest>, ClientError> {
    let progress = bar(bytes, "producing");
    let failure: Arc<Mutex<Option<ClientError>>> = Arc::default();
    let failed = failure.clone();
    let options = ProducerOptions {
        linger: Duration::from_millis(5),
        batch_bytes: 128 << 10,
        ..ProducerOptions::default()
    };
    let producer = Producer::new(cluster.clone(), options, move |delivery| {
        if let Err(error) = delivery.result {
            *failed.lock() = Some(error);
        }
    });
    let mut rng = StdRng::seed_from_u64(1);
    let mut digests: BTreeMap<i32, Digest> =
        (0..PARTITIONS).map(|p| (p, Digest::default())).collect();
    let (mut done, mut number) = (0, 0u64);
    while done < bytes {
        let partition = (number / RECORDS_IN_A_ROW % PARTITIONS as u64) as i32;
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let value = line(&mut rng, number);
        number += 1;
        done += value.len() as u64;
        let digest = digests.entry(partition).or_default();
        digest.add(&value);
        let record = RecordToWrite {
            timestamp: now.map_or(0, |d| d.as_millis() as i64),
            value: Some(value),
            ..RecordToWrite::default()
        };
        producer
            .send(topic, Some(partition), &record, number)
            .await?;
        if number % RECORDS_IN_A_ROW == 0 {
            progress.set_position(done.min(bytes));
            // The sender has its turn, too.
            tokio::task::yield_now().await;
        }
    }
    producer.flush().await;
    progress.finish_and_clear();
    let failure = failure.lock().take();
    failure.map_or(Ok(digests), Err)
}

/// An offset of each partition, by Kafka's special timestamp for it.
async fn offsets(
    cluster: &Cluster,
    topic: &str,
    timestamp: i64,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let asked: BTreeSet<Key> = (0..PARTITIONS).map(|p| (Arc::from(topic), p)).collect();
    let found = list_offsets(cluster, &asked, timestamp).await?;
    let found = found
        .into_iter()
        .map(|((_, partition), (offset, _))| (partition, offset));
    Ok(found.collect())
}

/// Waits until no partition has more than its active segment on the local disk. Returns the number
/// of records that have left it.
async fn wait_for_offload(cluster: &Cluster, topic: &str) -> Result<i64, ClientError> {
    let total: i64 = offsets(cluster, topic, LATEST).await?.values().sum();
    let style = ProgressStyle::with_template("{msg:<28} {bar:32} {pos}/{len} offsets")
        .expect("the template is valid");
    let progress = ProgressBar::new(total as u64)
        .with_style(style)
        .with_message("leaving the local disk");
    let deadline = tokio::time::Instant::now() + OFFLOAD_TIMEOUT;
    let (mut last, mut quiet) = (-1, 0);
    // Done when the local start has stopped moving: only the active segments are left.
    while quiet < 5 {
        let gone: i64 = offsets(cluster, topic, EARLIEST_LOCAL)
            .await?
            .values()
            .sum();
        quiet = if gone == last && gone > 0 {
            quiet + 1
        } else {
            0
        };
        last = gone;
        progress.set_position(gone as u64);
        if tokio::time::Instant::now() > deadline {
            break;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    progress.finish_and_clear();
    Ok(last)
}

async fn read_back(
    cluster: &Arc<Cluster>,
    topic: &str,
    written: &BTreeMap<i32, Digest>,
) -> Result<BTreeMap<i32, Digest>, ClientError> {
    let progress = bar(
        written.values().map(|d| d.bytes).sum(),
        "reading from both tiers",
    );
    let mut digests = BTreeMap::new();
    for (partition, end) in offsets(cluster, topic, LATEST).await? {
        let options = ConsumerOptions::default();
        let mut consumer =
            Consumer::assign(cluster.clone(), topic, partition, None, EARLIEST, options);
        let poll = async || {
            let records = consumer.poll(Duration::from_secs(1)).await?.into_iter();
            let values = records.map(|one| (one.record.offset, one.record.value));
            Ok(values.collect())
        };
        let name = format!("{topic}-{partition}");
        digests.insert(partition, read_until(end, &name, &progress, poll).await?);
    }
    progress.finish_and_clear();
    Ok(digests)
}

/// `poll` returns the offsets and values of the partition's next records, or none after a while.
async fn read_until(
    end_offset: i64,
    partition: &str,
    progress: &ProgressBar,
    mut poll: impl AsyncFnMut() -> Result<Vec<(i64, Option<Bytes>)>, ClientError>,
) -> Result<Digest, ClientError> {
    let mut digest = Digest::default();
    let mut next = 0;
    let mut read_at = tokio::time::Instant::now();
    while next < end_offset {
        if read_at.elapsed() > READ_TIMEOUT {
            return Err(ClientError::Broker {
                what: format!("reading {partition} at offset {next}"),
                code: ErrorCode::RequestTimedOut,
                message: Some("`strandline cluster status` checks the object store".into()),
            });
        }
        for (offset, value) in poll().await? {
            let value = value.unwrap_or_default();
            digest.add(&value);
            progress.inc(value.len() as u64);
            next = offset + 1;
            read_at = tokio::time::Instant::now();
        }
    }
    Ok(digest)
}

/// The size of the topic's remote segments. The demonstration works without an HTTP listener too.
async fn stored_size(pages: &Pages, topic: &str) -> Option<String> {
    let status = of_cluster(pages, pages.first_address()).await.ok()??;
    let own = || status.partitions.iter().filter(|p| p.topic == topic);
    let bytes = own().map(|p| p.remote_bytes).fold(0, u64::saturating_add);
    let segments = own()
        .map(|p| p.remote_segments)
        .fold(0, u64::saturating_add);
    (segments > 0).then(|| {
        let segments = counted(segments as usize, "segment");
        format!("{} in {segments}", HumanBytes(bytes))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_read_fails_only_if_no_record_arrives_until_the_deadline() {
        // The five records together take longer than the deadline. No sixth one arrives.
        let read = async |end_offset| {
            let mut offsets = 0..5;
            let poll = async || {
                tokio::time::sleep(READ_TIMEOUT / 2).await;
                Ok(Vec::from_iter(offsets.next().map(|offset| (offset, None))))
            };
            let progress = ProgressBar::hidden();
            let reading = read_until(end_offset, "t-0", &progress, poll);
            let ended = tokio::time::timeout(READ_TIMEOUT * 10, reading).await;
            ended.expect("the read ends")
        };
        assert_eq!(read(5).await.unwrap().records, 5);
        let error = read(6).await.unwrap_err().to_string();
        assert!(error.contains("reading t-0 at offset 5"), "{error}");
        assert!(error.contains("strandline cluster status"), "{error}");
    }

    #[test]
    fn a_demo_is_ok_only_if_records_left_the_disk_and_came_back_unchanged() {
        let mut digest = Digest::default();
        digest.add(b"record");
        let mut done = RoundTrip {
            topic: "t".into(),
            written: [(0, digest)].into(),
            uploaded_records: 1,
            removed_records: 1,
            read: [(0, digest)].into(),
        };
        assert_eq!(done.fault(), None);
        done.removed_records = 0;
        assert!(done.fault().unwrap().contains("no record left"));
        done.read.clear();
        assert!(done.fault().unwrap().contains("differ"));
        assert!(done.lines(None, Detail::Summary)[0].ends_with("DIFFERENT"));
    }
}
