//! Levels of features: shown, raised and refused as Kafka does it, and `/upgrade/status`.

use kafka_protocol::messages as m;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use strandline_broker::UpgradeStatus;
use strandline_client::Connection;
use strandline_tests::{TestBroker, TestCluster};
use strandline_wire::{ApiKey, ErrorCode, StrBytes};

const OURS: &str = "strandline.version";

async fn features(connection: &mut Connection, version: i16) -> m::ApiVersionsResponse {
    let request = m::ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("test"))
        .with_client_software_version(StrBytes::from_static_str("1"));
    connection
        .call(ApiKey::ApiVersions, version, &request)
        .await
        .unwrap()
}

async fn update(connection: &mut Connection, name: &str, level: i16) -> (i16, String) {
    let wish = FeatureUpdateKey::default()
        .with_feature(StrBytes::from_string(name.to_owned()))
        .with_max_version_level(level)
        .with_upgrade_type(1);
    let request = m::UpdateFeaturesRequest::default().with_feature_updates(vec![wish]);
    let answer: m::UpdateFeaturesResponse = connection
        .call(ApiKey::UpdateFeatures, 2, &request)
        .await
        .unwrap();
    let reason = answer.error_message.unwrap_or_default().to_string();
    (answer.error_code, reason)
}

#[tokio::test]
async fn levels_are_those_of_the_metadata_and_rise_no_further_than_every_process_can_follow() {
    let mut broker = TestBroker::start(&[]).await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let told = features(&mut connection, 4).await;
    let finalized = |name: &str| {
        let all = told.finalized_features.iter();
        let mut found = all.filter(|f| f.name.as_str() == name);
        found.next().map(|f| f.max_version_level)
    };
    assert_eq!(finalized(OURS), Some(5));
    assert_eq!(finalized("metadata.version"), Some(30));
    assert_eq!(finalized("transaction.version"), Some(2));
    let begins_at_zero = |answer: &m::ApiVersionsResponse| {
        let ranges = answer.supported_features.iter();
        ranges.filter(|f| f.min_version == 0).count()
    };
    assert!(begins_at_zero(&told) > 0);
    assert_eq!(begins_at_zero(&features(&mut connection, 3).await), 0);

    assert_eq!(update(&mut connection, OURS, 5).await, (0, String::new()));
    let (code, reason) = update(&mut connection, OURS, 99).await;
    assert_eq!(code, ErrorCode::InvalidUpdateVersion.code());
    assert!(
        reason.ends_with("Local controller 1 only supports versions 1-5"),
        "{reason}"
    );
    let (_, reason) = update(&mut connection, "share.version", 2).await;
    assert!(reason.ends_with("only supports versions 0-1"), "{reason}");
    broker.stop().await;
}

#[tokio::test]
async fn every_process_of_a_cluster_is_listed_with_its_release() {
    let mut cluster = TestCluster::start(3, &[]).await;
    for id in 1..=3 {
        let page = cluster.http_get(id, "/upgrade/status").await;
        let status: UpgradeStatus = serde_json::from_str(&page).unwrap();
        assert_eq!((status.level, status.members.len()), (5, 3), "{page}");
        for member in status.members {
            assert_eq!((member.min_level, member.max_level), (1, 5));
            assert_eq!(member.release, env!("CARGO_PKG_VERSION"));
        }
    }
    cluster.stop_all().await;
}
