//! Schemas that look alike but differ in meaning never share an id.

use super::*;

fn level_none() -> Server {
    let mut server = Server::default();
    server.call(
        "PUT /config",
        &json!({"compatibility": "NONE", "normalize": true}),
    );
    server
}

#[test]
fn a_digit_or_a_message_index_makes_another_schema() {
    let maximum = |digit| json!({"schemaType": "JSON", "schema": format!(r#"{{"maximum":9999999999999999999{digit}}}"#)});
    let entry = "message MEntry { option map_entry = true; string key = 1; string value = 2; } repeated MEntry m = 1;";
    let message = |map: &str| {
        proto(&format!(
            "syntax = 'proto3'; message M {{ {map} message Inner {{}} }}"
        ))
    };
    for (one, other) in [
        (maximum(8), maximum(9)),
        (message("map<string, string> m = 1;"), message(entry)),
    ] {
        let mut server = level_none();
        assert_ne!(server.register("s", &one), server.register("s", &other));
    }
}

#[test]
fn the_order_of_references_counts_if_it_chooses_a_version() {
    let mut server = level_none();
    for (version, name) in [(1, "a"), (2, "b")] {
        server.register(
            "common",
            &proto(&format!(
                "message C {{ optional int32 {name} = {version}; }}"
            )),
        );
        let text = format!("import 'common'; message M{name} {{ optional C c = 1; }}");
        server.register(name, &referring(proto(&text), "common", "common", version));
    }
    let mut register = |names: [&str; 2]| {
        let mut body = proto("import 'a'; import 'b'; message Root {}");
        body["references"] = names
            .iter()
            .map(|name| json!({"name": name, "subject": name, "version": 1}))
            .collect();
        server.register("s", &body)
    };
    assert_ne!(register(["a", "b"]), register(["b", "a"]));
}

#[test]
fn a_deleted_id_that_another_registry_has_reused_stays_with_its_new_schema() {
    let mut server = Server::default();
    let id = server.register("a", &numbered(1));
    server.get("DELETE /subjects/a");
    server.get("DELETE /subjects/a?permanent=true");
    let mut other = Server::default();
    assert_eq!(other.register("b", &numbered(2)), id);
    server.append(other.log);
    assert_ne!(server.register("a", &numbered(1)), id);
}

#[test]
fn an_imported_id_is_reserved_and_leaves_room_for_others() {
    let mut server = Server::default();
    server.call("PUT /mode", &json!({"mode": "IMPORT"}));
    let mut body = numbered(1);
    body["id"] = json!(7);
    let Ok(Decision::Change(change)) = server.decide("POST /subjects/s/versions", &body) else {
        panic!("the import is a change");
    };
    assert_eq!(change.highest_imported_id(), Some(7));
    body["id"] = json!(i32::MAX - 1);
    assert_eq!(
        server.call("POST /subjects/s/versions", &body)["error_code"],
        42205
    );
}

#[test]
fn an_import_accepts_another_order_of_keys_and_obeys_the_read_only_mode() {
    let mut server = Server::default();
    server.register(
        "a",
        &json!({"schema": r#"{"type":"fixed","name":"F","size":1}"#}),
    );
    let sorted = r#"{"name":"F","size":1,"type":"fixed"}"#;
    let body = |subject: &str| json!({"versions": [{"subject": subject, "version": 1, "id": 1, "schema": sorted}]});
    let line = "POST /strandline/import";
    assert_eq!(server.call(line, &body("b"))["versions"], 1);
    server.call("PUT /mode", &json!({"mode": "READONLY"}));
    assert_eq!(server.call(line, &body("b"))["versions"], 0);
    for body in [
        body("c"),
        json!({"configs": [[null, {"compatibilityLevel": "FULL"}]]}),
    ] {
        assert_eq!(server.call(line, &body)["error_code"], 42205);
    }
}

#[test]
fn an_id_that_another_registry_gave_to_two_schemas_is_reported_and_not_used_again() {
    let foreign = |subject: &str, id: i32, text: &str| Record {
        key: json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1})
            .to_string()
            .into(),
        value: Some(
            json!({"subject": subject, "version": 1, "id": id, "schema": text})
                .to_string()
                .into(),
        ),
    };
    let mut server = Server::replay([
        foreign("accounts", 5, r#""long""#),
        foreign("orders", 5, r#""int""#),
        foreign("short", 6, r#""string""#),
        foreign("spelled", 6, r#"{"type": "string"}"#),
    ]);
    assert_eq!(server.registry.summary()["ambiguous_ids"], json!([5]));
    for (subject, text) in [("accounts", r#""long""#), ("orders", r#""int""#)] {
        let found = server.get(&format!("GET /schemas/ids/5?subject={subject}"));
        assert_eq!(found["schema"], text);
        let guid = found["guid"].as_str().unwrap();
        assert_eq!(
            server.get(&format!("GET /schemas/guids/{guid}"))["schema"],
            text
        );
    }
    let id = server.register("new", &avro(&json!("int")));
    assert_eq!(
        server.get(&format!("GET /schemas/ids/{id}"))["schema"],
        r#""int""#
    );
    assert_eq!([id, server.register("newer", &avro(&json!("int")))], [7, 7]);
}
