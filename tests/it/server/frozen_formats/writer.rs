//! Writes the archive that `level_3` and `level_4` describe. This command also writes those of
//! `branches` and `three_brokers`, with the binary of a release:
//!
//! `STRANDLINE_FREEZE=$(tests/harness/release VERSION) cargo test --workspace --test it freeze_a -- --ignored`

use strandline_client::{ClientOptions, Cluster, commit_offsets};

use super::level_3::{AFTER_POINT, BEFORE_POINT, PROPERTIES, SLOW_RECORDS, live_records};
use super::released_broker::ReleasedBroker;
use super::{KEPT, POSITION, RECORDS, SIZE, groups, level_4, pack};
use crate::cluster::three_brokers::set_configs;
use crate::coordinators::transactions::{producer, record};
use crate::link::SERVERS;
use crate::recovery::{TOPIC_RESOURCE, request, take_point};
use crate::remote::compaction::{COMPACT, keyed};
use crate::remote::manifest_pages::{TINY_SEGMENTS, objects};
use crate::replica::compaction::read_keys;
use crate::*;

impl ReleasedBroker {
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
    let mut prepared_source = TestBroker::prepare(&[]);
    let source = ReleasedBroker::start(&mut prepared_source);
    let mut prepared = TestBroker::prepare_tiered(&PROPERTIES);
    prepared.set_property(SERVERS, &source.address);
    let broker = ReleasedBroker::start(&mut prepared);
    broker.fill("t", &TINY_SEGMENTS, RECORDS).await;
    let level = broker.level().await;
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
    level_4::write(&broker, &source).await;
    groups::write(&broker.address).await;
    broker.write_transactions().await;
    take_point(&broker.http).await;
    produce(&mut broker.client().await, "local", AFTER_POINT, SIZE).await;
    drop(broker);
    drop(source);
    level_4::check_journal(&prepared);
    let source_log = prepared_source.path().join("log");
    std::fs::rename(source_log, prepared.path().join("source")).unwrap();
    pack(level, prepared.path(), &["log", "remote", "source"]);
}
