//! The topic of another registry: read through a link, adopted, and released again.

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;

use super::*;
use crate::link::SERVERS;
use crate::recovery::{post, request};

/// A record as Karapace writes it.
fn foreign(subject: &str, id: i64, body: &Value) -> RecordToWrite {
    let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#);
    let value = json!({"subject": subject, "version": 1, "id": id, "schema": body["schema"], "deleted": false});
    RecordToWrite {
        timestamp: timestamp(0),
        key: Some(key.into()),
        value: Some(value.to_string().into()),
        headers: Vec::new(),
    }
}

async fn write(broker: &TestBroker, record: RecordToWrite) {
    broker
        .client()
        .await
        .produce(TOPIC, 0, Compression::Lz4, &[record])
        .await
        .unwrap();
}

async fn with_foreign_topic(properties: &[(&str, &str)], policy: &str) -> TestBroker {
    let broker = TestBroker::start(properties).await;
    broker
        .client()
        .await
        .create_topic(TOPIC, 1, &[("cleanup.policy", policy)])
        .await
        .unwrap();
    write(&broker, foreign("a", 7, &numbered(1))).await;
    broker
}

async fn adoption_fails(broker: &TestBroker, expected: &str) {
    let (status, body) = request(&broker.http_address(), "POST /registry/adopt", "").await;
    assert!(
        status == 422 && body.to_string().contains(expected),
        "{body}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_is_served_at_once_and_written_after_its_promotion() {
    let source = with_foreign_topic(&[], "compact").await;
    let target = TestBroker::start(&[LISTENER, (SERVERS, &source.address())]).await;
    let registry = Registry::of(&target);
    post(&target, "/links?name=old&topics=.*").await;
    write(&source, foreign("b", 8, &numbered(2))).await;
    eventually("the schemas arrive", || async {
        (registry.get("GET /subjects").await == json!(["a", "b"])).then_some(())
    })
    .await;
    assert_eq!(registry.register("a", &numbered(1)).await, 7);
    registry
        .rejects(
            "POST /subjects/a/versions",
            &numbered(3),
            422,
            "is a mirror",
        )
        .await;
    adoption_fails(&target, "is a mirror").await;
    let topic = crate::console::Browser::at(target.http_address())
        .ok("describe_topic", json!({"topic": TOPIC}))
        .await;
    assert_eq!(topic["topic"]["link"], "old");
    assert!(
        topic["denials"]["produce"].to_string().contains("mirror"),
        "{topic}"
    );

    post(&target, "/links/state?name=old&action=failover").await;
    assert_eq!(post(&target, "/registry/adopt").await["state"], "owned");
    registry.expect_schema(8, &numbered(2)).await;
    assert_eq!(registry.register("c", &numbered(2)).await, 8);
    // The source may have given out further ids.
    assert!(registry.register("a", &numbered(3)).await > 100_008);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ids_of_another_registry_stay_taken_when_its_topic_is_deleted() {
    let cluster = strandline_tests::TestCluster::start(3, &[LISTENER]).await;
    let leader = cluster
        .create_in_sync(TOPIC, &[("cleanup.policy", "compact")])
        .await;
    let mut client = cluster.client(leader).await;
    let records = [foreign("a", 7, &numbered(1))];
    client
        .produce(TOPIC, 0, Compression::None, &records)
        .await
        .unwrap();
    let registry = Registry::at(cluster.registry_address(leader));
    registry.expect_schema(7, &numbered(1)).await;
    eventually("the ids are reserved", || async {
        let claim = cluster.quorum(leader).image().registry_claim();
        (claim.last_reserved_id > 0).then_some(())
    })
    .await;
    delete_topic(&cluster.address(leader), TOPIC).await;
    assert!(registry.register("a", &numbered(2)).await > 100_007);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_adopted_topic_is_copied_to_the_bucket() {
    let broker = TestBroker::start_tiered(&[LISTENER]).await;
    let small = [
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "1024"),
    ];
    let mut client = broker.client().await;
    client.create_topic(TOPIC, 1, &small).await.unwrap();
    for id in 1..20 {
        write(
            &broker,
            foreign(&format!("s{id}"), id, &numbered(id as usize)),
        )
        .await;
    }
    post(&broker, "/registry/adopt").await;
    crate::recovery::wait_for_offset(&broker, TOPIC, LATEST_TIERED, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_adopted_only_when_that_is_safe_and_can_be_released() {
    let broker = with_foreign_topic(
        &[LISTENER, ("group.initial.rebalance.delay.ms", "0")],
        "delete",
    )
    .await;
    let registry = Registry::of(&broker);
    adoption_fails(&broker, "cleanup.policy=compact").await;
    assert!(
        run_tool(
            &broker.address(),
            "kafka-configs",
            "--alter --topic _schemas --add-config cleanup.policy=compact"
        )
        .await
    );

    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let group = m::GroupId("schema-registry".into());
    let find = m::FindCoordinatorRequest::default().with_key(group.0.clone());
    let join = m::JoinGroupRequest::default()
        .with_group_id(group.clone())
        .with_session_timeout_ms(60_000)
        .with_rebalance_timeout_ms(60_000)
        .with_protocol_type("sr".into())
        .with_protocols(vec![
            JoinGroupRequestProtocol::default().with_name("v0".into()),
        ]);
    let joined = strandline_tests::within(PATIENCE, "the other registry joins", async || {
        let _: m::FindCoordinatorResponse = connection
            .call(ApiKey::FindCoordinator, 2, &find)
            .await
            .unwrap();
        let response: m::JoinGroupResponse =
            connection.call(ApiKey::JoinGroup, 2, &join).await.unwrap();
        (response.error_code == 0).then_some(response.member_id)
    });
    let leave = m::LeaveGroupRequest::default()
        .with_group_id(group)
        .with_member_id(joined.await.unwrap());
    adoption_fails(&broker, "the group schema-registry has members").await;
    let _: m::LeaveGroupResponse = connection
        .call(ApiKey::LeaveGroup, 1, &leave)
        .await
        .unwrap();

    post(&broker, "/registry/adopt").await;
    let own = registry.register("own", &numbered(2)).await;
    assert_eq!(
        post(&broker, "/registry/release").await["state"],
        "unclaimed"
    );
    registry
        .rejects("DELETE /subjects/own", &Value::Null, 422, "read-only")
        .await;
    write(&broker, foreign("b", own + 1, &numbered(3))).await;
    registry.expect_schema(own + 1, &numbered(3)).await;
    post(&broker, "/registry/adopt").await;
    assert!(registry.register("own", &numbered(4)).await > own + 1);
}
