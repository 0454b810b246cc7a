//! Decoding with a mock of a schema registry, which fails on request. `tests/system/console` has a real one.

use std::sync::{Arc, Mutex};

use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Json, Redirect};

use super::*;

const URL: &str = "strandline.console.schema.registry.url";
const USER_INFO: &str = "strandline.console.schema.registry.basic.auth.user.info";
const ORDER: &str =
    r#"{"type": "record", "name": "Order", "fields": [{"name": "customer", "type": "Customer"}]}"#;
const CUSTOMER: &str =
    r#"{"type": "record", "name": "Customer", "fields": [{"name": "name", "type": "string"}]}"#;

struct Registry {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
    _server: tokio::task::JoinSet<()>,
}

impl Registry {
    async fn start() -> Self {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = requests.clone();
        let respond = async move |uri: Uri, headers: HeaderMap| {
            seen.lock().unwrap().push(uri.to_string());
            let expected = format!("Basic {}", STANDARD.encode("reader:hunter:2"));
            if headers
                .get("authorization")
                .is_none_or(|given| *given != *expected)
            {
                return StatusCode::UNAUTHORIZED.into_response();
            }
            let reference =
                |subject: &str| json!([{"name": "Customer", "subject": subject, "version": 3}]);
            Json(match uri.path().trim_start_matches("/v7/") {
                "schemas/ids/1" => json!({"schema": ORDER, "references": reference("../a b")}),
                "subjects/..%2Fa%20b/versions/3" => {
                    json!({"schema": CUSTOMER, "references": reference("../a b")})
                }
                "schemas/ids/2" | "schemas/guids/07070707-0707-0707-0707-070707070707" => {
                    json!({"schema": "{}", "schemaType": "JSON", "references": reference("unread")})
                }
                "schemas/ids/3" => json!({"schema": "message {", "schemaType": "PROTOBUF"}),
                "schemas/ids/4" => json!({"schema": " ".repeat(3 << 20)}),
                "schemas/ids/5" => json!({"schema": ORDER, "references": reference("missing")}),
                "schemas/ids/6" => return Redirect::temporary("/v7/schemas/ids/2").into_response(),
                "schemas/ids/7" => std::future::pending().await,
                _ => {
                    return (StatusCode::NOT_FOUND, Json(json!({"error_code": 40403})))
                        .into_response();
                }
            })
            .into_response()
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/v7/", listener.local_addr().unwrap());
        let mut server = tokio::task::JoinSet::new();
        let router = axum::Router::new().fallback(respond);
        server.spawn(async { axum::serve(listener, router).await.unwrap() });
        Self {
            url,
            requests,
            _server: server,
        }
    }

    async fn broker(&self) -> (TestBroker, Browser) {
        let broker = TestBroker::start(&[(URL, &self.url), (USER_INFO, "reader:hunter:2")]).await;
        let browser = Browser::at(broker.http_address());
        (broker, browser)
    }

    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }
}

fn framed(id: i32, payload: &[u8]) -> RecordToWrite {
    record(
        None,
        Some(&[&[0][..], &id.to_be_bytes(), payload].concat()),
        &[],
    )
}

/// The decoded text of each value, or else its problem.
fn shown(found: &Value) -> Vec<&str> {
    let values = found["records"]
        .as_array()
        .unwrap()
        .iter()
        .map(|record| &record["value"]);
    values
        .map(|value| {
            value["decoded"]["text"]
                .as_str()
                .or(value["problem"].as_str())
                .unwrap_or("raw")
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_is_decoded_or_keeps_its_bytes_and_gets_a_reason() {
    let registry = Registry::start().await;
    let (broker, browser) = registry.broker().await;
    let guid = [&[1][..], &[7; 16]].concat();
    let cases = [
        (
            framed(1, "\x0eMüller".as_bytes()),
            r#"{"customer":{"name":"Müller"}}"#,
        ),
        (framed(2, br#"{"n":1}"#), r#"{"n":1}"#),
        (
            record(None, Some(b"[2]"), &[("__value_schema_id", &guid)]),
            "[2]",
        ),
        (record(None, Some(&42_i64.to_be_bytes()), &[]), "42"),
        (record(None, Some(b"text"), &[]), "raw"),
        (
            framed(1, b"\x7fshort"),
            "not readable as Avro with schema 1",
        ),
        (framed(2, b"{"), "not readable as JSON Schema with schema 2"),
        (framed(3, b"\0"), "schema 3: line 1: expected"),
        (framed(4, b""), "schema 4: the response is longer"),
        (
            framed(5, b""),
            "schema 5: its reference Customer: the registry does not have it",
        ),
        (framed(99, b""), "schema 99: the registry does not have it"),
        (framed(6, b"{}"), "unavailable: 307"),
    ];
    let (records, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    append(&broker, "t", &records).await;
    let found = browser.ok("search", search(json!({}))).await;
    for (shown, expected) in shown(&found).into_iter().zip(&expected) {
        assert!(shown.contains(expected), "{shown} lacks {expected}");
    }
    let written: Vec<_> = records
        .into_iter()
        .filter_map(|record| record.value)
        .collect();
    assert_eq!(values(&found), written);

    let filter = json!({"path": "customer.name", "comparison": "equals", "pattern": "Müller"});
    let found = browser
        .ok("search", search(json!({"filter": filter})))
        .await;
    assert_eq!(offsets(&found), [0]);
    assert!(
        found["undecoded"]
            .as_str()
            .unwrap()
            .contains("not readable as Avro")
    );
    for (format, expected) in [
        ("raw", "raw"),
        ("float", "2.08e-322"),
        ("uuid", "a UUID has 16 bytes, not 8"),
    ] {
        let query = json!({"from": {"offset": 3}, "limit": 1, "formats": {"value": format}});
        assert_eq!(
            shown(&browser.ok("search", search(query)).await),
            [expected]
        );
    }
    let settings = browser.ok("describe_settings", json!({"broker": 1})).await;
    assert!(!settings.to_string().contains("hunter"));
    let change = format!("--alter --broker 1 --add-config {URL}=http://127.0.0.1:1");
    assert!(!run_tool(&broker.address(), "kafka-configs", &change).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_to_the_registry_follow_the_schemas_and_not_the_records() {
    for count in [1000, 10_000] {
        let registry = Registry::start().await;
        let (broker, browser) = registry.broker().await;
        append(&broker, "t", &vec![framed(1, b"\x02a"); count]).await;
        let unknown: Vec<_> = (0..count).map(|n| framed(1000 + n as i32, b"")).collect();
        append(&broker, "unknown", &unknown).await;
        for (topic, requests) in [("t", 3), ("t", 0), ("unknown", 200)] {
            let query = json!({"topic": topic, "filter": {"pattern": "absent"}});
            assert_eq!(
                browser.ok("search", search(query)).await["scanned_records"],
                count
            );
            assert_eq!(registry.take_requests().len(), requests, "{topic}, {count}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn integer_keys_that_look_like_schema_ids_stay_integers_and_do_not_starve_the_values() {
    let registry = Registry::start().await;
    let (broker, browser) = registry.broker().await;
    let millis = |day: i64| 1_798_720_441_692 + day * 86_400_000;
    let of_day = |day| {
        let value = if day < 150 {
            framed(2, b"[1000]")
        } else {
            framed(1, b"\x06bob")
        };
        record(
            Some(&millis(day).to_be_bytes()),
            value.value.as_deref(),
            &[],
        )
    };
    append(&broker, "t", &(0..160).map(of_day).collect::<Vec<_>>()).await;
    for (filter, expected) in [
        (json!({"path": "customer.name", "pattern": "bob"}), 150..160),
        (
            json!({"field": "key", "comparison": "equals", "pattern": millis(3).to_string()}),
            3..4,
        ),
    ] {
        let found = browser
            .ok("search", search(json!({"filter": filter})))
            .await;
        assert_eq!(
            (offsets(&found), &found["undecoded"]),
            (expected.collect(), &Value::Null)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_hangs_is_asked_once_and_known_schemas_still_decode() {
    let registry = Registry::start().await;
    let (broker, browser) = registry.broker().await;
    append(&broker, "t", &[2, 7, 8, 2].map(|id| framed(id, b"1"))).await;
    let late = "the schema registry is unavailable: no response within 5 s";
    assert_eq!(
        shown(&browser.ok("search", search(json!({}))).await),
        ["1", late, late, "1"]
    );
    assert_eq!(
        registry.take_requests(),
        [
            "/v7/schemas/ids/2?subject=t-value",
            "/v7/schemas/ids/7?subject=t-value"
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_setting_is_named_at_the_start_or_beside_the_record() {
    let registry = Registry::start().await;
    let mut broker = TestBroker::start(&[]).await;
    append(&broker, "t", &[framed(2, b"[true]")]).await;
    let down_then_up = format!("http://127.0.0.1:1, {}", registry.url);
    for (url, user_info, expected) in [
        (
            "",
            "",
            "seems to have schema 2, but strandline.console.schema.registry.url is not set",
        ),
        ("registry:8081", "", "begins with http://"),
        (
            "http://reader:hunter2@127.0.0.1",
            "",
            "credentials belong in",
        ),
        (&registry.url, "hunter2", "must be USER:PASSWORD"),
        (&registry.url, "reader:hunter2", "401 Unauthorized; check"),
        ("http://127.0.0.1:1", "", "Connection refused"),
        (&down_then_up, "reader:hunter:2", "[true]"),
    ] {
        broker.stop().await;
        broker.set_property(URL, url);
        broker.set_property(USER_INFO, user_info);
        let outcome = match broker.try_resume().await {
            Ok(()) => {
                let browser = Browser::at(broker.http_address());
                let found = async || {
                    let found = browser.call("search", search(json!({}))).await.ok()?;
                    shown(&found).first().map(ToString::to_string)
                };
                eventually("the record is read", found).await
            }
            Err(error) => error,
        };
        assert!(outcome.contains(expected), "{outcome}");
        assert!(!outcome.contains("hunter"), "{outcome}");
    }
}
