//! Whom the console serves, and with which ACLs.

use serde_json::{Value, json};
use strandline_tests::TestCluster;

use super::audit::{count, lines_of};
use super::tokens::Issuer;
use super::*;
use crate::console::{Browser, search, values};
use crate::{produce, read_all};

fn password(user: &str) -> Value {
    json!({"user": user, "password": user})
}

fn acl(
    principal: &str,
    permission: &str,
    operation: &str,
    resource_type: &str,
    name: &str,
) -> Value {
    json!({
        "principal": principal,
        "host": "*",
        "permission": permission,
        "operation": operation,
        "resource_type": resource_type,
        "pattern_type": "LITERAL",
        "name": name,
    })
}

async fn principal(browser: &Browser) -> Option<String> {
    let session = browser.call("session", json!({})).await.ok()?;
    session["user"]["principal"].as_str().map(str::to_owned)
}

#[tokio::test(flavor = "multi_thread")]
async fn without_authentication_only_the_own_page_on_this_machine_is_served() {
    let mut broker = TestBroker::start(&[]).await;
    let (browser, topic) = (Browser::at(broker.http_address()), json!({"topic": "t"}));
    for (header, value, expected) in [
        ("origin", "http://site.example", "403 the request's Origin"),
        ("sec-fetch-site", "same-site", "403 the request's Origin"),
        ("content-type", "text/plain", "400"),
        (
            "host",
            "console.example:9644",
            "strandline.console.allowed.hosts",
        ),
        (
            "host",
            "192.0.2.1:9644",
            "strandline.console.anonymous.enable",
        ),
        (
            "x-forwarded-for",
            "192.0.2.1",
            "strandline.console.anonymous.enable",
        ),
    ] {
        browser
            .with(header, value)
            .fails("create_topic", topic.clone(), expected)
            .await;
    }
    browser.ok("create_topic", topic.clone()).await;

    broker.stop().await;
    broker.set_property("strandline.console.anonymous.enable", "true");
    let hosts = "other, Console.Example, https://url.example/console";
    broker.set_property("strandline.console.allowed.hosts", hosts);
    broker.resume().await;
    let proxied = Browser::at(broker.http_address()).with("x-forwarded-for", "192.0.2.1");
    // A proxy may drop the port from the host.
    for (host, is_served) in [
        ("url.example", true),
        ("url.example:81", false),
        ("other", false),
    ] {
        let browser = proxied
            .with("origin", "http://url.example:8080")
            .with("host", host);
        assert_eq!(
            browser.call("describe_topic", topic.clone()).await.is_ok(),
            is_served,
            "{host}"
        );
    }
    for host in ["console.example:9644", "url.example"] {
        let browser = proxied.with("host", host);
        browser.ok("describe_topic", topic.clone()).await;
    }
    proxied
        .with("host", "site.example")
        .fails("describe_topic", topic.clone(), "403")
        .await;

    broker.stop().await;
    broker.set_property("strandline.console.enable", "false");
    broker.resume().await;
    Browser::at(broker.http_address())
        .fails("describe_topic", topic, "404")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_has_the_acls_and_the_audit_log_of_a_kafka_client() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut broker =
        start_with_users(&[("strandline.audit.log", file.path().to_str().unwrap())]).await;
    let mut admin = client_of(&broker, "admin").await;
    for topic in ["t", "hidden"] {
        admin.create_topic(topic, 1, &[]).await.unwrap();
    }
    let written = produce(&mut admin, "t", 10, 20).await;
    assert!(
        administer(
            &broker,
            "kafka-acls",
            "--add --allow-principal User:alice --operation Read --topic t"
        )
        .await
    );
    assert!(
        administer(
            &broker,
            "kafka-consumer-groups",
            "--group g --topic t --reset-offsets --to-earliest --execute"
        )
        .await
    );
    let browser = Browser::at(broker.http_address());
    browser.fails("list_topics", json!({}), "401").await;
    assert!(
        browser
            .log_in(json!({"user": "alice", "password": "hunter2"}))
            .await
            .is_none()
    );
    assert!(
        browser
            .with("via", "proxy")
            .log_in(password("alice"))
            .await
            .is_none()
    );

    let alice = browser.log_in(password("alice")).await.unwrap();
    let listed = alice.ok("list_topics", json!({"internal": true})).await;
    assert_eq!(listed["paging"]["total"], 1);
    assert_eq!(
        alice.ok("list_groups", json!({})).await["groups"],
        json!([])
    );
    assert_eq!(
        alice.ok("describe_partitions", json!({"topic": "t"})).await["partitions"][0]["committed"],
        json!([])
    );
    assert_eq!(
        values(&alice.ok("search", search(json!({}))).await),
        written
    );
    let setting = json!({"topic": "t", "name": "retention.ms", "value": "1"});
    let id = &listed["topics"][0]["id"];
    let acls = [acl("alice", "ALLOW", "ALL", "TOPIC", "*")];
    let copy = |from: &str| json!({"topic": from, "partition": 0, "offset": 0, "to": "t"});
    for (operation, parameters) in [
        (
            "search",
            search(json!({"topic": "hidden", "filter": {"pattern": "hunter2"}})),
        ),
        ("describe_topic", json!({"topic": "hidden"})),
        ("describe_topic", json!({"topic": "missing"})),
        ("describe_partitions", json!({"topic": "hidden"})),
        ("preview_deletion", json!({"topic": "hidden"})),
        ("describe_settings", json!({"topic": "t"})),
        ("describe_settings", json!({"broker": 1})),
        ("preview_setting", setting.clone()),
        ("change_setting", setting),
        ("produce", json!({"topic": "t", "value": "hunter22"})),
        ("create_topic", json!({"topic": "u"})),
        ("delete_topic", json!({"id": listed["topics"][0]["id"]})),
        ("describe_group", json!({"group": "g"})),
        (
            "preview_reset",
            json!({"group": "g", "topic": "t", "to": "latest"}),
        ),
        (
            "reset_offsets",
            json!({"group": "g", "topic": "t", "offsets": {"0": 1}}),
        ),
        ("describe_cluster", json!({})),
        ("cost", json!({})),
        ("list_restore_points", json!({})),
        ("describe_restore_point", json!({"point": 1})),
        ("take_restore_point", json!({})),
        ("clone_topic", json!({"topic": "t", "to": "u"})),
        ("undelete_topic", json!({"topic": "u"})),
        ("describe_traffic", json!({})),
        ("describe_traffic", json!({"topic": "hidden"})),
        ("send_again", copy("hidden")),
        (
            "add_partitions",
            json!({"topic": "t", "topic_id": id, "partitions": 2}),
        ),
        (
            "preview_record_deletion",
            json!({"topic": "hidden", "before": "latest"}),
        ),
        (
            "delete_records",
            json!({"topic": "t", "topic_id": id, "offsets": {"0": 5}}),
        ),
        ("delete_group", json!({"group": "g"})),
        ("preview_balance", json!({})),
        ("start_balance", json!({})),
        ("cancel_balance", json!({})),
        ("preview_decommission", json!({"broker": 1})),
        ("start_decommission", json!({"broker": 1})),
        ("cancel_decommission", json!({"broker": 1})),
        ("list_acls", json!({})),
        ("preview_acls", json!({"create": acls})),
        ("change_acls", json!({"create": acls})),
        ("change_acls", json!({"delete": acls})),
        ("describe_access", json!({"principal": "bob"})),
        (
            "describe_access",
            json!({"principal": "alice", "host": "192.0.2.1"}),
        ),
        ("list_users", json!({})),
        (
            "set_password",
            json!({"user": "u", "password": "hunter2", "is_new": true}),
        ),
        ("delete_user", json!({"user": "u"})),
        ("list_quotas", json!({})),
        (
            "change_quotas",
            json!({"entity": {"user": null}, "values": {"producer_byte_rate": "1"}}),
        ),
    ] {
        alice.fails(operation, parameters, "403").await;
    }
    assert_eq!(read_all(&mut admin, "t", 0).await, written);
    alice.ok("logout", json!({})).await;
    alice.fails("search", search(json!({})), "401").await;
    let root = browser.log_in(password("admin")).await.unwrap();
    root.ok("create_topic", json!({"topic": "u"})).await;
    assert!(
        !root
            .ok("describe_settings", json!({"broker": 1}))
            .await
            .to_string()
            .contains("user_alice")
    );

    broker.stop().await;
    let lines = lines_of(file.path());
    for wanted in [
        json!({"listener": "HTTP", "decision": "unauthenticated"}),
        json!({"request": "POST /console/api/login", "principal": "User:alice", "host": "127.0.0.1"}),
        json!({"request": "POST /console/api/search", "principal": "User:alice", "topic": "t"}),
        json!({"request": "Produce", "principal": "User:alice", "decision": "denied", "listener": "HTTP"}),
        json!({"request": "CreateTopics", "principal": "User:admin", "errors": [], "listener": "HTTP"}),
    ] {
        assert_eq!(count(&lines, &wanted), 1, "{wanted}");
    }
    assert!(!json!(lines).to_string().contains("hunter2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn another_broker_applies_the_acls_of_the_user_and_not_those_of_the_sender() {
    let properties = [
        ("strandline.http.security.protocol", "SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.jaas.config", USERS),
        AUTHORIZER,
        ("super.users", "User:ANONYMOUS"),
    ];
    let cluster = TestCluster::start(3, &properties).await;
    let leader = cluster.create_in_sync("t", &[]).await;
    let written = produce(&mut cluster.client(leader).await, "t", 10, 20).await;
    let entry = format!(
        "--bootstrap-server {} --add --allow-principal User:alice --operation Read --topic t",
        cluster.address(leader)
    );
    assert_eq!(
        strandline_tools::run("kafka-acls", entry.split(' ').map(Into::into).collect()).await,
        ExitCode::SUCCESS
    );
    let alice = Browser::at(cluster.http_address(leader % 3 + 1))
        .log_in(password("alice"))
        .await
        .unwrap();
    eventually("both brokers have the ACL", || async {
        (values(&alice.call("search", search(json!({}))).await.ok()?) == written).then_some(())
    })
    .await;
    alice
        .fails(
            "produce",
            json!({"topic": "t", "value": ""}),
            "TOPIC_AUTHORIZATION_FAILED",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_ends_a_session_and_a_token_begins_one() {
    let (keys, issuer) = (tempfile::NamedTempFile::new().unwrap(), Issuer::new("key"));
    issuer.publish(keys.path());
    let broker = start_with_users(&[
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER"),
        (
            "sasl.oauthbearer.jwks.endpoint.url",
            &format!("file://{}", keys.path().display()),
        ),
        ("sasl.oauthbearer.expected.audience", "kafka"),
    ])
    .await;
    let browser = Browser::at(broker.http_address());
    alter_configs(
        &broker,
        "--user carol --add-config SCRAM-SHA-256=[password=carol]",
    )
    .await;
    let carol = browser.log_in(password("carol")).await.unwrap();
    assert_eq!(principal(&carol).await.unwrap(), "User:carol");
    alter_configs(
        &broker,
        "--user carol --add-config SCRAM-SHA-256=[password=other]",
    )
    .await;
    assert_eq!(principal(&carol).await, None);

    assert!(
        browser
            .log_in(json!({"token": Issuer::new("key").token(600)}))
            .await
            .is_none()
    );
    let alice = browser
        .log_in(json!({"token": issuer.token(600)}))
        .await
        .unwrap();
    assert_eq!(principal(&alice).await.unwrap(), "User:alice");
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_for_metrics_open_the_console_only_if_a_setting_says_so() {
    let files = Certificates::new();
    let (key, trusted) = (files.issue("broker"), files.trusted());
    for (protocol, user) in [("SSL", "User:CN=metrics"), ("SASL_SSL", "User:bob")] {
        for listeners in ["", "http"] {
            let broker = TestBroker::start(&[
                ("strandline.http.security.protocol", protocol),
                ("strandline.console.listeners", listeners),
                ("listener.name.http.ssl.keystore.location", &key),
                ("listener.name.http.ssl.truststore.location", &trusted),
                ("listener.name.http.ssl.client.auth", "required"),
                ("sasl.enabled.mechanisms", "PLAIN"),
                ("sasl.jaas.config", USERS),
            ])
            .await;
            let mut browser = Browser::at(broker.http_address()).with("host", "broker.example");
            browser.security = files.client(&files.issue("metrics"));
            let browser = browser.log_in(password("bob")).await.unwrap_or(browser);
            assert_eq!(
                principal(&browser).await.as_deref(),
                (listeners == "http").then_some(user),
                "{protocol}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_of_acls_names_who_is_locked_out_and_mistakes_are_rejected() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut broker = start_with_users(&[
        ("allow.everyone.if.no.acl.found", "true"),
        (
            "sasl.enabled.mechanisms",
            "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        ),
        ("strandline.audit.log", file.path().to_str().unwrap()),
    ])
    .await;
    let browser = Browser::at(broker.http_address());
    let alice = browser.log_in(password("alice")).await.unwrap();
    let effects =
        async |change: Value| alice.ok("preview_acls", change).await["effects"].to_string();
    let for_bob = [acl("bob", "ALLOW", "READ", "TOPIC", "t")];
    assert!(
        effects(json!({"create": for_bob}))
            .await
            .contains("only super users and users with an ACL")
    );
    alice.ok("change_acls", json!({"create": for_bob})).await;
    let stored = alice.ok("list_acls", json!({})).await["acls"].take();
    assert_eq!(
        stored,
        json!([acl("User:bob", "ALLOW", "READ", "TOPIC", "t")])
    );
    assert!(
        effects(json!({"delete": stored}))
            .await
            .contains("last ACL")
    );
    assert_eq!(
        effects(json!({"create": [acl("*", "DENY", "WRITE", "TOPIC", "t")]})).await,
        "[]"
    );
    let mut prefixed = for_bob[0].clone();
    prefixed["pattern_type"] = json!("PREFIXED");
    assert!(
        effects(json!({"create": [prefixed]}))
            .await
            .contains("only super users")
    );
    let on_cluster = [acl("bob", "ALLOW", "ALTER", "CLUSTER", "kafka-cluster")];
    assert!(
        effects(json!({"create": on_cluster}))
            .await
            .contains("You lose Alter")
    );

    let access = alice
        .ok("describe_access", json!({"principal": "bob", "name": "t"}))
        .await;
    let decisions = access["decisions"].as_array().unwrap().iter();
    let allowed = decisions.filter(|one| one["resource_type"] == "TOPIC" && one["allowed"] == true);
    let allowed: Vec<_> = allowed
        .map(|one| (&one["operation"], &one["acl"]))
        .collect();
    assert_eq!(
        json!(allowed),
        json!([["READ", stored[0]], ["DESCRIBE", stored[0]]])
    );

    for (key, value, expected) in [
        ("principal", "user:bob", "no principal"),
        ("principal", " ", "no principal"),
        ("host", "10.0.0.0/8", "one IP address"),
        ("name", "orders-*", "choose PREFIXED"),
        ("operation", "ANY", "400"),
    ] {
        let mut wrong = for_bob[0].clone();
        wrong[key] = value.into();
        alice
            .fails("change_acls", json!({"create": [wrong]}), expected)
            .await;
    }

    // A new password replaces the old one in every mechanism.
    let set = |password: &str, is_new: bool| json!({"user": "carol", "password": password, "is_new": is_new});
    alice
        .fails("set_password", set("hunter1", false), "404 user carol")
        .await;
    alice.ok("set_password", set("hunter1", true)).await;
    alice
        .fails("set_password", set("hunter2", true), "exists already")
        .await;
    alice.fails("set_password", set("", false), "empty").await;
    alice.ok("set_password", set("hunter2", false)).await;
    let logs_in = async |password: &str| {
        browser
            .log_in(json!({"user": "carol", "password": password}))
            .await
            .is_some()
    };
    assert_eq!(
        [logs_in("hunter1").await, logs_in("hunter2").await],
        [false, true]
    );
    alice.ok("delete_user", json!({"user": "carol"})).await;
    assert!(!logs_in("hunter2").await);
    broker.stop().await;
    let lines = lines_of(file.path());
    assert_eq!(
        count(
            &lines,
            &json!({"request": "CreateAcls", "principal": "User:alice", "errors": []})
        ),
        1
    );
    assert!(!json!(lines).to_string().contains("hunter"));
}
