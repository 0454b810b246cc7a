//! Offenders that keep the shards, the followers and the remote reads busy.

use std::time::Duration;

use bytes::Bytes;
use strandline_tests::{
    Bystander, Fault, S3Server, TestBroker, TestCluster, eventually, produce_of, unlimited_fetch,
};
use strandline_wire::ApiKey;
use strandline_wire::special_timestamp::EARLIEST_LOCAL;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::job::{Job, frame_of};
use super::{broker_with_bystander, expect_undisturbed, metric};
use crate::recovery::{filled, wait_for_offset};
use crate::{TIERED, offloaded, produce, read_all};

/// Each request has more batches than a mailbox has places, for partitions on every shard.
#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_small_batches_keeps_nobody_from_the_shards() {
    const PARTITIONS: i32 = 32;
    let (mut broker, mut bystander) = broker_with_bystander(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("wide", PARTITIONS, &[]).await.unwrap();
    let mut request = produce_of("wide", 100);
    let batches = &mut request.topic_data[0].partition_data;
    let batch = batches[0].clone();
    *batches = (0..2048)
        .map(|number| batch.clone().with_index(number % PARTITIONS))
        .collect();
    let request = frame_of("job", ApiKey::Produce, 8, &request);
    let job = Job::start(&broker.address(), 4, move |_| request.clone()).await;
    job.wait_for_responses(4).await;
    expect_undisturbed(&broker, &mut bystander).await;
    drop(job);
    broker.stop().await;
}

/// Each batch of the job fills a response to the follower, and the job does not wait for the follower.
#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_outruns_the_followers_delays_no_other_replication() {
    let mut cluster = TestCluster::start(
        2,
        &[
            ("default.replication.factor", "2"),
            ("replica.fetch.response.max.bytes", "10000"),
            ("transaction.state.log.num.partitions", "3"),
            ("replica.lag.time.max.ms", "3600000"),
        ],
    )
    .await;
    let mut bystander = Bystander::start(&cluster.bootstrap()).await;
    cluster
        .client(1)
        .await
        .create_topic("t", 4, &[])
        .await
        .unwrap();
    let mut request = produce_of("t", 10_000).with_acks(1);
    let batches = &mut request.topic_data[0].partition_data;
    let batch = batches[0].clone();
    *batches = (0..16)
        .map(|number| batch.clone().with_index(number % 4))
        .collect();
    let request = frame_of("job", ApiKey::Produce, 8, &request);
    let mut jobs = Vec::new();
    for id in [1, 2] {
        let request = request.clone();
        let job = Job::start(&cluster.address(id), 1, move |_| request.clone()).await;
        job.wait_for_responses(50).await;
        jobs.push(job);
    }
    bystander.work().await;
    drop(jobs);
    cluster.stop_all().await;
}

/// Has the smallest read-ahead memory, and remote records in `t` and `other`. Returns the values of `other`.
async fn broker_with_history(s3: &S3Server) -> (TestBroker, Bystander, Vec<Bytes>) {
    let broker = TestBroker::start_on_s3(
        &s3.endpoint(),
        &[
            ("strandline.remote.cache.memory.bytes", "0"),
            ("transaction.state.log.num.partitions", "3"),
        ],
    )
    .await;
    let bystander = Bystander::start(&broker.address()).await;
    let values = filled(&broker, "other", &TIERED, 1000).await;
    let mut client = broker.client().await;
    let configs = [TIERED[0], ("internal.segment.bytes", "4000000"), TIERED[2]];
    client.create_topic("t", 1, &configs).await.unwrap();
    produce(&mut client, "t", 300, 50_000).await;
    wait_for_offset(&broker, "t", EARLIEST_LOCAL, 210).await;
    offloaded(&mut client, "other").await;
    (broker, bystander, values)
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_that_hold_the_read_ahead_keep_nobody_from_remote_records() {
    let s3 = S3Server::start().await;
    let (mut broker, mut bystander, values) = broker_with_history(&s3).await;
    let mut client = broker.client().await;
    // Each reader begins a replay, stops, and leaves the records that were read ahead for it.
    let mut readers = Vec::new();
    for _ in 0..6 {
        let mut reader = broker.client().await;
        let mut offset = 0;
        while offset < 40 {
            let fetching = reader.fetch("t", 0, offset, 1000, Duration::from_secs(20));
            offset += fetching.await.unwrap().len() as i64;
        }
        readers.push(reader);
    }
    eventually("the readers hold the memory", || async {
        let held = metric(&broker, "strandline_remote_read_ahead_bytes").await;
        (held > f64::from(4 << 20)).then_some(())
    })
    .await;
    assert_eq!(read_all(&mut client, "other", 0).await, values);
    expect_undisturbed(&broker, &mut bystander).await;
    drop(readers);
    broker.stop().await;
}

/// Each reader asks for one batch. Their chunks need twenty times the read-ahead memory.
async fn start_crowd_of_readers(broker: &TestBroker) -> Vec<TcpStream> {
    let mut request = unlimited_fetch("t", 0).with_max_wait_ms(3_600_000);
    request.topics[0].partitions[0].partition_max_bytes = 1;
    let mut readers = Vec::new();
    for number in 0..600 {
        let mut reader = TcpStream::connect(broker.address()).await.unwrap();
        let request = frame_of(&format!("replay-{number}"), ApiKey::Fetch, 11, &request);
        reader.write_all(&request).await.unwrap();
        readers.push(reader);
    }
    readers
}

#[tokio::test(flavor = "multi_thread")]
async fn another_team_reads_remote_records_after_hundreds_of_readers_left_chunks_behind() {
    let s3 = S3Server::start().await;
    let (mut broker, mut bystander, values) = broker_with_history(&s3).await;
    let _readers = start_crowd_of_readers(&broker).await;
    let mut client = broker.client().await;
    assert_eq!(read_all(&mut client, "other", 0).await, values);
    expect_undisturbed(&broker, &mut bystander).await;
    broker.stop().await;
}

/// The crowd's downloads hang, or a fast machine would serve it before the pool counts as full.
#[tokio::test(flavor = "multi_thread")]
async fn another_team_reads_remote_records_while_hundreds_of_slow_readers_wait() {
    let s3 = S3Server::start().await;
    let (mut broker, mut bystander, values) = broker_with_history(&s3).await;
    let is_large = |key: &String| s3.object(key).is_some_and(|bytes| bytes.len() > 1 << 20);
    for key in s3.keys().into_iter().filter(is_large) {
        s3.inject("GET", &key, u32::MAX, Fault::Hang);
    }
    let readers = start_crowd_of_readers(&broker).await;
    eventually("the status names the readers", || async {
        let status = broker.http_get("/cluster/status").await;
        (status.contains("remote-read-ahead") && status.contains("replay-#")).then_some(())
    })
    .await;
    assert_eq!(
        read_all(&mut broker.client().await, "other", 0).await,
        values
    );
    // Each reader sends one fetch. The metric omits the readers for a moment after a stall.
    eventually("readers that came before the other team wait", || async {
        let name = "strandline_pool_waiting{pool=\"remote-read-ahead\"";
        (metric(&broker, name).await > 0.0).then_some(())
    })
    .await;
    expect_undisturbed(&broker, &mut bystander).await;
    drop(readers);
    broker.stop().await;
}
