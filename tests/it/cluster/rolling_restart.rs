//! Restarts that wait for `/cluster/can-stop`, and the leases of stops.

use strandline_broker::operations::StopVerdict;
use strandline_tests::numbered::{expected, read, send};
use strandline_tests::{TestCluster, eventually};
use strandline_types::BrokerId;

use super::balancing::{call, succeed};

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

async fn lease(cluster: &TestCluster, id: i32, duration_ms: u64) -> StopVerdict {
    let route = format!("POST /cluster/stop-lease?node={id}&duration_ms={duration_ms}");
    succeed(cluster, &route).await
}

async fn gets_lease(cluster: &TestCluster, id: i32, duration_ms: u64) {
    eventually("the node gets the lease", || async {
        lease(cluster, id, duration_ms)
            .await
            .has_lease
            .then_some(())
    })
    .await;
}

const HOUR_MS: u64 = 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn of_three_nodes_that_ask_together_one_at_a_time_gets_the_lease() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster
        .create_in_sync("t", &[("min.insync.replicas", "2")])
        .await;
    let mut waiting = vec![1, 2, 3];
    for round in 0..3 {
        let holders = eventually("a node gets the lease", || async {
            let asked = waiting.iter().map(|id| lease(&cluster, *id, HOUR_MS));
            let mut verdicts = futures::future::join_all(asked).await;
            verdicts.retain(|verdict| verdict.can_stop);
            (!verdicts.is_empty()).then_some(verdicts)
        })
        .await;
        assert!(holders.len() == 1 && holders[0].has_lease, "{holders:?}");
        let id = holders[0].node;
        let obstacles = verdict(&cluster, id % 3 + 1).await.obstacles;
        let named = format!("node {id} has the lease");
        assert!(
            obstacles.iter().any(|one| one.starts_with(&named)),
            "{obstacles:?}"
        );
        cluster.stop(id).await;
        send(&cluster, "t", round * 100..(round + 1) * 100).await;
        cluster.resume(id).await;
        waiting.retain(|other| *other != id);
    }
    assert_eq!(read(&cluster, "t").await, expected(0..300));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_outlasts_an_election_and_ends_by_a_release_its_expiry_or_a_restart() {
    let mut cluster = TestCluster::start_apart(3, &[]).await;
    let controller = cluster.quorum(1).leader().0;
    gets_lease(&cluster, 1, HOUR_MS).await;
    // A broker's lease does not hold up a controller.
    gets_lease(&cluster, controller, HOUR_MS).await;
    cluster.stop(controller).await;
    cluster.resume(controller).await;
    eventually("the controller ends its lease", || async {
        let lease = cluster.quorum(1).image().stop_lease(BrokerId(controller));
        lease.is_none().then_some(())
    })
    .await;
    let refused = lease(&cluster, 2, HOUR_MS).await;
    assert!(
        refused.obstacles.concat().contains("node 1 has the lease"),
        "{refused:?}"
    );

    let released: serde_json::Value = succeed(&cluster, "DELETE /cluster/stop-lease?node=1").await;
    assert_eq!(released["had_lease"], true);
    let again: serde_json::Value = succeed(&cluster, "DELETE /cluster/stop-lease?node=1").await;
    assert_eq!(again["had_lease"], false);
    let (status, unknown) = call(&cluster, "DELETE /cluster/stop-lease?node=77").await;
    assert!(
        status != 200 && unknown.to_string().contains("77"),
        "{unknown}"
    );
    gets_lease(&cluster, 2, 500).await;
    gets_lease(&cluster, 1, HOUR_MS).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lease_of_a_node_that_the_controller_has_not_heard_ends_with_its_next_start() {
    let mut cluster = TestCluster::start(3, &[]).await;
    for id in [3, 2, 1] {
        cluster.stop(id).await;
    }
    cluster.resume_together(&[1, 2]).await;
    gets_lease(&cluster, 3, HOUR_MS).await;
    let held = |cluster: &TestCluster| cluster.quorum(1).image().stop_lease(BrokerId(3));
    let lease = eventually("node 1 knows the lease", || async { held(&cluster) }).await;
    assert!(lease.incarnation.is_nil(), "{lease:?}");
    cluster.resume(3).await;
    eventually("the lease ends", || async {
        held(&cluster).is_none().then_some(())
    })
    .await;
    cluster.stop_all().await;
}
