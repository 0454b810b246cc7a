//! The bytes that a replacement, a balance and a decommission copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::messages::produce_request::PartitionProduceData;
use strandline_tests::{Fault, TestCluster, produce_of, within};
use strandline_wire::batch::BatchBuilder;

use super::replicated_bytes;
use crate::cluster::three_brokers::set_configs;
use crate::recovery::request;
use crate::*;

const UPLOADED_BYTES: usize = 10_000;
const ACTIVE_BYTES: usize = 1_000;
const LIMIT: Duration = Duration::from_secs(300);

/// Partitions and the brokers of their replicas.
type Replicas = BTreeSet<(i32, i32)>;

struct Scene {
    cluster: TestCluster,
    partitions: i32,
}

fn batch(partition: i32, bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&RecordToWrite {
        timestamp: timestamp(0),
        value: Some(value_of(partition as usize, bytes)),
        ..RecordToWrite::default()
    });
    builder.build()
}

impl Scene {
    /// Waits until no replica and no leadership moves, and each partition has two replicas in sync.
    async fn settle(&self, holds: impl Fn(&Replicas) -> bool) -> Replicas {
        let settled = within(LIMIT, "the replicas are in sync", async || {
            let image = self.cluster.quorum(1).image();
            let mut replicas = Replicas::new();
            for (id, state) in image.partitions() {
                if state.isr.len() != 2 || state.replicas.len() != 2 {
                    return None;
                }
                replicas.extend(state.isr.iter().map(|broker| (id.partition, broker.0)));
            }
            let is_whole = replicas.len() == 2 * self.partitions as usize;
            (is_whole && image.balancing().is_idle() && holds(&replicas)).then_some(replicas)
        });
        settled.await.unwrap()
    }

    fn by_leader(&self) -> BTreeMap<i32, Vec<i32>> {
        let mut led = BTreeMap::<_, Vec<_>>::new();
        for (id, state) in self.cluster.quorum(1).image().partitions() {
            let leader = state.leader.unwrap();
            led.entry(leader.0).or_default().push(id.partition);
        }
        led
    }

    /// Appends one record to each partition.
    async fn append(&self, bytes: usize) {
        for (leader, partitions) in self.by_leader() {
            self.await_leader(leader, &partitions).await;
            let mut request = produce_of("t", 0).with_acks(-1).with_timeout_ms(120_000);
            let data = partitions.into_iter().map(|partition| {
                PartitionProduceData::default()
                    .with_index(partition)
                    .with_records(Some(batch(partition, bytes)))
            });
            request.topic_data[0].partition_data = data.collect();
            let mut connection = self.cluster.connection(leader).await;
            let response = connection.call(ApiKey::Produce, 9, &request).await;
            let response: m::ProduceResponse = response.unwrap();
            for result in &response.responses[0].partition_responses {
                assert_eq!(result.error_code, 0, "{result:?}");
            }
        }
    }

    async fn await_leader(&self, leader: i32, partitions: &[i32]) {
        let mut client = self.cluster.client(leader).await;
        for partition in partitions {
            let serving = within(LIMIT, "the leader serves", async || {
                client.list_offset("t", *partition, LATEST).await.ok()
            });
            serving.await.unwrap();
        }
    }

    async fn post(&self, path: &str) {
        let line = format!("POST {path}");
        let accepted = within(LIMIT, &line, async || {
            let (status, _) = request(&self.cluster.http_address(1), &line, "").await;
            (status == 200).then_some(())
        });
        accepted.await.unwrap();
    }

    async fn expect_all_records(&self) {
        let readers = self.by_leader().into_iter().flat_map(|(leader, all)| {
            let parts: Vec<_> = all.chunks(25).map(<[i32]>::to_vec).collect();
            parts.into_iter().map(move |part| self.read(leader, part))
        });
        futures::future::join_all(readers).await;
    }

    async fn read(&self, leader: i32, partitions: Vec<i32>) {
        self.await_leader(leader, &partitions).await;
        let mut client = self.cluster.client(leader).await;
        for partition in partitions {
            let mut values = Vec::new();
            let reading = within(LIMIT, "both records are read", async || {
                let offset = values.len() as i64;
                let wait = Duration::from_secs(5);
                let records = client.fetch("t", partition, offset, 1 << 20, wait).await;
                values.extend(records.ok()?.into_iter().filter_map(|record| record.value));
                (values.len() >= 2).then_some(())
            });
            reading.await.unwrap();
            let expected = [UPLOADED_BYTES, ACTIVE_BYTES].map(|n| value_of(partition as usize, n));
            assert!(values == expected, "partition {partition}");
        }
    }
}

fn expect_only_active_segments(what: &str, new_replicas: usize, copied: u64) {
    let not_uploaded = (new_replicas * batch(0, ACTIVE_BYTES).len()) as u64;
    println!(
        "{what}: {new_replicas} replicas copy {copied} bytes; {not_uploaded} are not uploaded"
    );
    assert!(new_replicas > 0);
    assert!(
        (not_uploaded..=not_uploaded * 12 / 10).contains(&copied),
        "{what}"
    );
}

/// Each partition has an uploaded segment, and an active one with a tenth of its size.
async fn moves_copy_only_what_is_not_uploaded(partitions: i32, bundle_segment_bytes: &str) {
    let s3 = S3Server::start().await;
    let endpoint = s3.endpoint();
    let properties = [
        ("default.replication.factor", "2"),
        ("log.flush.interval.messages", "1000000"),
        ("auto.leader.rebalance.enable", "false"),
        ("remote.log.manager.task.interval.ms", "500"),
        ("strandline.broker.silence.timeout.ms", "0"),
        ("broker.session.timeout.ms", "120000"),
        (
            "strandline.remote.bundle.segment.bytes",
            bundle_segment_bytes,
        ),
    ];
    let cluster = TestCluster::start(3, &TestBroker::s3_properties(&endpoint, &properties)).await;
    let configs = [TIERED[0], ("segment.ms", "100")];
    let mut client = cluster.client(1).await;
    client
        .create_topic("t", partitions, &configs)
        .await
        .unwrap();
    let mut scene = Scene {
        cluster,
        partitions,
    };
    scene.settle(|_| true).await;
    scene.append(UPLOADED_BYTES).await;
    let uploaded = within(LIMIT, "the segments are uploaded", async || {
        let image = scene.cluster.quorum(1).image();
        let logs = image.remote_logs();
        let count = logs
            .filter(|(_, log)| log.highest_remote_offset() == 0)
            .count();
        (count == partitions as usize).then_some(())
    });
    uploaded.await.unwrap();
    let has_bundles = s3.keys().iter().any(|key| key.contains("/shared/"));
    assert_eq!(has_bundles, bundle_segment_bytes != "0");
    for id in 1..=3 {
        let mut connection = scene.cluster.connection(id).await;
        set_configs(&mut connection, 2, "t", &[("segment.ms", "86400000")]).await;
    }
    scene.append(ACTIVE_BYTES).await;
    for method in ["HEAD", "GET"] {
        let latency = Fault::SlowFirstByte(Duration::from_millis(50));
        s3.inject(method, "/segments/", u32::MAX, latency);
    }
    let count_on = |replicas: &Replicas, id| replicas.iter().filter(|(_, on)| *on == id).count();

    scene.cluster.stop(3).await;
    scene.cluster.replace_disk(3);
    let before = replicated_bytes(&scene.cluster, &[1, 2]).await;
    let checks = s3.count("GET", "/segments/");
    scene.cluster.resume(3).await;
    let replaced = scene.settle(|_| true).await;
    let bytes = replicated_bytes(&scene.cluster, &[1, 2, 3]).await;
    expect_only_active_segments("replacement", count_on(&replaced, 3), bytes - before);
    let checks = s3.count("GET", "/segments/") - checks;
    // Each attempt checks two objects and reads a side object. A few replicas need a second one.
    assert!(checks <= 4 * count_on(&replaced, 3), "{checks} GETs");

    scene.cluster.add_broker(4).await;
    scene.post("/cluster/balance").await;
    let ended = within(LIMIT, "the balance ends", async || {
        let address = scene.cluster.http_address(1);
        let (_, operations) = request(&address, "GET /cluster/operations", "").await;
        (operations["balancing"] == false).then_some(())
    });
    ended.await.unwrap();
    let balanced = scene.settle(|_| true).await;
    let before = bytes;
    let bytes = replicated_bytes(&scene.cluster, &[1, 2, 3, 4]).await;
    expect_only_active_segments("balance", (&balanced - &replaced).len(), bytes - before);
    scene.expect_all_records().await;

    scene.post("/cluster/decommission?broker=4").await;
    let drained = scene.settle(|replicas| count_on(replicas, 4) == 0).await;
    let before = bytes;
    let bytes = replicated_bytes(&scene.cluster, &[1, 2, 3, 4]).await;
    expect_only_active_segments("decommission", (&drained - &balanced).len(), bytes - before);
    scene.expect_all_records().await;
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_of_30_partitions_copy_only_what_is_not_uploaded() {
    moves_copy_only_what_is_not_uploaded(30, "0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_of_100_bundled_partitions_copy_only_what_is_not_uploaded() {
    moves_copy_only_what_is_not_uploaded(100, "16777216").await;
}
