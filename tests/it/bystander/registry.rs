//! Clients of the schema registry that hold its slots.

use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;

use super::{broker_with_bystander, expect_undisturbed};
use crate::registry::{LISTENER, Registry, TOPIC, numbered};
use crate::run_tool;

#[tokio::test(flavor = "multi_thread")]
async fn costly_checks_and_endless_bodies_hold_up_no_other_client_of_the_registry() {
    let (broker, mut bystander) = broker_with_bystander(&[LISTENER]).await;
    let registry = Registry::of(&broker);
    let wide = |prefix: &str| {
        let records = (0..9000)
            .map(|n| json!({"type": "record", "name": format!("{prefix}{n}"), "fields": []}));
        json!({"schema": json!(records.collect::<Vec<_>>()).to_string()})
    };
    registry.register("wide", &wide("A")).await;
    let costly = wide("B").to_string();
    let mut held = Vec::new();
    for (host, sent) in [(2, costly.as_str()), (3, "{")] {
        for _ in 0..40 {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, host], 0).into()).unwrap();
            let mut stream = socket
                .connect(broker.registry_address().parse().unwrap())
                .await
                .unwrap();
            let request = format!(
                "POST /subjects/wide/versions HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{sent}",
                costly.len()
            );
            held.push(tokio::spawn(async move {
                let _ = stream.write_all(request.as_bytes()).await;
                std::future::pending::<()>().await;
            }));
        }
    }
    // No request is repeated, so a wait behind the offenders would fail with 503.
    let large =
        json!({"schema": json!({"type": "string", "doc": "x".repeat(100_000)}).to_string()});
    for (subject, body) in [("small", numbered(1)), ("large", large)] {
        let (status, response) = registry
            .call(&format!("POST /subjects/{subject}/versions"), &body)
            .await;
        assert_eq!(status, 200, "{response}");
        registry
            .expect_schema(response["id"].as_i64().unwrap(), &body)
            .await;
    }
    expect_undisturbed(&broker, &mut bystander).await;
    held.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_fills_the_registry_leaves_space_for_the_schemas_of_others() {
    let (broker, mut bystander) =
        broker_with_bystander(&[LISTENER, ("strandline.registry.memory.bytes", "1048576")]).await;
    let registry = Registry::of(&broker);
    for length in [100_000, 1000, 10] {
        for number in 0.. {
            let schema =
                json!({"type": "string", "doc": format!("{number}{}", "x".repeat(length))});
            let (status, response) = registry
                .call(
                    "POST /subjects/flood/versions",
                    &json!({"schema": schema.to_string()}),
                )
                .await;
            if status != 200 {
                assert!(response.to_string().contains("is full"), "{response}");
                break;
            }
        }
    }
    registry.register("orders-value", &numbered(1)).await;
    expect_undisturbed(&broker, &mut bystander).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_wait_for_replicas_hold_up_no_producer_with_a_known_schema() {
    let mut cluster = strandline_tests::TestCluster::start(3, &[LISTENER]).await;
    let any = Registry::at(cluster.registry_address(cluster.any()));
    let known = any.register("known", &numbered(0)).await;
    let leader = cluster.wait_until_in_sync(TOPIC).await;
    let strict = "--alter --topic _schemas --add-config min.insync.replicas=3";
    assert!(run_tool(&cluster.address(leader), "kafka-configs", strict).await);
    let follower = leader % 3 + 1;
    cluster.stop(follower).await;
    let registry = Registry::at(cluster.registry_address(leader));
    let waiting: Vec<_> = (1..=6)
        .map(|number| {
            let registry = registry.clone();
            let line = "POST /subjects/new/versions";
            tokio::spawn(async move { registry.call(line, &numbered(number)).await })
        })
        .collect();
    for _ in 0..10 {
        assert_eq!(registry.register("known", &numbered(0)).await, known);
    }
    assert!(!waiting.iter().any(tokio::task::JoinHandle::is_finished));
    for change in waiting {
        assert_eq!(change.await.unwrap().0, 503);
    }
    // Only a record that was appended before the follower had left the ISR can have used an id.
    cluster.resume(follower).await;
    assert!(registry.register("later", &numbered(7)).await <= known + 2);
}
