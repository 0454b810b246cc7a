//! Decommissions and balances of running clusters, through the routes under `/cluster`.

use serde_json::Value;
use strandline_broker::Server;
use strandline_broker::operations::{BalancePlan, ClusterHealth, ClusterStatus, Operations};
use strandline_tests::numbered::{expected, read, send};
use strandline_tests::{SharedTier, TestCluster, eventually};

use crate::recovery::request;

const TOPICS: [&str; 4] = ["a", "b", "c", "d"];
/// A move of a topic from [`with_slow_move`] takes minutes at this rate.
const SLOW: (&str, &str) = ("strandline.balance.throttle.bytes.per.second", "65536");

pub(super) async fn call(cluster: &TestCluster, line: &str) -> (u16, Value) {
    request(&cluster.http_address(cluster.any()), line, "").await
}

pub(super) async fn succeed<T: serde::de::DeserializeOwned>(
    cluster: &TestCluster,
    line: &str,
) -> T {
    eventually(line, || async {
        let (status, body) = call(cluster, line).await;
        assert!([200, 503].contains(&status), "{line}: {body}");
        (status == 200).then(|| serde_json::from_value(body).unwrap())
    })
    .await
}

pub(super) async fn wait_for(
    cluster: &TestCluster,
    what: &str,
    holds: impl Fn(&ClusterStatus) -> bool,
) -> ClusterStatus {
    eventually(what, || async {
        Some(succeed(cluster, "GET /cluster/status").await).filter(&holds)
    })
    .await
}

pub(super) async fn decommission(cluster: &TestCluster, id: i32) -> Operations {
    succeed(cluster, &format!("POST /cluster/decommission?broker={id}")).await
}

pub(super) async fn wait_for_brokers(cluster: &TestCluster, ids: &[i32]) -> ClusterStatus {
    wait_for(cluster, &format!("the brokers are {ids:?}"), |status| {
        let brokers = status.brokers.iter();
        brokers.map(|b| b.id).eq(ids.iter().copied()) && status.health == ClusterHealth::Healthy
    })
    .await
}

async fn fill(cluster: &TestCluster, configs: &[(&str, &str)]) {
    for topic in TOPICS {
        cluster.create_in_sync(topic, configs).await;
        for batch in 0..4 {
            send(cluster, topic, batch * 100..(batch + 1) * 100).await;
        }
    }
}

async fn check_records(cluster: &TestCluster) {
    for topic in TOPICS {
        assert_eq!(read(cluster, topic).await, expected(0..400), "{topic}");
    }
}

/// Broker 4 is new, and a topic on the other three has several fetches' worth of records.
async fn with_slow_move() -> TestCluster {
    let mut cluster = TestCluster::start(3, &[SLOW, ("replica.fetch.max.bytes", "100000")]).await;
    // A list that an earlier reassignment has left, without a rate.
    cluster
        .create_in_sync("a", &[("follower.replication.throttled.replicas", "*")])
        .await;
    for batch in 0..20 {
        send(&cluster, "a", batch * 20_000..(batch + 1) * 20_000).await;
    }
    cluster.add_broker(4).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_broker_gets_its_share_of_tiered_partitions_and_leaves_again() {
    let tier = SharedTier::default();
    let mut cluster = TestCluster::start(
        3,
        &tier.properties(&[("log.retention.check.interval.ms", "100")]),
    )
    .await;
    let tiered = [
        ("remote.storage.enable", "true"),
        ("segment.ms", "100"),
        ("local.retention.ms", "1"),
    ];
    fill(&cluster, &tiered).await;
    cluster.add_broker(4).await;
    let plan: BalancePlan = eventually("the plan has the new broker", || async {
        Some(succeed::<BalancePlan>(&cluster, "GET /cluster/balance").await)
            .filter(|plan| !plan.moves.is_empty())
    })
    .await;
    assert_eq!(plan.moves.iter().map(|m| m.copies).sum::<usize>(), 3);
    let before = wait_for_brokers(&cluster, &[1, 2, 3, 4]).await;
    assert_eq!(before.brokers[3].replicas, 0, "a preview changes nothing");

    let _: Operations = succeed(&cluster, "POST /cluster/balance").await;
    let after = wait_for(&cluster, "the balance ends", |s| !s.operations.balancing).await;
    assert!(
        after
            .brokers
            .iter()
            .all(|b| (b.replicas, b.leaders) == (3, 1)),
        "{after:?}"
    );
    check_records(&cluster).await;

    decommission(&cluster, 4).await;
    wait_for_brokers(&cluster, &[1, 2, 3]).await;
    check_records(&cluster).await;
    eventually("the broker says why it is not ready", || async {
        cluster
            .http_get(4, "/readyz")
            .await
            .contains("is decommissioned")
            .then_some(())
    })
    .await;
    cluster.stop(4).await;
    let error = Server::start(cluster.settings(4)).await.err().unwrap();
    assert!(error.to_string().contains("was decommissioned"), "{error}");
    let _: Operations = succeed(&cluster, "DELETE /cluster/decommission?broker=4").await;
    cluster.resume(4).await;
    wait_for_brokers(&cluster, &[1, 2, 3, 4]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_active_controller_loses_its_replicas_and_its_vote_and_can_return() {
    let mut cluster = TestCluster::start(3, &[]).await;
    fill(&cluster, &[]).await;
    let leader = cluster.quorum(1).leader().0;
    let line = format!("POST /cluster/decommission?broker={leader}");
    let (status, body) = call(&cluster, &line).await;
    assert_eq!(status, 409, "{body}");
    assert!(
        body["reason"]
            .as_str()
            .unwrap()
            .contains("replication factor of 3"),
        "{body}"
    );

    cluster.add_broker(4).await;
    wait_for_brokers(&cluster, &[1, 2, 3, 4]).await;
    decommission(&cluster, leader).await;
    let others: Vec<_> = (1..=4).filter(|id| *id != leader).collect();
    let status = wait_for_brokers(&cluster, &others).await;
    let voters: Vec<_> = status.quorum.unwrap().voters.iter().map(|v| v.id).collect();
    assert_eq!(voters, others[..2]);
    check_records(&cluster).await;

    let _: Operations = succeed(&cluster, &line.replace("POST", "DELETE")).await;
    wait_for_brokers(&cluster, &[1, 2, 3, 4]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_down_can_go_but_not_one_whose_vote_is_needed() {
    let mut cluster = TestCluster::start(3, &[]).await;
    fill(&cluster, &[]).await;
    cluster.add_broker(4).await;
    cluster.stop(3).await;
    let is_missed = |s: &ClusterStatus| s.problems.contains(&"voter 3 is unreachable".to_owned());
    let status = wait_for(&cluster, "the voter is missed", |s| {
        is_missed(s) && s.brokers[2].state == "down"
    })
    .await;
    assert_eq!(
        (status.health, status.under_replicated_partitions),
        (ClusterHealth::Degraded, 4)
    );
    let (status, body) = call(&cluster, "POST /cluster/decommission?broker=2").await;
    assert_eq!(status, 409, "{body}");
    assert!(
        body["reason"].as_str().unwrap().contains("no majority"),
        "{body}"
    );
    decommission(&cluster, 3).await;
    wait_for_brokers(&cluster, &[1, 2, 4]).await;
    check_records(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_decommission_survives_restarts_of_all_nodes_and_can_be_cancelled() {
    let mut cluster = with_slow_move().await;
    decommission(&cluster, 3).await;
    wait_for(&cluster, "the move starts", |s| s.operations.moves == 1).await;
    for id in 1..=3 {
        cluster.stop(id).await;
        cluster.resume(id).await;
        let is_back =
            |s: &ClusterStatus| s.health == ClusterHealth::Healthy && s.operations.moves == 1;
        wait_for(&cluster, "the move continues", is_back).await;
    }
    let cancelled: Operations = succeed(&cluster, "DELETE /cluster/decommission?broker=3").await;
    assert_eq!((cancelled.moves, cancelled.decommissions.len()), (0, 0));
    let state = cluster
        .wait_for("a", "the move is taken back", |p| !p.replicas.contains(&4))
        .await;
    assert_eq!(state.replicas.len(), 3);

    decommission(&cluster, 3).await;
    cluster.set_properties(4, &[(SLOW.0, "100000000")]);
    cluster.stop(4).await;
    cluster.resume(4).await;
    wait_for_brokers(&cluster, &[1, 2, 4]).await;
    assert_eq!(read(&cluster, "a").await, expected(0..400_000));
    let browser = crate::console::Browser::at(cluster.http_address(3));
    eventually("the console names the decommission", || async {
        let listed = browser.call("list_topics", serde_json::json!({})).await;
        listed.err().filter(|e| e.contains("is decommissioned"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_stays_on_a_broker_that_is_down() {
    let mut cluster = TestCluster::start(1, &[("default.replication.factor", "1")]).await;
    cluster.add_broker(2).await;
    let mut client = cluster.client(1).await;
    for topic in ["a", "b"] {
        client.create_topic(topic, 1, &[]).await.unwrap();
    }
    assert_eq!(
        cluster
            .wait_for("b", "a broker leads", |_| true)
            .await
            .leader,
        2
    );
    send(&cluster, "b", 0..100).await;
    cluster.stop(2).await;
    decommission(&cluster, 2).await;
    let status = wait_for(&cluster, "the partition is offline", |s| {
        s.offline_partitions == 1
    })
    .await;
    assert_eq!(status.health, ClusterHealth::Unavailable);
    let waiting_for = status.operations.decommissions[0].waiting_for.as_deref();
    assert_eq!(waiting_for, Some("b-0 has no leader"));
    cluster.resume(2).await;
    wait_for_brokers(&cluster, &[1]).await;
    assert_eq!(read(&cluster, "b").await, expected(0..100));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interval_balances_without_a_request() {
    let mut cluster = TestCluster::start(3, &[("strandline.balance.interval.ms", "100")]).await;
    fill(&cluster, &[]).await;
    cluster.add_broker(4).await;
    wait_for(&cluster, "the new broker has its share", |status| {
        let shares = status.brokers.iter().map(|b| (b.replicas, b.leaders));
        shares.eq([(3, 1); 4])
    })
    .await;
    check_records(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_request_changes_nothing() {
    let cluster = TestCluster::start(1, &[]).await;
    for (line, expected) in [
        ("POST /cluster/decommission", 400),
        ("POST /cluster/decommission?broker=x", 400),
        ("POST /cluster/decommission?broker=7", 404),
        ("POST /cluster/decommission?broker=1", 409),
        ("DELETE /cluster/decommission?broker=1", 409),
        ("POST /cluster/balance?dry_run=true", 400),
    ] {
        assert_eq!(call(&cluster, line).await.0, expected, "{line}");
    }
    assert!(cluster.quorum(1).image().balancing().is_idle());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decommission_that_fails_for_a_lost_majority_does_not_run_later() {
    let mut cluster = TestCluster::start_apart(2, &[]).await;
    let leader = wait_for_brokers(&cluster, &[1, 2])
        .await
        .quorum
        .unwrap()
        .leader;
    let mut followers = cluster.controllers();
    followers.retain(|id| *id != leader);
    for id in &followers {
        cluster.stop(*id).await;
    }
    let (status, body) = call(&cluster, "POST /cluster/decommission?broker=2").await;
    assert_eq!(status, 503, "{body}");
    assert!(
        !body.to_string().contains("may still take effect"),
        "{body}"
    );
    cluster.resume_together(&followers).await;
    let operations: Operations = succeed(&cluster, "DELETE /cluster/balance").await;
    assert_eq!(operations.decommissions, []);
}
