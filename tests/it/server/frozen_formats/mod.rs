//! Data of every released level, as tests/fixtures/formats keeps them, opened by this release. An archive never changes.

mod branches;
mod groups;
mod level_3;
mod level_4;
mod released_broker;
mod three_brokers;
mod writer;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use strandline_client::{ClientOptions, Cluster, committed};
use strandline_tests::TestBroker;

use crate::{read_all, value_of};

/// The highest level that a release has written.
const RELEASED_LEVEL: i16 = 4;
const RECORDS: usize = 1500;
const SIZE: usize = 200;
/// A group is forgotten when it was silent for long, and an archive is.
const FOREVER: (&str, &str) = ("offsets.retention.minutes", "2147483647");
/// Of the group `g`.
const POSITION: i64 = 777;
const KEPT: (&str, &str) = ("retention.ms", "-1");

/// `name` is a level, or a level with the name of a further cluster.
fn archive(name: impl Display) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    root.join(format!("fixtures/formats/level-{name}.tar.gz"))
}

fn tar(mode: &str, archive: &Path, directory: &Path, members: &[&str]) {
    let mut command = Command::new("tar");
    let command = command.arg(mode).arg(archive).arg("-C").arg(directory);
    let status = command.args(members).status().unwrap();
    assert!(status.success(), "{}", archive.display());
}

fn pack(name: impl Display, directory: &Path, members: &[&str]) {
    let archive = archive(name);
    assert!(!archive.exists(), "{} never changes", archive.display());
    tar("-czf", &archive, directory, members);
}

fn unpack(name: impl Display, directory: &Path) {
    tar("-xzf", &archive(name), directory, &[]);
}

/// The values that [`crate::produce`] writes.
fn values(count: usize) -> Vec<Bytes> {
    (0..count).map(|number| value_of(number, SIZE)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_every_released_level_are_read_as_they_were_written() {
    for level in 1..=RELEASED_LEVEL {
        let mut broker = TestBroker::prepare_tiered(&[FOREVER]);
        unpack(level, broker.path());
        broker.resume().await;
        let page = broker.http_get("/upgrade/status").await;
        let status: strandline_broker::UpgradeStatus = serde_json::from_str(&page).unwrap();
        assert_eq!(status.level, level, "a start raises no level");
        let mut client = broker.client().await;
        let found = read_all(&mut client, "t", 0).await;
        assert!(found == values(RECORDS), "level {level}");
        let cluster = Cluster::new(&broker.address(), ClientOptions::default());
        let positions = committed(&cluster, "g", None).await.unwrap();
        let position = positions
            .get(&(Arc::from("t"), 0))
            .map(|found| found.offset);
        assert_eq!(position, Some(POSITION), "level {level}");
        broker.stop().await;
    }
}
