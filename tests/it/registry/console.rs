//! The console with the built-in registry.

use super::*;
use crate::console::{Browser, search};

#[tokio::test(flavor = "multi_thread")]
async fn json_is_encoded_with_a_schema_and_its_times_are_shown_and_compared_as_times() {
    let broker = TestBroker::start(&[LISTENER]).await;
    let (registry, browser) = (Registry::of(&broker), Browser::at(broker.http_address()));
    broker
        .client()
        .await
        .create_topic("t", 1, &[])
        .await
        .unwrap();
    assert_eq!(
        browser
            .ok("describe_topic_schemas", json!({"topic": "t"}))
            .await["value"],
        false
    );
    let fields = json!([{"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}}, {"name": "amount", "type": "long"}]);
    let schema =
        json!({"schema": json!({"type": "record", "name": "R", "fields": fields}).to_string()});
    registry.register("t-value", &numbered(1)).await;
    registry
        .ok("PUT /config", &json!({"compatibility": "NONE"}))
        .await;
    let id = registry.register("t-value", &schema).await;
    assert_eq!(
        browser
            .ok("describe_topic_schemas", json!({"topic": "t"}))
            .await["value"],
        true
    );

    let record = |json: &str| json!({"topic": "t", "value": STANDARD.encode(json), "value_schema": {"subject": "t-value"}});
    let texts = [
        r#"{"at":"2026-12-29T23:00:00Z","amount":999}"#,
        r#"{"at":"2026-12-30T05:00:00.250Z","amount":1252}"#,
    ];
    for text in texts {
        browser.ok("produce", record(text)).await;
    }
    browser
        .fails("produce", record(r#"{"at":0}"#), "amount is missing")
        .await;
    let found = browser
        .ok("search", search(json!({"formats": {"dates": "text"}})))
        .await;
    let decoded = |found: &Value, index: usize| found["records"][index]["value"]["decoded"].clone();
    assert_eq!(
        [
            decoded(&found, 0)["text"].take(),
            decoded(&found, 1)["text"].take()
        ],
        texts
    );
    assert_eq!(decoded(&found, 0)["schema_id"], id.to_string());
    assert_eq!(
        decoded(&browser.ok("search", search(json!({}))).await, 0)["text"],
        r#"{"at":1798585200000,"amount":999}"#
    );

    let query = |path: &str, comparison: &str, pattern: &str| {
        let filter = json!({"path": path, "comparison": comparison, "pattern": pattern});
        search(json!({"filter": filter, "formats": {"dates": "text"}}))
    };
    // Dates are numbers by default, and a filter may see them in another form than the response has.
    for (pattern, dates, expected) in [
        ("1798585200000", Value::Null, 1),
        ("2026-12-30", Value::Null, 1),
        ("1798585200000", json!("text"), 0),
    ] {
        let filter =
            json!({"path": "at", "comparison": "greater", "pattern": pattern, "dates": dates});
        let found = browser
            .ok("search", search(json!({"filter": filter})))
            .await;
        assert_eq!(
            found["records"].as_array().unwrap().len(),
            expected,
            "{filter}"
        );
    }
    for (path, comparison, pattern, expected) in [
        ("at", "greater", "2026-12-30", Some(&[1][..])),
        ("at", "equals", "2026-12-29", Some(&[0])),
        ("at", "greater", "2026-12-30 07:00Z", Some(&[])),
        ("at", "greater", "2026-12-30T06:00+02:00", Some(&[1])),
        ("at", "less", "2026-12-30 00:30 +0100", Some(&[0])),
        ("at", "greater", "1798585200", None),
        ("at", "greater", "202612", None),
        ("at", "contains", "00000", Some(&[])),
        ("at", "equals", "2026-12", Some(&[0, 1])),
        ("at", "greater", "2027", None),
        ("at", "less", "20261230", None),
        ("at", "equals", "20261230", None),
        ("at", "contains", "00.250", Some(&[1])),
        ("amount", "equals", "1252", Some(&[1])),
        ("amount", "greater", "1000", Some(&[1])),
        ("amount", "greater", "100 EUR", None),
        ("at", "greater", "30.12.2026", None),
        ("at", "greater", "2026-12-30 07:00 CET", None),
        ("amount", "greater", "2026-12-30", None),
        ("amount", "equals", "1,252", None),
    ] {
        let found = browser.ok("search", query(path, comparison, pattern)).await;
        let offsets: Vec<_> = found["records"]
            .as_array()
            .unwrap()
            .iter()
            .map(|record| record["offset"].as_i64().unwrap())
            .collect();
        assert_eq!(
            found["undecoded"].is_null().then_some(&offsets[..]),
            expected,
            "{pattern}: {}",
            found["undecoded"]
        );
    }
    browser
        .fails(
            "search",
            query("amount", "greater", "1,000"),
            "digits and a decimal point",
        )
        .await;

    assert_eq!(
        browser.ok("list_subjects", json!({})).await["subjects"],
        json!([{"subject": "t-value", "topic": "t"}])
    );
    let subject = browser
        .ok("describe_subject", json!({"subject": "t-value"}))
        .await;
    assert_eq!(
        [&subject["schema"]["text"], &subject["against"]["text"]],
        [&schema["schema"], &numbered(1)["schema"]]
    );
    let versions = browser
        .ok(
            "describe_schema",
            json!({"id": id.to_string(), "subject": "t-value"}),
        )
        .await;
    assert_eq!(
        versions["versions"],
        json!([{"subject": "t-value", "version": 2}])
    );
}
