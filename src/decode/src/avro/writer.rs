//! Encodes the JSON that `reader` writes. A union also takes Avro's own JSON form, `{"string": "a"}`.
//!
//! Numbers are read from their text, so no digit is lost. A value that the type cannot hold is an error.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::encode_varint;
use serde_avro_fast::schema::{Record, RegularType, SchemaKey, SchemaNode};
use serde_json::value::RawValue;

use super::Nodes;
use super::logical::{
    DURATION_FIELDS, MAX_DECIMAL_BYTES, Time, decimal_of, is_big_decimal, is_duration,
    parse_decimal,
};
use crate::MAX_DEPTH;

/// The bytes of JSON that all attempts parse together. A union tries its variants in turn.
const MAX_WORK: usize = 128 << 20;
const WORK_PER_VALUE: usize = 32;
const MAX_BYTES: usize = 16 << 20;

/// The path of a field, and the reason.
pub(super) struct Mismatch(pub String, pub String);

type Result<T = ()> = std::result::Result<T, Mismatch>;
type Object<'a> = BTreeMap<String, &'a RawValue>;

/// The order in which the variants of a union are tried.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    NamedRecord,
    Plain,
    /// The reader shows times and decimals as strings, so a number more likely has another type.
    TimeAsNumber,
    /// A float would round a long.
    Double,
    Float,
    DecimalAsNumber,
    /// `{"string": "a"}`.
    AvroForm,
}

fn mismatch(reason: impl std::fmt::Display) -> Mismatch {
    Mismatch(String::new(), reason.to_string())
}

fn within(name: impl std::fmt::Display) -> impl FnOnce(Mismatch) -> Mismatch {
    move |Mismatch(path, reason)| Mismatch(format!(".{name}{path}"), reason)
}

fn parse<'a, T: serde::Deserialize<'a>>(json: &'a str, expected: &str) -> Result<T> {
    serde_json::from_str(json).map_err(|_| mismatch(format!("must be {expected}")))
}

fn write_long(bytes: &mut Vec<u8>, number: i64) {
    encode_varint((number << 1 ^ number >> 63) as u64, bytes);
}

fn write_bytes(bytes: &mut Vec<u8>, content: &[u8]) {
    write_long(bytes, content.len() as i64);
    bytes.extend_from_slice(content);
}

pub(super) fn base64(json: &str) -> Result<Vec<u8>> {
    let text: String = parse(json, "a string in Base64")?;
    STANDARD
        .decode(text)
        .map_err(|_| mismatch("must be a string in Base64"))
}

pub(super) struct Writer<'a> {
    nodes: &'a Nodes,
    pub bytes: Vec<u8>,
    work: usize,
}

impl<'a> Writer<'a> {
    pub fn new(nodes: &'a Nodes) -> Self {
        Self {
            nodes,
            bytes: Vec::new(),
            work: 0,
        }
    }

    /// `json` is valid, and has no white space around it.
    pub fn datum(&mut self, key: SchemaKey, json: &str, depth: usize) -> Result {
        self.work += WORK_PER_VALUE + json.len();
        if depth > MAX_DEPTH || self.work > MAX_WORK || self.bytes.len() > MAX_BYTES {
            return Err(mismatch("is too large or too deeply nested"));
        }
        let node = self.nodes.get(key).map_err(mismatch)?;
        match &node.type_ {
            RegularType::Null => parse::<()>(json, "null")?,
            RegularType::Boolean => self
                .bytes
                .push(parse::<bool>(json, "true or false")?.into()),
            RegularType::Int | RegularType::Long => {
                write_long(&mut self.bytes, integer(node, json)?);
            }
            RegularType::Float => self.bytes.extend(float::<f32>(json)?.to_le_bytes()),
            RegularType::Double => self.bytes.extend(float::<f64>(json)?.to_le_bytes()),
            RegularType::String => write_bytes(
                &mut self.bytes,
                parse::<String>(json, "a string")?.as_bytes(),
            ),
            RegularType::Bytes => write_bytes(&mut self.bytes, &binary(node, json, None)?),
            RegularType::Fixed(fixed) => self.bytes.extend(binary(node, json, Some(fixed.size))?),
            RegularType::Enum(symbols) => {
                let symbol: String = parse(json, "a string")?;
                self.work += symbols.symbols.len();
                let index = symbols.symbols.iter().position(|known| *known == symbol);
                let unknown = || mismatch(format!("must be a symbol of {}", symbols.name.name()));
                write_long(&mut self.bytes, index.ok_or_else(unknown)? as i64);
            }
            RegularType::Array(array) => {
                let items: Vec<&RawValue> = parse(json, "an array")?;
                self.block(items.into_iter().enumerate(), |writer, (index, item)| {
                    writer
                        .datum(array.items, item.get(), depth + 1)
                        .map_err(within(index))
                })?;
            }
            RegularType::Map(map) => self.block(
                parse::<Object>(json, "an object")?.into_iter(),
                |writer, (name, value)| {
                    write_bytes(&mut writer.bytes, name.as_bytes());
                    writer
                        .datum(map.values, value.get(), depth + 1)
                        .map_err(within(name))
                },
            )?,
            RegularType::Record(record) => self.record(record, parse(json, "an object")?, depth)?,
            RegularType::Union(union) => self.union(key, &union.variants, json, depth)?,
        }
        Ok(())
    }

    fn block<T>(
        &mut self,
        mut items: impl ExactSizeIterator<Item = T>,
        write: impl Fn(&mut Self, T) -> Result,
    ) -> Result {
        if items.len() > 0 {
            write_long(&mut self.bytes, items.len() as i64);
        }
        items.try_for_each(|item| write(self, item))?;
        self.bytes.push(0);
        Ok(())
    }

    fn record(&mut self, record: &Record, mut given: Object, depth: usize) -> Result {
        for field in &record.fields {
            let value = given
                .remove(&field.name)
                .ok_or_else(|| mismatch("is missing"));
            value
                .and_then(|value| self.datum(field.type_, value.get(), depth + 1))
                .map_err(within(&field.name))?;
        }
        match given.into_keys().next() {
            Some(name) => Err(within(name)(mismatch(format!(
                "is no field of {}",
                record.name.name()
            )))),
            None => Ok(()),
        }
    }

    /// Records that the reader shows under their names come first, then plain values, then Avro's own form.
    /// A plain string or object that fits two types is an error, because the reader shows both alike.
    fn union(
        &mut self,
        key: SchemaKey,
        variants: &[SchemaKey],
        json: &str,
        depth: usize,
    ) -> Result {
        let entry = parse::<Object>(json, "")
            .ok()
            .filter(|object| object.len() == 1);
        let entry = entry.and_then(|mut object| object.pop_first());
        let needs_names = self.nodes.needs_names(key);
        self.work += variants.len() * WORK_PER_VALUE;
        let mut attempts = Vec::new();
        for (index, variant) in variants.iter().enumerate() {
            let node = self.nodes.get(*variant).map_err(mismatch)?;
            let kind = &node.type_;
            let is_named = needs_names && matches!(kind, RegularType::Record(_));
            if let Some((_, inner)) = entry.as_ref().filter(|(name, _)| has_name(kind, name)) {
                let rank = if is_named {
                    Rank::NamedRecord
                } else {
                    Rank::AvroForm
                };
                attempts.push((rank, index, *variant, inner.get()));
            }
            let rank = match kind {
                _ if is_named => continue,
                RegularType::Float => Rank::Float,
                RegularType::Double => Rank::Double,
                _ if json.starts_with('"') => Rank::Plain,
                _ if Time::of(node).is_some() => Rank::TimeAsNumber,
                _ if decimal_of(node).is_some() || is_big_decimal(node) => Rank::DecimalAsNumber,
                _ => Rank::Plain,
            };
            attempts.push((rank, index, *variant, json));
        }
        attempts.sort_by_key(|(rank, index, ..)| (*rank, *index));
        let mut failure = mismatch("must be an object with the name of one of its types");
        let mut attempts = attempts.into_iter();
        while let Some((rank, index, variant, value)) = attempts.next() {
            let start = self.bytes.len();
            write_long(&mut self.bytes, index as i64);
            match self.datum(variant, value, depth + 1) {
                Ok(()) if rank == Rank::Plain && json.starts_with(['"', '{']) => {
                    let others = attempts
                        .filter(|(rank, ..)| *rank < Rank::AvroForm)
                        .map(|(_, _, other, _)| other);
                    return self.require_no_other(others, json, depth);
                }
                Ok(()) => return Ok(()),
                // The attempt that came furthest says the most.
                Err(other) if other.0.len() >= failure.0.len() && other.1 != "must be null" => {
                    failure = other;
                }
                Err(_) => {}
            }
            self.bytes.truncate(start);
        }
        Err(failure)
    }

    fn require_no_other(
        &mut self,
        variants: impl Iterator<Item = SchemaKey>,
        json: &str,
        depth: usize,
    ) -> Result {
        let end = self.bytes.len();
        for variant in variants {
            let fits = self.datum(variant, json, depth + 1).is_ok();
            self.bytes.truncate(end);
            if fits {
                return Err(mismatch(
                    r#"fits two types of its union; name one, as in {"string": "text"}"#,
                ));
            }
        }
        Ok(())
    }
}

fn has_name(kind: &RegularType, name: &str) -> bool {
    let primitive = match kind {
        RegularType::Null | RegularType::Union(_) => return false,
        RegularType::Boolean => "boolean",
        RegularType::Int => "int",
        RegularType::Long => "long",
        RegularType::Float => "float",
        RegularType::Double => "double",
        RegularType::Bytes => "bytes",
        RegularType::String => "string",
        RegularType::Array(_) => "array",
        RegularType::Map(_) => "map",
        named => {
            return named
                .name()
                .is_some_and(|own| own.name() == name || own.fully_qualified_name() == name);
        }
    };
    primitive == name
}

fn integer(node: &SchemaNode, json: &str) -> Result<i64> {
    let number = match (Time::of(node), parse::<String>(json, "")) {
        (Some(time), Ok(text)) => time.number(&text).ok_or_else(|| {
            mismatch(format!(
                "must be a number, or a time such as {} within the type's precision",
                time.example()
            ))
        })?,
        _ => parse(json, "an integer of at most 64 bits")?,
    };
    if matches!(node.type_, RegularType::Int) && i32::try_from(number).is_err() {
        return Err(mismatch("must be an integer of at most 32 bits"));
    }
    Ok(number)
}

fn float<T: std::str::FromStr + Into<f64> + Copy>(json: &str) -> Result<T> {
    let special = ["\"NaN\"", "\"Infinity\"", "\"-Infinity\""].contains(&json);
    let number = if special {
        json.trim_matches('"')
    } else {
        json
    }
    .parse::<T>()
    .ok();
    let number = number.filter(|number| special || (*number).into().is_finite());
    number.ok_or_else(|| mismatch("must be a number within the range of its type"))
}

/// The content of `bytes`, or of a `fixed` of this size.
fn binary(node: &SchemaNode, json: &str, size: Option<usize>) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    if let Some((precision, scale)) = decimal_of(node) {
        let parsed = parse_decimal(json.trim_matches('"'), Some(scale))
            .filter(|(_, digits, _)| *digits <= precision);
        let invalid = || {
            mismatch(format!(
                "must be a decimal of at most {precision} digits, of which {scale} follow the point"
            ))
        };
        let (unscaled, ..) = parsed.ok_or_else(invalid)?;
        let sign = if unscaled.first().is_some_and(|byte| *byte >= 0x80) {
            0xff
        } else {
            0
        };
        content.resize(
            size.unwrap_or(0)
                .min(MAX_DECIMAL_BYTES)
                .saturating_sub(unscaled.len()),
            sign,
        );
        content.extend(unscaled);
    } else if is_big_decimal(node) {
        let (unscaled, _, scale) = parse_decimal(json.trim_matches('"'), None)
            .ok_or_else(|| mismatch("must be a decimal"))?;
        write_bytes(&mut content, &unscaled);
        write_long(&mut content, scale);
    } else if is_duration(node) {
        let parts: BTreeMap<String, u32> =
            parse(json, "an object with months, days and milliseconds")?;
        content.extend(
            DURATION_FIELDS
                .iter()
                .filter_map(|name| parts.get(*name))
                .flat_map(|part| part.to_le_bytes()),
        );
    } else {
        content = base64(json)?;
    }
    match size {
        Some(size) if size != content.len() => {
            Err(mismatch(format!("must fill exactly {size} bytes")))
        }
        _ => Ok(content),
    }
}
