//! Encoding with a schema, and the lookup of a schema in a registry.

use serde_json::Value;

use super::*;

fn encode(schema: &Schema, message: Option<&str>, json: &str) -> Result<Vec<u8>, String> {
    let encoded = schema.encode(SchemaId::Number(1), message, json.as_bytes());
    encoded
        .map(|bytes| bytes[5..].to_vec())
        .map_err(|error| error.to_string())
}

#[test]
fn the_shown_json_encodes_to_the_same_record() {
    let schema = avro(AVRO).unwrap();
    assert_eq!(
        encode(&schema, None, &text(&schema, AVRO_ORDER)).unwrap(),
        AVRO_ORDER
    );
    let schema = protobuf(PROTO).unwrap();
    assert_eq!(
        encode(&schema, Some("Order"), &text(&schema, PROTO_ORDER)).unwrap(),
        PROTO_ORDER
    );
    assert_eq!(
        encode(&schema, None, r#"{"number":"7"}"#).unwrap(),
        b"\x00\x0a\x017"
    );
    assert_eq!(
        encode(&schema, Some("shop.Order.Line"), r#"{"sku":"s"}"#).unwrap(),
        b"\x04\x02\x00\x0a\x01s"
    );
    for (message, json, expected) in [
        (None, r#"{"order_id":1}"#, "order_id"),
        (Some("Other"), "{}", "no message Other"),
        (
            Some("Order"),
            r#"{"customer":{"phone":[{}]}}"#,
            "required field number",
        ),
        (None, "text", "not JSON"),
    ] {
        let error = encode(&schema, message, json).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn avro_values_keep_every_digit_or_are_rejected() {
    let logical = |base: &str, name: &str| json!({"type": base, "logicalType": name});
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 65, "scale": 30});
    let fixed = json!({"type": "fixed", "name": "D", "size": 20, "logicalType": "decimal", "precision": 40, "scale": 2});
    let twins = json!([{"type": "record", "name": "a.R", "fields": []}, {"type": "record", "name": "b.R", "fields": []}]);
    let nested = json!({"type": "record", "name": "R", "fields": [{"name": "a", "type": ["null", {"type": "array", "items": "int"}]}]});
    for (schema, json, expected) in [
        (
            &decimal,
            r#""-12345678901234567890123456789012345.000000000000000000000000000001""#,
            Ok(None),
        ),
        (
            &decimal,
            "0.5",
            Ok(Some(r#""0.500000000000000000000000000000""#)),
        ),
        (&fixed, r#""-0.05""#, Ok(None)),
        (&fixed, r#""0.005""#, Err("2 follow the point")),
        (&logical("bytes", "big-decimal"), r#""1.50""#, Ok(None)),
        (&logical("int", "date"), r#""1969-12-31""#, Ok(None)),
        (
            &logical("int", "time-millis"),
            r#""18:30:00.250""#,
            Ok(None),
        ),
        (
            &logical("long", "timestamp-millis"),
            r#""2026-12-30T20:30:00+02:00""#,
            Ok(Some(r#""2026-12-30T18:30:00Z""#)),
        ),
        (
            &logical("long", "timestamp-millis"),
            r#""2026-12-30T18:30:00.0001Z""#,
            Err("precision"),
        ),
        (
            &logical("long", "timestamp-millis"),
            "9223372036854775807",
            Ok(None),
        ),
        (
            &logical("long", "local-timestamp-nanos"),
            r#""1900-01-01T00:00:00.000000001""#,
            Ok(None),
        ),
        (
            &json!(["float", "double", "long"]),
            "9007199254740993",
            Ok(None),
        ),
        (&json!(["float", "double"]), "0.1234567890123", Ok(None)),
        (&json!([logical("int", "date"), "long"]), "5", Ok(None)),
        (&json!([decimal, "double"]), "1.5", Ok(None)),
        (&json!(["null", fixed]), "1.5", Ok(Some(r#""1.50""#))),
        (
            &json!(["null", "string"]),
            r#"{"string":"a"}"#,
            Ok(Some(r#""a""#)),
        ),
        (&json!("float"), r#""-Infinity""#, Ok(None)),
        (&json!("float"), "1e99", Err("range")),
        (&json!(["bytes", "string"]), r#""test""#, Err("two types")),
        (&json!(["bytes", "string"]), r#""no Base64""#, Ok(None)),
        (
            &json!(["bytes", "string"]),
            r#"{"string":"test"}"#,
            Ok(Some(r#""test""#)),
        ),
        (&json!("int"), "2147483648", Err("32 bits")),
        (&twins, r#"{"b.R":{}}"#, Ok(None)),
        (&nested, r#"{"a":[1,"2"]}"#, Err("a.1 must be an integer")),
        (&nested, r#"{"a":null,"b":1}"#, Err("b is no field of R")),
        (&nested, "{}", Err("a is missing")),
    ] {
        let schema = avro(&schema.to_string()).unwrap();
        let shown = encode(&schema, None, json).map(|payload| {
            let bytes = [&[0, 0, 0, 0, 1], &payload[..]].concat();
            schema
                .decode_with(&Frame::of(&bytes, None).unwrap(), Dates::Text)
                .unwrap()
                .text
        });
        match expected {
            Ok(text) => assert_eq!(shown.as_deref(), Ok(text.unwrap_or(json))),
            Err(part) => assert!(
                shown.as_ref().is_err_and(|error| error.contains(part)),
                "{json}: {shown:?}"
            ),
        }
    }
}

#[test]
fn a_lookup_stays_in_its_context_and_takes_the_first_version_of_a_shared_type() {
    let record = |name: &str, field: &str, of: &str| {
        json!({"type": "record", "name": name, "fields": [{"name": field, "type": of}]}).to_string()
    };
    let reference =
        |name: &str, version| json!({"name": name, "subject": name, "version": version});
    let mut lookup = lookup::Lookup::by_id(SchemaId::Number(1), "t-value");
    while let Some(request) = lookup.request() {
        let response = match request.segments.join("/").as_str() {
            "schemas/ids/1" => {
                assert_eq!(request.query, [("subject", "t-value".into())]);
                json!({"schema": record("Order", "line", "Line"), "references": [reference("Line", 1), reference("Money", 1)]})
            }
            "schemas/ids/1/subjects" => {
                // The version may be soft-deleted.
                assert!(request.query.contains(&("deleted", "true".into())));
                json!([":.eu:t-value"])
            }
            "subjects/:.eu:Line/versions/1" => {
                json!({"subject": ":.eu:Line", "schema": record("Line", "price", "Money"), "references": [reference("Money", 2)]})
            }
            "subjects/:.eu:Money/versions/2" => json!({"schema": record("Money", "cents", "long")}),
            other => panic!("{other}"),
        };
        lookup.receive(Ok(response.to_string().into())).unwrap();
    }
    assert_eq!(
        text(&lookup.finish().unwrap().1, b"\x0e"),
        r#"{"line":{"price":{"cents":7}}}"#
    );
}

#[test]
fn a_protobuf_double_keeps_its_last_digit() {
    let schema = protobuf("syntax = 'proto3'; message M { double d = 1; }").unwrap();
    let json = r#"{"d":97.45365320034685}"#;
    assert_eq!(text(&schema, &encode(&schema, None, json).unwrap()), json);
}

#[test]
fn a_schema_may_repeat_the_definition_of_a_referenced_type() {
    let order = |of_name: &str| {
        let customer = json!({"type": "record", "name": "Customer", "fields": [{"name": "name", "type": of_name}]});
        avro(&json!({"type": "record", "name": "people.Order", "fields": [{"name": "by", "type": customer}]}).to_string())
    };
    let schema = order("string").unwrap();
    assert_eq!(text(&schema, b"\x02a"), r#"{"by":{"name":"a"}}"#);
    assert!(order("long").is_err_and(|error| error.to_string().contains("two different")));
}

#[test]
fn a_repeated_definition_is_compared_at_every_depth() {
    let twice = |first: Value, second: Value| {
        let field = |name: &str, inner: Value| json!({"name": name, "type": {"type": "record", "name": "Item", "fields": [{"name": "x", "type": inner}]}});
        avro(&json!({"type": "record", "name": "shop.Pair", "fields": [field("a", first), field("b", second)]}).to_string())
    };
    let colour = |symbol: &str| json!({"type": "enum", "name": "Colour", "symbols": [symbol]});
    let list = |items: &str| json!({"type": "array", "items": items});
    for second in [colour("RED"), json!("Colour"), json!("shop.Colour")] {
        let schema = twice(colour("RED"), second).unwrap();
        assert_eq!(
            text(&schema, b"\0\0"),
            r#"{"a":{"x":"RED"},"b":{"x":"RED"}}"#
        );
    }
    let money = |scale: u32| json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale});
    for (first, second) in [
        (money(2), money(4)),
        (json!(["null", "int"]), json!(["null", "string"])),
        (list("int"), list("string")),
        (colour("RED"), colour("BLUE")),
    ] {
        assert!(
            twice(first, second).is_err_and(|error| error.to_string().contains("two different"))
        );
    }
}

#[test]
fn the_name_of_an_array_defines_no_type() {
    let field = |name: &str, items: &str| json!({"name": name, "type": {"type": "array", "name": "item", "items": items}});
    let fields = [field("a", "int"), field("b", "double")];
    let schema = avro(&json!({"type": "record", "name": "R", "fields": fields}).to_string());
    let encoded = encode(&schema.unwrap(), None, r#"{"a":[],"b":[1]}"#).unwrap();
    assert_eq!(encoded, [&[0, 2], &1f64.to_le_bytes()[..], &[0]].concat());
}

#[test]
fn many_values_of_a_huge_oneof_are_rejected_before_they_are_read() {
    let variants: String = (1..=2000).map(|n| format!("bool v{n} = {n};")).collect();
    let text = format!(
        "syntax = 'proto3'; message L {{ repeated M m = 1; }} message M {{ oneof o {{ {variants} }} }}"
    );
    let schema = protobuf(&text).unwrap();
    let list = |length| json!({"m": vec![json!({"v1": true}); length]}).to_string();
    assert!(encode(&schema, None, &list(100)).is_ok());
    let error = encode(&schema, None, &list(40_000)).unwrap_err();
    assert!(error.contains("large oneof"), "{error}");
}
