//! Known payloads, the limits, and mutated schemas and records.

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
    assert!(text(&list, &vec![2; 1 << 20]).contains("recursivity limit"));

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
        FieldPath::new(path).visit(json.as_bytes(), &mut |value| found.push(value.to_owned()));
        found.join(" ")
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
    assert_eq!(values("a", "plain text"), "");
}
