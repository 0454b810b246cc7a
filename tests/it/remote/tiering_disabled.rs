//! Disabling tiered storage deletes remote segments only (KIP-950): every record that the leader
//! has on its disk stays, whatever happens while the objects are deleted.

use std::time::Duration;

use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use strandline_tests::{Fault, TestCluster, topic_name};

use crate::cluster::three_brokers::{reassign, set_configs};
use crate::*;

const RECORDS: usize = 400;
/// Each batch of ten records is a segment, and all stay on the disks.
const CONFIGS: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("internal.segment.bytes", "2200"),
    ("retention.ms", "-1"),
];
const DISABLE: [(&str, &str); 2] = [
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
];

/// Three brokers, and a topic `t` whose sealed segments are in both tiers.
struct Scene {
    s3: S3Server,
    cluster: TestCluster,
    values: Vec<Bytes>,
}

impl Scene {
    async fn new() -> Self {
        let s3 = S3Server::start().await;
        let endpoint = s3.endpoint();
        let properties = [
            ("remote.log.storage.system.enable", "true"),
            ("remote.log.manager.task.interval.ms", "50"),
            ("remote.log.manager.task.retry.backoff.ms", "20"),
            ("remote.log.manager.task.retry.backoff.max.ms", "200"),
            ("log.retention.check.interval.ms", "50"),
            ("auto.leader.rebalance.enable", "false"),
            ("strandline.remote.store.url", "s3://cold/prefix"),
            ("strandline.remote.store.endpoint", &endpoint),
            ("strandline.remote.store.access.key.id", "id"),
            ("strandline.remote.store.secret.access.key", "secret"),
            ("strandline.remote.store.create.bucket", "true"),
        ];
        let cluster = TestCluster::start(3, &properties).await;
        let leader = cluster.create_in_sync("t", &CONFIGS).await;
        let values = produce(&mut cluster.client(leader).await, "t", RECORDS, 200).await;
        let scene = Self {
            s3,
            cluster,
            values,
        };
        scene.await_uploads().await;
        scene
    }

    async fn leader(&self) -> i32 {
        let state = self.cluster.wait_for("t", "a broker leads", |_| true);
        state.await.leader
    }

    async fn offset(&self, timestamp: i64) -> i64 {
        eventually("the leader lists an offset", || async {
            let mut client = self.cluster.client(self.leader().await).await;
            client.list_offset("t", 0, timestamp).await.ok()
        })
        .await
    }

    async fn await_offset(&self, what: &str, timestamp: i64, expected: i64) {
        eventually(what, || async {
            (self.offset(timestamp).await == expected).then_some(())
        })
        .await;
    }

    async fn await_uploads(&self) {
        let last = self.values.len() as i64 - 11;
        let what = "all sealed segments are uploaded";
        self.await_offset(what, LATEST_TIERED, last).await;
    }

    /// The leader has applied the change when this returns.
    async fn configure(&self, configs: &[(&str, &str)]) {
        let mut connection = self.cluster.connection(self.leader().await).await;
        set_configs(&mut connection, 2, "t", configs).await;
    }

    fn objects(&self) -> Vec<String> {
        let mut keys = self.s3.keys();
        keys.retain(|key| key.contains("/segments/"));
        keys
    }

    /// Disables tiering. The store deletes some of the objects, and then none until it is healed.
    async fn disable_and_interrupt_the_deletion(&self) -> Vec<String> {
        let objects = self.objects();
        self.s3
            .inject("DELETE", "", 1, Fault::DeleteHalf(Duration::ZERO));
        self.s3.inject("DELETE", "", u32::MAX, Fault::SlowDown);
        let requests = self.s3.count("DELETE", "");
        self.configure(&DISABLE).await;
        eventually("the store rejects a deletion", || async {
            (self.s3.count("DELETE", "") > requests + 1).then_some(())
        })
        .await;
        assert!((1..objects.len()).contains(&self.objects().len()));
        objects
    }

    async fn await_deletion_of(&self, objects: &[String]) {
        self.s3.heal();
        eventually("the released objects are deleted", || async {
            let left = self.objects();
            (!left.iter().any(|key| objects.contains(key))).then_some(())
        })
        .await;
    }

    async fn elect(&self, node: i32) {
        self.cluster.wait_until_in_sync("t").await;
        let replicas = [node, node % 3 + 1, (node + 1) % 3 + 1];
        let mut connection = self.cluster.connection(node).await;
        assert_eq!(reassign(&mut connection, Some(&replicas)).await, 0);
        let partitions = TopicPartitions::default()
            .with_topic(topic_name("t"))
            .with_partitions(vec![0]);
        let request = m::ElectLeadersRequest::default()
            .with_topic_partitions(Some(vec![partitions]))
            .with_timeout_ms(10_000);
        let response = connection.call(ApiKey::ElectLeaders, 2, &request).await;
        let _: m::ElectLeadersResponse = response.unwrap();
        let elected = self.cluster.wait_for("t", "it leads", |p| p.leader == node);
        elected.await;
    }

    /// Reads from the earliest offset that the leader reports, which must be `start`, to the end.
    async fn expect_records_from(&self, start: usize) {
        let leader = self.leader().await;
        assert_eq!(self.offset(EARLIEST).await, start as i64, "node {leader}");
        let read = read_all(&mut self.cluster.client(leader).await, "t", start as i64).await;
        assert!(read == self.values[start..], "node {leader}");
    }

    async fn expect_all_records_on_every_replica(&self) {
        for node in self.cluster.ids() {
            self.elect(node).await;
            self.expect_records_from(0).await;
        }
    }

    async fn produce_more(&mut self) {
        let mut client = self.cluster.client(self.leader().await).await;
        self.values.extend(produce(&mut client, "t", 50, 199).await);
    }

    /// Leaves the leader with all records on its disk, and a follower with the active segment
    /// only. Returns the follower's local log start, the follower and the released objects.
    async fn shorten_a_follower_and_disable(&mut self) -> (usize, i32, Vec<String>) {
        let (short, start) = (self.leader().await, RECORDS - 10);
        // A broker that is down applies no local retention.
        let whole = short % 3 + 1;
        self.cluster.stop(whole).await;
        self.configure(&[("local.retention.bytes", "1")]).await;
        let what = "the leader has the active segment only";
        self.await_offset(what, EARLIEST_LOCAL, start as i64).await;
        self.configure(&[("local.retention.bytes", "-2")]).await;
        self.cluster.resume(whole).await;
        self.elect(whole).await;
        assert_eq!(self.offset(EARLIEST_LOCAL).await, 0);
        let objects = self.disable_and_interrupt_the_deletion().await;
        (start, short, objects)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_stops_during_the_deletion_loses_no_local_record() {
    let mut scene = Scene::new().await;
    let objects = scene.disable_and_interrupt_the_deletion().await;
    let leader = scene.leader().await;
    scene.cluster.stop(leader).await;
    let replaced = |p: &strandline_tests::PartitionState| p.leader != leader;
    scene.cluster.wait_for("t", "another leads", replaced).await;
    scene.expect_records_from(0).await;
    scene.s3.heal();
    scene.cluster.resume(leader).await;
    scene.await_deletion_of(&objects).await;
    scene.expect_all_records_on_every_replica().await;
    assert_eq!(scene.objects(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tiering_that_is_enabled_again_during_the_deletion_uploads_every_record_again() {
    let mut scene = Scene::new().await;
    let objects = scene.disable_and_interrupt_the_deletion().await;
    scene.configure(&[CONFIGS[0]]).await;
    scene.produce_more().await;
    scene.expect_all_records_on_every_replica().await;
    scene.await_deletion_of(&objects).await;
    scene.await_uploads().await;
    // From here on, the new objects are the only copy.
    scene.configure(&[("local.retention.bytes", "1")]).await;
    let active = scene.values.len() as i64 - 10;
    let what = "the leader has the active segment only";
    scene.await_offset(what, EARLIEST_LOCAL, active).await;
    scene.expect_all_records_on_every_replica().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_reports_no_earliest_offset_that_disabling_has_released() {
    let scene = Scene::new().await;
    let start = RECORDS - 10;
    scene.configure(&[("local.retention.bytes", "1")]).await;
    let what = "the leader has the active segment only";
    scene.await_offset(what, EARLIEST_LOCAL, start as i64).await;
    let leader = scene.leader().await;
    let mut client = scene.cluster.client(leader).await;
    // Asks without a pause, from before the leader learns of the change until its log start rises.
    let asking = async {
        loop {
            let is_released = client.list_offset("t", 0, LATEST_TIERED).await.unwrap() < 0;
            match client.list_offset("t", 0, EARLIEST).await {
                Ok(earliest) if is_released => return earliest,
                Ok(_) => {}
                Err(error) => assert!(error.is_retriable(), "{error}"),
            }
        }
    };
    let (earliest, ()) = tokio::join!(asking, scene.configure(&DISABLE));
    assert_eq!(earliest, start as i64);
    scene.expect_records_from(start).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_less_local_data_reports_an_earliest_offset_that_can_be_fetched() {
    let mut scene = Scene::new().await;
    let (start, follower, objects) = scene.shorten_a_follower_and_disable().await;
    scene.expect_records_from(0).await;
    scene.await_deletion_of(&objects).await;
    scene.produce_more().await;
    scene.elect(follower).await;
    scene.expect_records_from(start).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_less_local_data_can_lead_after_tiering_is_enabled_again() {
    let mut scene = Scene::new().await;
    let (start, follower, objects) = scene.shorten_a_follower_and_disable().await;
    // No upload succeeds, so the follower finds its oldest records in no tier.
    scene
        .s3
        .inject("PUT", "/segments/", u32::MAX, Fault::SlowDown);
    scene.configure(&[CONFIGS[0]]).await;
    scene.elect(follower).await;
    scene.expect_records_from(start).await;
    scene.await_deletion_of(&objects).await;
    scene.produce_more().await;
    scene.await_uploads().await;
    scene.expect_records_from(start).await;
}
