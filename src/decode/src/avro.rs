//! Avro's binary encoding as plain JSON: bytes are Base64, a decimal is a string, and dates and times
//! stay numbers. A union is its value, under the record's name if it has several records.

use std::fmt;
use std::io::{BufRead, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_avro_fast::de::read::SliceRead;
use serde_avro_fast::de::{DeserializerConfig, DeserializerState};
use serde_avro_fast::schema::{Record, RecordField, RegularType, SchemaKey, SchemaMut, SchemaNode};
use serde_json::Value;

use crate::output::Output;
use crate::schema::FullNames;
use crate::{DecodeError, MAX_DEPTH};

/// The records that the smallest data of all record types contain together. The library's search
/// for cycles visits each of them, and a short schema can have 2⁶⁴.
const MAX_NESTED_RECORDS: u64 = 1 << 20;
const MAX_DECIMAL_BYTES: u64 = 16;
const TYPES: &str = "null boolean int long float double bytes string record enum array map fixed";

pub(crate) enum AvroSchema {
    /// For the schema `"bytes"`, serializers write the bytes without their length.
    Bytes,
    Parsed(serde_avro_fast::Schema),
}

impl AvroSchema {
    /// Hides each field's type in a union, so that the library resolves the names without its search
    /// for cycles. The search runs only after its cost is known.
    pub fn parse(
        text: &str,
        references: &[(String, String)],
        names: &mut FullNames,
    ) -> Result<Self, DecodeError> {
        let mut prepare = |text: &str| {
            let mut schema = serde_json::from_str(text).map_err(DecodeError::new)?;
            wrap_fields(&mut schema, names)?;
            Ok::<_, DecodeError>(schema.to_string())
        };
        let others = references.iter().map(|(_, text)| prepare(text));
        let others: Vec<_> = others.collect::<Result<_, _>>()?;
        let schema = SchemaMut::from_schemata(&prepare(text)?, others);
        let mut schema = schema.map_err(DecodeError::new)?;
        let nodes = schema.nodes_mut();
        unwrap_fields(nodes);
        let mut counts = vec![None; nodes.len()];
        let each = (0..nodes.len()).map(|node| nested_records(nodes, node, &mut counts));
        if each.fold(0, u64::saturating_add) > MAX_NESTED_RECORDS {
            return Err(DecodeError::new(
                "a record always contains itself, or too many other records",
            ));
        }
        if let Some(root) = nodes.first()
            && matches!(root.type_, RegularType::Bytes)
            && root.logical_type.is_none()
        {
            return Ok(Self::Bytes);
        }
        name_variants(nodes);
        schema.freeze().map(Self::Parsed).map_err(DecodeError::new)
    }

    pub fn decode(&self, payload: &[u8], output: &mut Output) -> Result<(), DecodeError> {
        let Self::Parsed(schema) = self else {
            return output
                .value(&STANDARD.encode(payload))
                .map_err(DecodeError::new);
        };
        let mut config = DeserializerConfig::new(schema);
        config.allowed_depth = MAX_DEPTH;
        let mut state = DeserializerState::with_config(SliceRead::new(payload), config);
        let transcoder = Transcoder {
            output,
            prefix: b"",
        };
        transcoder
            .deserialize(state.deserializer())
            .map_err(DecodeError::new)?;
        match state.into_reader().fill_buf().map_or(0, <[u8]>::len) {
            0 => Ok(()),
            left => Err(DecodeError::new(format!("{left} bytes follow its end"))),
        }
    }
}

fn wrap_fields(schema: &mut Value, names: &mut FullNames) -> Result<(), DecodeError> {
    normalise(schema);
    match schema {
        Value::String(name) => names.add(name.len()),
        Value::Array(variants) => variants
            .iter_mut()
            .try_for_each(|one| wrap_fields(one, names)),
        Value::Object(attributes) => {
            let parts = ["namespace", "name"].map(|key| attributes.get(key)?.as_str());
            names.add(parts.into_iter().flatten().map(str::len).sum())?;
            for key in ["items", "values"] {
                let inner = attributes.get_mut(key);
                inner.map_or(Ok(()), |inner| wrap_fields(inner, names))?;
            }
            let fields = attributes.get_mut("fields").and_then(Value::as_array_mut);
            for field in fields.into_iter().flatten() {
                let of_field = field.get_mut("type");
                let of_field = of_field.ok_or_else(|| DecodeError::new("a field has no type"))?;
                wrap_fields(of_field, names)?;
                *of_field = Value::Array(vec![of_field.take()]);
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Rewrites the valid forms that the library rejects.
fn normalise(schema: &mut Value) {
    let Value::Object(attributes) = schema else {
        return;
    };
    if attributes
        .get("logicalType")
        .is_some_and(|name| name == "decimal")
    {
        attributes.entry("scale").or_insert(0.into());
        if attributes.get("size").and_then(Value::as_u64) > Some(MAX_DECIMAL_BYTES) {
            attributes.remove("logicalType");
        }
    }
    match attributes.get_mut("type") {
        Some(kind) if kind == "error" => *kind = "record".into(),
        Some(kind) if !TYPES.split(' ').any(|name| kind == name) => {
            *schema = kind.take();
            normalise(schema);
        }
        _ => {}
    }
}

fn unwrap_fields(nodes: &mut [SchemaNode]) {
    let first_variant = |node: &SchemaNode| match &node.type_ {
        RegularType::Union(union) => union.variants.first().copied(),
        _ => None,
    };
    let wrapped: Vec<_> = nodes.iter().map(first_variant).collect();
    for node in nodes {
        if let RegularType::Record(record) = &mut node.type_ {
            for field in &mut record.fields {
                let inner = wrapped.get(field.type_.idx()).copied().flatten();
                field.type_ = inner.unwrap_or(field.type_);
            }
        }
    }
}

/// Puts each record of a union with several into a record of one field, which has the same encoding.
fn name_variants(nodes: &mut Vec<SchemaNode>) {
    let name_of = |node: &SchemaNode| match &node.type_ {
        RegularType::Record(record) => Some(record.name.clone()),
        _ => None,
    };
    let names: Vec<_> = nodes.iter().map(name_of).collect();
    let name_of = |key: &SchemaKey| names.get(key.idx())?.as_ref();
    let mut wrappers = Vec::new();
    for node in nodes.iter_mut() {
        if let RegularType::Union(union) = &mut node.type_
            && union.variants.iter().filter_map(name_of).count() > 1
        {
            for variant in &mut union.variants {
                let Some(name) = name_of(variant) else {
                    continue;
                };
                let field = RecordField::new(name.name(), *variant);
                *variant = SchemaKey::from_idx(names.len() + wrappers.len());
                wrappers.push(Record::new(name.clone(), vec![field]).into());
            }
        }
    }
    nodes.extend(wrappers);
}

/// The records in the smallest datum of a node. A cycle has `u64::MAX`.
fn nested_records(nodes: &[SchemaNode], node: usize, counts: &mut [Option<u64>]) -> u64 {
    let Some(RegularType::Record(record)) = nodes.get(node).map(|node| &node.type_) else {
        return 0;
    };
    match counts.get_mut(node) {
        Some(unknown @ None) => *unknown = Some(u64::MAX),
        known => return known.and_then(|count| *count).unwrap_or(0),
    }
    let fields = record.fields.iter();
    let each = fields.map(|field| nested_records(nodes, field.type_.idx(), counts));
    let count = each.fold(1, u64::saturating_add);
    if let Some(known) = counts.get_mut(node) {
        *known = Some(count);
    }
    count
}

/// Writes a value while it is read, so the limit of the output bounds memory and time.
struct Transcoder<'a> {
    output: &'a mut Output,
    /// Precedes the value, if there is one.
    prefix: &'static [u8],
}

impl Transcoder<'_> {
    fn value<E: de::Error>(self, value: &(impl serde::Serialize + ?Sized)) -> Result<(), E> {
        self.output.value(value).map_err(E::custom)
    }

    fn raw<E: de::Error>(&mut self, bytes: &[u8]) -> Result<(), E> {
        self.output.write_all(bytes).map_err(E::custom)
    }

    fn after(&mut self, prefix: &'static [u8]) -> Transcoder<'_> {
        Transcoder {
            output: self.output,
            prefix,
        }
    }
}

impl<'de> DeserializeSeed<'de> for Transcoder<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(mut self, from: D) -> Result<(), D::Error> {
        self.raw(self.prefix)?;
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Transcoder<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an Avro value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.value(&())
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.value(&value)
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<(), E> {
        self.value(&value)
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<(), E> {
        self.value(&value)
    }

    fn visit_f32<E: de::Error>(mut self, value: f32) -> Result<(), E> {
        self.raw(crate::scalar::float_text(value).as_bytes())
    }

    fn visit_f64<E: de::Error>(mut self, value: f64) -> Result<(), E> {
        self.raw(crate::scalar::float_text(value).as_bytes())
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<(), E> {
        self.value(value)
    }

    fn visit_bytes<E: de::Error>(self, value: &[u8]) -> Result<(), E> {
        self.value(&STANDARD.encode(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        self.raw(b"[")?;
        let mut separator: &'static [u8] = b"";
        while elements.next_element_seed(self.after(separator))?.is_some() {
            separator = b",";
        }
        self.raw(b"]")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<(), A::Error> {
        self.raw(b"{")?;
        let mut separator: &'static [u8] = b"";
        while entries.next_key_seed(self.after(separator))?.is_some() {
            entries.next_value_seed(self.after(b":"))?;
            separator = b",";
        }
        self.raw(b"}")
    }
}
