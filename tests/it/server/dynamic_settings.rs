//! Every dynamic setting has an observable effect, or is reported as having none. The security
//! settings have their table in `security/settings`; a dynamic value of one takes the same path as the file's.

use std::time::Duration;

use strandline_metadata::config::{
    BrokerConfig, DynamicMode, TopicConfig, broker_defs, reason_without_dynamic_effect,
    reason_without_effect, topic_defs,
};
use strandline_tests::{Fault, TestCluster, logged, produce_idempotently, produce_of};
use strandline_tools::configs::{TOPIC, describe_configs};
use strandline_wire::ErrorCode;

use crate::admin::monitoring::sample;
use crate::cluster::three_brokers::set_configs;
use crate::recovery::listed;
use crate::remote::manifest_pages::objects;
use crate::replica::compaction::{EAGER, read_keys, write};
use crate::replica::compaction_settings::{ROUNDS, set};
use crate::*;

/// The key, a value of the file that makes its scenario fail, and the dynamic value.
type Row = (&'static str, &'static str, &'static str);
const UNLIMITED: &str = "9223372036854775807";

const CLEANER: [Row; 4] = [
    ("log.cleaner.threads", "0", "1"),
    ("log.cleaner.backoff.ms", "86400000", "50"),
    ("log.cleaner.io.max.bytes.per.second", "1", "1e15"),
    ("log.cleaner.dedupe.buffer.size", "134217728", "65536"),
];
const TIER: [Row; 5] = [
    ("log.remote.storage.enable", "false", "true"),
    (
        "remote.log.manager.copy.max.bytes.per.second",
        "1",
        UNLIMITED,
    ),
    (
        "remote.log.manager.fetch.max.bytes.per.second",
        "1",
        UNLIMITED,
    ),
    ("remote.log.manager.copier.thread.pool.size", "1", "4"),
    ("remote.fetch.max.wait.ms", "1", "60000"),
];
const RECOVERY: [Row; 4] = [
    ("strandline.remote.restore.point.interval.ms", "-1", "50"),
    (
        "strandline.remote.restore.point.retention.ms",
        UNLIMITED,
        "0",
    ),
    ("strandline.remote.scrub.interval.ms", "-1", "1"),
    (
        "strandline.remote.scrub.bytes.per.second",
        "65536",
        UNLIMITED,
    ),
];
const REPLICAS: [Row; 2] = [
    ("leader.replication.throttled.rate", "0", UNLIMITED),
    ("follower.replication.throttled.rate", "0", UNLIMITED),
];
const BALANCE: [Row; 2] = [
    ("strandline.balance.interval.ms", "-1", "100"),
    (
        "strandline.balance.throttle.bytes.per.second",
        "65536",
        UNLIMITED,
    ),
];
const DIRECTORIES: [Row; 4] = [
    ("strandline.log.dir.reserved.bytes", UNLIMITED, "0"),
    (
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "0",
        UNLIMITED,
    ),
    ("strandline.stray.retention.ms", UNLIMITED, "0"),
    ("num.recovery.threads.per.data.dir", "1", "3"),
];
const PRODUCERS: [Row; 2] = [
    ("producer.id.expiration.ms", "2000000000", "1"),
    ("transaction.partition.verification.enable", "true", "FALSE"),
];
const CONNECTIONS: [Row; 4] = [
    ("max.connections", "10", "1000"),
    ("max.connections.per.ip", "10", "1000"),
    (
        "max.connections.per.ip.overrides",
        "127.0.0.1:10",
        "127.0.0.2:10",
    ),
    ("max.connection.creation.rate", "1", "100000"),
];
const GROUPS: [Row; 3] = [
    ("group.consumer.assignment.interval.ms", "15000", "0"),
    ("group.share.assignment.interval.ms", "15000", "0"),
    ("group.streams.assignment.interval.ms", "15000", "0"),
];
/// Defaults of topics, each with a value that differs from its own default.
const TOPIC_DEFAULTS: [(&str, &str); 23] = [
    ("compression.type", "lz4"),
    ("log.cleaner.delete.retention.ms", "7"),
    ("log.cleaner.max.compaction.lag.ms", "7000000"),
    ("log.cleaner.min.cleanable.ratio", "0.7"),
    ("log.cleaner.min.compaction.lag.ms", "7"),
    ("log.cleanup.policy", "compact"),
    ("log.flush.interval.messages", "7"),
    ("log.flush.interval.ms", "7"),
    ("log.index.interval.bytes", "7"),
    ("log.index.size.max.bytes", "7000"),
    ("log.local.retention.bytes", "7000"),
    ("log.local.retention.ms", "7000"),
    ("log.message.timestamp.after.max.ms", "7"),
    ("log.message.timestamp.before.max.ms", "7"),
    ("log.message.timestamp.type", "LogAppendTime"),
    ("log.remote.copy.lag.bytes", "7"),
    ("log.remote.copy.lag.ms", "7"),
    ("log.retention.bytes", "7000000"),
    ("log.retention.ms", "7000000"),
    ("log.roll.ms", "7000"),
    ("log.segment.bytes", "7000000"),
    ("message.max.bytes", "700"),
    ("min.insync.replicas", "2"),
];
const UNCLEAN: (&str, &str) = ("unclean.leader.election.enable", "true");

fn of_file(rows: &[Row]) -> Vec<(&'static str, &'static str)> {
    rows.iter().map(|(key, value, _)| (*key, *value)).collect()
}

fn dynamic(rows: &[Row]) -> Vec<(&'static str, &'static str)> {
    rows.iter().map(|(key, _, value)| (*key, *value)).collect()
}

async fn start(rows: &[Row], more: &[(&str, &str)]) -> TestBroker {
    let broker = TestBroker::start(&[&of_file(rows), more].concat()).await;
    set(&broker, 4, "1", &dynamic(rows)).await;
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_without_a_row_is_reported() {
    let broker = TestBroker::start(&[]).await;
    let rows = [
        &CLEANER[..],
        &TIER,
        &RECOVERY,
        &REPLICAS,
        &BALANCE,
        &DIRECTORIES,
        &PRODUCERS,
        &CONNECTIONS,
        &GROUPS,
    ]
    .concat();
    // `cluster::cordon`, `registry::serving`, `replica::recycling` and the modules of `remote` and `parquet` change their settings at run time.
    let tested = [
        dynamic(&rows),
        TOPIC_DEFAULTS.into(),
        crate::coordinators::dead_letters::BROKER_SETTINGS.into(),
        crate::bystander::GATHERING_SETTINGS.into(),
        vec![
            UNCLEAN,
            crate::registry::MORE_MEMORY,
            crate::replica::follower_cache::SETTING,
            crate::replica::roll_jitter::JITTER,
            ("cordoned.log.dirs", "*"),
            ("follower.fetch.last.tiered.offset.enable", "false"),
            ("max.decompressed.message.bytes", "2000"),
            ("remote.list.offsets.request.timeout.ms", "100"),
            ("strandline.log.dir.eviction.during.outage", "true"),
            ("strandline.log.dir.eviction.percent", "0"),
            ("strandline.log.dir.recycling.ms", "500"),
            ("strandline.remote.cache.retention.ms", "3000"),
            ("strandline.remote.scrub.budget.percent", "50"),
            ("strandline.relay.interval.ms", "10"),
            ("strandline.relay.timeout.ms", "20"),
            ("strandline.relay.min.bytes.per.second", "1000000000"),
            ("strandline.table.file.retention.ms", "0"),
            ("strandline.table.interval.ms", "100"),
        ],
    ]
    .concat();
    let mut reported = vec![("nobody.knows.this", "1")];
    for def in broker_defs().filter(|def| def.dynamic != DynamicMode::ReadOnly) {
        let key = def.name.as_str();
        let is_security = ["ssl.", "sasl.", "listener", "principal."]
            .iter()
            .any(|part| key.contains(part));
        if reason_without_effect(key)
            .or(reason_without_dynamic_effect(key))
            .is_some()
        {
            let value = def
                .default
                .as_deref()
                .filter(|_| !key.ends_with("store.type"));
            reported.push((key, value.unwrap_or("1")));
        } else {
            assert!(
                is_security || tested.iter().any(|(named, _)| *named == key),
                "{key} has no row"
            );
        }
    }
    set(&broker, 4, "1", &reported).await;
    for (key, _) in reported {
        eventually(key, || async {
            logged(&[&format!("dynamic setting {key}: ")]).pop()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_topic_follows_each_default() {
    let broker = TestBroker::start(&[]).await;
    broker
        .client()
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap();
    let cluster = strandline_client::Cluster::new(
        &broker.address(),
        strandline_client::ClientOptions::default(),
    );
    let resolved =
        |config: &BrokerConfig| TopicConfig::resolve(&std::collections::BTreeMap::new(), config);
    for (key, value) in TOPIC_DEFAULTS {
        set(&broker, 4, "", &[(key, value)]).await;
        let def = topic_defs()
            .find(|def| def.broker_synonyms.iter().any(|name| name == key))
            .unwrap();
        let resource = (TOPIC, "t".to_owned());
        let described = describe_configs(&cluster, std::slice::from_ref(&resource), false)
            .await
            .unwrap();
        let entry = described[&resource]
            .iter()
            .find(|entry| entry.name == def.name)
            .unwrap();
        assert_eq!(entry.value.as_deref(), Some(value), "{key}");
        let mut config = BrokerConfig::default();
        config
            .dynamic_default
            .insert(key.to_owned(), value.to_owned());
        assert_ne!(
            resolved(&config),
            resolved(&BrokerConfig::default()),
            "partitions do not read {key}"
        );
    }
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let response: m::ProduceResponse = connection
        .call(ApiKey::Produce, 9, &produce_of("t", 1000))
        .await
        .unwrap();
    assert_eq!(
        response.responses[0].partition_responses[0].error_code,
        ErrorCode::MessageTooLarge.code()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_cleaner_follows() {
    let broker = start(&CLEANER, &[]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &EAGER[1..]).await.unwrap();
    for batch in 0..40 {
        let records = (0..500).map(|key| RecordToWrite {
            key: Some(value_of(batch * 500 + key, 8)),
            ..crate::coordinators::transactions::record("v")
        });
        client
            .produce("t", 0, Compression::None, &records.collect::<Vec<_>>())
            .await
            .unwrap();
    }
    write(&mut client, "t", 50).await;
    let before = read_keys(&mut client, "t").await.1;
    set(&broker, 2, "t", &EAGER).await;
    // The larger buffer would take all keys in one round.
    eventually("several rounds have cleaned the log", || async {
        let is_cleaned = read_keys(&mut broker.client().await, "t").await.1 < before;
        (is_cleaned && sample(&broker.http_get("/metrics").await, ROUNDS) >= 4).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_points_and_the_scrub_follow() {
    let broker = TestBroker::start_tiered(&of_file(&RECOVERY)).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &TIERED).await.unwrap();
    produce(&mut client, "t", 4000, 200).await;
    eventually("44 segments are uploaded", || async {
        (objects(&broker, "side").len() == 44).then_some(())
    })
    .await;
    set(&broker, 4, "", &dynamic(&RECOVERY)).await;
    let first = eventually("a restore point is taken", || async {
        listed(&broker, "restore-points")
            .into_iter()
            .find(|path| path.extension().unwrap() == "complete")
    })
    .await;
    eventually("it expires, and the scrub makes a second pass", || async {
        let metrics = broker.http_get("/metrics").await;
        let scrubbed: u64 = metrics
            .lines()
            .find_map(|line| line.strip_prefix("strandline_remote_scrub_objects_total "))?
            .parse()
            .ok()?;
        (!first.exists() && scrubbed > 2 * 88).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tiered_storage_follows() {
    let s3 = S3Server::start().await;
    let broker = TestBroker::start_on_s3(&s3.endpoint(), &of_file(&TIER)).await;
    set(&broker, 4, "", &dynamic(&TIER)).await;
    s3.inject(
        "PUT",
        "/segments/",
        8,
        Fault::SlowFirstByte(Duration::from_secs(1)),
    );
    let topics = ["a", "b", "c", "d"];
    let writes = topics.map(async |topic| {
        let mut client = broker.client().await;
        client.create_topic(topic, 1, &TIERED[1..]).await.unwrap();
        let values = produce(&mut client, topic, 1000, 200).await;
        offloaded(&mut client, topic).await;
        values
    });
    let values = futures::future::join_all(writes).await;
    // One copy has at most two objects in flight.
    assert!(s3.most_at_once() > 2, "{}", s3.most_at_once());
    s3.inject(
        "GET",
        "/segments/",
        1,
        Fault::SlowFirstByte(Duration::from_millis(300)),
    );
    let mut client = broker.client().await;
    let mut offset = 0;
    while offset < 1000 {
        let records = client
            .fetch("a", 0, offset as i64, 100_000, Duration::ZERO)
            .await
            .unwrap();
        assert_eq!(
            records.first().and_then(|record| record.value.as_ref()),
            Some(&values[0][offset])
        );
        offset += records.len();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_balancer_follows() {
    use strandline_tests::numbered::{expected, read, send};
    let more = [
        ("default.replication.factor", "1"),
        ("replica.fetch.max.bytes", "100000"),
    ];
    let mut cluster = TestCluster::start(1, &[&of_file(&BALANCE)[..], &more].concat()).await;
    // The file's rate would need two minutes for either topic.
    for topic in ["a", "b"] {
        cluster
            .client(1)
            .await
            .create_topic(topic, 1, &[])
            .await
            .unwrap();
        for batch in 0..20 {
            send(&cluster, topic, batch * 20_000..(batch + 1) * 20_000).await;
        }
    }
    cluster.add_broker(2).await;
    set_configs(&mut cluster.connection(1).await, 4, "", &dynamic(&BALANCE)).await;
    let moved = eventually("a topic has moved", || async {
        for topic in ["a", "b"] {
            if cluster.partition(topic, 0).await?.replicas == [2] {
                return Some(topic);
            }
        }
        None
    })
    .await;
    assert_eq!(read(&cluster, moved).await, expected(0..400_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_and_a_controller_without_the_broker_role_follow() {
    let mut cluster = TestCluster::start_apart(3, &of_file(&REPLICAS)).await;
    set_configs(&mut cluster.connection(1).await, 4, "", &dynamic(&REPLICAS)).await;
    let throttled = [
        ("leader.replication.throttled.replicas", "*"),
        ("follower.replication.throttled.replicas", "*"),
    ];
    let leader = cluster.create_in_sync("t", &throttled).await;
    let behind = leader % 3 + 1;
    for returns_in_time in [true, false] {
        cluster.stop(behind).await;
        produce(&mut cluster.client(leader).await, "t", 100, 50_000).await;
        if returns_in_time {
            cluster.resume(behind).await;
            cluster.wait_until_in_sync("t").await;
        }
    }
    cluster.stop(behind % 3 + 1).await;
    set_configs(&mut cluster.connection(leader).await, 4, "", &[UNCLEAN]).await;
    cluster.stop(leader).await;
    cluster.resume(behind).await;
    cluster
        .wait_for("t", "the replica that lags is elected", |p| {
            p.leader == behind
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_directories_follow() {
    use kafka_protocol::messages::alter_replica_log_dirs_request::{
        AlterReplicaLogDir, AlterReplicaLogDirTopic,
    };
    let root = tempfile::tempdir().unwrap();
    let dirs = ["a", "b"].map(|name| root.path().join(name));
    let list = format!("{},{}", dirs[0].display(), dirs[1].display());
    let mut broker = start(
        &DIRECTORIES,
        &[
            ("log.dirs", &list),
            ("log.retention.check.interval.ms", "50"),
        ],
    )
    .await;
    let mut client = broker.client().await;
    client.create_topic("dynamic", 1, &[]).await.unwrap();
    produce(&mut client, "dynamic", 100, 50_000).await;
    let target = dirs
        .iter()
        .find(|dir| !dir.join("dynamic-0").exists())
        .unwrap();
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(strandline_tests::topic_name("dynamic"))
        .with_partitions(vec![0]);
    let moved = AlterReplicaLogDir::default()
        .with_path(target.display().to_string().into())
        .with_topics(vec![topic]);
    let request = m::AlterReplicaLogDirsRequest::default().with_dirs(vec![moved]);
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    connection
        .call::<m::AlterReplicaLogDirsResponse>(ApiKey::AlterReplicaLogDirs, 1, &request)
        .await
        .unwrap();
    eventually("the replica has moved", || async {
        target.join("dynamic-0").exists().then_some(())
    })
    .await;
    broker.stop().await;
    let stray = dirs[0].join("unknown-0");
    std::fs::create_dir(&stray).unwrap();
    std::fs::write(
        stray.join("partition.metadata"),
        "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAg\n",
    )
    .unwrap();
    broker.resume().await;
    assert!(!logged(&["opening existing logs", "threads_per_directory=3"]).is_empty());
    eventually("the stray directory is removed", || async {
        let mut names = std::fs::read_dir(&dirs[0])
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        (!names.any(|name| name.to_string_lossy().starts_with("unknown-0"))).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_follow() {
    let broker = start(&PRODUCERS, &[("log.retention.check.interval.ms", "50")]).await;
    let mut client = broker.client().await;
    client.create_topic("t", 1, &[]).await.unwrap();
    let records = [crate::coordinators::transactions::record("once")];
    eventually(
        "the producer is forgotten, so its retry is appended",
        || async {
            produce_idempotently(&broker.address(), "t", 7, &records)
                .await
                .unwrap();
            (broker
                .client()
                .await
                .list_offset("t", 0, LATEST)
                .await
                .unwrap()
                > 1)
            .then_some(())
        },
    )
    .await;
    let mut unknown =
        produce_of("t", 0).with_transactional_id(Some(m::TransactionalId("nobody".into())));
    unknown.topic_data[0].partition_data[0].records =
        Some(crate::coordinators::open_transactions::batch(8, 0, 0).build());
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let response: m::ProduceResponse = connection.call(ApiKey::Produce, 9, &unknown).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_limits_follow() {
    let broker = start(&CONNECTIONS, &[]).await;
    let opening = async {
        let mut open = Vec::new();
        for _ in 0..100 {
            let mut connection = Connection::open(&broker.address()).await.unwrap();
            describe_log_dirs(&mut connection).await;
            open.push(connection);
        }
    };
    tokio::time::timeout(Duration::from_secs(60), opening)
        .await
        .expect("no connection waits for a second");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_member_of_each_group_type_gets_a_new_epoch_without_a_wait() {
    use crate::coordinators::{consumer_groups, streams_groups};
    let broker = start(
        &GROUPS,
        &[("group.streams.initial.rebalance.delay.ms", "0")],
    )
    .await;
    broker
        .client()
        .await
        .create_topic("t", 2, &[])
        .await
        .unwrap();
    let cluster = strandline_client::Cluster::new(
        &broker.address(),
        strandline_client::ClientOptions::default(),
    );
    let mut epochs = Vec::new();
    for member in ["a", "b"] {
        let consumer = consumer_groups::join().with_member_id(member.into());
        let share = m::ShareGroupHeartbeatRequest::default()
            .with_group_id(m::GroupId("s".into()))
            .with_member_id(member.into())
            .with_subscribed_topic_names(consumer.subscribed_topic_names.clone());
        let mut streams = streams_groups::join(streams_groups::changelog("c", "compact"));
        streams.member_id = member.into();
        epochs.push([
            cluster
                .call_coordinator("g", &consumer, |r| r.error_code)
                .await
                .unwrap()
                .member_epoch,
            cluster
                .call_coordinator("s", &share, |r| r.error_code)
                .await
                .unwrap()
                .member_epoch,
            cluster
                .call_coordinator("app", &streams, |r| r.error_code)
                .await
                .unwrap()
                .member_epoch,
        ]);
    }
    assert!(
        (0..3).all(|kind| epochs[0][kind] < epochs[1][kind]),
        "{epochs:?}"
    );
}
