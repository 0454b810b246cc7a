//! Objects that no metadata name stay until an operator deletes them.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::admin::monitoring::sample;
use crate::remote::rolled_back::{contents, offload};
use crate::*;

const DAY: Duration = Duration::from_secs(86_400);

/// Writes an object of a topic that the cluster does not know.
fn plant(broker: &TestBroker, number: u128, age: Duration) -> PathBuf {
    let topic = uuid::Uuid::from_u128(1);
    let key = format!("remote/segments/{topic}/0/{:020}-0-{number:032x}.log", 0);
    let path = broker.path().join(key);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, b"unknown").unwrap();
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    file.set_modified(SystemTime::now() - age).unwrap();
    path
}

async fn delete(broker: &TestBroker, query: &str) -> (u16, Value) {
    let stream = tokio::net::TcpStream::connect(broker.http_address());
    let mut stream = stream.await.unwrap();
    let request = format!("DELETE /tier/orphans{query} HTTP/1.0\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, serde_json::from_str(body).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_deletes_old_orphans_and_nothing_else() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let values = offload(&broker, "t").await;
    plant(&broker, 0, Duration::ZERO);
    let segments = broker.path().join("remote/segments");
    let kept = contents(&segments);
    for path in kept.keys().filter(|path| kept[*path] != b"unknown") {
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.set_modified(SystemTime::now() - 2 * DAY).unwrap();
    }
    let old = plant(&broker, 1, 2 * DAY);
    broker.http_get("/tier/orphans").await;
    let page = broker.http_get("/metrics").await;
    assert_eq!(sample(&page, "strandline_remote_orphan_objects"), 1);
    assert_eq!(sample(&page, "strandline_remote_orphan_bytes"), 7);
    assert_eq!(delete(&broker, "?dry-run=true").await.0, 400);
    assert!(old.exists());
    let (status, report) = delete(&broker, "").await;
    assert_eq!((status, &report["deleted"]), (200, &1.into()), "{report}");
    assert!(contents(&segments) == kept);

    let many: Vec<_> = (2..40).map(|n| plant(&broker, n, 2 * DAY)).collect();
    let (status, refusal) = delete(&broker, "").await;
    assert_eq!(status, 409, "{refusal}");
    assert!(many.iter().all(|path| path.exists()));
    assert_eq!(delete(&broker, "?force=true").await.1["deleted"], 38);
    assert!(contents(&segments) == kept);
    let page = broker.http_get("/metrics").await;
    assert_eq!(sample(&page, "strandline_remote_orphan_objects"), 0);
    assert_eq!(read_all(&mut broker.client().await, "t", 0).await, values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_orphan_is_deleted_from_a_prefix_that_another_quorum_has_taken() {
    expected_errors::allow_lost_prefix();
    let mut broker = TestBroker::start_tiered(&[]).await;
    let orphan = plant(&broker, 1, 2 * DAY);
    let id = uuid::Uuid::from_u128(1);
    let taken = format!(r#"{{"format":1,"number":1000,"id":"{id}"}}"#);
    let generation = broker.path().join("remote/strandline-generation.json");
    for text in ["{", &taken] {
        std::fs::write(&generation, text).unwrap();
        let (status, refusal) = delete(&broker, "?force=true").await;
        assert_eq!(status, 502, "{refusal}");
        assert!(orphan.exists());
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_of_the_pages_deletes_no_orphan_without_the_right_to_alter_the_cluster() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let mut broker = TestBroker::start_tiered(&[
        ("authorizer.class.name", authorizer),
        ("strandline.http.readers", "User:ANONYMOUS"),
    ])
    .await;
    let orphan = plant(&broker, 1, 2 * DAY);
    let report: Value = serde_json::from_str(&broker.http_get("/tier/orphans").await).unwrap();
    assert_eq!(report["orphans"], 1);
    let (status, refusal) = delete(&broker, "?force=true").await;
    assert_eq!(status, 403);
    assert!(refusal.to_string().contains("Alter"), "{refusal}");
    assert!(orphan.exists());
    broker.stop().await;
    broker.set_property("super.users", "User:ANONYMOUS");
    broker.resume().await;
    assert_eq!(delete(&broker, "?force=true").await.0, 200);
    assert!(!orphan.exists());
    broker.stop().await;
}
