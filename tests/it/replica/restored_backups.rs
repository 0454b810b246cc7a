//! An operator restores one broker's disk from a backup.

use std::fs;
use std::process::Command;

use strandline_tests::TestCluster;

use crate::{produce, read_all};

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_copy_that_starts_first_deletes_no_record_of_the_other_replicas() {
    let mut cluster = TestCluster::start_apart(3, &[("min.insync.replicas", "2")]).await;
    cluster.create_on("t", &[1, 2, 3]).await;
    let mut written = produce(&mut cluster.client(1).await, "t", 10, 100).await;
    cluster.stop(1).await;
    let [log, backup] = ["log", "backup"].map(|name| cluster.path(1).join(name));
    let copied = Command::new("cp").arg("-a").args([&log, &backup]).status();
    assert!(copied.unwrap().success());
    cluster.resume(1).await;
    let leader = cluster.wait_until_in_sync("t").await;
    written.extend(produce(&mut cluster.client(leader).await, "t", 10, 200).await);
    for id in [3, 2, 1] {
        cluster.stop(id).await;
    }

    fs::remove_dir_all(&log).unwrap();
    fs::rename(&backup, &log).unwrap();
    for id in [1, 3] {
        cluster.resume(id).await;
        assert_eq!(cluster.partition("t", 0).await.unwrap().leader, -1);
    }
    cluster.resume(2).await;
    assert_eq!(cluster.wait_until_in_sync("t").await, 2);
    cluster.stop_all_but(1, "t").await;
    let mut client = cluster.client(1).await;
    assert_eq!(read_all(&mut client, "t", 0).await, written);
    cluster.stop_all().await;
}
