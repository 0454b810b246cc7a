//! Writes a datum as JSON while it is read, so the limit of the output bounds memory and time.
//!
//! The library's own reader has no decimals beyond 28 digits, and does not tell dates from numbers.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::decode_varint;
use serde_avro_fast::schema::{RegularType, SchemaKey, SchemaNode};

use super::Nodes;
use super::logical::{
    DURATION_FIELDS, Time, decimal_of, decimal_text, is_big_decimal, is_duration,
};
use crate::output::{Output, too_deep};
use crate::scalar::float_text;
use crate::{Dates, DecodeError, MAX_DEPTH};

type Result<T = ()> = std::result::Result<T, DecodeError>;

pub(super) struct Reader<'a> {
    pub nodes: &'a Nodes,
    pub bytes: &'a [u8],
    pub output: &'a mut Output,
    pub dates: Dates,
}

fn read_long(bytes: &mut &[u8]) -> Result<i64> {
    let zigzag =
        decode_varint(bytes).map_err(|_| DecodeError::new("a number is truncated or too long"))?;
    Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
}

fn read_exactly<'a>(bytes: &mut &'a [u8], length: usize) -> Result<&'a [u8]> {
    bytes
        .split_off(..length)
        .ok_or_else(|| DecodeError::new("it ends too early"))
}

fn read_bytes<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8]> {
    let length = read_long(bytes)?
        .try_into()
        .map_err(|_| DecodeError::new("a length is negative"))?;
    read_exactly(bytes, length)
}

impl<'a> Reader<'a> {
    pub fn datum(&mut self, key: SchemaKey, depth: usize) -> Result {
        if depth > MAX_DEPTH {
            return Err(too_deep());
        }
        let node = self.nodes.get(key)?;
        match &node.type_ {
            RegularType::Null => self.raw("null"),
            RegularType::Boolean => match self.array()? {
                [byte @ (0 | 1)] => self.value(&(byte == 1)),
                _ => Err(DecodeError::new("a boolean is neither 0 nor 1")),
            },
            RegularType::Int | RegularType::Long => self.integer(node),
            RegularType::Float => self
                .array()
                .and_then(|bytes| self.raw(&float_text(f32::from_le_bytes(bytes)))),
            RegularType::Double => self
                .array()
                .and_then(|bytes| self.raw(&float_text(f64::from_le_bytes(bytes)))),
            RegularType::String => self.string(),
            RegularType::Bytes => {
                read_bytes(&mut self.bytes).and_then(|bytes| self.binary(node, bytes))
            }
            RegularType::Fixed(fixed) => {
                read_exactly(&mut self.bytes, fixed.size).and_then(|bytes| self.binary(node, bytes))
            }
            RegularType::Enum(symbols) => self
                .choice(&symbols.symbols, "an enum")
                .and_then(|symbol| self.value(symbol)),
            RegularType::Array(array) => {
                self.blocks(["[", "]"], |reader| reader.datum(array.items, depth + 1))
            }
            RegularType::Map(map) => self.blocks(["{", "}"], |reader| {
                reader.string()?;
                reader.raw(":")?;
                reader.datum(map.values, depth + 1)
            }),
            RegularType::Record(record) => self.object(
                record
                    .fields
                    .iter()
                    .map(|field| (&*field.name, field.type_)),
                depth,
            ),
            RegularType::Union(union) => {
                let variant = *self.choice(&union.variants, "a union")?;
                match &self.nodes.get(variant)?.type_ {
                    RegularType::Record(record) if self.nodes.needs_names(key) => {
                        let name = self.nodes.shown_name(key, &record.name);
                        self.object([(name, variant)].into_iter(), depth)
                    }
                    _ => self.datum(variant, depth + 1),
                }
            }
        }
    }

    fn object(
        &mut self,
        fields: impl Iterator<Item = (&'a str, SchemaKey)>,
        depth: usize,
    ) -> Result {
        self.raw("{")?;
        for (position, (name, key)) in fields.enumerate() {
            self.raw(if position == 0 { "" } else { "," })?;
            self.value(name)?;
            self.raw(":")?;
            self.datum(key, depth + 1)?;
        }
        self.raw("}")
    }

    /// A negative count is followed by the block's size.
    fn blocks(&mut self, [open, close]: [&str; 2], item: impl Fn(&mut Self) -> Result) -> Result {
        self.raw(open)?;
        let mut separator = "";
        loop {
            let count = read_long(&mut self.bytes)?;
            if count == 0 {
                return self.raw(close);
            } else if count < 0 {
                read_long(&mut self.bytes)?;
            }
            for _ in 0..count.unsigned_abs() {
                self.raw(std::mem::replace(&mut separator, ","))?;
                item(self)?;
            }
        }
    }

    fn integer(&mut self, node: &SchemaNode) -> Result {
        let number = read_long(&mut self.bytes)?;
        if matches!(node.type_, RegularType::Int) && i32::try_from(number).is_err() {
            return Err(DecodeError::new("an int has more than 32 bits"));
        }
        let time = (self.dates == Dates::Text).then(|| Time::of(node)?.text(number));
        match time.flatten() {
            Some(text) => self.value(&text),
            None => self.value(&number),
        }
    }

    fn binary(&mut self, node: &SchemaNode, mut bytes: &[u8]) -> Result {
        if let Some((_, scale)) = decimal_of(node) {
            self.value(&decimal_text(bytes, scale)?)
        } else if is_big_decimal(node) {
            let unscaled = read_bytes(&mut bytes)?;
            self.value(&decimal_text(unscaled, read_long(&mut bytes)?)?)
        } else if is_duration(node) {
            let parts = DURATION_FIELDS.iter().zip(bytes.as_chunks().0);
            let parts: Vec<_> = parts
                .map(|(name, part)| format!("\"{name}\":{}", u32::from_le_bytes(*part)))
                .collect();
            self.raw(&format!("{{{}}}", parts.join(",")))
        } else {
            self.value(&STANDARD.encode(bytes))
        }
    }

    fn string(&mut self) -> Result {
        let text = str::from_utf8(read_bytes(&mut self.bytes)?);
        self.value(text.map_err(|_| DecodeError::new("a string is not UTF-8"))?)
    }

    fn choice<T>(&mut self, all: &'a [T], kind: &str) -> Result<&'a T> {
        let index = read_long(&mut self.bytes)?;
        let found = usize::try_from(index).ok().and_then(|index| all.get(index));
        found.ok_or_else(|| DecodeError::new(format!("{kind} has no index {index}")))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        read_exactly(&mut self.bytes, N)?
            .try_into()
            .map_err(DecodeError::new)
    }

    fn value(&mut self, value: &(impl serde::Serialize + ?Sized)) -> Result {
        self.output.value(value).map_err(DecodeError::new)
    }

    fn raw(&mut self, text: &str) -> Result {
        self.output
            .write_all(text.as_bytes())
            .map_err(DecodeError::new)
    }
}
