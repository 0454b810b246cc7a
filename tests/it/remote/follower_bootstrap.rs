//! A new replica starts after the uploaded segments (KIP-1023), although its leader has them too.

mod scale;

use std::time::Duration;

use strandline_tests::{Fault, TestCluster, produce_idempotently};

use crate::admin::monitoring::sample;
use crate::cluster::three_brokers::{reassign, set_configs};
use crate::coordinators::transactions::{committed_values, ends, producer, record};
use crate::remote::manifest_pages::TINY_SEGMENTS;
use crate::*;

const SETTING: &str = "follower.fetch.last.tiered.offset.enable";
const DISABLE: &str =
    "--alter --topic t --add-config remote.storage.enable=false,remote.log.delete.on.disable=true";
/// The end of the eleven sealed segments of [`Scene::filled`].
const UPLOADED: i64 = 990;

/// The bytes that the leaders on these brokers have sent to followers.
async fn replicated_bytes(cluster: &TestCluster, ids: &[i32]) -> u64 {
    let mut bytes = 0;
    for id in ids {
        let page = cluster.http_get(*id, "/metrics").await;
        bytes += sample(
            &page,
            "kafka_server_brokertopicmetrics_replicationbytesout_total",
        );
    }
    bytes
}

/// Three brokers, and a topic `t` on broker 1 that keeps its uploaded segments on the disk.
pub(crate) struct Scene {
    pub s3: S3Server,
    pub cluster: TestCluster,
    values: Vec<Bytes>,
}

impl Scene {
    async fn new() -> Self {
        let s3 = S3Server::start().await;
        let endpoint = s3.endpoint();
        let more = [
            ("transaction.state.log.num.partitions", "3"),
            ("log.cleaner.backoff.ms", "50"),
        ];
        let cluster = TestCluster::start(3, &TestBroker::s3_properties(&endpoint, &more)).await;
        cluster.create_on("t", &[1]).await;
        let scene = Self {
            s3,
            cluster,
            values: Vec::new(),
        };
        scene.configure(&TIERED[..2]).await;
        scene
            .cluster
            .wait_for("t", "it has a leader", |_| true)
            .await;
        scene
    }

    pub async fn filled() -> Self {
        let mut scene = Self::new().await;
        scene.values = produce(&mut scene.cluster.client(1).await, "t", 1000, 200).await;
        scene.await_uploads(1, UPLOADED).await;
        scene
    }

    async fn configure(&self, configs: &[(&str, &str)]) {
        set_configs(&mut self.cluster.connection(1).await, 2, "t", configs).await;
    }

    async fn offset(&self, leader: i32, timestamp: i64) -> i64 {
        eventually("the leader lists an offset", || async {
            let mut client = self.cluster.client(leader).await;
            client.list_offset("t", 0, timestamp).await.ok()
        })
        .await
    }

    async fn await_uploads(&self, leader: i32, end: i64) {
        eventually("the segments are uploaded", || async {
            (self.offset(leader, LATEST_TIERED).await + 1 >= end).then_some(())
        })
        .await;
    }

    /// Makes `node` the only replica; returns its local log start offset.
    pub async fn move_to(&self, node: i32) -> i64 {
        let mut connection = self.cluster.connection(node).await;
        assert_eq!(reassign(&mut connection, Some(&[node])).await, 0);
        let moved = self.cluster.wait_for("t", "the move ends", |p| {
            p.leader == node && p.replicas == [node]
        });
        moved.await;
        self.offset(node, EARLIEST_LOCAL).await
    }

    pub async fn expect_all_records(&self, leader: i32) {
        assert_eq!(self.offset(leader, EARLIEST).await, 0);
        let read = read_all(&mut self.cluster.client(leader).await, "t", 0).await;
        assert!(read == self.values);
    }

    pub async fn disable(&self, more: &str) -> bool {
        let arguments = format!("{DISABLE}{more}");
        run_tool(&self.cluster.address(1), "kafka-configs", &arguments).await
    }

    /// The key of the log object that begins at `base_offset`.
    fn object_at(&self, base_offset: i64) -> String {
        self.objects_at(base_offset).remove(0)
    }

    /// A repeated upload leaves a second object.
    fn objects_at(&self, base_offset: i64) -> Vec<String> {
        let name = format!("{base_offset:020}");
        let mut keys = self.s3.keys();
        keys.retain(|key| key.contains(&name) && key.ends_with(".log"));
        assert!(!keys.is_empty(), "no segment begins at {base_offset}");
        keys
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_copies_only_the_active_segment_and_no_disabling_drops_the_rest_unasked() {
    let mut scene = Scene::filled().await;
    assert_eq!(scene.move_to(2).await, UPLOADED);
    let copied = replicated_bytes(&scene.cluster, &[1]).await;
    assert!((2000..2400).contains(&copied), "{copied}");
    scene.cluster.stop(2).await;
    scene.cluster.resume(2).await;
    assert!(!scene.disable("").await);
    scene.expect_all_records(2).await;

    assert!(scene.disable(",local.retention.bytes=0").await);
    eventually("the log starts at its first local record", || async {
        (scene.offset(2, EARLIEST).await == UPLOADED).then_some(())
    })
    .await;
    let read = read_all(&mut scene.cluster.client(2).await, "t", UPLOADED).await;
    assert_eq!(read, scene.values[UPLOADED as usize..]);
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dynamic_change_makes_a_new_replica_copy_everything() {
    let mut scene = Scene::filled().await;
    let mut connection = scene.cluster.connection(2).await;
    set_configs(&mut connection, 4, "", &[(SETTING, "false")]).await;
    assert_eq!(scene.move_to(2).await, 0);
    assert!(scene.disable("").await);
    scene.expect_all_records(2).await;
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_copies_from_the_first_segment_that_the_store_lacks() {
    let mut scene = Scene::filled().await;
    scene.s3.remove(&scene.object_at(450));
    assert_eq!(scene.move_to(2).await, 450);
    scene.expect_all_records(2).await;
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_copies_from_the_first_segment_that_the_store_has_archived() {
    let mut scene = Scene::filled().await;
    let archived = Fault::Error(403, "InvalidObjectState");
    for key in scene.objects_at(450) {
        scene.s3.inject("GET", &key, u32::MAX, archived.clone());
    }
    assert_eq!(scene.move_to(2).await, 450);
    scene.expect_all_records(2).await;
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_copies_everything_while_a_scrub_knows_a_corrupt_object() {
    let mut scene = Scene::filled().await;
    scene.s3.corrupt(&scene.object_at(450));
    scene.cluster.http_get(1, "/tier/scrub").await;
    assert_eq!(scene.move_to(2).await, 0);
    scene.expect_all_records(2).await;
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_waits_while_the_store_throttles() {
    let mut scene = Scene::filled().await;
    // More rejections than a request that fails fast has attempts.
    scene
        .s3
        .inject("GET", &scene.object_at(0), 5, Fault::SlowDown);
    assert_eq!(scene.move_to(2).await, UPLOADED);
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_confirms_the_segments_of_a_page_that_the_store_throttles() {
    let mut scene = Scene::new().await;
    scene.configure(&[TINY_SEGMENTS[1]]).await;
    scene.values = produce(&mut scene.cluster.client(1).await, "t", 2000, 200).await;
    for end in [500, 1000, 1500, 1990] {
        scene.await_uploads(1, end).await;
    }
    eventually("the oldest segments are in a page", || async {
        let image = scene.cluster.quorum(2).image();
        let (_, log) = image.remote_logs().next()?;
        log.segment_for(500)?.page().map(drop)
    })
    .await;
    for key in scene.objects_at(500) {
        scene.s3.remove(&key);
    }
    scene.s3.inject("GET", ".page", 5, Fault::SlowDown);
    assert_eq!(scene.move_to(2).await, 500);
    scene.expect_all_records(2).await;
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_broker_waits_for_the_check_of_its_prefix() {
    let mut scene = Scene::filled().await;
    let (hang, end) = tokio::sync::watch::channel(());
    let fault = Fault::HangUntilClosed(end);
    scene.s3.inject("GET", "strandline-", u32::MAX, fault);
    scene.cluster.add_broker(4).await;
    let requests = async || {
        let page = scene.cluster.http_get(1, "/metrics").await;
        let name = "kafka_network_requestmetrics_totaltimems_count{request=\"ListOffsets\"";
        sample(&page, name)
    };
    let before = requests().await;
    let mut connection = scene.cluster.connection(1).await;
    assert_eq!(reassign(&mut connection, Some(&[4])).await, 0);
    eventually("the new replica looks for its start", || async {
        (requests().await > before).then_some(())
    })
    .await;
    drop(hang);
    assert_eq!(scene.move_to(4).await, UPLOADED);
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_knows_the_producers_and_the_leader_epochs_of_the_skipped_segments() {
    let mut scene = Scene::new().await;
    let once = [record("once")];
    let send = async |scene: &Scene, node| {
        let address = scene.cluster.address(node);
        produce_idempotently(&address, "t", 1 << 40, &once).await
    };
    send(&scene, 1).await.unwrap();
    scene.move_to(2).await;
    scene.values = produce(&mut scene.cluster.client(2).await, "t", 1000, 200).await;
    scene.values.insert(0, "once".into());
    scene.await_uploads(2, 900).await;
    assert!(scene.move_to(3).await >= 900);

    send(&scene, 3).await.unwrap();
    scene.expect_all_records(3).await;
    let partition = m::offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
    let topic = m::offset_for_leader_epoch_request::OffsetForLeaderTopic::default()
        .with_topic(strandline_tests::topic_name("t"))
        .with_partitions(vec![partition.with_leader_epoch(0)]);
    let request = m::OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
    let mut connection = scene.cluster.connection(3).await;
    let response = connection.call(ApiKey::OffsetForLeaderEpoch, 4, &request);
    let response: m::OffsetForLeaderEpochResponse = response.await.unwrap();
    let end = &response.topics[0].partitions[0];
    assert_eq!((end.leader_epoch, end.end_offset), (0, 1));
    scene.cluster.stop_all().await;
}

/// The transactions begin in uploaded segments. The marker of the first one is in the active segment.
#[tokio::test(flavor = "multi_thread")]
async fn transactions_that_cross_the_start_of_a_new_replica_keep_their_results() {
    let mut scene = Scene::new().await;
    let bootstrap = scene.cluster.bootstrap();
    let aborting = producer(&bootstrap, "aborting", None).await;
    let open = producer(&bootstrap, "open", None).await;
    let send = async |own: &strandline_client::Producer, text| {
        own.send("t", Some(0), &record(text), 0).await.unwrap();
        own.flush().await;
    };
    aborting.begin_transaction().unwrap();
    send(&aborting, "aborted in the bucket").await;
    let filler = produce(&mut scene.cluster.client(1).await, "t", 1000, 200).await;
    send(&aborting, "aborted on the disk").await;
    open.begin_transaction().unwrap();
    send(&open, "open").await;
    aborting.abort_transaction().await.unwrap();
    scene.await_uploads(1, 900).await;
    assert!(scene.move_to(2).await >= 900);

    let mut expected: Vec<_> = filler
        .iter()
        .map(|value| String::from_utf8_lossy(value).into_owned())
        .collect();
    assert_eq!(ends(&scene.cluster.address(2), "t", 0).await, (1002, 1004));
    assert!(committed_values(&bootstrap, "t", 0).await == expected);
    open.commit_transaction().await.unwrap();
    expected.push("open".into());
    eventually("the committed record is read", || async {
        (committed_values(&bootstrap, "t", 0).await == expected).then_some(())
    })
    .await;
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_of_a_compacted_topic_has_the_last_value_of_each_key() {
    let mut scene = Scene::new().await;
    let compacted = [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    scene.configure(&compacted).await;
    let mut client = scene.cluster.client(1).await;
    let mut expected = std::collections::BTreeMap::new();
    for batch in 0..100 {
        let keyed = |number: usize| RecordToWrite {
            timestamp: timestamp(number),
            key: Some((number % 700).to_string().into()),
            value: (number < 995).then(|| value_of(number, 200)),
            ..RecordToWrite::default()
        };
        let records: Vec<_> = (batch * 10..batch * 10 + 10).map(keyed).collect();
        let producing = client.produce("t", 0, Compression::None, &records);
        producing.await.unwrap();
        expected.extend(records.into_iter().map(|r| (r.key, r.value)));
    }
    scene.await_uploads(1, 900).await;
    assert!(scene.move_to(2).await >= 900);

    let mut client = scene.cluster.client(2).await;
    let mut found = std::collections::BTreeMap::new();
    let mut offset = 0;
    while offset < 1000 {
        let fetching = client.fetch("t", 0, offset, 100_000, Duration::from_secs(1));
        for record in fetching.await.unwrap() {
            offset = record.offset + 1;
            found.insert(record.key, record.value);
        }
    }
    assert!(found == expected);
    scene.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_behind_the_leaders_disk_restarts_after_the_uploaded_segments() {
    let mut scene = Scene::new().await;
    let mut connection = scene.cluster.connection(1).await;
    assert_eq!(reassign(&mut connection, Some(&[1, 2])).await, 0);
    let joined = scene
        .cluster
        .wait_for("t", "both are in sync", |p| p.isr.len() == 2);
    joined.await;
    let mut client = scene.cluster.client(1).await;
    scene.values = produce(&mut client, "t", 10, 200).await;
    scene.cluster.stop(2).await;
    scene
        .configure(&[("local.retention.bytes", "100000")])
        .await;
    scene
        .values
        .extend(produce(&mut client, "t", 990, 200).await);
    scene.await_uploads(1, UPLOADED).await;
    eventually("the leader keeps half of its segments", || async {
        (scene.offset(1, EARLIEST_LOCAL).await > 10).then_some(())
    })
    .await;
    scene.cluster.resume(2).await;
    assert_eq!(scene.move_to(2).await, UPLOADED);
    scene.expect_all_records(2).await;
    scene.cluster.stop_all().await;
}
