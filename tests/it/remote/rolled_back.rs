//! A prefix belongs to the quorum that claimed it. A new quorum with the same cluster id, and a
//! quorum that starts from a disk snapshot, are refused and delete nothing; a healthy one never is.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use strandline_tests::{SharedTier, TestCluster, logged};
use tempfile::TempDir;

use crate::admin::monitoring::sample;
use crate::*;

const CLUSTER_ID: (&str, &str) = ("strandline.cluster.id", "c2FtZS1jbHVzdGVyLWlkMQ");
const URL: &str = "strandline.remote.store.url";
const ADOPT: &str = "strandline.remote.store.adopt";
const MARKER: &str = "strandline-store.json";
const GENERATION: &str = "strandline-generation.json";

/// All files below a directory, with their bytes.
pub(crate) fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        match entry.path() {
            path if path.is_dir() => all.extend(contents(&path)),
            path => all.extend(std::fs::read(&path).map(|bytes| (path, bytes))),
        }
    }
    all
}

/// A snapshot of a broker's disk. The bucket is no part of it.
pub(crate) struct Snapshot(PathBuf, BTreeMap<PathBuf, Vec<u8>>);

impl Snapshot {
    /// The broker is stopped or idle.
    pub fn of(broker: &TestBroker) -> Self {
        let directory = broker.path().join("log");
        let files = contents(&directory);
        Self(directory, files)
    }

    pub fn restore(&self) {
        std::fs::remove_dir_all(&self.0).unwrap();
        for (path, bytes) in &self.1 {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, bytes).unwrap();
        }
    }
}

/// Creates a topic whose records are in the bucket only, and returns them.
pub(crate) async fn offload(broker: &TestBroker, topic: &str) -> Vec<Bytes> {
    let mut client = broker.client().await;
    client.create_topic(topic, 1, &TIERED).await.unwrap();
    let values = produce(&mut client, topic, 1000, 200).await;
    offloaded(&mut client, topic).await;
    values
}

async fn records(broker: &TestBroker, topic: &str) -> Vec<Bytes> {
    read_all(&mut broker.client().await, topic, 0).await
}

/// Expects a refused start that leaves the bucket as it is; returns the error's token.
async fn refused(broker: &mut TestBroker, says: &str) -> String {
    let segments = broker.path().join("remote/segments");
    let before = contents(&segments);
    let error = broker.try_resume().await.expect_err("the start is refused");
    assert!(error.contains(says), "{error}");
    assert!(contents(&segments) == before, "the bucket has changed");
    let (_, token) = error.split_once(&format!("{ADOPT}=")).expect(&error);
    token.to_owned()
}

/// Stops the broker and starts it from the snapshot, which must be refused. Then the newest disk
/// returns.
async fn roll_back_in_vain(broker: &mut TestBroker, snapshot: &Snapshot, says: &str) {
    broker.stop().await;
    let newest = Snapshot::of(broker);
    snapshot.restore();
    let token = refused(broker, says).await;
    assert_eq!(refused(broker, says).await, token, "a second try");
    newest.restore();
    broker.resume().await;
}

async fn alter_topic(address: &str, topic: &str, config: &str) {
    let entity = format!("--entity-type topics --entity-name {topic}");
    let line = format!("--bootstrap-server {address} --alter {entity} --add-config {config}");
    let arguments = line.split(' ').map(Into::into).collect();
    let altered = strandline_tools::configs::run("kafka-configs", arguments);
    altered.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_quorum_with_the_same_cluster_id_needs_another_prefix_or_an_adoption() {
    expected_errors::allow_lost_prefix();
    let mut broker = TestBroker::start_tiered(&[CLUSTER_ID]).await;
    let old = offload(&broker, "old").await;
    broker.stop().await;
    let (disk, remote) = (broker.path().join("log"), broker.path().join("remote"));
    let old_disk = Snapshot::of(&broker);
    let old_objects = contents(&remote.join("segments"));
    std::fs::remove_dir_all(&disk).unwrap();
    refused(&mut broker, "another metadata quorum").await;

    let elsewhere = TempDir::new().unwrap();
    broker.set_property(URL, &format!("file://{}", elsewhere.path().display()));
    broker.resume().await;
    let new = offload(&broker, "new").await;
    assert_eq!(records(&broker, "new").await, new);
    broker.stop().await;

    broker.set_property(URL, &format!("file://{}", remote.display()));
    old_disk.restore();
    broker.resume().await;
    assert_eq!(records(&broker, "old").await, old);
    broker.stop().await;

    std::fs::remove_dir_all(&disk).unwrap();
    let token = refused(&mut broker, "another metadata quorum").await;
    broker.set_property(ADOPT, &token);
    broker.resume().await;
    let new = offload(&broker, "new").await;
    assert_eq!(records(&broker, "new").await, new);
    broker.stop().await;
    let objects = contents(&remote.join("segments"));
    let is_kept = |(key, bytes)| objects.get(key) == Some(bytes);
    assert!(old_objects.iter().all(is_kept));

    // The token is still in the properties.
    std::fs::remove_dir_all(&disk).unwrap();
    assert_ne!(refused(&mut broker, "another metadata quorum").await, token);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_a_stopped_broker_starts_only_after_an_adoption() {
    expected_errors::allow_lost_prefix();
    let mut broker = TestBroker::start_tiered(&[]).await;
    let before = offload(&broker, "before").await;
    broker.stop().await;
    let snapshot = Snapshot::of(&broker);
    broker.resume().await;
    let after = offload(&broker, "after").await;
    roll_back_in_vain(&mut broker, &snapshot, "rolled back").await;
    assert_eq!(records(&broker, "before").await, before);
    assert_eq!(records(&broker, "after").await, after);

    broker.stop().await;
    let newest = Snapshot::of(&broker);
    snapshot.restore();
    let token = refused(&mut broker, "newest disks").await;
    broker.set_property(ADOPT, &token);
    broker.resume().await;
    broker.stop().await;
    broker.set_property(ADOPT, "");
    broker.resume().await;
    let adopted = offload(&broker, "adopted").await;
    assert_eq!(records(&broker, "before").await, before);
    assert_eq!(records(&broker, "adopted").await, adopted);
    broker.stop().await;
    newest.restore();
    refused(&mut broker, "another quorum has taken the prefix").await;
}

/// The broker does not start in between, so the generation is the same.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_a_running_broker_is_refused_after_further_uploads() {
    expected_errors::allow_lost_prefix();
    let mut broker = TestBroker::start_tiered(&[]).await;
    let before = offload(&broker, "before").await;
    let snapshot = Snapshot::of(&broker);
    let after = offload(&broker, "after").await;
    roll_back_in_vain(&mut broker, &snapshot, "this quorum has announced").await;
    assert_eq!(records(&broker, "before").await, before);
    assert_eq!(records(&broker, "after").await, after);
    broker.stop().await;
}

/// The snapshot still names objects that are gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_a_running_broker_is_refused_after_deletions() {
    expected_errors::allow_lost_prefix();
    let mut broker = TestBroker::start_tiered(&[]).await;
    let kept = offload(&broker, "kept").await;
    let segments = broker.path().join("remote/segments");
    let objects = contents(&segments).len();
    offload(&broker, "deleted").await;
    let snapshot = Snapshot::of(&broker);
    delete_topic(&broker.address(), "deleted").await;
    eventually("the topic's objects are deleted", || async {
        (contents(&segments).len() == objects).then_some(())
    })
    .await;
    roll_back_in_vain(&mut broker, &snapshot, "has not committed").await;
    assert_eq!(records(&broker, "kept").await, kept);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_with_older_retention_settings_is_refused() {
    expected_errors::allow_lost_prefix();
    let mut broker = TestBroker::start_tiered(&[]).await;
    let values = offload(&broker, "t").await;
    let generation = broker.path().join("remote").join(GENERATION);
    let before = std::fs::read(&generation).unwrap();
    let snapshot = Snapshot::of(&broker);
    alter_topic(&broker.address(), "t", "retention.ms=-1").await;
    eventually("the bucket has a new generation", || async {
        (std::fs::read(&generation).unwrap() != before).then_some(())
    })
    .await;
    roll_back_in_vain(&mut broker, &snapshot, "rolled back").await;
    assert_eq!(records(&broker, "t").await, values);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_brokers_stop_uploading_when_one_finds_that_another_quorum_has_the_prefix() {
    expected_errors::allow_lost_prefix();
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start(3, &tier.properties(&[])).await;
    let leader = cluster.create_in_sync("t", &TIERED).await;
    let mut client = cluster.client(leader).await;
    let values = produce(&mut client, "t", 1000, 200).await;
    offloaded(&mut client, "t").await;
    let all_report = async |owned| {
        eventually("all brokers agree on the owner", || async {
            for id in cluster.ids() {
                let page = cluster.http_get(id, "/metrics").await;
                (sample(&page, "strandline_remote_prefix_owned") == owned).then_some(())?;
            }
            Some(())
        })
        .await;
    };
    all_report(1).await;
    let generation = tier.path().join(GENERATION);
    let own = std::fs::read(&generation).unwrap();
    let id = uuid::Uuid::from_u128(1);
    let taken = format!(r#"{{"format":1,"number":1000,"id":"{id}"}}"#);
    std::fs::write(&generation, &taken).unwrap();
    alter_topic(&cluster.address(cluster.any()), "t", "retention.ms=-1").await;
    all_report(0).await;
    eventually("the leader's status says why", || async {
        let page = cluster.http_get(leader, "/tier/status").await;
        page.contains("the prefix is not known").then_some(())
    })
    .await;
    let place = tier.path().display().to_string();
    assert!(!logged(&["has lost its bucket prefix", &place]).is_empty());
    assert_eq!(std::fs::read_to_string(&generation).unwrap(), taken);
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    std::fs::write(&generation, own).unwrap();
    all_report(1).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_marker_and_a_lost_generation_are_written_again() {
    let mut broker = TestBroker::start_tiered(&[]).await;
    let remote = broker.path().join("remote");
    let marker = std::fs::read(remote.join(MARKER)).unwrap();
    let lose = async |broker: &mut TestBroker, names: &[&str]| {
        broker.stop().await;
        for name in names {
            std::fs::remove_file(remote.join(name)).unwrap();
        }
        broker.resume().await;
        assert_eq!(std::fs::read(remote.join(MARKER)).unwrap(), marker);
    };
    lose(&mut broker, &[MARKER]).await;
    let values = offload(&broker, "t").await;
    lose(&mut broker, &[MARKER, GENERATION]).await;
    assert_eq!(records(&broker, "t").await, values);

    // An empty prefix elsewhere is a wrong URL, and no lost marker.
    broker.stop().await;
    let elsewhere = TempDir::new().unwrap();
    broker.set_property(URL, &format!("file://{}", elsewhere.path().display()));
    refused(&mut broker, "it has no marker").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_a_new_disk_uses_its_clusters_prefix() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start(3, &tier.properties(&[])).await;
    let leader = cluster.create_in_sync("t", &TIERED).await;
    let mut client = cluster.client(leader).await;
    let values = produce(&mut client, "t", 1000, 200).await;
    offloaded(&mut client, "t").await;
    let replaced = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    cluster.stop(replaced).await;
    cluster.replace_disk(replaced);
    cluster.resume(replaced).await;
    eventually("the broker owns the prefix", || async {
        let page = cluster.http_get(replaced, "/metrics").await;
        (sample(&page, "strandline_remote_prefix_owned") == 1).then_some(())
    })
    .await;
    assert_eq!(read_all(&mut client, "t", 0).await, values);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_and_reads_cost_no_request_for_the_owner_of_the_prefix() {
    let s3 = S3Server::start().await;
    let mut broker = TestBroker::start_on_s3(&s3.endpoint(), &[]).await;
    eventually("the broker owns the prefix", || async {
        let page = broker.http_get("/metrics").await;
        (sample(&page, "strandline_remote_prefix_owned") == 1).then_some(())
    })
    .await;
    let at_start = s3.requests().len();
    let values = offload(&broker, "t").await;
    assert_eq!(records(&broker, "t").await, values);
    broker.stop().await;
    let mut requests = s3.requests().split_off(at_start);
    requests.retain(|(_, path)| !path.contains("/segments/"));
    assert_eq!(requests, []);
}
