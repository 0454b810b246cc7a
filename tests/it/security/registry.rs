//! The schema registry has the broker's users and ACLs.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::audit::{count, lines_of};
use super::pages::page_at;
use super::tokens::Issuer;
use super::*;
use crate::console::{Browser, search};
use crate::registry::{LISTENER, Registry, numbered};

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_has_the_acls_of_its_topic_in_the_api_and_in_the_console() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut broker = start_with_users(&[
        LISTENER,
        ("strandline.audit.log", file.path().to_str().unwrap()),
    ])
    .await;
    let registry = Registry::of(&broker);
    let [admin, alice] = ["admin", "alice"].map(|name| registry.as_user(name, name));
    for stranger in [registry.clone(), registry.as_user("alice", "wrong")] {
        stranger
            .rejects("GET /subjects", &Value::Null, 401, "40101")
            .await;
    }
    let remote = admin.with("X-Forwarded-For", "192.0.2.1");
    remote
        .rejects(
            "GET /subjects",
            &Value::Null,
            403,
            "strandline.http.security.protocol",
        )
        .await;
    alice
        .rejects(
            "POST /subjects/t-value/versions",
            &numbered(1),
            403,
            "Write",
        )
        .await;
    let secret = admin.register("salaries-value", &numbered(2)).await;
    assert!(
        administer(
            &broker,
            "kafka-acls",
            "--add --allow-principal User:alice --operation Write --operation Read --topic t"
        )
        .await
    );
    alice.register("t-value", &numbered(1)).await;
    assert_eq!(alice.get("GET /subjects").await, json!(["t-value"]));
    alice
        .rejects(
            &format!("GET /schemas/ids/{secret}"),
            &Value::Null,
            403,
            "40301",
        )
        .await;
    alice
        .rejects("DELETE /subjects/t-value", &Value::Null, 403, "Delete")
        .await;

    client_of(&broker, "admin")
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap();
    let framed = STANDARD.encode([0, 0, 0, 0, secret as u8, 2]);
    // The schema that one user has fetched is not shown to the next.
    for (name, expected) in [("admin", json!(r#"{"f2":1}"#)), ("alice", Value::Null)] {
        let browser = Browser::at(broker.http_address())
            .log_in(json!({"user": name, "password": name}))
            .await
            .unwrap();
        browser
            .ok("produce", json!({"topic": "t", "value": framed}))
            .await;
        assert_eq!(
            browser.ok("search", search(json!({}))).await["records"][0]["value"]["decoded"]["text"],
            expected
        );
    }
    broker.stop().await;
    let change = json!({"principal": "User:alice", "request": "POST /subjects/t-value/versions", "decision": "allowed"});
    assert_eq!(count(&lines_of(file.path()), &change), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_names_the_user() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    let issuer = Issuer::new("key");
    issuer.publish(keys.path());
    let url = format!("file://{}", keys.path().display());
    let broker = start_with_users(&[
        LISTENER,
        ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
        ("sasl.oauthbearer.jwks.endpoint.url", &url),
        ("sasl.oauthbearer.expected.audience", "kafka"),
    ])
    .await;
    let grant = "--add --allow-principal User:alice --operation Write --topic t";
    assert!(administer(&broker, "kafka-acls", grant).await);
    let bearer = |issuer: &Issuer| {
        Registry::of(&broker).with("Authorization", &format!("Bearer {}", issuer.token(600)))
    };
    let line = "POST /subjects/other-value/versions";
    bearer(&issuer).register("t-value", &numbered(1)).await;
    bearer(&issuer)
        .rejects(line, &numbered(1), 403, "Write")
        .await;
    let forged = bearer(&Issuer::new("key"));
    forged.rejects(line, &numbered(1), 401, "40101").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_port_has_the_tls_of_the_http_listener_and_a_certificate_names_the_user() {
    let files = Certificates::new();
    let key = files.issue("broker");
    let trusted = files.trusted();
    let broker = TestBroker::start(&[
        LISTENER,
        ("strandline.http.security.protocol", "SSL"),
        ("ssl.keystore.location", &key),
        ("ssl.truststore.location", &trusted),
        ("listener.name.http.ssl.client.auth", "required"),
        ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
        AUTHORIZER,
        ("super.users", "User:admin"),
    ])
    .await;
    let address = broker.registry_address();
    let path = "/subjects/t-value/versions";
    for (name, wanted) in [("admin", 404), ("alice", 403)] {
        let tls = security(&[
            ("security.protocol", "SSL"),
            ("ssl.truststore.location", &trusted),
            ("ssl.keystore.location", &files.issue(name)),
        ]);
        let (status, body) = page_at(&address, &tls, "", path).await.unwrap();
        assert_eq!(status, wanted, "{name}: {body}");
    }
    let plain = ClientSecurity::default();
    assert!(page_at(&address, &plain, "", path).await.is_err());
}
