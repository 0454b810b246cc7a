//! Data of every released level, as tests/golden/formats keeps them, opened by this release. An archive never changes.
//!
//! `STRANDLINE_FREEZE=3` writes the archive of level 3, once it is released.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use strandline_client::{ClientOptions, Cluster, Connection, commit_offsets, committed};
use strandline_metadata::features::{PAGES, STRANDLINE_VERSION, supported};
use strandline_tests::{TestBroker, eventually};
use strandline_wire::special_timestamp::LATEST_TIERED;
use strandline_wire::{ApiKey, StrBytes};

use crate::remote::manifest_pages::{TINY_SEGMENTS, objects};
use crate::{produce, read_all, value_of};

/// The highest level that a release has written.
const RELEASED_LEVEL: i16 = 2;
const RECORDS: usize = 1500;
const SIZE: usize = 200;
/// A group is forgotten when it was silent for long, and an archive is.
const FOREVER: (&str, &str) = ("offsets.retention.minutes", "2147483647");
/// Of the group `g`.
const POSITION: i64 = 777;

fn archive(level: i16) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    root.join(format!("golden/formats/level-{level}.tar.gz"))
}

fn tar(arguments: &[&str], archive: &Path, directory: &Path) {
    let mut command = Command::new("tar");
    let command = command
        .args(arguments)
        .arg(archive)
        .arg("-C")
        .arg(directory);
    let status = command.args(["log", "remote"]).status().unwrap();
    assert!(status.success(), "{}", archive.display());
}

/// Segments in both tiers, a topic's configuration and a group's position, at a level.
async fn freeze(level: i16) {
    let mut broker = TestBroker::start_tiered(&[FOREVER]).await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let wish = FeatureUpdateKey::default()
        .with_feature(StrBytes::from_static_str(STRANDLINE_VERSION))
        .with_max_version_level(level)
        .with_upgrade_type(2);
    let request = UpdateFeaturesRequest::default().with_feature_updates(vec![wish]);
    let answer = connection.call(ApiKey::UpdateFeatures, 2, &request).await;
    let answer: UpdateFeaturesResponse = answer.unwrap();
    assert!(level == supported()[STRANDLINE_VERSION].max || answer.error_code == 0);

    let mut client = broker.client().await;
    client.create_topic("t", 1, &TINY_SEGMENTS).await.unwrap();
    produce(&mut client, "t", RECORDS, SIZE).await;
    let cluster = Cluster::new(&broker.address(), ClientOptions::default());
    let at = [((Arc::from("t"), 0), POSITION)].into_iter().collect();
    commit_offsets(&cluster, "g", ("", -1), &at).await.unwrap();
    let copied = tokio::sync::Mutex::new(client);
    eventually("all sealed segments are copied", || async {
        let mut client = copied.lock().await;
        let tiered = client.list_offset("t", 0, LATEST_TIERED).await.unwrap();
        let has_pages = level < PAGES || !objects(&broker, "page").is_empty();
        (tiered == RECORDS as i64 - 11 && has_pages).then_some(())
    })
    .await;
    broker.stop().await;
    let archive = archive(level);
    std::fs::create_dir_all(archive.parent().unwrap()).unwrap();
    tar(&["-czf"], &archive, broker.path());
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_every_released_level_are_read_as_they_were_written() {
    if let Ok(level) = std::env::var("STRANDLINE_FREEZE") {
        freeze(level.parse().unwrap()).await;
    }
    for level in 1..=RELEASED_LEVEL {
        let archive = archive(level);
        let mut broker = TestBroker::prepare_tiered(&[FOREVER]);
        tar(&["-xzf"], &archive, broker.path());
        broker.resume().await;
        let page = broker.http_get("/upgrade/status").await;
        let status: strandline_broker::UpgradeStatus = serde_json::from_str(&page).unwrap();
        assert_eq!(status.level, level, "a start raises no level");
        let mut client = broker.client().await;
        let expected = (0..RECORDS).map(|number| value_of(number, SIZE));
        let found = read_all(&mut client, "t", 0).await;
        assert!(
            found.iter().eq(expected.collect::<Vec<_>>().iter()),
            "level {level}"
        );
        let cluster = Cluster::new(&broker.address(), ClientOptions::default());
        let positions = committed(&cluster, "g", None).await.unwrap();
        let position = positions
            .get(&(Arc::from("t"), 0))
            .map(|found| found.offset);
        assert_eq!(position, Some(POSITION), "level {level}");
        broker.stop().await;
    }
}
