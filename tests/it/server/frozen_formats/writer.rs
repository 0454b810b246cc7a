//! Writes the archive that `level_3` describes, with the binary of a release:
//!
//! `STRANDLINE_FREEZE=$(tests/harness/release VERSION) cargo test --workspace --test it freeze_a -- --ignored`

use std::net::TcpListener;

use strandline_client::{ClientOptions, Cluster, commit_offsets};
use strandline_tests::http_get;

use super::level_3::{AFTER_POINT, BEFORE_POINT, PROPERTIES, SLOW_RECORDS, live_records};
use super::{POSITION, RECORDS, SIZE, archive, groups, tar};
use crate::cluster::three_brokers::set_configs;
use crate::coordinators::transactions::{producer, record};
use crate::recovery::{TOPIC_RESOURCE, request, take_point};
use crate::remote::compaction::{COMPACT, keyed};
use crate::remote::manifest_pages::{TINY_SEGMENTS, objects};
use crate::replica::compaction::read_keys;
use crate::*;

const KEPT: (&str, &str) = ("retention.ms", "-1");

/// A process that gets SIGKILL when this value is dropped.
struct ReleasedBroker {
    _process: strandline_tests::BrokerProcess,
    address: String,
    http: String,
}

impl ReleasedBroker {
    /// Runs the binary with the directories and properties of `prepared`.
    fn start(binary: &str, prepared: &mut TestBroker) -> Self {
        let [address, http] = [(); 2]
            .map(|()| TcpListener::bind("127.0.0.1:0").unwrap())
            .map(|listener| listener.local_addr().unwrap().to_string());
        prepared.set_property("listeners", &format!("PLAINTEXT://{address}"));
        prepared.set_property("strandline.http.listener", &http);
        let properties = prepared.settings().properties;
        let lines = properties
            .iter()
            .map(|(key, value)| format!("{key}={value}\n"));
        let file = prepared.path().join("server.properties");
        std::fs::write(&file, lines.collect::<String>()).unwrap();
        let log = tempfile::NamedTempFile::new().unwrap();
        Self {
            _process: strandline_tests::BrokerProcess::server(binary, file, log.path()).unwrap(),
            address,
            http,
        }
    }

    async fn client(&self) -> Client {
        eventually("the broker listens", || async {
            Client::connect(&self.address).await.ok()
        })
        .await
    }

    async fn fill(&self, topic: &str, configs: &[(&str, &str)], count: usize) {
        let mut client = self.client().await;
        client.create_topic(topic, 1, configs).await.unwrap();
        produce(&mut client, topic, count, SIZE).await;
    }

    async fn wait_until_remote(&self, topic: &str, end_offset: usize) {
        eventually("the records are only in the bucket", || async {
            let local = self
                .client()
                .await
                .list_offset(topic, 0, EARLIEST_LOCAL)
                .await;
            local.ok().filter(|local| *local >= end_offset as i64)
        })
        .await;
    }

    /// The policy changes after the upload, so only remote compaction can remove the old values.
    async fn write_compacted_topic(&self) {
        let configs = [&TINY_SEGMENTS[..], &[("local.retention.ms", "1")]].concat();
        self.fill("compacted", &configs, 0).await;
        let mut client = self.client().await;
        let live = live_records();
        let mut lines = vec!["gone=erased".to_owned()];
        lines.extend(live.iter().map(|line| format!("{line}-old")));
        lines.extend(live.iter().cloned());
        lines.push("gone".into());
        for batch in lines.chunks(10) {
            let batch: Vec<_> = batch.iter().map(|line| keyed(line)).collect();
            client
                .produce("compacted", 0, Compression::None, &batch)
                .await
                .unwrap();
        }
        self.wait_until_remote("compacted", live.len() + 1).await;
        let mut connection = Connection::open(&self.address).await.unwrap();
        set_configs(&mut connection, TOPIC_RESOURCE, "compacted", &COMPACT).await;
        self.wait_until_remote("compacted", lines.len()).await;
        eventually("only the live records are left", || async {
            let (_, count) = read_keys(&mut self.client().await, "compacted").await;
            (count == live.len()).then_some(())
        })
        .await;
    }

    async fn write_transactions(&self) {
        self.fill("transactions", &[KEPT], 0).await;
        let producer = producer(&self.address, "writer", None).await;
        for value in ["aborted", "committed", "open"] {
            producer.begin_transaction().unwrap();
            producer
                .send("transactions", Some(0), &record(value), 0)
                .await
                .unwrap();
            producer.flush().await;
            match value {
                "aborted" => producer.abort_transaction().await.unwrap(),
                "committed" => producer.commit_transaction().await.unwrap(),
                _ => {}
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes an archive, once for each released level"]
async fn freeze_a_release() {
    let binary = std::env::var("STRANDLINE_FREEZE").expect("STRANDLINE_FREEZE names a binary");
    let mut prepared = TestBroker::prepare_tiered(&PROPERTIES);
    let broker = ReleasedBroker::start(&binary, &mut prepared);
    broker.fill("t", &TINY_SEGMENTS, RECORDS).await;
    let status = http_get(&broker.http, "/upgrade/status").await;
    let status: strandline_broker::UpgradeStatus = serde_json::from_str(&status).unwrap();
    let archive = archive(status.level);
    assert!(!archive.exists(), "{} never changes", archive.display());

    broker.wait_until_remote("t", RECORDS - 10).await;
    eventually("a page", || async { objects(&prepared, "page").pop() }).await;
    let slow = [
        TIERED[0],
        TIERED[2],
        KEPT,
        ("segment.ms", "5000"),
        ("local.retention.ms", "1"),
    ];
    for (topic, count) in SLOW_RECORDS {
        broker.fill(topic, &slow, count).await;
    }
    for (topic, count) in SLOW_RECORDS {
        broker.wait_until_remote(topic, count).await;
    }
    broker.write_compacted_topic().await;
    broker.fill("local", &[KEPT], BEFORE_POINT).await;
    broker.fill("deleted", &TINY_SEGMENTS, 30).await;
    broker.wait_until_remote("deleted", 20).await;
    let (code, body) = request(&broker.http, "POST /tier/clone?topic=t&to=clone", "").await;
    assert_eq!(code, 200, "{body}");
    delete_topic(&broker.address, "deleted").await;

    let cluster = Cluster::new(&broker.address, ClientOptions::default());
    let offsets = [(("t".into(), 0), POSITION)].into();
    commit_offsets(&cluster, "g", ("", -1), &offsets)
        .await
        .unwrap();
    groups::write(&broker.address).await;
    broker.write_transactions().await;
    take_point(&broker.http).await;
    produce(&mut broker.client().await, "local", AFTER_POINT, SIZE).await;
    drop(broker);
    tar(&["-czf"], &archive, prepared.path());
}
