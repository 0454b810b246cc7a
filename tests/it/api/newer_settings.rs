//! The settings that Kafka 4.4 has added.

use strandline_client::{ClientOptions, Cluster};
use strandline_metadata::{ConfigResource, MetadataRecord};
use strandline_tests::TestBroker;
use strandline_tools::configs::describe_configs;

use crate::replica::compaction_settings::set;
use crate::*;

const LIMIT: &str = "max.decompressed.message.bytes";

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_record_above_the_limit_of_its_topic_or_broker_is_rejected() {
    let broker = TestBroker::start(&[]).await;
    let mut client = broker.client().await;
    let own = [(LIMIT, "3000000")];
    client.create_topic("own", 1, &own).await.unwrap();
    client.create_topic("inherits", 1, &[]).await.unwrap();
    set(&broker, 4, "", &[(LIMIT, "2000")]).await;
    let cluster = Cluster::new(&broker.address(), ClientOptions::default());
    let topics = [(2, "inherits".to_owned())];
    let described = describe_configs(&cluster, &topics, false).await.unwrap();
    let entry = described[&topics[0]].iter().find(|one| one.name == LIMIT);
    assert_eq!(entry.and_then(|one| one.value.as_deref()), Some("2000"));
    for (topic, codec, bytes, is_accepted) in [
        ("inherits", Compression::Zstd, 1900, true),
        ("inherits", Compression::Zstd, 2100, false),
        ("inherits", Compression::Gzip, 2100, false),
        ("inherits", Compression::None, 2100, true),
        ("own", Compression::Zstd, 2_900_000, true),
        ("own", Compression::Zstd, 3_100_000, false),
    ] {
        let records = [10, bytes, 10].map(|bytes| RecordToWrite {
            value: Some(vec![7; bytes].into()),
            ..RecordToWrite::default()
        });
        let end = client.list_offset(topic, 0, LATEST).await.unwrap();
        let result = client.produce(topic, 0, codec, &records).await;
        let result = format!("{result:?}");
        assert_eq!(!result.contains("InvalidRecord"), is_accepted, "{result}");
        let appended = client.list_offset(topic, 0, LATEST).await.unwrap() - end;
        assert_eq!(appended, if is_accepted { 3 } else { 0 }, "{bytes}");
    }
}

#[test]
fn a_key_that_the_last_release_rejects_needs_level_5() {
    for (resource, key, level) in [
        (ConfigResource::Topic("t".into()), LIMIT, 5),
        (
            ConfigResource::Group("g".into()),
            "streams.assignor.name",
            5,
        ),
        (
            ConfigResource::Group("g".into()),
            "streams.num.standby.replicas",
            1,
        ),
        (ConfigResource::Broker(None), LIMIT, 1),
    ] {
        let record = MetadataRecord::Config {
            resource,
            key: key.into(),
            value: Some("1".into()),
        };
        assert_eq!(record.level(), level, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_shows_a_new_key_only_where_it_is_set() {
    let broker = TestBroker::start(&[("group.streams.assignors", "sticky")]).await;
    let keys = [
        ("streams.assignor.name", "sticky"),
        ("streams.num.warmup.replicas", "3"),
    ];
    set(&broker, 32, "set", &keys).await;
    let cluster = Cluster::new(&broker.address(), ClientOptions::default());
    let groups = [(32, "set".to_owned()), (32, "unset".to_owned())];
    let described = describe_configs(&cluster, &groups, false).await.unwrap();
    for (key, value) in keys {
        let shown = groups.each_ref().map(|group| {
            let entry = described[group].iter().find(|entry| entry.name == key);
            entry.map(|entry| entry.value.as_deref())
        });
        assert_eq!(shown, [Some(Some(value)), None], "{key}");
    }
}
