//! The filter of a search sees what the user sees.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_finds_the_shown_text_and_compares_fields() {
    let broker = TestBroker::start(&[]).await;
    let json = |text: &str| record(None, Some(text.as_bytes()), &[]);
    let records = [
        json(r#"{"name":"M\u00fcller","status":"paid","url":"a\/b","id":9007199254740993}"#),
        json(
            r#"{ "name": "Müller", "status": "unpaid", "id": 9007199254740992, "items": [{"n": 2}, {"n": 10.0}] }"#,
        ),
        json(r"M\u00fcller, in plain text"),
        record(
            Some(&7_i64.to_be_bytes()),
            Some(b"\x01\xfe\xff"),
            &[("trace", br#"{"by":"M\u00fcller"}"#)],
        ),
        record(Some(b"77"), None, &[("trace", b"t-1")]),
        json(r#"{"note":"say \"hi\"\n","day":"2026-03-01","price":"10.50","gone":null}"#),
        json("[INFO] order 123 456 done"),
        json(r#"{"sum":"12345678901234567.01","debt":-0.05,"took":["100s"],"o":{"x": [1]}}"#),
    ];
    append(&broker, "t", &records).await;
    let browser = Browser::at(broker.http_address());
    let field = |path: &str, comparison: &str, pattern: &str| json!({"path": path, "comparison": comparison, "pattern": pattern});
    for (filter, expected) in [
        (json!({"pattern": "MÜLLER"}), &[0, 1, 3][..]),
        (json!({"pattern": r"M\u00fcller"}), &[0, 2, 3]),
        (json!({"pattern": r#""status": "paid""#}), &[0]),
        (json!({"pattern": r#""Müller",   "status":"unpaid""#}), &[1]),
        (json!({"pattern": "a/b"}), &[0]),
        (json!({"pattern": "ller,in"}), &[]),
        (
            json!({"pattern": r#"(?m)^  "status": "(paid|open)",$"#, "regex": true}),
            &[0],
        ),
        (json!({"pattern": "fe ff"}), &[3]),
        (json!({"pattern": "7", "field": "key"}), &[3, 4]),
        (
            json!({"pattern": "7", "field": "key", "comparison": "equals"}),
            &[3],
        ),
        (field("status", "contains", "PAID"), &[0, 1]),
        (field("took[0]", "greater", "20s"), &[7]),
        (field("took[0]", "less", "20.5s"), &[]),
        (field("took[0]", "less", "b"), &[7]),
        (field("took[0]", "differs", "0"), &[7]),
        (field("day", "differs", "0"), &[5]),
        (field("debt", "differs", "30s"), &[7]),
        (field("status", "equals", "paid"), &[0]),
        (field("status", "equals", r#""paid""#), &[0]),
        (field("status", "differs", "paid"), &[1]),
        (field("name", "equals", "Müller"), &[0, 1]),
        (field("id", "equals", "9007199254740993"), &[0]),
        (field("id", "less", "9007199254740993"), &[1]),
        (field("items.n", "equals", "10"), &[1]),
        (field("items[0].n", "greater", "9"), &[]),
        (json!({"pattern": "order123", "regex": true}), &[]),
        (json!({"pattern": "01 fe ff", "comparison": "equals"}), &[3]),
        (field("o", "equals", r#"{"x":[1]}"#), &[7]),
        (field("sum", "greater", "12345678901234567.00"), &[7]),
        (field("debt", "equals", "-5e-2"), &[7]),
        (field("debt", "less", "-0.049"), &[7]),
        (field("debt", "greater", "-0"), &[]),
        (field("price", "greater", "9"), &[5]),
        (field("day", "less", "2026-04"), &[5]),
        (field("note", "contains", r#"say "hi""#), &[5]),
        (field("gone", "equals", "null"), &[5]),
        (field("url", "contains", ""), &[0]),
        (
            json!({"path": "status", "pattern": "^paid$", "regex": true}),
            &[0],
        ),
        (
            json!({"path": "trace", "field": "headers", "comparison": "equals", "pattern": "t-1"}),
            &[4],
        ),
    ] {
        let found = browser
            .ok("search", search(json!({"filter": filter})))
            .await;
        assert_eq!(offsets(&found), expected, "{filter}");
        let verdict = json!([found["stop"], found["undecoded"], found["missed_path"]]);
        assert_eq!(verdict, json!(["end", null, false]), "{filter}");
    }
    for (comparison, pattern) in [("greater", "1000"), ("equals", "2026-12-30")] {
        let query = search(json!({"filter": field("o", comparison, pattern)}));
        let undecoded = browser.ok("search", query).await["undecoded"].to_string();
        assert!(undecoded.contains("a value is an object"), "{undecoded}");
    }
    let misspelt = search(json!({"filter": field("staus", "equals", "paid")}));
    assert_eq!(browser.ok("search", misspelt).await["missed_path"], true);
    let both = json!({"filter": {"pattern": "a", "regex": true, "comparison": "less"}});
    browser
        .fails("search", search(both), "400 a regular expression")
        .await;
}
