//! Avro's binary encoding as plain JSON: bytes are Base64, a decimal is a string, and dates and times
//! are numbers or ISO 8601. A union is its value, under the record's name if it has several records.

mod logical;
mod reader;
mod repeats;
mod writer;

use std::collections::{HashMap, HashSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_avro_fast::schema::{Name, RegularType, SchemaKey, SchemaMut, SchemaNode};
use serde_json::Value;

use self::reader::Reader;
use self::repeats::Definitions;
use self::writer::{Mismatch, Writer};
use crate::output::Output;
use crate::schema::FullNames;
use crate::{Dates, DecodeError};

/// The records that the smallest data of all record types contain together. The library's search
/// for cycles visits each of them, and a short schema can have 2⁶⁴.
const MAX_NESTED_RECORDS: u64 = 1 << 20;
const TYPES: &str = "null boolean int long float double bytes string record enum array map fixed";

pub(crate) enum AvroSchema {
    /// For the schema `"bytes"`, serializers write the bytes without their length.
    Bytes,
    Parsed(Nodes),
}

pub(crate) struct Nodes {
    all: Vec<SchemaNode>,
    /// The unions with several records, each with whether these have distinct short names.
    named_unions: HashMap<usize, bool>,
}

impl Nodes {
    fn new(all: Vec<SchemaNode>) -> Self {
        let name_of = |key: &SchemaKey| match &all.get(key.idx())?.type_ {
            RegularType::Record(record) => Some(record.name.name()),
            _ => None,
        };
        let named_unions = all.iter().enumerate().filter_map(|(index, node)| {
            let RegularType::Union(union) = &node.type_ else {
                return None;
            };
            let names: Vec<_> = union.variants.iter().filter_map(name_of).collect();
            (names.len() > 1).then(|| (index, HashSet::<_>::from_iter(&names).len() == names.len()))
        });
        Self {
            named_unions: named_unions.collect(),
            all,
        }
    }

    fn get(&self, key: SchemaKey) -> Result<&SchemaNode, DecodeError> {
        self.all
            .get(key.idx())
            .ok_or_else(|| DecodeError::new("the schema lacks a type"))
    }

    fn needs_names(&self, union: SchemaKey) -> bool {
        self.named_unions.contains_key(&union.idx())
    }

    fn shown_name<'a>(&self, union: SchemaKey, record: &'a Name) -> &'a str {
        match self.named_unions.get(&union.idx()) {
            Some(false) => record.fully_qualified_name(),
            _ => record.name(),
        }
    }
}

impl AvroSchema {
    /// Hides each field's type in a union, so that the library resolves the names without its search
    /// for cycles. The search runs only after its cost is known.
    pub fn parse(
        text: &str,
        references: &[(String, String)],
        names: &mut FullNames,
    ) -> Result<Self, DecodeError> {
        let mut definitions = Definitions::default();
        let mut prepare = |text: &str| {
            let mut schema = serde_json::from_str(text).map_err(DecodeError::new)?;
            wrap_fields(&mut schema, names)?;
            definitions.replace_repeats(&mut schema)?;
            Ok::<_, DecodeError>(schema.to_string())
        };
        let root = prepare(text)?;
        let others = references.iter().map(|(_, text)| prepare(text));
        let others: Vec<_> = others.collect::<Result<_, _>>()?;
        let schema = SchemaMut::from_schemata(&root, others);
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
        Ok(Self::Parsed(Nodes::new(std::mem::take(nodes))))
    }

    pub fn decode(
        &self,
        bytes: &[u8],
        dates: Dates,
        output: &mut Output,
    ) -> Result<(), DecodeError> {
        let Self::Parsed(nodes) = self else {
            return output
                .value(&STANDARD.encode(bytes))
                .map_err(DecodeError::new);
        };
        let mut reader = Reader {
            nodes,
            bytes,
            output,
            dates,
        };
        reader.datum(SchemaKey::root(), 0)?;
        match reader.bytes.len() {
            0 => Ok(()),
            left => Err(DecodeError::new(format!("{left} bytes follow its end"))),
        }
    }

    /// `json` is valid, and has no white space around it.
    pub fn encode(&self, json: &str) -> Result<Vec<u8>, DecodeError> {
        let encoded = match self {
            Self::Bytes => writer::base64(json),
            Self::Parsed(nodes) => {
                let mut writer = Writer::new(nodes);
                writer
                    .datum(SchemaKey::root(), json, 0)
                    .map(|()| writer.bytes)
            }
        };
        encoded.map_err(|Mismatch(path, reason)| match path.strip_prefix('.') {
            Some(path) => DecodeError::new(format!("{path} {reason}")),
            None => DecodeError::new(format!("the JSON {reason}")),
        })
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
    }
    match attributes.get_mut("type") {
        Some(kind) if kind == "error" => *kind = "record".into(),
        Some(kind) if !TYPES.split(' ').any(|name| kind == name) => {
            *schema = kind.take();
            normalise(schema);
        }
        // Only these types have a name. The library would take any other for a definition too.
        Some(kind) if !["record", "enum", "fixed"].iter().any(|name| kind == name) => {
            attributes.remove("name");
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
