//! Any broker serves the registry, through elections and restarts.

use std::collections::BTreeMap;

use futures::future::join_all;
use strandline_tests::TestCluster;

use super::*;
use crate::recovery::request;
use crate::replica::compaction_settings::set;

#[tokio::test(flavor = "multi_thread")]
async fn the_first_change_creates_the_topic_which_no_client_can_harm() {
    let mut broker = TestBroker::start(&[LISTENER]).await;
    let registry = Registry::of(&broker);
    assert_eq!(registry.get("GET /subjects").await, json!([]));
    registry
        .rejects("GET /schemas/ids/1", &Value::Null, 404, "40403")
        .await;
    registry
        .rejects("DELETE /subjects/s", &Value::Null, 404, "40401")
        .await;
    registry
        .rejects(
            "POST /subjects/s/versions",
            &json!({"schema": "{"}),
            422,
            "42201",
        )
        .await;
    assert!(
        !run_tool(
            &broker.address(),
            "kafka-topics",
            "--describe --topic _schemas"
        )
        .await
    );

    assert_eq!(registry.register("s", &numbered(1)).await, 1);
    assert_eq!(registry.register("s", &numbered(2)).await, 2);
    let keyed = [RecordToWrite {
        key: Some("k".into()),
        ..RecordToWrite::default()
    }];
    assert!(
        broker
            .client()
            .await
            .produce(TOPIC, 0, Compression::None, &keyed)
            .await
            .is_err()
    );
    for (tool, arguments) in [
        ("kafka-topics", "--delete --topic _schemas"),
        ("kafka-topics", "--alter --topic _schemas --partitions 2"),
        (
            "kafka-configs",
            "--alter --topic _schemas --add-config cleanup.policy=delete",
        ),
        (
            "kafka-configs",
            "--alter --topic _schemas --delete-config cleanup.policy",
        ),
        (
            "kafka-configs",
            "--alter --broker-defaults --delete-config strandline.registry.claim",
        ),
        (
            "kafka-configs",
            "--alter --broker-defaults --add-config strandline.registry.claim=none:0",
        ),
    ] {
        assert!(
            !run_tool(&broker.address(), tool, arguments).await,
            "{arguments}"
        );
    }
    assert!(
        run_tool(
            &broker.address(),
            "kafka-configs",
            "--alter --broker-defaults --add-config log.retention.ms=9000000"
        )
        .await
    );
    broker.kill().await;
    broker.resume().await;
    let registry = Registry::of(&broker);
    registry.expect_schema(2, &numbered(2)).await;
    assert_eq!(registry.register("t", &numbered(1)).await, 1);
    assert!(registry.register("s", &numbered(3)).await > 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_registrations_at_all_brokers_get_distinct_ids_through_elections() {
    let mut cluster = TestCluster::start(3, &[LISTENER]).await;
    let mut owners = BTreeMap::new();
    for round in 0..3 {
        let registries: Vec<_> = cluster
            .ids()
            .into_iter()
            .map(|id| Registry::at(cluster.registry_address(id)))
            .collect();
        let numbers = round * 12..(round + 1) * 12;
        let registering = numbers.map(async |number| {
            (
                registries[number % 3]
                    .register("s", &numbered(number))
                    .await,
                number,
            )
        });
        for (id, number) in join_all(registering).await {
            assert_eq!(owners.insert(id, number), None);
        }
        let leader = cluster.wait_until_in_sync(TOPIC).await;
        cluster.stop(leader).await;
        let survivor = Registry::at(cluster.registry_address(cluster.any()));
        for (id, number) in &owners {
            survivor.expect_schema(*id, &numbered(*number)).await;
        }
        assert_eq!(
            survivor.get("GET /subjects/s/versions").await,
            json!((1..=owners.len()).collect::<Vec<_>>())
        );
        cluster.resume(leader).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_registry_rejects_new_schemas_and_serves_the_others() {
    let broker =
        TestBroker::start(&[LISTENER, ("strandline.registry.memory.bytes", "1048576")]).await;
    let registry = Registry::of(&broker);
    let large = |letter: &str| json!({"schema": json!({"type": "string", "doc": letter.repeat(600_000)}).to_string()});
    let id = registry.register("a", &large("a")).await;
    registry
        .rejects(
            "POST /subjects/b/versions",
            &large("b"),
            422,
            "strandline.registry.memory.bytes",
        )
        .await;
    assert_eq!(
        crate::bystander::metric(&broker, "strandline_pool_full{pool=\"schema-registry\"").await
            as i64,
        1
    );
    assert_eq!(registry.register("a", &large("a")).await, id);
    registry.get("DELETE /subjects/a").await;
    registry.get("DELETE /subjects/a?permanent=true").await;
    let id_of_b = registry.register("b", &large("b")).await;
    assert_eq!(id_of_b, id + 1, "a rejected schema uses no id");

    let line = "POST /subjects/c/versions";
    registry.rejects(line, &large("c"), 422, "is full").await;
    set(&broker, 4, "1", &[MORE_MEMORY]).await;
    eventually("the registry has room", || async {
        (registry.call(line, &large("c")).await.0 == 200).then_some(())
    })
    .await;
    assert!(registry.register("c", &large("c")).await > id_of_b);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unclean_election_loses_schemas_but_gives_out_none_of_their_ids_again() {
    let mut cluster = TestCluster::start_apart(3, &[LISTENER]).await;
    let first = Registry::at(cluster.registry_address(cluster.any()));
    let kept = first.register("s", &numbered(0)).await;
    let leader = cluster.wait_until_in_sync(TOPIC).await;
    let lax = "--alter --topic _schemas --add-config min.insync.replicas=1,unclean.leader.election.enable=true";
    assert!(run_tool(&cluster.address(leader), "kafka-configs", lax).await);
    let stale = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    cluster.stop_all_but(leader, TOPIC).await;
    let lost = Registry::at(cluster.registry_address(leader))
        .register("s", &numbered(1))
        .await;
    cluster.stop(leader).await;
    cluster.resume(stale).await;
    let registry = Registry::at(cluster.registry_address(stale));
    registry.expect_schema(kept, &numbered(0)).await;
    assert_eq!(registry.get("GET /subjects/s/versions").await, json!([1]));
    assert!(registry.register("s", &numbered(2)).await > lost);
}

#[tokio::test(flavor = "multi_thread")]
async fn below_level_5_a_registration_names_the_upgrade() {
    let broker = TestBroker::start(&[LISTENER]).await;
    let registry = Registry::of(&broker);
    let downgrade = "downgrade --feature strandline.version=4";
    assert!(run_tool(&broker.address(), "kafka-features", downgrade).await);
    let line = "POST /subjects/s/versions";
    registry
        .rejects(line, &numbered(1), 422, "kafka-features upgrade")
        .await;
    let upgrade = "upgrade --feature strandline.version=5";
    assert!(run_tool(&broker.address(), "kafka-features", upgrade).await);
    assert_eq!(registry.register("s", &numbered(1)).await, 1);
}

/// The paused controller stands for one of an older release, which cannot decode the command.
#[tokio::test(flavor = "multi_thread")]
async fn below_level_5_a_broker_names_the_upgrade_without_its_controller() {
    let cluster = TestCluster::start_apart(1, &[]).await;
    let downgrade = "downgrade --feature strandline.version=4";
    assert!(run_tool(&cluster.address(1), "kafka-features", downgrade).await);
    cluster.create_on(TOPIC, &[1]).await;
    cluster.wait_for(TOPIC, "a leader", |_| true).await;
    let _paused = cluster.pause_quorum_member(cluster.controllers()[0]).await;
    let (status, body) = request(&cluster.http_address(1), "POST /registry/adopt", "").await;
    let upgrade = "kafka-features upgrade --feature strandline.version=5";
    assert!(
        status == 422 && body.to_string().contains(upgrade),
        "{status}: {body}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn forms_and_pages_of_other_sites_are_rejected() {
    let broker = TestBroker::start(&[LISTENER]).await;
    let registry = Registry::of(&broker);
    let line = "POST /subjects/s/versions";
    for (name, value, status) in [
        ("Content-Type", "text/plain", 415),
        ("Accept", "text/html", 406),
        ("Origin", "http://site.example", 403),
    ] {
        registry
            .with(name, value)
            .rejects(line, &numbered(1), status, "")
            .await;
    }
    let typed = registry
        .with("Content-Type", "application/json; charset=UTF-8")
        .with("Accept", "text/html, */*; q=0.2");
    assert_eq!(typed.register("s", &numbered(1)).await, 1);
}
