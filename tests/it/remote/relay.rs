//! Replication through the bucket, on three brokers in three racks.

use std::time::{Duration, SystemTime};

use strandline_client::{ClientOptions, Cluster, Producer, ProducerOptions};
use strandline_tests::{Fault, S3Server, TestCluster, frame, produce_of};
use strandline_wire::ApiKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::admin::monitoring::sample;
use crate::*;

const RELAYED: (&str, &str) = ("strandline.relay.enable", "true");

pub(super) struct Zones {
    pub s3: S3Server,
    pub cluster: TestCluster,
    pub leader: i32,
    written: Vec<bytes::Bytes>,
}

impl Zones {
    async fn start(topic: &[(&str, &str)]) -> Self {
        Self::start_with(&[], topic).await
    }

    pub async fn start_with(more: &[(&str, &str)], topic: &[(&str, &str)]) -> Self {
        let s3 = S3Server::start().await;
        let endpoint = s3.endpoint();
        let properties = [
            ("remote.log.storage.system.enable", "true"),
            ("log.retention.check.interval.ms", "200"),
            ("strandline.remote.store.url", "s3://bucket/zones"),
            ("strandline.remote.store.endpoint", &endpoint),
            ("strandline.remote.store.access.key.id", "id"),
            ("strandline.remote.store.secret.access.key", "secret"),
            ("strandline.remote.store.create.bucket", "true"),
            ("strandline.remote.restore.point.interval.ms", "3600000"),
            ("strandline.relay.min.bytes.per.second", "0"),
            ("strandline.relay.interval.ms", "20"),
            ("strandline.relay.memory.bytes", "1048576"),
            ("strandline.relay.timeout.ms", "3000"),
        ];
        let cluster = TestCluster::start_in_racks(3, &[&properties, more].concat()).await;
        let leader = cluster
            .create_in_sync("t", &[topic, &[RELAYED, ("retention.ms", "-1")]].concat())
            .await;
        Self {
            s3,
            cluster,
            leader,
            written: Vec::new(),
        }
    }

    /// Several batches in flight, on a new connection.
    pub async fn write(&mut self) {
        let cluster = Cluster::new(&self.cluster.bootstrap(), ClientOptions::default());
        let options = ProducerOptions {
            batch_bytes: 10_000,
            ..ProducerOptions::default()
        };
        let (failures, failed) = std::sync::mpsc::channel();
        let producer = Producer::new(cluster, options, move |delivery| {
            failures.send(delivery.result.err()).unwrap();
        });
        for _ in 0..10 {
            let value =
                bytes::Bytes::from(format!("a private record {:>4000}", self.written.len()));
            let record = RecordToWrite {
                value: Some(value.clone()),
                ..RecordToWrite::default()
            };
            producer.send("t", Some(0), &record, 0).await.unwrap();
            self.written.push(value);
        }
        producer.flush().await;
        assert!(failed.try_iter().all(|error| error.is_none()));
    }

    pub async fn send_without_waiting(&mut self, batches: usize, bytes: usize) -> Producer {
        let cluster = Cluster::new(&self.cluster.bootstrap(), ClientOptions::default());
        let options = ProducerOptions {
            batch_bytes: 100,
            ..ProducerOptions::default()
        };
        let producer = Producer::new(cluster, options, |_| {});
        for _ in 0..batches {
            let value = bytes::Bytes::from(format!("{:>bytes$}", self.written.len()));
            let record = RecordToWrite {
                value: Some(value.clone()),
                ..RecordToWrite::default()
            };
            producer.send("t", Some(0), &record, 0).await.unwrap();
            self.written.push(value);
        }
        producer
    }

    /// The sum of the samples that contain `part`.
    pub async fn metric(&self, id: i32, part: &str) -> u64 {
        let page = self.cluster.http_get(id, "/metrics").await;
        let samples = page
            .lines()
            .filter(|line| line.starts_with("strandline_relay_") && line.contains(part));
        samples
            .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum()
    }

    pub async fn write_until_more(&mut self, part: &str) {
        let before = self.metric(self.leader, part).await;
        strandline_tests::within(strandline_tests::PATIENCE, part, async || {
            self.write().await;
            tokio::time::sleep(Duration::from_millis(50)).await;
            (self.metric(self.leader, part).await > before).then_some(())
        })
        .await
        .unwrap();
    }

    /// Every replica's file has the written records, once and in order.
    pub async fn compare(mut self) {
        self.cluster.wait_until_in_sync("t").await;
        self.write().await;
        self.cluster.stop_all().await;
        let files = [1, 2, 3].map(|id| {
            std::fs::read(
                self.cluster
                    .path(id)
                    .join("log/t-0/00000000000000000000.log"),
            )
            .unwrap()
        });
        assert!(files.iter().all(|file| *file == files[0]));
        let mut values = Vec::new();
        for (at, header) in strandline_wire::batch::split_batches(&files[0]).map(Result::unwrap) {
            let mut records =
                strandline_wire::batch::Records::new(header, &files[0][at..at + header.size()])
                    .unwrap();
            values.extend(std::iter::from_fn(|| records.next_record().unwrap()?.value));
        }
        assert!(values == self.written);
    }
}

pub(super) const BY_RELAY: &str = r#"path="relay""#;

#[tokio::test(flavor = "multi_thread")]
async fn followers_get_references_and_the_bucket_ends_empty() {
    let mut zones = Zones::start(&[("message.timestamp.type", "LogAppendTime")]).await;
    zones.write_until_more(BY_RELAY).await;
    let direct = zones.metric(zones.leader, r#"path="direct""#).await;
    for _ in 0..5 {
        zones.write().await;
    }
    assert!(zones.metric(zones.leader, BY_RELAY).await > 5 * 2 * 40_000);
    assert!(zones.metric(zones.leader, r#"path="direct""#).await - direct < 5 * 2 * 1000);
    let objects = || {
        zones
            .s3
            .keys()
            .into_iter()
            .filter(|key| key.contains("/relay/"))
    };
    let stored: Vec<_> = objects()
        .filter_map(|key| zones.s3.object(&key))
        .flatten()
        .collect();
    assert!(stored.len() > 40_000 && !stored.windows(7).any(|bytes| bytes == b"private"));
    let switch_off = "--alter --topic t --delete-config strandline.relay.enable";
    assert!(run_tool(&zones.cluster.bootstrap(), "kafka-configs", switch_off).await);
    eventually("the objects are deleted", || async {
        objects().next().is_none().then_some(())
    })
    .await;
    for id in 1..=3 {
        assert_eq!(zones.metric(id, "memory_bytes").await, 0);
    }
    let puts = zones.s3.count("PUT", "/relay/");
    zones.write().await;
    assert_eq!(zones.s3.count("PUT", "/relay/"), puts);
    zones.compare().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_unwritten_object_costs_only_a_direct_transfer() {
    outlast("PUT", [Fault::SayDone, Fault::Forbidden, Fault::Hang]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_or_late_object_costs_only_a_direct_transfer() {
    let late = Fault::SlowFirstByte(Duration::from_secs(4));
    outlast("GET", [Fault::FlipBit, Fault::Shorten, late]).await;
}

async fn outlast(method: &str, faults: [Fault; 3]) {
    let mut zones = Zones::start(&[]).await;
    for fault in faults {
        zones.write_until_more(BY_RELAY).await;
        zones.s3.inject(method, "/relay/", u32::MAX, fault);
        zones.write_until_more(r#"reason="store""#).await;
        zones.s3.heal();
    }
    zones.write_until_more(BY_RELAY).await;
    let usage = zones.cluster.http_get(1, "/tier/usage").await;
    assert!(usage.contains("a relay object has not reached broker"));
    zones.compare().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_of_the_leader_or_a_follower_under_waiting_requests_loses_and_repeats_nothing() {
    let mut zones = Zones::start(&[]).await;
    for stops_leader in [true, false, true] {
        zones.write_until_more(BY_RELAY).await;
        // Of both followers, with their hedges.
        let slow = Fault::SlowFirstByte(Duration::from_secs(2));
        zones.s3.inject("GET", "/relay/", 4, slow);
        let gets = zones.s3.count("GET", "/relay/");
        let producer = zones.send_without_waiting(8, 1000).await;
        eventually("the requests wait", || async {
            (zones.s3.count("GET", "/relay/") > gets).then_some(())
        })
        .await;
        let stopped = if stops_leader {
            zones.leader
        } else {
            zones.leader % 3 + 1
        };
        zones.cluster.stop(stopped).await;
        tokio::join!(producer.flush(), zones.cluster.resume(stopped));
        zones.leader = zones.cluster.wait_until_in_sync("t").await;
    }
    zones.compare().await;
}

/// The other follower's GETs hang, and hold the request until the timeout.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_restarts_between_its_section_and_its_fetch_gets_the_whole_batch() {
    const BYTES: u64 = 60_000;
    let mut zones = Zones::start_with(&[("strandline.relay.timeout.ms", "10000")], &[]).await;
    let downloaded = async |zones: &Zones| {
        let pages = [1, 2, 3].map(|id| zones.cluster.http_get(id, "/metrics"));
        let pages = futures::future::join_all(pages).await;
        let bytes = |page: &String| sample(page, r#"strandline_remote_bytes_total{op="get"}"#);
        pages.iter().map(bytes).collect::<Vec<_>>()
    };
    // A restart that comes before the confirmation, or outlasts the timeout, gets no reference.
    strandline_tests::within(strandline_tests::PATIENCE * 2, "a miss", async || {
        let relayed = zones.metric(zones.leader, BY_RELAY).await;
        zones.write().await;
        let reaches_both = zones.metric(zones.leader, BY_RELAY).await - relayed > 2 * 40_000;
        reaches_both.then_some(())?;
        let before = downloaded(&zones).await;
        let prompt = Fault::SlowFirstByte(Duration::ZERO);
        zones.s3.inject("GET", "/relay/", 1, prompt);
        zones.s3.inject("GET", "/relay/", u32::MAX, Fault::Hang);
        let producer = zones.send_without_waiting(1, BYTES as usize).await;
        let reader = eventually("one follower has its section", || async {
            let mut nodes = (1..).zip(downloaded(&zones).await.into_iter().zip(&before));
            nodes.find_map(|(id, (now, before))| (now - before >= BYTES).then_some(id))
        })
        .await;
        zones.cluster.stop(reader).await;
        zones.cluster.resume(reader).await;
        producer.flush().await;
        zones.s3.heal();
        zones.leader = zones.cluster.wait_until_in_sync("t").await;
        (zones.metric(reader, r#"reason="missing""#).await > 0).then_some(())
    })
    .await
    .unwrap();
    zones.compare().await;
}

/// A current timestamp shows no backlog, which would be another reason to fall back.
async fn produce_now(client: &mut Client, topic: &str) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let records = [RecordToWrite {
        timestamp: now.as_millis() as i64,
        value: Some(vec![7; 1000].into()),
        ..RecordToWrite::default()
    }];
    let produced = client.produce(topic, 0, Compression::None, &records);
    produced.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_for_a_direct_topic_does_not_make_a_client_look_as_if_it_waited() {
    let mut zones = Zones::start(&[]).await;
    zones.cluster.create_on("direct", &[zones.leader]).await;
    zones.write_until_more(BY_RELAY).await;
    let mut client = zones.cluster.client(zones.leader).await;
    for _ in 0..30 {
        tokio::time::sleep(Duration::from_millis(250)).await;
        produce_now(&mut client, "direct").await;
        produce_now(&mut client, "t").await;
    }
    assert_eq!(zones.metric(zones.leader, "slow_client").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_waits_for_each_response_is_replicated_directly_and_named() {
    // Slow followers delay each response by more than the pause that the client may make.
    let slow_followers = [
        ("replica.fetch.min.bytes", "1000000"),
        ("replica.fetch.wait.max.ms", "300"),
    ];
    let mut zones = Zones::start_with(&slow_followers, &[]).await;
    zones.write_until_more(BY_RELAY).await;
    let mut client = zones.cluster.client(zones.leader).await;
    strandline_tests::within(strandline_tests::PATIENCE, "the fallback", async || {
        for _ in 0..10 {
            produce_now(&mut client, "t").await;
        }
        (zones.metric(zones.leader, "slow_client").await > 0).then_some(())
    })
    .await
    .unwrap();
    assert!(
        zones
            .cluster
            .http_get(1, "/tier/usage")
            .await
            .contains("cannot keep up with the relay")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_can_save_nothing_is_rejected_or_reported() {
    let plain = TestBroker::start(&[]).await;
    let rejected = plain.client().await.create_topic("t", 1, &[RELAYED]).await;
    assert!(rejected.unwrap_err().to_string().contains("needs a bucket"));
    let broker = TestBroker::start_tiered(&[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[RELAYED]).await.unwrap();
    strandline_tests::within(strandline_tests::PATIENCE, "the reason", async || {
        produce(&mut client, "t", 10, 100).await;
        (!broker
            .http_get("/metrics")
            .await
            .contains("{reason=\"no_other_rack\"} 0\n"))
        .then_some(())
    })
    .await
    .unwrap();
    let usage = serde_json::from_str(&broker.http_get("/tier/usage").await).unwrap();
    let report = strandline_tiering::cost::CostReport::of(
        &usage,
        None,
        strandline_tiering::cost::WhatIf::default(),
    )
    .unwrap();
    assert_eq!(
        report.relay_notes,
        [
            "strandline.relay.enable saves nothing on t: no follower has another broker.rack than its leader"
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_memory_costs_only_a_direct_transfer() {
    let mut zones = Zones::start(&[]).await;
    zones.write_until_more(BY_RELAY).await;
    let value = bytes::Bytes::from(vec![7; 900_000]);
    let record = RecordToWrite {
        value: Some(value.clone()),
        ..RecordToWrite::default()
    };
    let mut client = zones.cluster.client(zones.leader).await;
    client
        .produce("t", 0, Compression::None, &[record])
        .await
        .unwrap();
    zones.written.push(value);
    assert_eq!(zones.metric(zones.leader, r#"reason="memory""#).await, 1);
    zones.compare().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_request_counts_once_and_at_once_against_its_quota() {
    let mut zones = Zones::start_with(&[("strandline.relay.interval.ms", "250")], &[]).await;
    zones.write_until_more(BY_RELAY).await;
    let leader = zones.cluster.address(zones.leader);
    let quota = "--alter --entity-type users --entity-default --add-config producer_byte_rate=100";
    assert!(run_tool(&leader, "kafka-configs", quota).await);
    let puts = zones.s3.count("PUT", "/relay/");
    let request = frame(ApiKey::Produce, 8, &produce_of("t", 10_000).with_acks(-1));
    let mut stream = tokio::net::TcpStream::connect(&leader).await.unwrap();
    stream.write_all(&request.repeat(4)).await.unwrap();
    let mut response = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut response).await.unwrap();
    // The account held ten seconds.
    let throttle_ms = i32::from_be_bytes(*response.last_chunk().unwrap());
    assert!((90_000..93_000).contains(&throttle_ms), "{throttle_ms}");
    assert!(zones.s3.count("PUT", "/relay/") > puts);
    let page = zones.cluster.http_get(zones.leader, "/metrics").await;
    assert_eq!(
        sample(&page, "strandline_quota_throttled_requests_total"),
        1
    );
    let mut client = zones.cluster.client(zones.leader).await;
    let end_offset = client.list_offset("t", 0, LATEST).await.unwrap();
    assert_eq!(end_offset, zones.written.len() as i64 + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_change_at_run_time() {
    let mut zones = Zones::start(&[]).await;
    zones.write_until_more(BY_RELAY).await;
    zones.s3.inject(
        "GET",
        "/relay/",
        u32::MAX,
        Fault::SlowFirstByte(Duration::from_millis(300)),
    );
    for (settings, reason) in [
        (
            "strandline.relay.interval.ms=10,strandline.relay.timeout.ms=20",
            r#"reason="store""#,
        ),
        (
            "strandline.relay.min.bytes.per.second=1000000000",
            "low_rate",
        ),
    ] {
        let change =
            format!("--alter --entity-type brokers --entity-default --add-config {settings}");
        assert!(run_tool(&zones.cluster.bootstrap(), "kafka-configs", &change).await);
        zones.write_until_more(reason).await;
    }
    zones.compare().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_is_too_large_or_that_its_client_may_not_write_causes_no_put() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let open = [
        ("authorizer.class.name", authorizer),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let mut zones = Zones::start_with(&open, &[("max.message.bytes", "40000")]).await;
    zones.write_until_more(BY_RELAY).await;
    let is_rejected = async |bytes, code| {
        let records = [RecordToWrite {
            value: Some(vec![7; bytes].into()),
            ..RecordToWrite::default()
        }];
        let mut client = zones.cluster.client(zones.leader).await;
        let result = client.produce("t", 0, Compression::None, &records).await;
        result.is_err_and(|error| format!("{error:?}").contains(code))
    };
    let puts = || zones.s3.count("PUT", "/relay/");
    let before = puts();
    assert!(is_rejected(50_000, "MessageTooLarge").await);
    assert_eq!(puts(), before);
    let only_reads = "--add --topic t --allow-principal User:ANONYMOUS --operation Read";
    assert!(
        run_tool(
            &zones.cluster.address(zones.leader),
            "kafka-acls",
            only_reads
        )
        .await
    );
    let is_denied = || is_rejected(30_000, "TopicAuthorizationFailed");
    eventually("the ACL applies", || async {
        is_denied().await.then_some(())
    })
    .await;
    let before = puts();
    assert!(is_denied().await);
    assert_eq!(puts(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_for_relay_objects_can_be_removed_as_the_manual_says() {
    let (key, url) = ("strandline.relay.store", "strandline.remote.store.fast.url");
    let directory = tempfile::TempDir::new().unwrap();
    let place = format!("file://{}", directory.path().display());
    let mut zones = Zones::start_with(&[(key, "fast"), (url, &place)], &[]).await;
    zones.write_until_more(BY_RELAY).await;
    assert_eq!(zones.s3.count("PUT", "/relay/"), 0);
    for unset in [&[(key, "")][..], &[(key, ""), (url, "")]] {
        for id in 1..=3 {
            zones.cluster.stop(id).await;
            if unset.len() == 2 {
                let forget = "--alter --entity-type brokers --entity-default --delete-config strandline.remote.store.fast.id";
                assert!(
                    run_tool(&zones.cluster.address(id % 3 + 1), "kafka-configs", forget).await
                );
            }
            zones.cluster.set_properties(id, unset);
            zones.cluster.resume(id).await;
            zones.leader = zones.cluster.wait_until_in_sync("t").await;
        }
    }
    zones.write_until_more(BY_RELAY).await;
    assert!(zones.s3.count("PUT", "/relay/") > 0);
    zones.compare().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_relay_object_is_deleted_from_a_prefix_that_another_quorum_has_taken() {
    expected_errors::allow_lost_prefix();
    let settings = [
        ("broker.rack", "a"),
        ("log.retention.check.interval.ms", "200"),
    ];
    let broker = TestBroker::start_tiered(&settings).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[RELAYED]).await.unwrap();
    let generation = broker.path().join("remote/strandline-generation.json");
    let own = std::fs::read(&generation).unwrap();
    let id = uuid::Uuid::from_u128(1);
    std::fs::write(
        &generation,
        format!(r#"{{"format":1,"number":1000,"id":"{id}"}}"#),
    )
    .unwrap();
    let object = broker
        .path()
        .join("remote/relay")
        .join(id.simple().to_string());
    std::fs::create_dir_all(object.parent().unwrap()).unwrap();
    let file = std::fs::File::create(&object).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    eventually("the loss is noticed", || async {
        let page = broker.http_get("/metrics").await;
        (sample(&page, "strandline_remote_prefix_owned") == 0).then_some(())
    })
    .await;
    assert!(object.exists());
    std::fs::write(&generation, own).unwrap();
    eventually("the object is deleted", || async {
        (!object.exists()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_new_reason_of_a_store_failure_is_logged() {
    let mut zones = Zones::start(&[]).await;
    for code in ["FirstRelayFault", "SecondRelayFault"] {
        zones.s3.heal();
        zones
            .s3
            .inject("PUT", "/relay/", u32::MAX, Fault::Error(400, code));
        strandline_tests::within(strandline_tests::PATIENCE, code, async || {
            zones.write().await;
            strandline_tests::logged(&["a relay object has not arrived", code]).pop()
        })
        .await
        .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_store_holds_back_no_relay_object_of_another() {
    let s3 = S3Server::start().await;
    s3.inject("GET", "relay", u32::MAX, Fault::Forbidden);
    let directory = tempfile::TempDir::new().unwrap();
    let place = format!("file://{}", directory.path().display());
    let settings = [
        ("broker.rack", "a"),
        ("log.retention.check.interval.ms", "200"),
        ("remote.log.manager.task.interval.ms", "200"),
        ("strandline.remote.store.fast.url", &place),
    ];
    let broker = TestBroker::start_on_s3(&s3.endpoint(), &settings).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[RELAYED]).await.unwrap();
    let name = uuid::Uuid::from_u128(1).simple().to_string();
    let object = directory.path().join("relay").join(name);
    std::fs::create_dir_all(object.parent().unwrap()).unwrap();
    let file = std::fs::File::create(&object).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    eventually("the object is deleted", || async {
        (!object.exists()).then_some(())
    })
    .await;
    eventually("the listing of the other store fails", || async {
        strandline_tests::logged(&["relay objects: AccessDenied"]).pop()
    })
    .await;
}
