//! Restore points, restores from them, clones and scrubs.

mod ageing;
mod bad_input;
mod buckets;
mod choices;
mod clones;
mod idle;
mod leader_epochs;
mod placement;
mod restore_points;
mod routes;
pub mod scrub;
mod undelete;
mod undo;

use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::coordinators::transactions::{committed_values, decided, producer, record};
use crate::remote::manifest_pages::{TINY_SEGMENTS, objects};
use crate::replica::compaction_settings::set;
use crate::server::restore::{error_of, lose_disk, run, serve};
use crate::*;

pub const INTERVAL: &str = "strandline.remote.restore.point.interval.ms";
pub const RETENTION: &str = "strandline.remote.restore.point.retention.ms";

/// After the first one, restore points are taken only on request.
pub const ON_REQUEST: (&str, &str) = (INTERVAL, "3600000");
pub const TOPIC_RESOURCE: i8 = 2;
pub const BROKER_RESOURCE: i8 = 4;

/// The status and the JSON body. Each of `headers` ends its line.
pub async fn request(address: &str, line: &str, headers: &str) -> (u16, Value) {
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    stream
        .write_all(
            format!("{line} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}\r\n")
                .as_bytes(),
        )
        .await
        .unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).await.unwrap();
    (
        page[9..12].parse().unwrap(),
        serde_json::from_str(page.split_once("\r\n\r\n").unwrap().1).unwrap_or_default(),
    )
}

pub async fn post(broker: &TestBroker, path: &str) -> Value {
    let (status, body) = request(&broker.http_address(), &format!("POST {path}"), "").await;
    assert_eq!(status, 200, "{path}: {body}");
    body
}

/// Returns the id.
pub async fn take_point(address: &str) -> u64 {
    eventually("a restore point is complete", || async {
        let (_, point) = request(address, "POST /tier/restore-points", "").await;
        point["id"].as_u64().filter(|_| point["complete"] == true)
    })
    .await
}

/// Complete or not.
pub async fn next_point(cluster: &strandline_tests::TestCluster) -> Value {
    eventually("a restore point is taken", || async {
        let address = cluster.http_address(cluster.any());
        let (status, point) = request(&address, "POST /tier/restore-points", "").await;
        (status == 200).then_some(point)
    })
    .await
}

pub async fn finish(broker: &TestBroker) {
    eventually("the restore is finished", || async {
        (request(&broker.http_address(), "POST /tier/restore/finish", "")
            .await
            .0
            == 200)
            .then_some(())
    })
    .await;
}

/// The objects in a folder of the bucket, oldest first.
pub fn listed(broker: &TestBroker, folder: &str) -> Vec<PathBuf> {
    let mut all: Vec<_> = fs::read_dir(broker.path().join("remote").join(folder))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    all.sort();
    all
}

/// Waits until the partition has a leader.
pub async fn offset_of(broker: &TestBroker, topic: &str, timestamp: i64) -> i64 {
    eventually("the leader responds", || async {
        broker
            .client()
            .await
            .list_offset(topic, 0, timestamp)
            .await
            .ok()
    })
    .await
}

pub async fn wait_for_offset(broker: &TestBroker, topic: &str, timestamp: i64, least: i64) {
    eventually("the offset is reached", || async {
        (offset_of(broker, topic, timestamp).await >= least).then_some(())
    })
    .await;
}

pub async fn values_of(broker: &TestBroker, topic: &str) -> Vec<Bytes> {
    read_all(
        &mut broker.client().await,
        topic,
        offset_of(broker, topic, EARLIEST).await,
    )
    .await
}

pub async fn filled(
    broker: &TestBroker,
    topic: &str,
    configs: &[(&str, &str)],
    count: usize,
) -> Vec<Bytes> {
    let mut client = broker.client().await;
    client.create_topic(topic, 1, configs).await.unwrap();
    produce(&mut client, topic, count, 200).await
}

/// A node with other directories and addresses, and the stores of `broker`.
pub fn beside(broker: &TestBroker, properties: &[(&str, &str)]) -> TestBroker {
    let file = broker.settings().file().file;
    let is_of_store =
        |key: &str| key.starts_with("strandline.remote.store") || key.starts_with("remote.");
    let store = file.iter().filter(|(key, _)| is_of_store(key));
    let store = store.map(|(key, value)| (&**key, &**value));
    TestBroker::prepare(&store.chain(properties.iter().copied()).collect::<Vec<_>>())
}

pub async fn lose(broker: &mut TestBroker) {
    broker.stop().await;
    lose_disk(broker);
}
