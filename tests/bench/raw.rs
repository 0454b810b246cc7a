//! A producer on ready-made batches: the client costs little, and what is measured is the broker.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::protocol::Decodable;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_client::check;
use strandline_tests::{frame, topic_name};
use strandline_wire::ApiKey;
use strandline_wire::batch::{BatchBuilder, RecordToWrite};
use strandline_wire::compression::Compression;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use crate::{Failure, Figures};

/// The last version whose requests and answers have no tagged fields.
const VERSION: i16 = 8;
/// Where the correlation id stands in a frame: behind size, API and version.
const CORRELATION: std::ops::Range<usize> = 8..12;

#[derive(clap::Args)]
pub struct RawProduce {
    bootstrap: String,
    topic: String,
    #[arg(long, default_value_t = 6)]
    partitions: i32,
    #[arg(long, default_value_t = 2)]
    connections: usize,
    /// Requests of a connection without an answer.
    #[arg(long, default_value_t = 5)]
    in_flight: usize,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(long, default_value = "none")]
    codec: String,
    /// Bytes of a record.
    #[arg(long, default_value_t = 1024)]
    size: usize,
    /// Bytes of a batch before compression.
    #[arg(long, default_value_t = 128 << 10)]
    batch: usize,
    /// Bytes of records before compression.
    #[arg(long, default_value_t = 1000)]
    megabytes: usize,
}

/// Payloads of which about half can be compressed away.
fn value(random: &mut StdRng, size: usize) -> Bytes {
    let half = size / 2;
    let noise = (0..half).map(|_| random.random());
    noise
        .chain((half..size).map(|at| b'a' + (at % 13) as u8))
        .collect()
}

fn batch(options: &RawProduce, codec: Compression, seed: u64) -> (Bytes, usize) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut builder = BatchBuilder::new(codec);
    let records = (options.batch / options.size).max(1);
    for _ in 0..records {
        builder.push(&RecordToWrite {
            timestamp: 1_700_000_000_000,
            value: Some(value(&mut random, options.size)),
            ..RecordToWrite::default()
        });
    }
    (builder.build(), records)
}

fn request(topic: &str, partition: i32, records: Bytes) -> Bytes {
    let data = PartitionProduceData::default()
        .with_index(partition)
        .with_records(Some(records));
    let topics = TopicProduceData::default()
        .with_name(topic_name(topic))
        .with_partition_data(vec![data]);
    let request = m::ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topics]);
    frame(ApiKey::Produce, VERSION, &request)
}

pub async fn produce(options: RawProduce) -> Result<Figures, Failure> {
    let codec = Compression::from_name(&options.codec);
    let codec = codec.ok_or_else(|| format!("no codec {}", options.codec))?;
    let options = Arc::new(options);
    let mut frames = Vec::new();
    let mut records = 0;
    for partition in 0..options.partitions {
        let (batch, count) = batch(&options, codec, partition as u64);
        records = count;
        frames.push(request(&options.topic, partition, batch));
    }
    let frames = Arc::new(frames);
    let plain = records * options.size;
    let requests = (options.megabytes * 1_000_000 / plain).div_ceil(options.connections);
    let began = Instant::now();
    let mut running = Vec::new();
    for first in 0..options.connections {
        let (options, frames) = (options.clone(), frames.clone());
        running.push(tokio::spawn(async move {
            one(&options, &frames, first, requests).await
        }));
    }
    let mut latencies = Vec::new();
    for one in running {
        latencies.extend(one.await??);
    }
    let seconds = began.elapsed().as_secs_f64();
    latencies.sort_unstable();
    let at = |share: f64| {
        let index = (share * latencies.len() as f64) as usize;
        latencies
            .get(index)
            .map_or(0.0, |d: &Duration| d.as_secs_f64() * 1000.0)
    };
    let megabytes = (requests * options.connections * plain) as f64 / 1e6;
    Ok(Figures::from([
        ("requests", latencies.len() as f64),
        ("mb", megabytes),
        ("mb_per_s", megabytes / seconds),
        ("p50_ms", at(0.5)),
        ("p99_ms", at(0.99)),
    ]))
}

/// One connection; how long each request took.
async fn one(
    options: &RawProduce,
    frames: &[Bytes],
    first: usize,
    requests: usize,
) -> Result<Vec<Duration>, Failure> {
    let stream = TcpStream::connect(&options.bootstrap).await?;
    stream.set_nodelay(true)?;
    let (mut reader, mut writer) = stream.into_split();
    let turns = Arc::new(Semaphore::new(options.in_flight));
    let (sent, mut sent_at) = tokio::sync::mpsc::unbounded_channel();
    let writing = async {
        for number in 0..requests {
            turns.acquire().await?.forget();
            let mut frame = frames[(first + number) % frames.len()].to_vec();
            frame[CORRELATION].copy_from_slice(&(number as u32).to_be_bytes());
            let _ = sent.send(Instant::now());
            writer.write_all(&frame).await?;
        }
        Ok::<_, Failure>(())
    };
    let reading = async {
        let mut latencies = Vec::with_capacity(requests);
        for _ in 0..requests {
            let length = reader.read_u32().await? as usize;
            let mut answer = vec![0; length];
            reader.read_exact(&mut answer).await?;
            let mut answer = Bytes::from(answer).slice(4..);
            let answer = m::ProduceResponse::decode(&mut answer, VERSION)?;
            for partition in answer.responses.iter().flat_map(|t| &t.partition_responses) {
                check(&options.topic, partition.error_code, None)?;
            }
            let began = sent_at.recv().await.ok_or("nothing was sent")?;
            latencies.push(began.elapsed());
            turns.add_permits(1);
        }
        Ok::<_, Failure>(latencies)
    };
    let ((), latencies) = tokio::try_join!(writing, reading)?;
    Ok(latencies)
}
