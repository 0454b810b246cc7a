//! Protobuf as text and as a descriptor.

use super::*;

pub(super) const FILES: [&str; 3] = [
    r#"syntax = "proto3"; package shop.v1;
    import "google/protobuf/timestamp.proto"; import "google/type/money.proto"; import "confluent/meta.proto";
    option java_package = "com.shop"; option optimize_for = SPEED;
    // An order.
    message Order {
      option (confluent.message_meta) = { doc: "An \"order\"" tags: ["a", "b"] };
      reserved 9, 20 to max; reserved "old";
      message Line { repeated sint32 sizes = 1 [packed = false]; optional string note = 2 [json_name = "remark"]; }
      map<string, Line> lines = 1;
      enum Status { option allow_alias = true; OPEN = 0; NEW = 0; PAID = 1 [deprecated = true]; }
      Status status = 2 [(confluent.field_meta).doc = "ä"];
      oneof payment { string iban = 3; google.type.Money cash = 4; }
      google.protobuf.Timestamp at = 5;
    }
    service Shop { rpc Watch (Order) returns (stream Order.Line); }"#,
    r#"syntax = "proto2"; import "google/protobuf/descriptor.proto";
    extend google.protobuf.FieldOptions { optional bool secret = 50000; }
    message Person {
      required string name = 1 [default = "a\n\"b", (secret) = true];
      optional bytes raw = 2 [default = "\001\377"]; optional double size = 3 [default = -inf];
      repeated group Phone = 4 { optional int32 number = 1 [default = -1]; }
      extensions 100 to 199;
    }
    extend Person { optional int32 age = 100; }"#,
    "message Empty {}",
];

#[test]
fn a_descriptor_and_its_text_are_one_schema_whichever_comes_first() {
    for text in FILES {
        let mut server = Server::default();
        let id = server.register("s", &proto(text));
        assert_eq!(server.get("GET /schemas/ids/1")["schema"], text);
        let descriptor = server.get("GET /schemas/ids/1?format=serialized")["schema"].take();
        let descriptor = proto(descriptor.as_str().unwrap());
        assert_eq!(server.register("s", &descriptor), id, "{text}");

        let mut other = Server::default();
        other.register("s", &descriptor);
        let printed = other.get("GET /schemas/ids/1")["schema"].take();
        assert!(printed.as_str().unwrap().contains("message "), "{printed}");
        for body in [&descriptor, &proto(text), &proto(printed.as_str().unwrap())] {
            assert_eq!(other.register("s", body), id, "{printed}");
        }
    }
}

#[test]
fn an_import_needs_a_reference_and_a_type_needs_its_import() {
    let mut server = Server::default();
    server.register(
        "person",
        &proto("syntax = \"proto3\"; package people; message Person {}"),
    );
    let order = |import: &str| {
        proto(&format!(
            "syntax = \"proto3\"; {import} message Order {{ people.Person buyer = 1; }}"
        ))
    };
    let import = "import \"people/person.proto\";";
    for body in [order(import), order(""), order("import \"/etc/hosts\";")] {
        assert_eq!(
            server.call("POST /subjects/order/versions", &body)["error_code"],
            42201,
            "{body}"
        );
    }
    assert_eq!(
        server.register(
            "order",
            &referring(order(import), "people/person.proto", "person", 1)
        ),
        2
    );
}

#[test]
fn a_descriptor_that_numbers_its_messages_differently_is_another_schema() {
    let mut server = Server::default();
    server.register(
        "s",
        &proto("syntax = \"proto3\"; message M { map<string, int32> m = 1; message Inner {} }"),
    );
    let descriptor = server.get("GET /schemas/ids/1?format=serialized")["schema"].take();
    assert_eq!(
        server.register("s", &proto(descriptor.as_str().unwrap())),
        2
    );
    let printed = server.get("GET /schemas/ids/2")["schema"].to_string();
    assert!(
        printed.find("message MEntry").unwrap() < printed.find("message Inner").unwrap(),
        "{printed}"
    );
}

#[test]
fn the_place_of_a_oneof_among_the_fields_makes_no_other_schema() {
    let mut server = Server::default();
    let [first, last] = [
        "oneof o { string x = 3; } optional string z = 5;",
        "optional string z = 5; oneof o { string x = 3; }",
    ]
    .map(|fields| proto(&format!("syntax = \"proto3\"; message M {{ {fields} }}")));
    assert_eq!(server.register("s", &last), server.register("s", &first));
}

#[test]
fn a_lookup_parses_the_references_only_of_versions_with_the_same_fields() {
    let mut server = Server::default();
    server.register("shared", &proto("message Shared {}"));
    let numbered = |number: i32, space: &str| {
        let text = format!("message M {{{space} optional int32 f{number} = {number}; }}");
        referring(proto(&text), "shared.proto", "shared", 1)
    };
    let ids: Vec<_> = (1..=5)
        .map(|number| server.register("s", &numbered(number, "")))
        .collect();
    let mut server = Server::replay(server.log);
    assert_eq!(
        server.call("POST /subjects/s", &numbered(1, " "))["id"],
        ids[0]
    );
    let versions = server.registry.versions("s");
    let parsed = versions.filter(|version| version.schema.fingerprints.get().is_some());
    assert_eq!(parsed.count(), 1);
}
