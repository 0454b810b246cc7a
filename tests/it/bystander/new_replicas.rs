//! New replicas that wait for a store to confirm the segments which their leader has too.

use strandline_tests::{Bystander, Fault, eventually};

use crate::remote::follower_bootstrap::Scene;

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_hangs_or_denies_stops_neither_a_move_nor_other_replication() {
    let mut scene = Scene::filled().await;
    let mut bystander = Bystander::start(&scene.cluster.bootstrap()).await;
    scene.s3.inject("GET", "/segments/", u32::MAX, Fault::Hang);
    let checks = scene.s3.count("GET", "/segments/");
    let working = async {
        eventually("the new replica asks the store", || async {
            (scene.s3.count("GET", "/segments/") > checks).then_some(())
        })
        .await;
        bystander.work().await;
    };
    assert_eq!(tokio::join!(scene.move_to(2), working).0, 0);
    scene.s3.heal();
    scene
        .s3
        .inject("GET", "/segments/", u32::MAX, Fault::Forbidden);
    assert_eq!(scene.move_to(3).await, 0);
    assert!(scene.disable("").await, "no replica has skipped a record");
    scene.expect_all_records(3).await;
    scene.cluster.stop_all().await;
}
