//! Every HTTP route, for every identity and way of connecting.

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::pages::basic;
use super::*;
use crate::console::Browser;

const DIRECT: &str = "Host: localhost";
const PROXIED: [&str; 3] = [
    "Host: localhost\r\nX-Forwarded-For: 192.0.2.7",
    "Host: 127.0.0.1\r\nVia: 1.1 proxy",
    "Host: console.example",
];

/// `user` is empty for an anonymous request.
async fn is_served(broker: &TestBroker, route: &str, way: &str, user: &str) -> bool {
    let login = if user.is_empty() {
        String::new()
    } else {
        format!("Authorization: {}\r\n", basic(user, user))
    };
    let mut stream = tokio::net::TcpStream::connect(broker.http_address())
        .await
        .unwrap();
    stream
        .write_all(format!("{route} HTTP/1.0\r\n{way}\r\n{login}\r\n").as_bytes())
        .await
        .unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    !matches!(&response[9..12], b"401" | b"403")
}

/// `readers` and `writers` are the users who are served; `-` is the anonymous one.
async fn check(broker: &TestBroker, ways: &[&str], readers: &str, writers: &str) {
    let released = include_str!("../../fixtures/surface.txt")
        .lines()
        .filter_map(|line| line.strip_prefix("route "));
    for route in released.chain(["/cluster/tier", "/unknown", "POST /unknown"]) {
        let is_public = ["/livez", "/readyz", "/console"]
            .iter()
            .any(|open| route.starts_with(open));
        let (request, served) = if route.starts_with('/') {
            (format!("GET {route}"), readers)
        } else {
            (route.to_owned(), writers)
        };
        for way in ways {
            for user in ["-", "nobody", "alice", "bob", "admin"] {
                assert_eq!(
                    is_served(broker, &request, way, user.trim_matches('-')).await,
                    is_public || served.contains(user),
                    "{request}, {way:?}, {user}"
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_route_serves_exactly_its_users() {
    const ALL: &str = "- nobody alice bob admin";
    const KNOWN: &str = "alice bob admin";
    let open = ("authorizer.class.name", "");
    let behind_proxy = ("strandline.console.listeners", "SASL_PLAINTEXT");
    let own_login = ("strandline.http.security.protocol", "SASL_PLAINTEXT");
    let anonymous = ("strandline.http.anonymous.changes.enable", "true");
    for (settings, direct, proxied) in [
        (vec![open], (ALL, ALL), (ALL, "")),
        (vec![open, behind_proxy], (ALL, ALL), (ALL, KNOWN)),
        (vec![open, anonymous], (ALL, ALL), (ALL, ALL)),
        (vec![open, own_login], (KNOWN, KNOWN), (KNOWN, KNOWN)),
        (vec![], ("bob admin", "admin"), ("", "")),
        (
            vec![behind_proxy],
            ("bob admin", "admin"),
            ("bob admin", "admin"),
        ),
        (
            vec![own_login],
            ("bob admin", "admin"),
            ("bob admin", "admin"),
        ),
        (
            vec![("strandline.http.readers", "User:ANONYMOUS")],
            (ALL, "admin"),
            (ALL, ""),
        ),
    ] {
        println!("{settings:?}");
        let common = vec![
            ("connection.failed.authentication.delay.ms", "0"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("strandline.http.readers", "User:bob"),
        ];
        let mut broker = start_with_users(&[common, settings].concat()).await;
        check(&broker, &[DIRECT], direct.0, direct.1).await;
        check(&broker, &PROXIED, proxied.0, proxied.1).await;
        // Monitoring gains no records.
        Browser::at(broker.http_address())
            .fails("list_topics", json!({}), "401")
            .await;
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_topic_is_no_source_of_a_clone_or_an_undelete() {
    let broker = start_with_users(&[]).await;
    for acl in [
        "--allow-principal User:alice --operation Alter --cluster",
        "--deny-principal User:alice --operation Read --topic salaries",
    ] {
        assert!(administer(&broker, "kafka-acls", &format!("--add {acl}")).await);
    }
    let browser = Browser::at(broker.http_address())
        .log_in(json!({"user": "alice", "password": "alice"}))
        .await
        .unwrap();
    for action in ["clone", "undelete"] {
        for (topic, expected) in [("salaries", false), ("orders", true)] {
            let route = format!("POST /tier/{action}?topic={topic}&to=copy");
            assert_eq!(
                is_served(&broker, &route, DIRECT, "alice").await,
                expected,
                "{route}"
            );
        }
        browser
            .fails(
                &format!("{action}_topic"),
                json!({"topic": "salaries", "to": "copy"}),
                "403",
            )
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_catalog_shows_a_table_only_to_the_readers_of_its_topic() {
    let tier = strandline_tests::SharedTier::default();
    let own_login = ("strandline.http.security.protocol", "SASL_PLAINTEXT");
    let settings = [own_login, ("strandline.http.readers", "User:bob")];
    let mut broker = start_with_users(&tier.properties(&settings)).await;
    let mut admin = client_of(&broker, "admin").await;
    for topic in ["orders", "salaries"] {
        let created = admin.create_topic(topic, 1, &crate::parquet::TABLE);
        created.await.unwrap();
    }
    let acl = "--add --allow-principal User:alice --operation Read --topic orders";
    assert!(administer(&broker, "kafka-acls", acl).await);
    let tables = "GET /iceberg/v1/namespaces/kafka/tables";
    for (user, readable) in [
        ("alice", &["orders"][..]),
        ("bob", &[]),
        ("admin", &["orders", "salaries"]),
    ] {
        let login = format!("Authorization: {}\r\n", basic(user, user));
        let (_, listed) = crate::recovery::request(&broker.http_address(), tables, &login).await;
        let names = listed["identifiers"].as_array().unwrap().iter();
        assert!(names.map(|table| &table["name"]).eq(readable), "{listed}");
        for topic in ["orders", "salaries"] {
            let served = is_served(&broker, &format!("{tables}/{topic}"), DIRECT, user).await;
            assert_eq!(served, readable.contains(&topic), "{user}, {topic}");
        }
    }
    for user in ["", "nobody"] {
        assert!(!is_served(&broker, tables, DIRECT, user).await);
    }
    broker.stop().await;
}
