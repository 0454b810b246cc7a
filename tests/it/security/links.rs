//! A link to a source with authentication and ACLs.

use serde_json::json;

use super::*;
use crate::link::{SERVERS, shows};
use crate::recovery::{post, request, wait_for_offset};

#[tokio::test(flavor = "multi_thread")]
async fn a_link_needs_only_to_read_its_source_and_copies_every_acl() {
    let source = start_with_users(&[]).await;
    let mut admin = client_of(&source, "admin").await;
    for topic in ["open", "unreadable"] {
        admin.create_topic(topic, 1, &[]).await.unwrap();
        crate::produce(&mut admin, topic, 10, 20).await;
    }
    for acl in [
        "--allow-principal User:alice --operation Describe --operation DescribeConfigs --topic * --cluster",
        "--allow-principal User:alice --operation Read --topic open",
        "--deny-principal User:bob --operation Read --topic open",
    ] {
        assert!(administer(&source, "kafka-acls", &format!("--add {acl}")).await);
    }
    alter_configs(&source, "--user bob --add-config producer_byte_rate=1000").await;
    alter_configs(
        &source,
        "--user carol --add-config SCRAM-SHA-256=[password=secret]",
    )
    .await;

    let directory = TempDir::new().unwrap();
    let password = directory.path().join("password");
    let reference = format!("${{directory:{}:password}}", directory.path().display());
    std::fs::write(&password, "hunter2").unwrap();
    let target = TestBroker::start(&[
        (SERVERS, &source.address()),
        ("strandline.link.old.security.protocol", "SASL_PLAINTEXT"),
        ("strandline.link.old.sasl.mechanism", "PLAIN"),
        (
            "strandline.link.old.sasl.jaas.config",
            &login("a.Module", "alice", &reference),
        ),
        AUTHORIZER,
        ("super.users", "User:ANONYMOUS"),
    ])
    .await;
    let http = target.http_address();
    let (status, denied) = request(&http, "POST /links?name=old&topics=.*", "").await;
    assert!(
        status == 502 && denied.to_string().to_lowercase().contains("authentication"),
        "{denied}"
    );
    assert!(!denied.to_string().contains("hunter2"));

    std::fs::write(&password, "alice").unwrap();
    let plan = post(&target, "/links?name=old&topics=.*").await;
    let problems = json!([plan["topics"][0]["problem"], plan["topics"][1]["problem"]]);
    assert_eq!(
        problems,
        json!([null, "the link's user lacks the ACL Read at the source"])
    );
    let objections = plan["objections"].as_array().unwrap().iter();
    let objections: Vec<_> = objections.map(|one| &one["name"]).collect();
    assert_eq!(objections, ["missing:unreadable"]);
    wait_for_offset(
        &target,
        "open",
        strandline_wire::special_timestamp::LATEST,
        10,
    )
    .await;
    shows(&http, "/mirrors/1/problem", "TOPIC_AUTHORIZATION_FAILED").await;

    let copy = post(&target, "/links/acls?name=old").await;
    assert_eq!(copy["acls"].as_array().unwrap().len(), 6);
    assert!(
        copy["acls"]
            .to_string()
            .contains("DENY User:bob READ on LITERAL TOPIC open from *")
    );
    assert_eq!(
        json!([copy["quotas"], copy["missing_users"]]),
        json!([["user=bob producer_byte_rate=1000"], ["carol"]])
    );
    assert_eq!(
        post(&target, "/links/acls?name=old&execute=true").await,
        copy
    );
    let again = post(&target, "/links/acls?name=old").await;
    assert_eq!(json!([again["acls"], again["quotas"]]), json!([[], []]));

    let describe = "--allow-principal User:alice --operation Describe --operation DescribeConfigs";
    let removal = format!("--remove --force {describe} --topic * --cluster");
    assert!(administer(&source, "kafka-acls", &removal).await);
    shows(&http, "/objections", "hidden-topics").await;
    shows(&http, "/objections", "hidden-groups").await;
}
