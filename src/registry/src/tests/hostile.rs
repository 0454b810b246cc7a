//! Schemas that are huge, deep or malformed get an error, and end no thread.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

fn of_type(schema_type: &str, text: &str) -> Value {
    json!({"schemaType": schema_type, "schema": text})
}

#[test]
fn a_huge_or_deep_schema_is_invalid() {
    let nested = |open: &str, middle: &str, close: &str| {
        [open.repeat(30_000), middle.to_owned(), close.repeat(30_000)].concat()
    };
    let long_name = "a".repeat(100_000);
    for (schema_type, text) in [
        (
            "AVRO",
            format!(r#"{{"type":"string","doc":"{}"}}"#, "x".repeat(2 << 20)),
        ),
        (
            "AVRO",
            nested(r#"{"type":"array","items":"#, r#""int""#, "}"),
        ),
        (
            "AVRO",
            format!(r#"{{"type":"record","name":"R","namespace":"{long_name}","fields":[]}}"#),
        ),
        ("JSON", nested(r#"{"not":"#, "{}", "}")),
        ("JSON", r#"{"$ref":"file:///etc/hosts"}"#.into()),
        ("JSON", r#"{"$ref":"http://127.0.0.1:1/schema"}"#.into()),
        ("PROTOBUF", nested("message M {", "", "}")),
        (
            "PROTOBUF",
            format!("option (a) = {};", nested("{a:", "1", "}")),
        ),
        (
            "PROTOBUF",
            format!(
                "import 'confluent/meta.proto'; option (confluent.file_meta) = {{ {} }};",
                nested("a <", "", ">")
            ),
        ),
        ("PROTOBUF", format!("package {long_name}; message M {{}}")),
    ] {
        let response =
            Server::default().call("POST /subjects/s/versions", &of_type(schema_type, &text));
        assert_eq!(
            response["error_code"],
            42201,
            "{:.60}: {:.200}",
            text,
            response.to_string()
        );
    }
}

#[test]
fn a_comparison_that_would_not_end_is_stopped_or_decided() {
    let doubling = |leaf: &str| {
        let levels = (0..60).map(|n| {
            let next = json!({"$ref": format!("#/$defs/d{}", n + 1)});
            (
                format!("d{n}"),
                json!({"anyOf": [{"allOf": [next, next]}, {"items": next}]}),
            )
        });
        let all: serde_json::Map<_, _> = levels
            .chain([("d60".into(), json!({"type": leaf}))])
            .collect();
        json_schema(&json!({"$defs": all, "$ref": "#/$defs/d0"}))
    };
    let chain = |leaf: &str| {
        let links = (0..20_000).map(|n| {
            (
                format!("d{n}"),
                json!({"$ref": format!("#/$defs/d{}", n + 1)}),
            )
        });
        let all: serde_json::Map<_, _> = links
            .chain([("d20000".into(), json!({"type": leaf}))])
            .collect();
        json_schema(&json!({"$defs": all, "$ref": "#/$defs/d0"}))
    };
    let wide = |prefix: &str| {
        let records = (0..9000)
            .map(|n| json!({"type": "record", "name": format!("{prefix}{n}"), "fields": []}));
        avro(&records.collect())
    };
    for (old, new) in [
        (doubling("string"), doubling("integer")),
        (chain("string"), chain("integer")),
        (wide("A"), wide("B")),
    ] {
        let mut server = Server::default();
        server.register("s", &old);
        let code = server.call("POST /subjects/s/versions", &new)["error_code"].take();
        assert!(code == 409 || code == 42201, "{code}");
    }
}

#[test]
fn long_defaults_and_names_are_charged_for_each_use() {
    let empty =
        (0..600).map(|n| json!({"type": "record", "name": format!("a{n}.R"), "fields": []}));
    let enums = (0..50).map(|n| json!({"type": "enum", "name": format!("E{n}"), "symbols": ["A"]}));
    let of_field: Value = enums.chain([json!("string")]).collect();
    let field = json!({"name": "f", "type": of_field, "default": "x".repeat(100_000)});
    for (old, new) in [
        (
            avro(&empty.collect()),
            avro(&json!({"type": "record", "name": "R", "fields": [field]})),
        ),
        (
            json_schema(&json!({"properties": {"a".repeat(100_000): {}}})),
            json_schema(&json!({"patternProperties": {"[ab]{1000}[^ab]": {}}})),
        ),
    ] {
        let mut server = Server::default();
        server.register("s", &old);
        let response = server.call("POST /subjects/s/versions", &new);
        assert!(response.to_string().contains("too complex"), "{response}");
    }
}

#[test]
fn a_lookup_parses_the_versions_of_a_large_subject_in_several_turns() {
    let mut server = Server::default();
    let common = json!({"type": "fixed", "name": "F", "size": 1, "doc": "x".repeat(900_000)});
    server.register("common", &avro(&common));
    let version = |number: usize| {
        let schema = json!({"type": "array", "items": "F", "doc": number.to_string()});
        referring(avro(&schema), "F", "common", 1)
    };
    let versions = (1..=50).map(|number| {
        let mut fields = version(number);
        fields["subject"] = "s".into();
        fields["version"] = number.into();
        fields["id"] = (number + 1).into();
        fields
    });
    let all = json!({"versions": versions.collect::<Value>()});
    server.call("POST /strandline/import", &all);
    let codes = [(); 2].map(|()| server.call("POST /subjects/s", &version(0))["error_code"].take());
    assert_eq!(codes, [50301, 40403]);
}

#[test]
fn mutated_schemas_never_panic() {
    let seeds = [
        (
            "AVRO",
            r#"{"type":"record","name":"a.R","aliases":["Q"],"fields":[{"name":"x","type":["null","R",{"type":"enum","name":"E","symbols":["A"],"default":"A"}],"default":null},{"name":"y","type":{"type":"map","values":{"type":"fixed","name":"F","size":2}},"default":{}}]}"#,
        ),
        (
            "JSON",
            r##"{"$id":"a","type":"object","properties":{"a":{"$ref":"#"},"b":{"type":["number"],"multipleOf":0.5,"minimum":1e3}},"patternProperties":{"^x":{"items":[true]}},"oneOf":[{"required":["a"]},{"const":1}]}"##,
        ),
        ("PROTOBUF", super::protobuf::FILES[0]),
        ("PROTOBUF", super::protobuf::FILES[1]),
    ];
    let rng = &mut StdRng::seed_from_u64(1);
    let mut accepted = 0;
    for (schema_type, text) in seeds {
        let mut server = Server::default();
        server.call("PUT /config", &json!({"compatibility": "FULL"}));
        server.register("s", &of_type(schema_type, text));
        let serialized = server.get("GET /schemas/ids/1?format=serialized")["schema"].take();
        let descriptor = STANDARD.decode(serialized.as_str().unwrap()).ok();
        let rounds = std::env::var("MUTATIONS").map_or(300, |count| count.parse().unwrap());
        for round in 0..rounds {
            let binary = descriptor.as_ref().filter(|_| round % 3 > 0);
            let mut bytes = binary.cloned().unwrap_or_else(|| text.into());
            for _ in 0..rng.random_range(1..3) {
                let [at, from] = [(); 2].map(|()| rng.random_range(0..bytes.len()));
                match rng.random_range(0..3) {
                    0 => bytes[at] = bytes[from],
                    1 => bytes[at] ^= 1 << rng.random_range(0..7),
                    _ if binary.is_some() => bytes[at] = rng.random_range(0..20),
                    _ => drop(bytes.remove(at)),
                }
            }
            let text = binary.map_or_else(
                || String::from_utf8_lossy(&bytes).into_owned(),
                |_| STANDARD.encode(&bytes),
            );
            let verdict = server.call(
                "POST /compatibility/subjects/s/versions",
                &of_type(schema_type, &text),
            );
            assert!(
                verdict["is_compatible"].is_boolean() || verdict["error_code"] == 42201,
                "{text}: {verdict}"
            );
            accepted += usize::from(verdict["is_compatible"].is_boolean());
        }
    }
    assert!(accepted > 50, "{accepted}");
}

#[test]
fn a_text_that_would_multiply_in_a_parser_is_rejected_before() {
    let long = "a".repeat(400_000);
    let objects = json!(vec![json!({"": 0}); 100_000]);
    let ranges = "1,".repeat(200_000);
    for (body, reason) in [
        (
            proto(&format!(
                "message M {{ extensions {ranges}1 [a={{ ] ; }}, b='{long}']; }}"
            )),
            "extension ranges",
        ),
        (
            proto(&format!(
                "extend {} {{ optional int32 a=1; }}",
                "a . /**/ ".repeat(1000) + "a"
            )),
            "extended message",
        ),
        (
            json_schema(&json!({"examples": objects})),
            "too many objects",
        ),
        (
            json!({"schema": "\"int\"", "metadata": {"a": objects}}),
            "too many objects",
        ),
    ] {
        let response = Server::default().call("POST /subjects/s/versions", &body);
        let message = response["message"].as_str().unwrap();
        assert!(message.contains(reason), "{message:.200}");
    }
    let ordinary = "message M { extensions 1 to 5, 9; optional int32 extend = 6; optional int32 extensions = 7; } extend M { optional int32 a = 1; }";
    Server::default().register("s", &proto(ordinary));
}
