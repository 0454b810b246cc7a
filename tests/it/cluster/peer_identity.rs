//! Addresses that lead to another node, or to another cluster with the same node ids.

use std::time::Duration;

use strandline_broker::Server;
use strandline_tests::numbered::{expected, read, send};
use strandline_tests::{Forwarder, TestCluster, eventually, logged};

/// Longer than a node that a controller refuses takes to exit.
const PATIENCE: Duration = Duration::from_secs(8);
const ID: &str = "strandline.cluster.id";

async fn until_unreachable(cluster: &TestCluster, from: i32, voters: &[i32]) {
    eventually("the voters' reachability", || async {
        let all = cluster.quorum(from).voter_connections().into_iter();
        let missing = all.filter(|voter| voter.failure.is_some());
        missing
            .map(|voter| voter.node_id)
            .eq(voters.iter().copied())
            .then_some(())
    })
    .await;
}

async fn until_status_says(cluster: &TestCluster, id: i32, text: &str) {
    eventually(text, || async {
        cluster
            .http_get(id, "/readyz")
            .await
            .contains(text)
            .then_some(())
    })
    .await;
}

async fn a_stopped_voters_name_leads_to(own_id: &str, other_id: &str, reason: &str) {
    let mut own = TestCluster::start(3, &[(ID, own_id)]).await;
    let mut other = TestCluster::start(3, &[(ID, other_id)]).await;
    for cluster in [&own, &other] {
        cluster.create_in_sync("t", &[]).await;
        send(cluster, "t", 0..10).await;
    }
    own.stop(3).await;
    let name = Forwarder::start(&own.controller_address(3), &other.controller_address(3)).await;
    until_status_says(&own, 1, reason).await;
    let metrics = own.http_get(1, "/metrics").await;
    for line in ["voter=\"2\"} 1", "voter=\"3\"} 0"] {
        assert!(
            metrics.contains(&format!("strandline_quorum_voter_reachable{{{line}")),
            "{line}"
        );
    }
    let nodes = [own.quorum(1), own.quorum(2), other.quorum(3)];
    let failed = futures::future::select_all(nodes.map(|node| Box::pin(node.failed())));
    let failed = tokio::time::timeout(PATIENCE, failed).await;
    assert_eq!(failed.ok().map(|(reason, ..)| reason), None);
    send(&own, "t", 10..20).await;

    name.stop().await;
    own.resume(3).await;
    until_unreachable(&own, 1, &[]).await;
    assert_eq!(read(&own, "t").await, expected(0..20));
    assert_eq!(read(&other, "t").await, expected(0..10));
    own.stop_all().await;
    other.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_voters_name_leads_to_another_cluster() {
    a_stopped_voters_name_leads_to("first", "second", "belongs to cluster second").await;
}

/// The examples of container images all have one id.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_voters_name_leads_to_another_cluster_with_the_same_id() {
    a_stopped_voters_name_leads_to("same", "same", "a controller outside the quorum").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_node_takes_no_seat_in_another_cluster_and_forms_its_own_later() {
    let mut other = TestCluster::start(3, &[(ID, "established")]).await;
    let voters = async |cluster: &TestCluster| {
        let described = eventually("a leader", || cluster.quorum(1).describe()).await;
        assert!(described.observers.is_empty(), "{described:?}");
        described
            .voters
            .iter()
            .map(|voter| voter.directory_id)
            .collect::<Vec<_>>()
    };
    let before = voters(&other).await;
    other.stop(3).await;

    let mut own = TestCluster::prepare(3, &[(ID, "newcomer")]);
    let mut names = Vec::new();
    for id in [1, 2] {
        names.push(
            Forwarder::start(&own.controller_address(id), &other.controller_address(id)).await,
        );
    }
    let empty = tokio::spawn(Server::start(own.settings(3)));
    for line in [
        "cluster newcomer, and this node to cluster established",
        "cluster established, and this node to cluster newcomer",
    ] {
        eventually(line, || async {
            (logged(&[line]).len() >= 4).then_some(())
        })
        .await;
    }
    assert_eq!(voters(&other).await, before);

    for name in names {
        name.stop().await;
    }
    own.resume_together(&[1, 2]).await;
    let third = empty.await.unwrap().unwrap();
    assert_eq!(
        third.quorum().image().cluster_id.as_deref(),
        Some("newcomer")
    );
    assert_eq!(voters(&own).await.len(), 3);
    third.shutdown().await;
    own.stop_all().await;
    other.stop_all().await;
}

/// A forwarder in front of each node's address, on the same host.
async fn names(address: impl Fn(i32) -> String) -> Vec<Forwarder> {
    let mut names = Vec::new();
    for target in [1, 2, 3].map(address) {
        let host = target.rsplit_once(':').unwrap().0;
        names.push(Forwarder::start(&format!("{host}:0"), &target).await);
    }
    names
}

async fn two_nodes_swap_addresses(by_bootstrap_servers: bool) {
    let mut cluster = TestCluster::prepare(3, &[]);
    let names = names(|id| cluster.controller_address(id)).await;
    let addresses: Vec<&str> = names.iter().map(Forwarder::address).collect();
    let voters: Vec<String> = (1..)
        .zip(&addresses)
        .map(|(id, at)| format!("{id}@{at}"))
        .collect();
    for id in 1..=3 {
        cluster.set_properties(id, &[("controller.quorum.voters", &voters.join(","))]);
    }
    cluster.resume_together(&[1, 2, 3]).await;
    cluster.create_in_sync("t", &[]).await;
    send(&cluster, "t", 0..10).await;
    if by_bootstrap_servers {
        cluster.stop_all().await;
        for (id, address) in (1..).zip(&addresses) {
            let advertised = format!("PLAINTEXT://{},CONTROLLER://{address}", cluster.address(id));
            cluster.set_properties(
                id,
                &[
                    ("controller.quorum.voters", ""),
                    ("controller.quorum.bootstrap.servers", &addresses.join(",")),
                    ("advertised.listeners", &advertised),
                ],
            );
        }
        cluster.resume_together(&[1, 2, 3]).await;
    }

    names[0].redirect(&cluster.controller_address(2));
    names[1].redirect(&cluster.controller_address(1));
    until_status_says(&cluster, 1, "the address leads to this process").await;
    until_status_says(&cluster, 3, "meant for node 1 and has reached node 2").await;
    until_unreachable(&cluster, 2, &[1]).await;

    names[0].redirect(&cluster.controller_address(1));
    names[1].redirect(&cluster.controller_address(2));
    for id in 1..=3 {
        until_unreachable(&cluster, id, &[]).await;
    }
    cluster.wait_until_in_sync("t").await;
    cluster.stop(3).await;
    eventually("the two have a quorum", || async {
        cluster
            .quorum(1)
            .confirm_image(std::time::Instant::now())
            .await
            .then_some(())
    })
    .await;
    send(&cluster, "t", 10..20).await;
    assert_eq!(read(&cluster, "t").await, expected(0..20));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn static_voters_that_swap_addresses_find_each_other_again() {
    two_nodes_swap_addresses(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dynamic_voters_that_swap_addresses_find_each_other_again() {
    two_nodes_swap_addresses(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_fetcher_fetches_from_no_other_broker_and_no_other_cluster() {
    let mut other = TestCluster::start(3, &[(ID, "foreign")]).await;
    let mut cluster = TestCluster::prepare(3, &[]);
    let names = names(|id| cluster.address(id)).await;
    for (id, name) in (1..).zip(&names) {
        let advertised = format!("PLAINTEXT://{}", name.address());
        cluster.set_properties(id, &[("advertised.listeners", &advertised)]);
    }
    cluster.resume_together(&[1, 2, 3]).await;
    let leader = cluster.create_in_sync("t", &[]).await;
    send(&cluster, "t", 0..10).await;
    let (name, follower) = (&names[leader as usize - 1], leader % 3 + 1);
    for (target, reason) in [
        (
            other.address(leader),
            "belongs to cluster foreign".to_owned(),
        ),
        (
            cluster.address(follower),
            format!("has reached node {follower}"),
        ),
    ] {
        name.redirect(&target);
        eventually(&reason, || async {
            logged(&[name.address(), &reason]).pop()
        })
        .await;
    }
    name.redirect(&cluster.address(leader));
    send(&cluster, "t", 10..20).await;
    cluster.wait_until_in_sync("t").await;
    assert_eq!(read(&cluster, "t").await, expected(0..20));
    cluster.stop_all().await;
    other.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_a_cluster_id_takes_that_of_its_controller() {
    let mut cluster = TestCluster::prepare_apart(1, &[("default.replication.factor", "1")]);
    cluster.set_properties(101, &[(ID, "of-the-controller")]);
    cluster.resume_together(&[1, 101]).await;
    assert_eq!(
        cluster.quorum(1).image().cluster_id.as_deref(),
        Some("of-the-controller")
    );
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_is_ready_only_while_a_leader_has_a_majority() {
    let mut cluster = TestCluster::prepare_apart(3, &[]);
    cluster.resume_together(&[101, 102, 103]).await;
    until_status_says(&cluster, 101, "\"ready\"").await;
    for id in [102, 103] {
        cluster.stop(id).await;
    }
    until_status_says(&cluster, 101, "has no leader").await;
    cluster.stop(101).await;
    cluster.resume(101).await;
    let status = cluster.http_get(101, "/readyz").await;
    assert!(status.contains("has no leader"), "{status}");
    cluster.resume(102).await;
    until_status_says(&cluster, 101, "\"ready\"").await;
    cluster.stop_all().await;
}
