//! Known payloads, the limits, and mutated schemas and records.

mod registries;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost::encoding::encode_varint;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::*;

const AVRO: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "id", "type": "long"},
    {"name": "note", "type": ["null", {"type": "string", "avro.java.string": "String"}]},
    {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
    {"name": "count", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9}},
    {"name": "status", "type": {"type": "enum", "name": "Status", "symbols": ["OPEN", "PAID"]}},
    {"name": "weights", "type": {"type": "map", "values": "float"}},
    {"name": "digest", "type": {"type": "fixed", "name": "Digest", "size": 2}},
    {"name": "parts", "type": {"type": "array", "items": "Order"}},
    {"name": "customer", "type": "people.Customer"}]}"#;
const AVRO_CUSTOMER: &str = r#"{"type": "record", "name": "people.Customer", "fields": [{"name": "name", "type": "string"}]}"#;
const AVRO_ORDER: &[u8] = b"\x53\x02\x02n\x04\x30\x39\x02\x07\x02\x02\x02w\xcd\xcc\xcc\x3d\x00\xff\xfe\x00\x0eM\xc3\xbcller";

const PROTO: &str = r#"syntax = "proto3"; package shop;
    import "customer.proto"; import "confluent/meta.proto"; import "google/type/date.proto"; import "google/protobuf/any.proto";
    message Invoice { string number = 1 [(confluent.field_meta) = { doc: "x" }]; }
    message Order {
      map<string, int32> stock = 1;
      message Line { string sku = 1; repeated sint32 sizes = 2; }
      enum Status { OPEN = 0; PAID = 1; }
      int64 order_id = 2; people.Customer customer = 3; Status status = 4; repeated Line lines = 5; google.type.Date due = 6;
      oneof payment { string iban = 7; Order parent = 8; }
      optional bytes digest = 9; google.protobuf.Any extra = 10;
    }"#;
const PROTO_CUSTOMER: &str = r#"syntax = "proto2"; package people;
    message Customer { optional string name = 1 [default = "x"]; repeated group Phone = 2 { required int32 number = 1; } }"#;
/// After the indexes of `Order`.
const PROTO_ORDER: &[u8] = b"\x02\x02\x0a\x05\x0a\x01a\x10\x03\x10\x81\x80\x80\x80\x80\x80\x80\x10\x1a\x07\x0a\x01M\x13\x08\x05\x14\x2a\x07\x0a\x01s\x12\x02\x01\x04\x32\x03\x08\xea\x0f\x3a\x02DE";

fn avro(text: &str) -> Result<Schema, DecodeError> {
    Schema::parse("AVRO", text, &[("c".into(), AVRO_CUSTOMER.into())])
}

fn protobuf(text: &str) -> Result<Schema, DecodeError> {
    Schema::parse(
        "PROTOBUF",
        text,
        &[("customer.proto".into(), PROTO_CUSTOMER.into())],
    )
}

fn descriptor(text: &str) -> Vec<u8> {
    let mut file = protox_parse::parse("order.proto", text).unwrap();
    file.source_code_info = None;
    file.encode_to_vec()
}

fn decode(schema: &Schema, payload: &[u8]) -> Result<Decoded, DecodeError> {
    let bytes = [&[0, 0, 0, 0, 1], payload].concat();
    schema.decode(&Frame::of(&bytes, None).unwrap())
}

fn text(schema: &Schema, payload: &[u8]) -> String {
    decode(schema, payload).map_or_else(|error| error.to_string(), |decoded| decoded.text)
}

fn delimited(key: u8, content: &[u8]) -> Vec<u8> {
    let mut field = vec![key];
    encode_varint(content.len() as u64, &mut field);
    [&field, content].concat()
}

#[test]
fn avro_is_plain_json_and_every_byte_must_belong_to_it() {
    let schema = avro(AVRO).unwrap();
    assert_eq!(
        text(&schema, AVRO_ORDER),
        r#"{"id":-42,"note":"n","price":"123.45","count":"7","status":"PAID","weights":{"w":0.1},"digest":"//4=","parts":[],"customer":{"name":"Müller"}}"#
    );
    assert_eq!(
        text(&schema, &[AVRO_ORDER, b"xy"].concat()),
        "2 bytes follow its end"
    );
    for length in 0..AVRO_ORDER.len() {
        assert!(decode(&schema, &AVRO_ORDER[..length]).is_err(), "{length}");
    }
    let events =
        avro(r#"["people.Customer", {"type": "record", "name": "Gone", "fields": []}]"#).unwrap();
    assert_eq!(text(&events, b"\x00\x02a"), r#"{"Customer":{"name":"a"}}"#);
    assert_eq!(text(&events, b"\x02"), r#"{"Gone":{}}"#);
    assert_eq!(text(&avro(r#""bytes""#).unwrap(), b"raw"), r#""cmF3""#);
    assert_eq!(
        text(&avro(r#""double""#).unwrap(), &f64::NAN.to_le_bytes()),
        r#""NaN""#
    );
    assert_eq!(
        text(
            &avro(r#"["long", "people.Customer"]"#).unwrap(),
            b"\x02\x02a"
        ),
        r#"{"name":"a"}"#
    );
}

#[test]
fn avro_that_expands_without_end_is_an_error() {
    let nulls = avro(r#"{"type": "array", "items": "null"}"#).unwrap();
    assert!(text(&nulls, b"\x80\x80\x80\x80\x02\x00").contains("larger than 4 MiB"));
    let list = avro(
        r#"{"type": "record", "name": "L", "fields": [{"name": "next", "type": ["null", "L"]}]}"#,
    )
    .unwrap();
    assert_eq!(text(&list, b"\x02\x00"), r#"{"next":{"next":null}}"#);
    assert!(text(&list, &vec![2; 1 << 20]).contains("levels deep"));

    let chain = |length: usize, width: usize| {
        let records = (0..length).map(|level| {
            let inner = if level == 0 { "null".into() } else { format!("R{}", level - 1) };
            let fields = (0..width).map(|n| json!({"name": format!("f{n}"), "type": inner}));
            json!({"type": "record", "name": format!("R{level}"), "fields": fields.collect::<Vec<_>>()})
        });
        avro(&json!(records.rev().collect::<Vec<_>>()).to_string())
            .err()
            .map(|error| error.to_string())
    };
    assert_eq!(chain(10, 2), None);
    assert_eq!(chain(1000, 1), None);
    assert!(chain(70, 2).unwrap().contains("too many other records"));
    assert!(chain(13_000, 1).unwrap().contains("too many other records"));
    assert!(chain(20_000, 1).unwrap().contains("larger than 1 MiB"));
    assert!(
        avro(r#"{"type": "record", "name": "L", "fields": [{"name": "next", "type": "L"}]}"#)
            .is_err()
    );
    assert!(avro(&"[".repeat(500_000)).is_err());
}

#[test]
fn protobuf_is_read_by_text_and_by_descriptor() {
    let expected = r#"{"stock":{"a":3},"order_id":9007199254740993,"customer":{"name":"M","phone":[{"number":5}]},"status":"OPEN","lines":[{"sku":"s","sizes":[-1,2]}],"due":{"year":2026,"month":0,"day":0},"iban":"DE"}"#;
    let by_text = protobuf(PROTO).unwrap();
    let by_descriptor = protobuf(&STANDARD.encode(descriptor(PROTO))).unwrap();
    for schema in [&by_text, &by_descriptor] {
        assert_eq!(text(schema, PROTO_ORDER), expected);
        assert_eq!(text(schema, b"\x00\x0a\x017"), r#"{"number":"7"}"#);
        assert!(text(schema, b"\x02\x04").contains("message index"));
        let newer = decode(schema, b"\x00\x10\x01").unwrap();
        assert_eq!(
            newer.omission.unwrap(),
            "the schema lacks 1 of the record's fields"
        );
    }
    // Only a descriptor counts the map's entry type.
    let line = r#"{"sku":"s","sizes":[]}"#;
    assert_eq!(text(&by_text, b"\x04\x02\x00\x0a\x01s"), line);
    assert_eq!(text(&by_descriptor, b"\x04\x02\x02\x0a\x01s"), line);

    let header = [&[1][..], &[7; 16], &[0]].concat();
    let frame = Frame::of(b"\x0a\x017", Some(&header)).unwrap();
    assert_eq!(
        frame.id.path(),
        "schemas/guids/07070707-0707-0707-0707-070707070707"
    );
    assert_eq!(by_text.decode(&frame).unwrap().text, r#"{"number":"7"}"#);

    let spelled_out = r#"syntax = "proto3"; message M { repeated E m = 1; message E { option map_entry = true; string key = 1; int32 value = 2; } }"#;
    assert_eq!(
        text(
            &protobuf(spelled_out).unwrap(),
            b"\x00\x0a\x05\x0a\x01a\x10\x03"
        ),
        r#"{"m":{"a":3}}"#
    );
    let missing =
        protobuf(r#"syntax = "proto3"; import "other.proto"; message M { other.T t = 1; }"#);
    assert!(missing.err().unwrap().to_string().contains("other.T"));
}

#[test]
fn protobuf_that_expands_without_end_is_an_error() {
    let schema = protobuf(PROTO).unwrap();
    let order = |body: &[u8]| text(&schema, &[b"\x02\x02", body].concat());
    let nested = |levels| (0..levels).fold(Vec::new(), |inner, _| delimited(0x42, &inner));
    assert!(order(&nested(60)).starts_with('{'));
    assert!(order(&nested(5000)).contains("levels deep"));
    assert!(order(&b"\x2a\x00".repeat(200_000)).contains("fields and elements"));
    assert!(
        order(&delimited(0x2a, &delimited(0x12, &vec![1; 200_000])))
            .contains("fields and elements")
    );
    let in_any = |inner: Vec<u8>| {
        let any = [
            delimited(0x0a, b"type.googleapis.com/shop.Order"),
            delimited(0x12, &inner),
        ];
        delimited(0x52, &any.concat())
    };
    assert!(order(&in_any(b"\x10\x07".into())).contains(r#""order_id":7"#));
    assert!(order(&(0..2000).fold(Vec::new(), |inner, _| in_any(inner))).contains("levels deep"));
    assert!(order(&(0..60).fold(nested(99), |inner, _| in_any(inner))).contains("levels deep"));
    assert!(protobuf(&"message M { ".repeat(80_000)).is_err());
    assert!(protobuf(&format!("option (o) = {};", "{ a ".repeat(200_000))).is_err());
    assert!(
        protobuf(&format!(
            "message M {{ {}",
            "optional group G = 1 { ".repeat(40_000)
        ))
        .is_err()
    );
}

#[test]
fn names_that_multiply_are_an_error_and_count_as_memory() {
    for (length, types, is_accepted) in
        [(400, 1000, true), (100_000, 1, false), (500, 20_000, false)]
    {
        let scope = "p".repeat(length);
        let messages = (0..types).map(|n| ["message M", &n.to_string(), "{}"].concat());
        let fixed =
            (0..types).map(|n| json!({"type": "fixed", "name": format!("F{n}"), "size": 1}));
        let field = json!({"name": "f", "type": fixed.collect::<Vec<_>>()});
        for schema in [
            protobuf(&format!(
                "package {scope}; {}",
                messages.collect::<String>()
            )),
            avro(
                &json!({"type": "record", "name": "R", "namespace": scope, "fields": [field]})
                    .to_string(),
            ),
        ] {
            match schema {
                Ok(schema) => assert!(is_accepted && schema.memory_bytes() > length * types),
                Err(error) => assert!(
                    !is_accepted && error.to_string().contains("names"),
                    "{error}"
                ),
            }
        }
    }
}

#[test]
fn unset_protobuf_fields_count_against_a_limit() {
    let fields = |label: &str| {
        (1..4000)
            .map(|n| format!("{label} int32 f{n} = {n};"))
            .collect::<Vec<_>>()
            .concat()
    };
    let wide = protobuf(&format!(
        "message A {{ repeated B b = 1; }} message B {{ {} }}",
        fields("optional")
    ))
    .unwrap();
    let oneof = protobuf(&format!("message A {{ oneof o {{ {} }} }}", fields(""))).unwrap();
    for (schema, element) in [(wide, b"\x0a\x00"), (oneof, b"\x08\x00")] {
        let repeated = |count| text(&schema, &[&[0], &*element.repeat(count)].concat());
        assert!(repeated(10).starts_with('{'));
        assert!(repeated(20_000).contains("with the unset ones"));
    }
}

#[test]
fn a_field_without_a_canonical_form_leaves_the_others_readable() {
    let schema = protobuf(
        r#"syntax = "proto3"; message M { google.protobuf.Any any = 1; google.protobuf.Timestamp at = 2;
        google.protobuf.FieldMask mask = 3; map<int32, google.protobuf.Int64Value> sizes = 4; } message V { repeated float v = 1; }"#,
    )
    .unwrap();
    let any = |url: &str| {
        delimited(
            0x0a,
            &[
                delimited(0x0a, url.as_bytes()),
                delimited(0x12, b"\x08\x01"),
            ]
            .concat(),
        )
    };
    for (body, expected) in [
        (
            any("x/other.Event"),
            r#"{"any":{"type_url":"x/other.Event","value":"CAE="},"sizes":{}}"#,
        ),
        (
            any("x/google.protobuf.Duration"),
            r#"{"any":{"@type":"x/google.protobuf.Duration","value":"1s"},"sizes":{}}"#,
        ),
        (
            delimited(0x12, b"\x08\x01"),
            r#"{"at":"1970-01-01T00:00:01Z","sizes":{}}"#,
        ),
        (
            delimited(0x12, b"\x08\x80\x80\x80\x80\x80\x20"),
            r#"{"at":{"seconds":1099511627776,"nanos":0},"sizes":{}}"#,
        ),
        (
            delimited(0x1a, b"\x0a\x02aB"),
            r#"{"mask":{"paths":["aB"]},"sizes":{}}"#,
        ),
        (
            b"\x22\x06\x08\x02\x12\x02\x08\x07\x22\x02\x08\x01".into(),
            r#"{"sizes":{"1":0,"2":7}}"#,
        ),
    ] {
        assert_eq!(text(&schema, &[&[0], &*body].concat()), expected);
    }
    let vector = [b"\x02\x02", &*delimited(0x0a, &vec![0; 4 * 100_000])].concat();
    assert!(text(&schema, &vector).starts_with(r#"{"v":[0.0,"#));
    let unusual = r#"{"type": "error", "name": "E", "fields": [{"name": "c", "type": {"type": "people.Customer"}},
        {"name": "d", "type": {"type": "fixed", "name": "D", "size": 18, "logicalType": "decimal", "precision": 40}}]}"#;
    assert_eq!(
        text(&avro(unusual).unwrap(), &[0; 19]),
        r#"{"c":{"name":""},"d":"0"}"#
    );
}

fn mutate(rng: &mut StdRng, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..rng.random_range(1..4) {
        let [at, from] = [(); 2].map(|()| rng.random_range(0..bytes.len()));
        bytes[at] = match rng.random_range(0..4) {
            0 => rng.random(),
            1 => bytes[from],
            2 => bytes[at].wrapping_add(1),
            _ => rng.random_range(0..20),
        };
    }
    bytes
}

/// Swaps words, which leaves more schemas valid than a change of bytes.
fn mutate_text(rng: &mut StdRng, text: &str) -> String {
    let mut words: Vec<_> = text.split_inclusive([' ', '"']).collect();
    for _ in 0..rng.random_range(1..3) {
        let [at, from] = [(); 2].map(|()| rng.random_range(0..words.len()));
        words[at] = words[from];
    }
    words.concat()
}

/// `MUTATIONS` sets the number of rounds.
#[test]
fn mutated_schemas_and_records_give_json_or_an_error() {
    let rounds = std::env::var("MUTATIONS").map_or(300, |rounds| rounds.parse().unwrap());
    let whole = descriptor(PROTO);
    let mut decoded = [0; 4];
    for seed in 0..rounds {
        let rng = &mut StdRng::seed_from_u64(seed);
        let customer = STANDARD.encode(mutate(rng, &descriptor(PROTO_CUSTOMER)));
        let schemas = [
            (avro(&mutate_text(rng, AVRO)), AVRO_ORDER),
            (protobuf(&mutate_text(rng, PROTO)), PROTO_ORDER),
            (protobuf(&STANDARD.encode(mutate(rng, &whole))), PROTO_ORDER),
            (
                Schema::parse("PROTOBUF", PROTO, &[("c".into(), customer)]),
                PROTO_ORDER,
            ),
        ];
        for ((schema, payload), count) in schemas.iter().zip(&mut decoded) {
            let payloads = (0..20)
                .map(|_| mutate(rng, payload))
                .chain([payload.to_vec()]);
            for result in
                payloads.filter_map(|payload| decode(schema.as_ref().ok()?, &payload).ok())
            {
                serde_json::from_str::<serde::de::IgnoredAny>(&result.text).unwrap();
                *count += 1;
            }
        }
    }
    assert!(decoded.iter().all(|count| *count > 0), "{decoded:?}");
}

#[test]
fn scalars_are_big_endian_and_only_plausible_ones_are_guessed() {
    let shown = |decoded: Option<Decoded>| {
        decoded.map(|decoded| format!("{} {}", decoded.format, decoded.text))
    };
    let uuid = uuid::Uuid::new_v4();
    for (bytes, expected) in [
        (&(-2_i32).to_be_bytes()[..], Some("int32 -2".to_owned())),
        (&i64::MIN.to_be_bytes(), Some(format!("int64 {}", i64::MIN))),
        (uuid.as_bytes(), Some(format!("UUID \"{uuid}\""))),
        (&[0; 16], None),
        (b"text", None),
        (b"\0\0\x01", None),
    ] {
        assert_eq!(shown(scalar::guess(bytes)), expected);
    }
    assert_eq!(
        shown(scalar::integer(b"\xff\x00").ok()).unwrap(),
        "int16 -256"
    );
    assert_eq!(
        shown(scalar::float(&0.1_f32.to_be_bytes()).ok()).unwrap(),
        "float32 0.1"
    );
    assert_eq!(
        scalar::uuid(b"abc").unwrap_err().to_string(),
        "a UUID has 16 bytes, not 3"
    );
    assert!(Frame::of(&7_i64.to_be_bytes(), None).is_none());
}

#[test]
fn json_is_unescaped_and_indented_as_in_the_browser() {
    for (raw, shown) in [
        (r#""M\u00FCller \ud83d\ude00 a\/b""#, r#""Müller 😀 a/b""#),
        (
            r#""\\u00fc \" \u0022 \u000a \n""#,
            r#""\\u00fc \" \" \n \n""#,
        ),
        (r#""\ud83d x \u12"\"#, r#""\ud83d x \u12"\"#),
    ] {
        assert_eq!(json::unescape(raw.as_bytes()), shown.as_bytes());
    }
    let indented = json::indent(
        br#"{"n":1.10, "s":"a, \"b\\","e":{ },"l":[1,[]]}"#,
        usize::MAX,
    );
    let expected = "{\n  \"n\": 1.10,\n  \"s\": \"a, \\\"b\\\\\",\n  \"e\": {},\n  \"l\": [\n    1,\n    []\n  ]\n}";
    assert_eq!(String::from_utf8(indented).unwrap(), expected);
    assert!(json::indent(&vec![b'['; 1 << 20], 1000).len() < 1100);
}

#[test]
fn a_path_finds_values_through_arrays_and_dotted_keys() {
    let json = r#" {"a": {"b": 1}, "a.b": 2, "ab": 3, "\u00fc": null, "items": [{"sku": "x"}, {"sku": ["y"]}]}"#;
    let values = |path: &str, json: &str| {
        let mut found = Vec::new();
        let visited =
            FieldPath::new(path).visit(json.as_bytes(), &mut |value| found.push(value.to_owned()));
        visited.map_or_else(|error| error.to_string(), |()| found.join(" "))
    };
    for (path, expected) in [
        ("a.b", "1 2"),
        ("$.a", r#"{"b": 1}"#),
        ("ü", "null"),
        ("items.sku", r#""x" "y" ["y"]"#),
        ("items[*].sku.0", r#""y""#),
        ("items[0].sku", r#""x""#),
        ("b", ""),
        ("ab.c", ""),
    ] {
        assert_eq!(values(path, json), expected, "{path}");
    }
    let deep = format!("{}{{\"a\":1}}{}", "[".repeat(20_000), "]".repeat(20_000));
    assert_eq!(values("a", &deep), "");
    assert_eq!(
        values("id", r#"{"id":1,"x":2,"id":3,"\u0069d":4,"y":5}"#),
        "1 3 4"
    );
    assert_eq!(values("a", "[INFO] plain text"), "");
    assert_eq!(values("a", "\u{feff}{\"a\":1}"), "1");
    assert!(values("a", r#"{"n":NaN,"a":1}"#).starts_with("not readable as JSON"));
}
