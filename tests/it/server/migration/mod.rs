//! Data that the broker of release 9169f6b wrote, opened by this release.
//!
//! tests/fixtures/formats/freeze-9169f6b wrote the archives, and `expected` describes their contents.

mod damage;
mod expected;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use strandline_broker::Server;
use strandline_log::{read_offset_checkpoint, write_offset_checkpoint};
use strandline_metadata::METADATA_TOPIC;
use strandline_quorum::Migration;
use strandline_tests::{SharedTier, TestBroker, TestCluster};
use strandline_types::TopicPartition;
use tempfile::TempDir;

use self::expected::{Migrated, NEVER_EXPIRE};

/// How the processes of 9169f6b ended.
const ENDINGS: [&str; 2] = ["stopped", "killed"];
/// The files that a migration converts.
const FILES: [&str; 3] = ["log", "vote", "snapshot"];

/// Unpacks an archive: each node's `log` into its directory, and the bucket to `remote`.
fn unpack(ending: &str, nodes: &[&Path], remote: &Path) {
    let name = format!("fixtures/formats/9169f6b-{}-{ending}.tar.gz", nodes.len());
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    let unpacked = TempDir::new().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(&archive).arg("-C").arg(unpacked.path());
    assert!(tar.status().unwrap().success(), "{}", archive.display());
    for (id, node) in (1..).zip(nodes) {
        let log = unpacked.path().join(format!("node-{id}/log"));
        fs::rename(log, node.join("log")).unwrap();
    }
    fs::rename(unpacked.path().join("remote"), remote).unwrap();
}

/// The only node of a cluster of 9169f6b, not started.
fn old_broker(ending: &str) -> TestBroker {
    let broker = TestBroker::prepare_tiered(&NEVER_EXPIRE);
    unpack(ending, &[broker.path()], &broker.path().join("remote"));
    broker
}

fn metadata_dir(broker: &TestBroker) -> PathBuf {
    broker.path().join("log").join(METADATA_TOPIC)
}

/// The bytes of every file below a directory, by relative path.
fn tree(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut files, mut open) = (BTreeMap::new(), vec![root.to_path_buf()]);
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(fs::read_dir(path).unwrap().map(|e| e.unwrap().path()));
        } else {
            let name = path.strip_prefix(root).unwrap().to_path_buf();
            files.insert(name, fs::read(path).unwrap());
        }
    }
    files
}

fn migrated(server: &Server) -> Migrated<'_> {
    Migrated::new(&server.addresses()[0].to_string(), server.quorum())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_has_everything_and_goes_on() {
    for ending in ENDINGS {
        let broker = old_broker(ending);
        let server = Server::start(broker.settings()).await.unwrap();
        let cluster = migrated(&server);
        cluster.has_the_old_metadata(1).await;
        cluster.has_the_old_records().await;
        cluster.goes_on(&broker.path().join("remote")).await;
        server.shutdown().await;

        let server = Server::start(broker.settings()).await.unwrap();
        migrated(&server).has_old_and_new_records().await;
        server.shutdown().await;
    }
}

/// Node 3 of the killed cluster lacks entries that the others have only in their snapshots.
#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_have_everything_and_go_on() {
    for ending in ENDINGS {
        let tier = SharedTier::default();
        let mut nodes = TestCluster::prepare(3, &tier.properties(&NEVER_EXPIRE));
        unpack(ending, &[1, 2, 3].map(|id| nodes.path(id)), tier.path());
        nodes.resume_together(&[1, 2, 3]).await;
        for id in nodes.ids() {
            let cluster = Migrated::new(&nodes.bootstrap(), nodes.quorum(id));
            cluster.has_the_old_metadata(3).await;
        }
        let cluster = Migrated::new(&nodes.bootstrap(), nodes.quorum(1));
        cluster.has_the_old_records().await;
        cluster.goes_on(tier.path()).await;

        nodes.stop(1).await;
        let cluster = Migrated::new(&nodes.address(3), nodes.quorum(3));
        cluster.has_old_and_new_records().await;
        nodes.stop_all().await;
    }
}

/// Executes the first `count` steps of a migration; returns how many there were.
fn run_steps(directory: &Path, count: usize) -> usize {
    let migration = Migration::prepare(directory).unwrap();
    let steps = migration.iter().flat_map(|m| m.stage().chain(m.install()));
    steps.take(count).map(Result::unwrap).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_that_is_interrupted_at_any_step_is_repeated_by_the_next_start() {
    let uninterrupted = old_broker("killed");
    let old = tree(&metadata_dir(&uninterrupted));
    let steps = run_steps(&metadata_dir(&uninterrupted), usize::MAX);
    assert_eq!(steps, 1 + 3 * FILES.len());
    let new = tree(&metadata_dir(&uninterrupted));
    for done in 0..=steps {
        let broker = old_broker("killed");
        let directory = metadata_dir(&broker);
        run_steps(&directory, done);
        let found = tree(&directory);
        let is_old = |name: &&str| found[Path::new(name)] == old[Path::new(name)];
        if !FILES.iter().all(is_old) {
            for name in FILES.map(Path::new) {
                let staged = found.get(&name.with_extension("migrated"));
                assert!(staged.unwrap_or(&found[name]) == &new[name], "step {done}");
                assert!(found[&Path::new("9169f6b").join(name)] == old[name]);
            }
        }
        // The next start is interrupted too, behind its first rename.
        let copy = old_broker("killed");
        let old_files = FILES.into_iter().filter(is_old).count();
        for count in [done, 2 + 2 * old_files, usize::MAX] {
            run_steps(&metadata_dir(&copy), count);
        }
        assert!(tree(&metadata_dir(&copy)) == new, "step {done}");
        // A crash inside a step leaves a part of a temporary file.
        for name in FILES.into_iter().filter(is_old) {
            for place in [directory.clone(), directory.join("9169f6b")] {
                if place.is_dir() {
                    fs::write(place.join(name).with_extension("tmp"), "part").unwrap();
                }
            }
        }
        let server = Server::start(broker.settings()).await.unwrap();
        migrated(&server).has_the_old_metadata(1).await;
        migrated(&server).has_the_old_records().await;
        server.shutdown().await;
    }
}

/// The old release may run again until the first file is replaced, and changes its files then.
#[tokio::test(flavor = "multi_thread")]
async fn files_that_an_interrupted_migration_has_staged_are_not_trusted() {
    let broker = old_broker("killed");
    let directory = metadata_dir(&broker);
    let log = fs::read(directory.join("log")).unwrap();
    fs::write(directory.join("log"), &log[..log.len() / 2]).unwrap();
    run_steps(&directory, 1 + 2 * FILES.len());
    fs::write(directory.join("log"), &log).unwrap();
    let server = Server::start(broker.settings()).await.unwrap();
    migrated(&server).has_the_old_metadata(1).await;
    assert!(fs::read(directory.join("9169f6b/log")).unwrap() == log);
    server.shutdown().await;
}

/// 9169f6b was killed after it had created `again` anew, and before its next checkpoint.
#[tokio::test(flavor = "multi_thread")]
async fn the_checkpoints_of_a_deleted_topic_delete_nothing_of_its_successor() {
    let broker = old_broker("killed");
    let log_dir = broker.path().join("log");
    let touch = |name: &str, time| {
        let file = fs::File::open(log_dir.join(name)).unwrap();
        file.set_modified(time).unwrap();
    };
    for kind in ["log-start", "replication", "recovery-point"] {
        let name = format!("{kind}-offset-checkpoint");
        let written = fs::metadata(log_dir.join(&name)).unwrap().modified();
        let mut offsets = read_offset_checkpoint(&log_dir.join(&name)).unwrap();
        offsets.insert(TopicPartition::new("again", 0), 150);
        write_offset_checkpoint(&log_dir.join(&name), &offsets).unwrap();
        touch(&name, written.unwrap());
    }
    touch("again-0/partition.metadata", SystemTime::now());
    // A copy changes the time too. This partition no longer begins at 0, and keeps its log start.
    touch("local-1/partition.metadata", SystemTime::now());
    let server = Server::start(broker.settings()).await.unwrap();
    migrated(&server).has_the_old_records().await;
    server.shutdown().await;
}
