//! Searches and produces.

use strandline_tests::{Fault, SharedTier, TestCluster};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn any_broker_pages_through_both_tiers_in_both_directions() {
    let tier = SharedTier::default();
    let cluster = TestCluster::start(3, &tier.properties(&[])).await;
    let leader = cluster.create_in_sync("t", &TIERED).await;
    let mut client = cluster.client(leader).await;
    let written = produce(&mut client, "t", 1000, 200).await;
    offloaded(&mut client, "t").await;
    let browser = Browser::at(cluster.http_address(leader % 3 + 1));
    for (direction, max_bytes) in [
        ("forward", 1 << 20),
        ("forward", 5000),
        ("backward", 1 << 20),
        ("backward", 5000),
    ] {
        let (mut read, mut ranges) = (Vec::new(), Value::Null);
        while ranges != json!([]) {
            let found = browser
                .ok(
                    "search",
                    search(
                        json!({"direction": direction, "ranges": ranges, "max_bytes": max_bytes}),
                    ),
                )
                .await;
            // A fetch returns at least one batch.
            assert!(found["scanned_bytes"].as_u64().unwrap() < max_bytes + 2500);
            read.extend(values(&found));
            ranges = found["ranges"].clone();
        }
        if direction == "backward" {
            read.reverse();
        }
        assert!(read == written, "{direction} within {max_bytes} bytes");
    }
    for (query, expected) in [
        (json!({"from": {"offset": 985}}), 985..1000),
        (json!({"from": {"offset": i64::MAX}}), 0..0),
        (
            json!({"from": {"time": timestamp(123)}, "limit": 2}),
            123..125,
        ),
        (json!({"from": {"time": -1}, "limit": 1}), 0..1),
        (json!({"filter": {"pattern": "00000026 A"}}), 26..27),
        (
            json!({"filter": {"pattern": "^0+4[23] ", "regex": true}}),
            42..44,
        ),
        (json!({"filter": {"pattern": "0", "field": "key"}}), 0..0),
    ] {
        assert_eq!(
            values(&browser.ok("search", search(query)).await),
            written[expected]
        );
    }
    let produced = browser
        .ok("produce", json!({"topic": "t", "value": "AP8="}))
        .await;
    assert_eq!(produced, json!({"partition": 0, "offset": 1000}));
    assert_eq!(read_all(&mut client, "t", 1000).await, [&[0, 255][..]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_that_share_fetches_are_read_whole_although_batches_exceed_their_share() {
    const PARTITIONS: i32 = 12;
    let tier = SharedTier::default();
    let cluster = TestCluster::start(3, &tier.properties(&[])).await;
    let mut admin = cluster.client(1).await;
    admin.create_topic("t", PARTITIONS, &TIERED).await.unwrap();
    let mut written = Vec::new();
    for partition in 0..PARTITIONS {
        let leader = eventually("the partition has a leader", || async {
            Some(cluster.partition("t", partition).await?.leader).filter(|id| *id > 0)
        });
        let client = tokio::sync::Mutex::new(cluster.client(leader.await).await);
        let offset = async |time| client.lock().await.list_offset("t", partition, time).await;
        eventually("the leader serves", || async { offset(LATEST).await.ok() }).await;
        let padding = "x".repeat(if partition % 2 == 0 { 18_000 } else { 7_000 });
        for number in 0..5 {
            let value = Bytes::from(format!("{partition:02} {number} {padding}"));
            written.push(value.clone());
            let records = [RecordToWrite {
                timestamp: timestamp(number),
                value: Some(value),
                ..RecordToWrite::default()
            }];
            let mut client = client.lock().await;
            let produced = client.produce("t", partition, Compression::None, &records);
            produced.await.unwrap();
        }
        eventually("segments leave the local disk", || async {
            offset(EARLIEST_LOCAL).await.ok().filter(|start| *start > 0)
        })
        .await;
    }
    let browser = Browser::at(cluster.http_address(1));
    for (direction, limit) in [("forward", 100), ("forward", 7), ("backward", 7)] {
        let (mut read, mut ranges, max_bytes) = (Vec::new(), Value::Null, 200_000);
        while ranges != json!([]) {
            let query = json!({"direction": direction, "ranges": ranges, "limit": limit, "max_bytes": max_bytes});
            let found = browser.ok("search", search(query)).await;
            assert!(found["scanned_bytes"].as_u64().unwrap() < max_bytes + 18_200);
            read.extend(values(&found));
            ranges = found["ranges"].clone();
        }
        if direction == "backward" {
            read.reverse();
        }
        // A stable sort keeps the order within each partition.
        read.sort_by_key(|value| value.slice(..2));
        assert!(read == written, "{direction}, {limit} at a time");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_of_a_hanging_store_ends_with_its_time_and_keeps_its_place() {
    let s3 = S3Server::start().await;
    let (broker, mut client) = tiered_on(&s3, &TIERED).await;
    produce(&mut client, "t", 1000, 200).await;
    offloaded(&mut client, "t").await;
    s3.inject("GET", "", u32::MAX, Fault::Hang);
    let found = Browser::at(broker.http_address())
        .ok("search", search(json!({"max_seconds": 3})))
        .await;
    assert_eq!(
        json!([found["stop"], found["ranges"][0]["start"], found["records"]]),
        json!(["time", 0, []])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_says_when_a_quota_slows_it() {
    let broker = TestBroker::start(&[]).await;
    let (browser, mut client) = (Browser::at(broker.http_address()), broker.client().await);
    browser.ok("create_topic", json!({"topic": "t"})).await;
    produce(&mut client, "t", 50, 10_000).await;
    let is_throttled = async || {
        let found = browser.call("search", search(json!({"max_seconds": 2})));
        found.await.ok()?["throttled"].as_bool()
    };
    assert!(!eventually("a search ends", &is_throttled).await);
    let mut admin = Connection::open(&broker.address()).await.unwrap();
    limits::quotas::limit_every_client(&mut admin, "consumer_byte_rate", Some(1000.0)).await;
    eventually("the search names the quota", || async {
        is_throttled().await.filter(|is_throttled| *is_throttled)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_records_are_truncated_and_invalid_requests_change_nothing() {
    let broker = TestBroker::start(&[]).await;
    let (browser, mut client) = (Browser::at(broker.http_address()), broker.client().await);
    browser.ok("create_topic", json!({"topic": "t"})).await;
    let written = produce(&mut client, "t", 10, 90_000).await;
    let found = browser.ok("search", search(json!({"limit": 128}))).await;
    assert_eq!(values(&found)[0], written[0][..32 << 10]);
    assert_eq!(found["records"][0]["value"]["size"], 90_000);
    assert_eq!(
        values(&browser.ok("search", search(json!({"limit": 1}))).await),
        written[..1]
    );

    let extremes = json!([{"partition": 0, "start": i64::MIN, "end": i64::MAX, "window": i64::MIN}, {"partition": -7, "start": 5, "end": 0}]);
    let found = browser
        .ok(
            "search",
            search(json!({"direction": "backward", "ranges": extremes})),
        )
        .await;
    assert_eq!(values(&found).len(), 10);
    for (operation, parameters, expected) in [
        ("search", search(json!({"limit": 0})), "400 limit"),
        (
            "search",
            search(json!({"max_seconds": u64::MAX})),
            "400 max_seconds",
        ),
        (
            "search",
            search(json!({"partition": 1})),
            "404 t has no partition 1",
        ),
        (
            "search",
            search(json!({"topic_id": uuid::Uuid::new_v4()})),
            "created again",
        ),
        (
            "search",
            search(json!({"filter": {"pattern": "(", "regex": true}})),
            "unclosed group",
        ),
        ("produce", json!({"topic": "t"}), "missing field `value`"),
        ("produce", json!({"topic": "t", "value": "!"}), "not Base64"),
        (
            "produce",
            json!({"topic": "t", "value": "A".repeat(1_600_000)}),
            "MESSAGE_TOO_LARGE",
        ),
        ("produce", json!({"topic": "missing", "value": ""}), "404"),
        (
            "change_setting",
            json!({"topic": "t", "name": "retention.ms"}),
            "missing field `value`",
        ),
        (
            "change_setting",
            json!({"topic": "t", "name": "retention.ms", "value": "1,000"}),
            "INVALID_CONFIG",
        ),
        ("delete_topic", json!({"id": uuid::Uuid::new_v4()}), "404"),
        ("cost", json!({}), "tiered storage is disabled"),
    ] {
        browser.fails(operation, parameters, expected).await;
    }
    assert_eq!(read_all(&mut client, "t", 0).await, written);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_beyond_the_limit_are_rejected_until_others_end() {
    let broker = TestBroker::start(&[]).await;
    let (browser, mut unfinished) = (Browser::at(broker.http_address()), Vec::new());
    let head = "POST /console/api/list_topics HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
                content-length: 2\r\nexpect: 100-continue\r\n\r\n";
    for _ in 0..32 {
        let mut stream = tokio::net::TcpStream::connect(broker.http_address())
            .await
            .unwrap();
        stream.write_all(head.as_bytes()).await.unwrap();
        // The broker asks for the body once it has admitted the request.
        stream.read_u8().await.unwrap();
        unfinished.push(stream);
    }
    browser
        .fails("list_topics", json!({}), "503 the console has too many")
        .await;
    drop(unfinished);
    eventually("a request is served", || async {
        browser.call("list_topics", json!({})).await.ok()
    })
    .await;
}
