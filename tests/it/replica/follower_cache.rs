//! The page cache of followers. The build directory must not be on a tmpfs.

use std::fs::File;

use strandline_log::is_cached;
use strandline_tests::{TestCluster, eventually};
use tempfile::TempDir;

use crate::cluster::three_brokers::set_configs;
use crate::{produce, read_all};

const BROKER_RESOURCE: i8 = 4;
pub(crate) const SETTING: (&str, &str) = ("strandline.log.dir.follower.cache.bytes", "0");

#[cfg_attr(
    not(target_os = "linux"),
    ignore = "only Linux evicts pages on request"
)]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_leaves_the_cache_to_its_leader_and_keeps_every_record() {
    let mut cluster = TestCluster::prepare(3, &[(SETTING.0, "-1")]);
    let directories = [1, 2, 3].map(|id| {
        let directory = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        cluster.set_properties(id, &[("log.dirs", directory.path().to_str().unwrap())]);
        directory
    });
    cluster.resume_together(&[1, 2, 3]).await;
    cluster.create_on("t", &[1, 2]).await;
    cluster
        .wait_for("t", "both are in sync", |p| p.isr.len() == 2)
        .await;
    let mut connection = cluster.connection(1).await;
    set_configs(&mut connection, BROKER_RESOURCE, "", &[SETTING]).await;

    let has_front = |directory: &TempDir| {
        let segment = directory.path().join("t-0/00000000000000000000.log");
        is_cached(File::open(segment).unwrap(), 0, 1)
    };
    // A probe loads its page, so each attempt needs further flushes.
    eventually("only the leader has the first page", || async {
        produce(&mut cluster.client(1).await, "t", 30, 100_000).await;
        let cached = [has_front(&directories[0]), has_front(&directories[1])];
        (cached == [true, false]).then_some(())
    })
    .await;

    let written = read_all(&mut cluster.client(1).await, "t", 0).await;
    cluster.stop(1).await;
    cluster
        .wait_for("t", "the follower leads", |p| p.leader == 2)
        .await;
    assert!(read_all(&mut cluster.client(2).await, "t", 0).await == written);
    cluster.stop_all().await;
}
