//! The routes, their error codes, and the records of other registries.

use super::*;

#[test]
fn a_schema_has_one_id_in_all_subjects_and_spellings() {
    let mut server = Server::default();
    assert_eq!(server.register("a", &json!({"schema": "\"string\""})), 1);
    assert_eq!(
        server.register("a", &json!({"schema": " { \"type\" : \"string\" }\n"})),
        1
    );
    assert_eq!(
        server.register("b%2Fc", &json!({"schema": "{\"type\":\"string\"}"})),
        1
    );
    assert_eq!(server.register("d", &numbered(1)), 2);
    assert_eq!(server.get("GET /subjects"), json!(["a", "b/c", "d"]));
    assert_eq!(server.get("GET /subjects?offset=1&limit=1"), json!(["b/c"]));
    assert_eq!(server.get("GET /subjects/a/versions"), json!([1]));
    assert_eq!(
        server.get("GET /schemas/ids/1/subjects"),
        json!(["a", "b/c"])
    );
    assert_eq!(server.get("GET /schemas/ids/1")["schema"], "\"string\"");
    let guid = server.get("GET /subjects/d/versions/latest")["guid"].take();
    assert_eq!(
        server.get(&format!("GET /schemas/guids/{}", guid.as_str().unwrap()))["schema"],
        numbered(1)["schema"]
    );
    assert_eq!(server.call("POST /subjects/d", &numbered(1))["version"], 1);
}

#[test]
fn each_mistake_has_its_code_and_writes_nothing() {
    let mut server = Server::default();
    server.register("s", &numbered(1));
    let with = |name: &str, value: Value| {
        let mut body = numbered(2);
        body[name] = value;
        body
    };
    for (line, body, code) in [
        ("GET /associations/resources/-/t", Value::Null, 404),
        ("PUT /subjects", Value::Null, 405),
        ("GET /subjects/other/versions", Value::Null, 40401),
        ("GET /subjects/s/versions/2", Value::Null, 40402),
        ("GET /subjects/s/versions/0", Value::Null, 42202),
        ("GET /schemas/ids/2", Value::Null, 40403),
        ("GET /schemas/ids/1?subject=:.other:s", Value::Null, 40403),
        ("GET /subjects?limit=many", Value::Null, 400),
        ("GET /config/s", Value::Null, 40408),
        ("POST /subjects/s", numbered(2), 40403),
        ("POST /subjects/s/versions", avro(&json!("int")), 409),
        (
            "POST /subjects/s/versions",
            avro(&json!({"type": "nothing"})),
            42201,
        ),
        ("POST /subjects/s/versions", json!({"schema": ""}), 42201),
        ("POST /subjects/s/versions", json!([]), 422),
        (
            "POST /subjects/s/versions",
            with("schemaType", json!("XML")),
            422,
        ),
        ("POST /subjects/s/versions", with("id", json!(7)), 42205),
        (
            "POST /subjects/s/versions",
            referring(numbered(2), "x", "missing", 1),
            42201,
        ),
        ("POST /subjects/:.other:s/versions", numbered(2), 42208),
        ("POST /subjects/a%00/versions", numbered(2), 42208),
        ("PUT /config", json!({"compatibility": "SIDEWAYS"}), 42203),
        (
            "PUT /config",
            json!({"compatibility": "FULL", "alias": "t"}),
            422,
        ),
        ("PUT /mode", json!({"mode": "WRITEONLY"}), 42204),
        ("PUT /mode", json!({"mode": "IMPORT"}), 42205),
        ("DELETE /subjects/s?permanent=true", Value::Null, 40405),
        (
            "DELETE /subjects/s/versions/1?permanent=true",
            Value::Null,
            40407,
        ),
    ] {
        let response = server.call(line, &body);
        assert_eq!(response["error_code"], code, "{line} {body}: {response}");
    }
    assert_eq!(server.log.len(), 1);
}

#[test]
fn a_deleted_id_names_no_other_schema_and_a_reference_prevents_the_deletion() {
    let mut server = Server::default();
    let shared = server.register("shared", &numbered(1));
    let user = server.register(
        "user",
        &referring(avro(&json!(["null", "R"])), "R", "shared", 1),
    );
    assert_eq!(
        server.get("GET /subjects/shared/versions/1/referencedby"),
        json!([user])
    );
    assert_eq!(server.get("DELETE /subjects/shared")["error_code"], 42206);
    assert_eq!(server.get("DELETE /subjects/user"), json!([1]));
    assert_eq!(server.get("DELETE /subjects/shared/versions/1"), 1);
    assert_eq!(server.get("GET /subjects"), json!([]));
    assert_eq!(
        server.get("GET /subjects?deleted=true"),
        json!(["shared", "user"])
    );
    assert_eq!(
        server.get(&format!("GET /schemas/ids/{user}"))["references"][0]["subject"],
        "shared"
    );
    assert_eq!(
        server.get("DELETE /subjects/shared?permanent=true")["error_code"],
        42206
    );
    for subject in ["user", "shared"] {
        assert_eq!(
            server.get(&format!("DELETE /subjects/{subject}?permanent=true")),
            json!([1])
        );
    }
    assert_eq!(
        server.get(&format!("GET /schemas/ids/{user}"))["error_code"],
        40403
    );
    assert_eq!(server.register("shared", &numbered(2)), user + 1);
    // The same text refers to another schema now.
    assert_eq!(
        server.register(
            "user",
            &referring(avro(&json!(["null", "R"])), "R", "shared", 1)
        ),
        user + 2
    );
    assert_eq!(server.register("again", &numbered(1)), shared);
}

#[test]
fn modes_allow_imports_and_prevent_changes() {
    let mut server = Server::default();
    let with_id =
        |number, id| json!({"schema": numbered(number)["schema"], "id": id, "version": 3});
    server.call("PUT /mode", &json!({"mode": "IMPORT"}));
    assert_eq!(server.register("s", &with_id(1, 50)), 50);
    assert_eq!(
        server.call("POST /subjects/t/versions", &with_id(2, 50))["error_code"],
        42205
    );
    server.call("PUT /mode", &json!({"mode": "READONLY"}));
    assert_eq!(server.register("s", &numbered(1)), 50);
    assert_eq!(
        server.call("POST /subjects/s/versions", &numbered(2))["error_code"],
        42205
    );
    assert_eq!(server.get("DELETE /subjects/s")["error_code"], 42205);
    server.call("PUT /mode/s", &json!({"mode": "READWRITE"}));
    assert_eq!(server.register("s", &numbered(2)), 51);
    assert_eq!(server.get("GET /subjects/s/versions"), json!([3, 4]));
}

#[test]
fn an_import_is_repeatable_and_a_conflict_stores_nothing() {
    let mut server = Server::default();
    let version = |subject: &str, number, id| json!({"subject": subject, "version": 1, "id": id, "schema": numbered(number)["schema"]});
    let body = json!({"versions": [version("a", 1, 9), version("b", 1, 9)], "configs": [[null, {"compatibilityLevel": "FULL"}]]});
    let counts = server.call("POST /strandline/import?dry_run=true", &body);
    assert_eq!([&counts["versions"], &counts["configs"]], [2, 1]);
    let after_others = format!(
        "POST /strandline/import?dry_run=true&earlier_bytes={}",
        usize::MAX - 1
    );
    assert_eq!(server.call(&after_others, &body)["error_code"], 42205);
    assert!(server.log.is_empty());
    server.call("POST /strandline/import", &body);
    let versions = server.registry.versions_in(None);
    assert_eq!(
        counts["bytes"],
        versions.map(crate::state::Version::bytes).sum::<usize>()
    );
    assert_eq!(
        server.call("POST /strandline/import", &body),
        json!({"versions": 0, "configs": 0, "bytes": 0})
    );
    for conflict in [version("c", 2, 9), version("a", 2, 10)] {
        let body = json!({"versions": [version("d", 3, 11), conflict]});
        assert_eq!(
            server.call("POST /strandline/import", &body)["error_code"],
            409
        );
    }
    assert_eq!(server.get("GET /subjects"), json!(["a", "b"]));

    server.call("PUT /config/a", &json!({"compatibility": "NONE"}));
    let removal = json!({"configs": [["a", {}], ["b", {}]]});
    assert_eq!(
        server.call("POST /strandline/import", &removal)["configs"],
        1
    );
    assert_eq!(server.get("GET /config/a")["error_code"], 40408);
}

#[test]
fn a_user_reads_the_schemas_of_its_topics_and_their_references() {
    let mut server = Server::default();
    let shared = server.register("shared", &numbered(1));
    let secret = server.register("salaries-value", &numbered(2));
    server.register(
        "orders-value",
        &referring(avro(&json!(["null", "R"])), "R", "shared", 1),
    );
    server.topics = Some(&["orders"]);
    assert_eq!(server.get("GET /subjects"), json!(["orders-value"]));
    assert_eq!(server.get("GET /subjects/shared/versions/1")["id"], shared);
    assert_eq!(
        server.get(&format!("GET /schemas/ids/{shared}"))["schema"],
        numbered(1)["schema"]
    );
    let stealing = referring(avro(&json!(["null", "R"])), "R", "salaries-value", 1);
    for (line, body) in [
        (&*format!("GET /schemas/ids/{secret}"), Value::Null),
        ("GET /subjects/salaries-value/versions/1", Value::Null),
        ("GET /subjects/absent/versions/1", Value::Null),
        ("POST /subjects/orders-key/versions", stealing),
        ("DELETE /subjects/shared", Value::Null),
        ("PUT /config", json!({"compatibility": "NONE"})),
        ("PUT /mode/orders-key", json!({"mode": "IMPORT"})),
        ("POST /strandline/import", json!({})),
    ] {
        assert_eq!(server.call(line, &body)["error_code"], 40301, "{line}");
    }
}

#[test]
fn records_of_other_registries_are_served_or_counted_and_keep_their_fields() {
    let record = |key: &str, value: &str| Record {
        key: key.into(),
        value: Some(value.into()),
    };
    let key = r#"{"subject":"s","version":1,"magic":1,"keytype":"SCHEMA"}"#;
    let mut server = Server::replay([
        record(
            key,
            r#"{"subject":"s","version":1,"id":4,"schema":"no schema","deleted":false,"ts":17}"#,
        ),
        record(
            r#"{"keytype":"SCHEMA","subject":":.c:s","version":1,"magic":1}"#,
            "{}",
        ),
        record(r#"{"keytype":"CONTEXT","magic":0}"#, "{}"),
        record(r#"{"keytype":"NOOP","magic":0}"#, ""),
        record("no JSON", "{}"),
    ]);
    assert_eq!(server.registry.skipped_records(), 3);
    assert_eq!(server.get("GET /schemas/ids/4")["schema"], "no schema");
    assert_eq!(
        server.call("POST /subjects/s/versions", &numbered(1))["error_code"],
        409
    );
    server.get("DELETE /subjects/s/versions/1");
    assert!(
        String::from_utf8_lossy(server.log.last().unwrap().value.as_ref().unwrap())
            .contains(r#""ts":17"#)
    );
    server.get("DELETE /subjects/s/versions/1?permanent=true");
    assert!(server.log.contains(&Record {
        key: key.into(),
        value: None
    }));
}

#[test]
fn a_full_registry_accepts_the_settings_of_its_subjects_and_its_own() {
    let mut server = Server::default();
    server.register("s", &numbered(1));
    let full = server.registry.bytes();
    for (path, limit, is_accepted) in [
        ("/mode", 1, true),
        ("/mode/s", full, true),
        ("/mode/s", full / 2, false),
        ("/mode/new", full, false),
    ] {
        let decided = server.decide(&format!("PUT {path}"), &json!({"mode": "READONLY"}));
        let Ok(Decision::Change(change)) = decided else {
            panic!("a setting is a change");
        };
        let finished = change.finish(&server.registry, None, limit).unwrap();
        assert_eq!(
            matches!(finished, Finished::Records(..)),
            is_accepted,
            "{path}"
        );
    }
}
