//! A stored record is sent again.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_has_the_bytes_of_its_record_from_either_tier() {
    let broker = TestBroker::start_tiered(&[]).await;
    let (browser, mut client) = (Browser::at(broker.http_address()), broker.client().await);
    client.create_topic("old", 1, &TIERED).await.unwrap();
    let old = produce(&mut client, "old", 1000, 200).await;
    offloaded(&mut client, "old").await;
    let large = vec![b'a'; 5 << 20];
    let headers: [(&str, &[u8]); 3] = [
        ("h", b"\xff\0"),
        ("__connect.errors.topic", b"t"),
        ("h", b""),
    ];
    let letters = [
        record(Some(b"\0\xff"), Some(&large), &headers),
        record(Some(b"k"), None, &[]),
        record(None, None, &[("__dlq.errors.topic", b"t")]),
        RecordToWrite {
            timestamp: 0,
            ..record(None, None, &[])
        },
    ];
    let named_by =
        |offset: i64| json!({"named_by": {"topic": "dead", "partition": 0, "offset": offset}});
    append(&broker, "dead", &letters).await;
    client.create_topic("t", 2, &[]).await.unwrap();
    let copy = |topic: &str, offset: i64, changes: Value| {
        let mut request =
            json!({"topic": topic, "partition": 0, "offset": offset, "to": "t", "to_partition": 1});
        request
            .as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());
        request
    };
    for (request, expected) in [
        (
            copy("dead", 1, json!({"to_partition": null})),
            "400 a tombstone needs the partition",
        ),
        (
            copy("dead", 2, json!({})),
            "400 this dead letter has no copy",
        ),
        (
            copy("old", 13, named_by(1)),
            "differs from the dead letter's copy",
        ),
        (
            copy("old", 13, named_by(3)),
            "is newer than the dead letter",
        ),
        (
            copy("dead", 4, json!({})),
            "404 dead-0 has no record at offset 4",
        ),
        (copy("dead", -1, json!({})), "404 dead-0 has no record"),
        (
            copy("dead", i64::MAX, json!({})),
            "404 dead-0 has no record",
        ),
        (
            copy("dead", 1, json!({"to": "missing"})),
            "404 topic missing",
        ),
        (
            copy("dead", 1, json!({"topic_id": uuid::Uuid::new_v4()})),
            "created again",
        ),
    ] {
        browser.fails("send_again", request, expected).await;
    }
    for request in [
        copy("old", 13, json!({})),
        copy("dead", 0, json!({})),
        copy("dead", 0, json!({"without_error_headers": true})),
        copy("dead", 1, named_by(1)),
    ] {
        assert_eq!(browser.ok("send_again", request).await["partition"], 1);
    }
    let mut copies = Vec::new();
    while copies.len() < 4 {
        let wait = std::time::Duration::from_millis(500);
        let fetched = client.fetch("t", 1, copies.len() as i64, 100_000, wait);
        copies.extend(fetched.await.unwrap());
    }
    let copies: Vec<_> = copies
        .into_iter()
        .map(|r| (r.key, r.value, r.headers))
        .collect();
    let [whole, tombstone, ..] = letters;
    let cleaned = record(Some(b"\0\xff"), Some(&large), &[headers[0], headers[2]]);
    let expected = [record(None, Some(&old[13]), &[]), whole, cleaned, tombstone];
    assert!(copies == expected.map(|r| (r.key, r.value, r.headers)));
}
