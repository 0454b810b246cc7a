//! The audit log, read back from its file or its topic.

use std::collections::BTreeSet;
use std::path::Path;

use kafka_protocol::messages as m;
use serde_json::{Value, json};
use strandline_tests::topic_name;
use strandline_types::acl::AclOperation::{Alter, AlterConfigs, Create, Delete};
use strandline_wire::ApiKey;

use super::apis::{Raw, ask, rows};
use super::*;
use crate::{produce, read_all};

const LOG: &str = "strandline.audit.log";

pub(super) fn lines_of(path: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap();
    text.lines().map(|line| line.parse().unwrap()).collect()
}

/// The number of lines that have all fields of `wanted`.
pub(super) fn count(lines: &[Value], wanted: &Value) -> usize {
    let fields = wanted.as_object().unwrap();
    lines
        .iter()
        .filter(|line| fields.iter().all(|(name, value)| line[name] == *value))
        .count()
}

/// Does one thing of each kind; returns the lines that must follow.
async fn act(broker: &TestBroker) -> Vec<Value> {
    let mut admin = client_of(broker, "admin").await;
    admin.create_topic("t", 2, &[]).await.unwrap();
    assert!(!administer(broker, "kafka-topics", "--create --topic t").await);
    produce(&mut admin, "t", 10, 10).await;
    let entry = "--add --deny-principal User:bob --operation Describe --topic t";
    assert!(administer(broker, "kafka-acls", entry).await);
    client_of(broker, "bob")
        .await
        .list_offset("t", 0, -1)
        .await
        .unwrap_err();
    assert!(!is_admitted(&broker.address(), &sasl("PLAIN", "alice", "wrong")).await);
    alter_configs(broker, "--topic t --add-config retention.ms=7000000").await;
    assert!(administer(broker, "kafka-topics", "--delete --topic t").await);
    vec![
        json!({"request": "CreateTopics", "principal": "User:admin", "host": "127.0.0.1", "errors": []}),
        json!({"request": "CreateTopics", "errors": ["TOPIC_ALREADY_EXISTS"]}),
        json!({"request": "CreateAcls", "changes": [{
            "permission": "DENY", "principal": "User:bob", "host": "*", "operation": "DESCRIBE",
            "resource_type": "TOPIC", "pattern_type": "LITERAL", "resource": "t",
        }]}),
        json!({"decision": "denied", "principal": "User:bob", "resource": "t", "rule": "DENY User:bob DESCRIBE from * for LITERAL TOPIC t"}),
        json!({"decision": "unauthenticated", "listener": "SASL_PLAINTEXT"}),
        json!({"changes": [{"topic": "t", "operation": "SET", "key": "retention.ms", "value": "7000000"}]}),
        json!({"request": "DeleteTopics", "decision": "allowed", "rule": "super.users"}),
        json!({"request": "DeleteTopics", "changes": [{"topic": "t"}]}),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_has_denials_and_changes_with_client_and_rule() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut broker = start_with_users(&[(LOG, file.path().to_str().unwrap())]).await;
    let expected = act(&broker).await;
    broker.stop().await;
    let lines = lines_of(file.path());
    for wanted in expected {
        assert_eq!(count(&lines, &wanted), 1, "{wanted} in {lines:#?}");
    }
    assert_eq!(count(&lines, &json!({"request": "Produce"})), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_has_the_same_lines_and_grants_but_not_its_own_writes() {
    let broker =
        start_with_users(&[(LOG, "topic:audit"), ("strandline.audit.grants", "true")]).await;
    let expected = act(&broker).await;
    let lines = eventually("the topic has every line", || async {
        let mut admin = client_of(&broker, "admin").await;
        admin.list_offset("audit", 0, -1).await.ok()?;
        let values = read_all(&mut admin, "audit", 0).await;
        let lines: Vec<Value> = values
            .iter()
            .map(|value| serde_json::from_slice(value).unwrap())
            .collect();
        expected
            .iter()
            .all(|wanted| count(&lines, wanted) == 1)
            .then_some(lines)
    })
    .await;
    assert_eq!(count(&lines, &json!({"request": "Produce"})), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_administrative_api_leaves_a_line_without_an_authorizer_too() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut broker = TestBroker::start(&[(LOG, file.path().to_str().unwrap())]).await;
    let mut connection = Connection::open(&broker.address()).await.unwrap();
    let mut expected = BTreeSet::new();
    for row in rows() {
        ask(&mut connection, &row, "t").await;
        if matches!(row.needs[0].1, Alter | AlterConfigs | Create | Delete)
            || row.key == ApiKey::AlterShareGroupOffsets
        {
            expected.insert(format!("\"{:?}\"", row.key));
        }
    }
    broker.stop().await;
    let found = lines_of(file.path())
        .into_iter()
        .map(|line| line["request"].to_string());
    assert_eq!(found.collect::<BTreeSet<_>>(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_audit_log_that_fails_holds_up_no_request_and_counts_the_lines_that_it_drops() {
    const DENIALS: u64 = 20_000;
    strandline_tests::allow_error("the audit log");
    let parent = TempDir::new().unwrap();
    let path = parent.path().join("absent/audit.log");
    let mut broker = start_with_users(&[
        (LOG, path.to_str().unwrap()),
        ("strandline.http.readers", "User:ANONYMOUS"),
    ])
    .await;
    let names: Vec<_> = (0..DENIALS)
        .map(|n| topic_name(&format!("{n:0200}")))
        .collect();
    let request = m::DeleteTopicsRequest::default().with_topic_names(names.clone());
    let mut admin = connection_of(&broker, "admin").await;
    let _: Raw = admin.call(ApiKey::DeleteTopics, 5, &request).await.unwrap();
    let topics = names
        .into_iter()
        .map(|name| m::metadata_request::MetadataRequestTopic::default().with_name(Some(name)));
    let request = m::MetadataRequest::default().with_topics(Some(topics.collect()));
    let mut bob = connection_of(&broker, "bob").await;
    let _: Raw = bob.call(ApiKey::Metadata, 9, &request).await.unwrap();
    let page = broker.http_get("/metrics").await;
    let dropped = crate::admin::monitoring::sample(&page, "strandline_audit_dropped_lines_total");
    assert!(dropped > 0);
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    eventually("the log reports its gap", || async {
        std::fs::read_to_string(&path).ok()?.find("missing_lines")
    })
    .await;
    broker.stop().await;
    let lines = lines_of(&path);
    let missing = lines
        .iter()
        .filter_map(|line| line["missing_lines"].as_u64());
    assert_eq!(missing.sum::<u64>(), dropped);
    assert_eq!(
        count(&lines, &json!({"decision": "denied"})) as u64,
        DENIALS - dropped
    );
    assert_eq!(count(&lines, &json!({"truncated": true})), 1);
}
