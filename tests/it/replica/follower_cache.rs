//! The page cache of followers. The build directory must not be on a tmpfs.

use std::fs::File;

use strandline_log::is_cached;
use strandline_tests::flush_shim::HungFlushes;
use strandline_tests::{TestCluster, eventually, with_flush_shim};
use strandline_wire::special_timestamp::EARLIEST;
use tempfile::TempDir;

use crate::cluster::three_brokers::set_configs;
use crate::{produce, read_all};

const BROKER_RESOURCE: i8 = 4;
pub(crate) const SETTING: (&str, &str) = ("strandline.log.dir.follower.cache.bytes", "0");
const SEGMENT: &str = "t-0/00000000000000000000.log";

/// Broker 1 leads the topic `t`, and broker 2 follows. Returns the log directories too.
async fn start_on_disk(properties: &[(&str, &str)]) -> (TestCluster, [TempDir; 3]) {
    let mut cluster = TestCluster::prepare(3, properties);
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
    (cluster, directories)
}

fn has_front(directory: &TempDir) -> bool {
    is_cached(File::open(directory.path().join(SEGMENT)).unwrap(), 0, 1)
}

#[cfg_attr(
    not(target_os = "linux"),
    ignore = "only Linux evicts pages on request"
)]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_leaves_the_cache_to_its_leader_and_keeps_every_record() {
    let (mut cluster, directories) = start_on_disk(&[(SETTING.0, "-1")]).await;
    let mut connection = cluster.connection(1).await;
    set_configs(&mut connection, BROKER_RESOURCE, "", &[SETTING]).await;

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

#[cfg_attr(
    not(target_os = "linux"),
    ignore = "only Linux evicts pages on request"
)]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_is_elected_during_its_flush_keeps_its_pages() {
    with_flush_shim(Box::pin(async {
        let patient = ("strandline.log.dir.hang.timeout.ms", "600000");
        let (mut cluster, directories) = start_on_disk(&[SETTING, patient]).await;
        let segment = directories[1].path().join(SEGMENT);
        let mut client = cluster.client(1).await;
        // Pages leave in steps of 2 MiB, and the third batch completes the first step.
        produce(&mut client, "t", 20, 100_000).await;
        let hung = HungFlushes::in_this_process(std::slice::from_ref(&segment));
        let appended = eventually("the follower has the third batch", || async {
            (segment.metadata().unwrap().len() > 3_000_000).then_some(())
        });
        tokio::select! {
            _ = produce(&mut client, "t", 10, 100_000) => panic!("the flush does not hang"),
            () = appended => {}
        }
        cluster.stop(1).await;
        eventually("the follower leads", || async {
            let mut client = cluster.client(2).await;
            client.list_offset("t", 0, EARLIEST).await.ok()
        })
        .await;
        drop(hung);
        // The response follows the end of the hung flush.
        produce(&mut cluster.client(2).await, "t", 10, 100).await;
        cluster.stop_all().await;
        assert!(has_front(&directories[1]));
    }))
    .await;
}
