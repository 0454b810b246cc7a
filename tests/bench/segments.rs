//! A cluster with millions of remote segments: how long its start takes, how large its metadata are, and what a cold read and a
//! look-up by time cost beside a small cluster.
//!
//! The many segments are metadata: no records, and pages that nobody can read. One partition has real segments behind them.

#[allow(dead_code)] // The sweep uses the rest.
#[path = "../system/sweep/process.rs"]
mod process;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Parser;
use futures::future::try_join_all;
use rand::RngExt;
use strandline_broker::Server;
use strandline_broker::settings::{Properties, PropertySource, Settings};
use strandline_client::Client;
use strandline_metadata::METADATA_TOPIC;
use strandline_metadata::controller::{Command, NewPage, RemoteLogCut};
use strandline_tests::http_get;
use strandline_types::{
    BrokerId, Contents, EpochStart, Extent, ObjectKind, Offset, OldestSegment, PageSummary,
    RemoteLogSegmentId, RemoteLogSegmentMetadata, RemoteLogSegmentState, TopicIdPartition,
};
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;
use strandline_wire::special_timestamp::{EARLIEST, LATEST, LATEST_TIERED};
use uuid::Uuid;

use process::{Process, Start};

#[derive(Parser)]
struct Options {
    #[arg(long)]
    binary: PathBuf,
    /// Of the topic with many segments.
    #[arg(long, default_value_t = 100)]
    partitions: i32,
    /// Of each partition, with a thousand segments each.
    #[arg(long, default_value_t = 100)]
    pages: i64,
    /// Real segments, in both clusters.
    #[arg(long, default_value_t = 1000)]
    real: usize,
    /// Cold reads at random offsets, and look-ups by time.
    #[arg(long, default_value_t = 50)]
    reads: usize,
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

const SEGMENTS_OF_PAGE: u32 = 1000;
/// Records of a segment that is metadata only, and its bytes.
const RECORDS: i64 = 1000;
const BYTES: u64 = 64 << 20;
/// Records of a real segment.
const REAL_RECORDS: usize = 2;
const CONFIGS: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("internal.segment.bytes", "500"),
    ("local.retention.bytes", "1"),
    ("retention.ms", "-1"),
];

fn properties(directory: &Path) -> Vec<(String, String)> {
    let text = |path: &str| directory.join(path).display().to_string();
    let pairs = [
        ("listeners", "PLAINTEXT://127.0.0.1:19392".to_owned()),
        ("strandline.http.listener", "127.0.0.1:19393".to_owned()),
        ("log.dirs", text("log")),
        ("remote.log.storage.system.enable", "true".to_owned()),
        ("remote.log.manager.task.interval.ms", "200".to_owned()),
        (
            "strandline.remote.store.url",
            format!("file://{}", text("remote")),
        ),
        ("strandline.remote.cache.bytes", "0".to_owned()),
    ];
    pairs.map(|(key, value)| (key.to_owned(), value)).into()
}

async fn start(directory: &Path, own: &[(&str, &str)]) -> Result<(Server, Client), Failure> {
    let mut given = Properties::default();
    for (key, value) in properties(directory) {
        given.set(key, value, PropertySource::File);
    }
    for (key, value) in own {
        given.set(
            (*key).to_owned(),
            (*value).to_owned(),
            PropertySource::Override,
        );
    }
    let server = Server::start(Settings::resolve(&given)?).await?;
    let client = Client::connect(&server.addresses()[0].to_string()).await?;
    Ok((server, client))
}

/// Gives a partition pages, and a gap behind them: its log goes on there.
async fn fill(server: &Server, tp: TopicIdPartition, pages: i64) -> Result<(), Failure> {
    let quorum = server.quorum();
    let image = quorum.image();
    let state = image.partition(tp).ok_or("no such partition")?;
    let (broker_id, leader_epoch) = (BrokerId(1), state.leader_epoch);
    let lineage = vec![EpochStart {
        epoch: leader_epoch,
        start_offset: 0,
    }];
    let of_page = RECORDS * i64::from(SEGMENTS_OF_PAGE);
    let entry = |page: i64| RemoteLogSegmentMetadata {
        id: RemoteLogSegmentId(Uuid::new_v4()),
        partition: tp,
        base_offset: page * of_page,
        end_offset: (page + 1) * of_page,
        // Long ago, one second for each segment.
        max_timestamp_ms: (page + 1) * 1000 * i64::from(SEGMENTS_OF_PAGE),
        broker_id,
        leader_epoch,
        event_timestamp_ms: 0,
        segment_leader_epochs: lineage.clone(),
        state: RemoteLogSegmentState::CopySegmentStarted,
        contents: Contents::own((BYTES, 1), (1000, 1)),
    };
    for number in 0..pages {
        let replaced = entry(number);
        let started = Command::UpdateRemoteSegment(replaced.clone());
        quorum.submit(started).await?;
        let finished = RemoteLogSegmentMetadata {
            state: RemoteLogSegmentState::CopySegmentFinished,
            ..replaced.clone()
        };
        quorum
            .submit(Command::UpdateRemoteSegment(finished.clone()))
            .await?;
        let mut page = RemoteLogSegmentMetadata {
            id: RemoteLogSegmentId(Uuid::new_v4()),
            ..finished
        };
        page.contents = Contents::Page(PageSummary {
            extent: Extent {
                key: Some(page.key(ObjectKind::Page)),
                ..Extent::own(100_000, 1)
            },
            segments: SEGMENTS_OF_PAGE,
            log_bytes: BYTES * u64::from(SEGMENTS_OF_PAGE),
            oldest: OldestSegment {
                end_offset: page.base_offset + RECORDS,
                max_timestamp_ms: 0,
                event_timestamp_ms: 0,
                log_bytes: BYTES,
            },
        });
        let replaces = vec![replaced.id];
        quorum
            .submit(Command::AddPage(NewPage { page, replaces }))
            .await?;
    }
    let end = pages * of_page;
    let cut = RemoteLogCut {
        partition: tp,
        broker_id,
        leader_epoch,
        from: end,
        resumes_at: end + 1,
        gap: RemoteLogSegmentId(Uuid::new_v4()),
        gap_leader_epochs: lineage.clone(),
        event_timestamp_ms: 0,
    };
    quorum.submit(Command::CutRemoteLog(cut)).await?;
    Ok(())
}

/// Makes the cluster; returns the first offset with a real record.
async fn make(options: &Options, directory: &Path, pages: i64) -> Result<Offset, Failure> {
    // The tier's tasks would take copies that are made up here for abandoned ones.
    let idle = [("remote.log.manager.task.interval.ms", "86400000")];
    let (server, mut client) = start(directory, &idle).await?;
    client
        .create_topic("many", options.partitions, &CONFIGS)
        .await?;
    let began = Instant::now();
    let image = server.quorum().image();
    let topic = image.topic("many").ok_or("no topic")?;
    let partitions = topic.partitions.keys().map(|partition| TopicIdPartition {
        topic_id: topic.id,
        partition: *partition,
    });
    if pages > 0 {
        try_join_all(partitions.map(|tp| fill(&server, tp, pages))).await?;
        let segments = i64::from(options.partitions) * pages * i64::from(SEGMENTS_OF_PAGE);
        println!(
            "{segments} segments made in {:.1} s",
            began.elapsed().as_secs_f64()
        );
    }
    server.shutdown().await;
    // Now the logs go on behind their cold tiers.
    let (server, mut client) = start(directory, &[]).await?;
    let first = first_behind(&mut client).await?;
    for number in 0..=options.real {
        let records = (0..REAL_RECORDS).map(|_| RecordToWrite {
            timestamp: time_of(number),
            value: Some(Bytes::from(vec![b'x'; 200])),
            ..RecordToWrite::default()
        });
        let records: Vec<_> = records.collect();
        client
            .produce("many", 0, Compression::None, &records)
            .await?;
    }
    let sealed = first + (options.real * REAL_RECORDS) as i64 - 1;
    let deadline = Instant::now() + Duration::from_secs(300);
    while client.list_offset("many", 0, LATEST_TIERED).await? < sealed {
        if Instant::now() > deadline {
            return Err("the real segments are not copied".into());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // A pass more, in which pages are written.
    tokio::time::sleep(Duration::from_secs(2)).await;
    server.shutdown().await;
    Ok(first)
}

/// The end of the first partition, once it is led: its log begins behind millions of segments.
async fn first_behind(client: &mut Client) -> Result<Offset, Failure> {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        match client.list_offset("many", 0, LATEST).await {
            Err(error) if error.is_retriable() && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            end => return Ok(end?),
        }
    }
}

/// The timestamp of a real segment's records.
fn time_of(number: usize) -> i64 {
    1_700_000_000_000 + number as i64 * 1000
}

async fn gets() -> Result<u64, Failure> {
    let page = http_get("127.0.0.1:19393", "/metrics").await;
    let samples = page.lines().filter(|line| {
        line.starts_with("strandline_remote_requests_total") && line.contains("\"get\"")
    });
    let counts = samples.map(|line| line.rsplit(' ').next().unwrap_or("0").parse::<f64>());
    Ok(counts.sum::<Result<f64, _>>()? as u64)
}

fn median(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied().unwrap_or_default()
}

fn launch(options: &Options, directory: &Path) -> Result<Process, Failure> {
    match process::start(&options.binary, directory, &properties(directory))? {
        Start::Up(process) => Ok(process),
        Start::Refused(line) => Err(line.into()),
    }
}

/// Starts the binary on the cluster and measures.
async fn measure(options: &Options, directory: &Path, first: Offset) -> Result<(), Failure> {
    let began = Instant::now();
    let process = launch(options, directory)?;
    println!("  start to ready: {:.2} s", began.elapsed().as_secs_f64());
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.broker.id()))?;
    let resident = status.lines().find(|line| line.starts_with("VmRSS:"));
    println!("  {}", resident.unwrap_or_default());
    for file in ["log", "snapshot"] {
        let path = directory.join("log").join(METADATA_TOPIC).join(file);
        match std::fs::metadata(&path) {
            Ok(found) => println!("  bytes of the quorum's {file}: {}", found.len()),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                println!("  the quorum has no {file} yet");
            }
            Err(error) => return Err(error.into()),
        }
    }
    process.stop()?;
    let (mut unknown, mut known, mut looked_up) = (Vec::new(), Vec::new(), Vec::new());
    let (mut reads, mut look_ups) = (0, 0);
    for _ in 0..options.reads {
        let process = launch(options, directory)?;
        let address = process.address.clone().ok_or("no listener")?;
        let mut client = Client::connect(&address).await?;
        // The connection and the metadata are warm, and nothing of the cold tier is.
        client.list_offset("many", 0, EARLIEST).await?;
        let number = rand::rng().random_range(0..options.real - 20);
        let before = gets().await?;
        let began = Instant::now();
        let wanted = (number, first + (number * REAL_RECORDS) as i64);
        let at = client.list_offset("many", 0, time_of(number)).await?;
        looked_up.push(began.elapsed().as_secs_f64() * 1e3);
        if at != wanted.1 {
            return Err(format!("{at} instead of {wanted:?}").into());
        }
        let between = gets().await?;
        look_ups = look_ups.max(between - before);
        client.list_offset("many", 0, time_of(number)).await?;
        if gets().await? != between {
            return Err("a look-up that is repeated asks the bucket".into());
        }
        process.stop()?;

        let process = launch(options, directory)?;
        let mut client = Client::connect(&address).await?;
        client.list_offset("many", 0, EARLIEST).await?;
        let before = gets().await?;
        for (times, segment) in [(&mut unknown, number), (&mut known, number + 10)] {
            let offset = first + (segment * REAL_RECORDS) as i64;
            let began = Instant::now();
            let wait = Duration::from_secs(5);
            let records = client.fetch("many", 0, offset, 1, wait).await?;
            times.push(began.elapsed().as_secs_f64() * 1e3);
            if records.first().map(|record| record.offset) != Some(offset) {
                return Err(format!("no record at {offset}").into());
            }
        }
        reads = reads.max(gets().await? - before);
        process.stop()?;
    }
    println!(
        "  cold read, page not known: {:.2} ms; page known: {:.2} ms (medians of {}); at most {reads} GETs for both",
        median(unknown),
        median(known),
        options.reads
    );
    println!(
        "  look-up by time, nothing known: {:.2} ms, at most {look_ups} GETs; none when repeated",
        median(looked_up)
    );
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let options = Options::parse();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../bench/binary");
    let mut check = std::process::Command::new(script);
    if !check
        .arg("strandline")
        .arg(&options.binary)
        .status()?
        .success()
    {
        return Err("--binary must name an optimised broker".into());
    }
    for pages in [0, options.pages] {
        let directory = tempfile::TempDir::new()?;
        let first = make(&options, directory.path(), pages).await?;
        println!(
            "{} segments, and {} behind them",
            pages * 1000 * i64::from(options.partitions),
            options.real
        );
        measure(&options, directory.path(), first).await?;
    }
    Ok(())
}
