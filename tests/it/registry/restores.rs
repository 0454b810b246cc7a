//! Schemas come back with their records, and no lost id is given out again.

use std::collections::BTreeSet;

use strandline_broker::restore::PointChoice;

use super::*;
use crate::recovery::{ON_REQUEST, lose, post, request, take_point};
use crate::server::restore::{run, serve};

#[tokio::test(flavor = "multi_thread")]
async fn two_restores_of_one_point_share_no_id_with_each_other_or_with_the_lost_cluster() {
    let mut broker = TestBroker::start_tiered(&[LISTENER, ON_REQUEST]).await;
    let saved = Registry::of(&broker).register("s", &numbered(0)).await;
    let point = take_point(&broker.http_address()).await;
    let mut ids = BTreeSet::from([saved]);
    for branch in 1..=3 {
        let registry = Registry::of(&broker);
        registry.expect_schema(saved, &numbered(0)).await;
        assert_eq!(registry.get("GET /subjects/s/versions").await, json!([1]));
        // More than one reservation.
        for number in 0..120 {
            assert!(
                ids.insert(
                    registry
                        .register("s", &numbered(branch * 1000 + number))
                        .await
                )
            );
        }
        lose(&mut broker).await;
        run(&broker.settings(), |options| {
            options.point = PointChoice::Id(point);
        })
        .await
        .unwrap();
        serve(&mut broker, TOPIC).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_restore_serves_its_schemas_and_gives_out_no_id() {
    let mut broker = TestBroker::start_tiered(&[LISTENER, ON_REQUEST]).await;
    let saved = Registry::of(&broker).register("s", &numbered(0)).await;
    take_point(&broker.http_address()).await;
    lose(&mut broker).await;
    run(&broker.settings(), |options| options.is_read_only = true)
        .await
        .unwrap();
    serve(&mut broker, TOPIC).await;
    let registry = Registry::of(&broker);
    assert_eq!(registry.register("s", &numbered(0)).await, saved);
    let line = "POST /subjects/s/versions";
    registry
        .rejects(line, &numbered(1), 422, "--read-only")
        .await;
    let (_, status) = request(&broker.http_address(), "GET /registry/status", "").await;
    assert_eq!(status["state"], "restored");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_serves_the_uploaded_schemas_from_the_bucket() {
    let mut broker = TestBroker::start_tiered(&[LISTENER, ON_REQUEST]).await;
    let registry = Registry::of(&broker);
    let first = registry.register("s", &numbered(0)).await;
    assert!(
        run_tool(
            &broker.address(),
            "kafka-configs",
            "--alter --topic _schemas --add-config internal.segment.bytes=1024"
        )
        .await
    );
    let mut highest = first;
    for number in 1..20 {
        highest = registry.register("s", &numbered(number)).await;
    }
    crate::recovery::wait_for_offset(&broker, TOPIC, LATEST_TIERED, 10).await;
    lose(&mut broker).await;
    run(&broker.settings(), |options| {
        options.point = PointChoice::Salvage;
    })
    .await
    .unwrap();
    serve(&mut broker, TOPIC).await;
    let registry = Registry::of(&broker);
    registry.expect_schema(first, &numbered(0)).await;
    registry
        .rejects(
            "POST /subjects/t/versions",
            &numbered(99),
            422,
            "registry adopt",
        )
        .await;
    assert!(
        run_tool(
            &broker.address(),
            "kafka-configs",
            "--alter --topic _schemas --add-config cleanup.policy=compact"
        )
        .await
    );
    post(&broker, "/registry/adopt").await;
    assert!(registry.register("t", &numbered(99)).await > highest);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_remote_segments_of_the_registry_cannot_be_deleted() {
    let broker = TestBroker::start_tiered(&[LISTENER]).await;
    Registry::of(&broker).register("s", &numbered(0)).await;
    let disable = "--alter --topic _schemas --add-config remote.storage.enable=false,remote.log.delete.on.disable=true";
    assert!(!run_tool(&broker.address(), "kafka-configs", disable).await);
    post(&broker, "/registry/release").await;
    assert!(run_tool(&broker.address(), "kafka-configs", disable).await);
}
