//! Restarts that wait for `/cluster/can-stop`.

use strandline_broker::operations::StopVerdict;
use strandline_tests::numbered::{expected, read, send};
use strandline_tests::{TestCluster, eventually};

use super::balancing::succeed;

async fn verdict(cluster: &TestCluster, id: i32) -> StopVerdict {
    succeed(cluster, &format!("GET /cluster/can-stop?node={id}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_node_may_stop_only_when_the_one_before_is_back_in_sync() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster
        .create_in_sync("t", &[("min.insync.replicas", "2")])
        .await;
    for (round, id) in (0..).zip([1, 2, 3]) {
        eventually("the node can stop", || async {
            verdict(&cluster, id).await.can_stop.then_some(())
        })
        .await;
        cluster.stop(id).await;
        let next = id % 3 + 1;
        assert!(!verdict(&cluster, next).await.can_stop);
        send(&cluster, "t", round * 100..(round + 1) * 100).await;
        let obstacles = eventually("the quorum has a leader", || async {
            Some(verdict(&cluster, next).await.obstacles).filter(|found| found.len() > 1)
        })
        .await;
        assert!(
            obstacles[0].ends_with(&format!("down or behind: {id}")),
            "{obstacles:?}"
        );
        assert!(
            obstacles[1].ends_with(&format!("broker(s) {id} are in sync: t-0")),
            "{obstacles:?}"
        );
        cluster.resume(id).await;
    }
    assert_eq!(read(&cluster, "t").await, expected(0..300));
    cluster.stop_all().await;
}
