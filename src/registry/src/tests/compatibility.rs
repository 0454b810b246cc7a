//! Verdicts for each format and level. `tests/compat/registry` compares Avro's with Java's.

use super::*;

/// Whether the second schema reads the data of the first.
fn reads(writer: &Value, reader: &Value) -> bool {
    let mut server = Server::default();
    server.register("s", writer);
    let verdict = server.call("POST /compatibility/subjects/s/versions/latest", reader);
    let is_compatible = verdict["is_compatible"]
        .as_bool()
        .unwrap_or_else(|| panic!("{reader}: {verdict}"));
    let is_accepted = server.call("POST /subjects/s/versions", reader)["id"].is_i64();
    assert_eq!(is_compatible, is_accepted, "{reader}");
    is_compatible
}

/// Each case has an old schema, a new one, and whether they are backward and forward compatible.
fn check<T>(body: impl Fn(&T) -> Value, cases: &[(T, T, bool, bool)]) {
    let wrong = cases.iter().filter_map(|(old, new, backward, forward)| {
        let (old, new) = (body(old), body(new));
        let found = (reads(&old, &new), reads(&new, &old));
        (found != (*backward, *forward)).then(|| format!("{old} to {new}: {found:?}\n"))
    });
    assert_eq!(wrong.collect::<String>(), "");
}

#[test]
fn avro_follows_schema_resolution() {
    let record = |fields: Value| json!({"type": "record", "name": "R", "fields": fields});
    let symbols = |symbols: Value| json!({"type": "enum", "name": "E", "symbols": symbols});
    let list = |of: &str| {
        record(json!([{"name": "v", "type": of}, {"name": "next", "type": ["null", "R"]}]))
    };
    check(
        avro,
        &[
            (json!("int"), json!("long"), true, false),
            (json!("string"), json!("bytes"), true, true),
            (json!("int"), json!(["null", "int"]), true, false),
            (
                record(json!([])),
                record(json!([{"name": "a", "type": "int"}])),
                false,
                true,
            ),
            (
                record(json!([])),
                record(json!([{"name": "a", "type": "int", "default": 1}])),
                true,
                true,
            ),
            (
                record(json!([{"name": "a", "type": "int"}])),
                record(json!([{"name": "b", "type": "int", "aliases": ["a"]}])),
                true,
                false,
            ),
            (
                symbols(json!(["A"])),
                symbols(json!(["A", "B"])),
                true,
                false,
            ),
            (list("int"), list("double"), true, false),
        ],
    );
}

#[test]
fn json_schema_compares_what_each_schema_admits() {
    let open = |properties: Value| json!({"type": "object", "properties": properties});
    let closed = |properties: Value| json!({"type": "object", "properties": properties, "additionalProperties": false});
    let tree = |of: &str| json!({"$defs": {"n": open(json!({"v": {"type": of}, "next": {"$ref": "#/$defs/n"}}))}, "$ref": "#/$defs/n"});
    let a = json!({"a": {"type": "string"}});
    check(
        json_schema,
        &[
            (
                json!({"type": "integer"}),
                json!({"type": "number"}),
                true,
                false,
            ),
            (
                json!({"type": "string"}),
                json!({"type": ["string", "null"]}),
                true,
                false,
            ),
            (
                json!({"type": "string"}),
                json!({"oneOf": [{"type": "null"}, {"type": "string"}]}),
                true,
                false,
            ),
            (
                json!({"type": "string", "title": "a"}),
                json!({"type": "string", "description": "b"}),
                true,
                true,
            ),
            (
                json!({"type": "string", "maxLength": 5}),
                json!({"type": "string", "maxLength": 9}),
                true,
                false,
            ),
            (
                json!({"type": "number", "minimum": 1}),
                json!({"type": "number", "exclusiveMinimum": 1}),
                false,
                true,
            ),
            (
                json!({"type": "string", "pattern": "a"}),
                json!({"type": "string", "pattern": "b"}),
                false,
                false,
            ),
            (json!({"enum": [1]}), json!({"enum": [1, 2]}), true, false),
            (
                json!({"type": "array", "items": {"type": "integer"}}),
                json!({"type": "array", "items": {"type": "number"}}),
                true,
                false,
            ),
            (open(json!({})), open(a.clone()), false, true),
            (closed(json!({})), closed(a.clone()), true, false),
            (closed(a.clone()), open(a.clone()), true, false),
            (
                open(a.clone()),
                json!({"type": "object", "properties": a, "required": ["a"]}),
                false,
                true,
            ),
            (tree("integer"), tree("number"), true, false),
            (
                json!({"type": "object"}),
                json!({"type": "object", "unevaluatedProperties": false}),
                false,
                true,
            ),
        ],
    );
}

#[test]
fn the_keywords_beside_a_ref_count_only_after_draft_7() {
    let short = json!({"type": "string", "maxLength": 3});
    let referring = json!({"$ref": "#/definitions/text", "maxLength": 3});
    for (draft, counts) in [
        ("http://json-schema.org/draft-07/schema#", false),
        ("https://json-schema.org/draft/2020-12/schema", true),
    ] {
        check(
            |items: &&Value| {
                let definitions = json!({"text": {"type": "string"}});
                json_schema(&json!({"$schema": draft, "definitions": definitions, "items": items}))
            },
            &[
                (&referring, &short, counts, true),
                (&referring, &json!({"type": "string"}), true, !counts),
            ],
        );
    }
}

#[test]
fn protobuf_compares_numbers_and_wire_types() {
    check(
        |text: &&str| proto(&format!("syntax = \"proto3\"; {text}")),
        &[
            (
                "message M { int32 a = 1; }",
                "message M { int64 b = 1; string c = 2; }",
                true,
                true,
            ),
            (
                "message M { int32 a = 1; }",
                "message M { string a = 1; }",
                false,
                false,
            ),
            (
                "message M { int32 a = 1; }",
                "message M { sint32 a = 1; }",
                false,
                false,
            ),
            (
                "message M { string a = 1; }",
                "message M { bytes a = 1; }",
                true,
                true,
            ),
            (
                "message M { map<string, int32> a = 1; }",
                "message M {}",
                true,
                true,
            ),
            ("message M {}", "message M {} message N {}", true, false),
            (
                "package a; message M {}",
                "package b; message M {}",
                false,
                false,
            ),
            (
                "message M { int32 a = 1; }",
                "message M { optional int32 a = 1; }",
                true,
                true,
            ),
            (
                "message M { oneof o { int32 a = 1; } }",
                "message M { oneof o { int32 a = 1; int32 b = 2; } }",
                true,
                false,
            ),
            (
                "message M { A a = 1; message A {} message B {} }",
                "message M { B a = 1; message A {} message B {} }",
                false,
                false,
            ),
        ],
    );
}

#[test]
fn each_level_checks_its_directions_and_its_versions() {
    let field = |name: &str, of: &str| {
        avro(
            &json!({"type": "record", "name": "R", "fields": [{"name": name, "type": of, "default": 0}]}),
        )
    };
    // The second version lacks the field, so only a transitive level sees its type change.
    for (level, accepts_wider, accepts_narrower, accepts_other) in [
        ("NONE", true, true, true),
        ("BACKWARD", true, true, false),
        ("FORWARD", true, true, false),
        ("FULL", true, true, false),
        ("BACKWARD_TRANSITIVE", true, false, false),
        ("FORWARD_TRANSITIVE", false, true, false),
        ("FULL_TRANSITIVE", false, false, false),
    ] {
        for (schema, expected) in [
            (field("a", "double"), accepts_wider),
            (field("a", "int"), accepts_narrower),
            (avro(&json!("int")), accepts_other),
        ] {
            let mut server = Server::default();
            server.call("PUT /config/s", &json!({"compatibility": level}));
            server.register("s", &field("a", "long"));
            server.register("s", &field("b", "long"));
            assert_eq!(
                server.call("POST /subjects/s/versions", &schema)["id"].is_i64(),
                expected,
                "{level} {schema}"
            );
        }
    }
}

#[test]
fn a_json_schema_that_rejects_old_documents_is_incompatible() {
    let dynamic =
        |kind| json!({"$dynamicRef": "#t", "$defs": {"t": {"$dynamicAnchor": "t", "type": kind}}});
    let patterns = json!({"^(?!x)": {"type": "string"}});
    for (old, new) in [
        (dynamic("string"), dynamic("integer")),
        (
            json!({"contains": {"type": "string"}, "minContains": 0}),
            json!({"contains": {"type": "string"}}),
        ),
        (
            json!({"patternProperties": patterns, "additionalProperties": false}),
            json!({"patternProperties": patterns, "additionalProperties": false, "properties": {"a": {"type": "integer"}}}),
        ),
        (
            json!({"properties": {"a": {}}}),
            json!({"patternProperties": {r"\w".repeat(300_000): {"type": "string"}}}),
        ),
    ] {
        let mut server = Server::default();
        server.register("s", &json_schema(&old));
        let response = server.call("POST /subjects/s/versions", &json_schema(&new));
        assert_eq!(response["error_code"], 409, "{old}");
    }
}

#[test]
fn an_invalid_default_counts_only_when_a_reader_needs_it() {
    let record = |fields: Value| avro(&json!({"type": "record", "name": "R", "fields": fields}));
    let quoted = record(json!([{"name": "a", "type": ["null", "int"], "default": "null"}]));
    let mut server = Server::default();
    server.register("new", &quoted);
    server.register("old", &record(json!([])));
    let response = server.call("POST /subjects/old/versions", &quoted);
    assert_eq!(response["error_code"], 409, "{response}");
}
