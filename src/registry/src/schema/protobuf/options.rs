//! Converts options between their text and their encoding. Serializers read custom options, for
//! example the tags of fields to encrypt, so neither direction may drop one that is declared.

use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use prost_reflect::prost_types::UninterpretedOption;

use super::descriptor::{Field, Options, Type};
use super::linker::{Types, find, shown};
use super::option_syntax::{Literal, quoted};
use crate::schema::{Budget, Invalid};

/// The field in which the parser leaves each option as text.
const UNINTERPRETED: u32 = 999;
const MAX_DEPTH: usize = 32;

#[derive(Clone)]
enum Wire {
    Varint(u64),
    Fixed32([u8; 4]),
    Fixed64([u8; 8]),
    Bytes(Vec<u8>),
}

impl Wire {
    fn read(kind: WireType, bytes: &mut &[u8]) -> Option<Self> {
        Some(match kind {
            WireType::Varint => Self::Varint(decode_varint(bytes).ok()?),
            WireType::ThirtyTwoBit => Self::Fixed32(bytes.split_off(..4)?.try_into().ok()?),
            WireType::SixtyFourBit => Self::Fixed64(bytes.split_off(..8)?.try_into().ok()?),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
                Self::Bytes(bytes.split_off(..length)?.to_vec())
            }
            WireType::StartGroup | WireType::EndGroup => return None,
        })
    }
}

/// Ends at the first field that is malformed.
fn split(mut bytes: &[u8]) -> Vec<(u32, Wire)> {
    let next = || {
        let (number, kind) = decode_key(&mut bytes).ok()?;
        Some((number, Wire::read(kind, &mut bytes)?))
    };
    std::iter::from_fn(next).collect()
}

/// In the order of the numbers, so that the order in the text does not matter.
fn join(mut fields: Vec<(u32, Wire)>) -> Vec<u8> {
    fields.sort_by_key(|(number, _)| *number);
    let mut bytes = Vec::new();
    for (number, wire) in fields {
        match wire {
            Wire::Varint(value) => {
                encode_key(number, WireType::Varint, &mut bytes);
                encode_varint(value, &mut bytes);
            }
            Wire::Fixed32(value) => {
                encode_key(number, WireType::ThirtyTwoBit, &mut bytes);
                bytes.extend(value);
            }
            Wire::Fixed64(value) => {
                encode_key(number, WireType::SixtyFourBit, &mut bytes);
                bytes.extend(value);
            }
            Wire::Bytes(value) => prost::encoding::bytes::encode(number, &value, &mut bytes),
        }
    }
    bytes
}

fn store(fields: Vec<(u32, Wire)>) -> Options {
    (!fields.is_empty()).then(|| join(fields))
}

/// Encodes the options that the parser has left as text. An option that is not declared stays so,
/// because other registries accept it.
pub(super) fn encode(
    options: &mut Options,
    owner: &str,
    scope: &str,
    types: &Types,
    budget: &mut Budget,
) -> Result<(), Invalid> {
    let Some(bytes) = options else { return Ok(()) };
    let owner = format!(".google.protobuf.{owner}");
    let mut encoder = Encoder {
        types,
        scope,
        budget,
    };
    let mut fields = split(bytes);
    for field in &mut fields {
        if let (UNINTERPRETED, Wire::Bytes(text)) = &*field
            && let Ok(option) = UninterpretedOption::decode(text.as_slice())
            && let Some(encoded) = encoder.option(&owner, &option)?
        {
            *field = encoded;
        }
    }
    *options = store(fields);
    Ok(())
}

/// Removes the options that are still text.
pub(super) fn remove_unknown(options: &mut Options) {
    let mut fields = split(options.as_deref().unwrap_or_default());
    fields.retain(|(number, _)| *number != UNINTERPRETED);
    *options = store(fields);
}

struct Encoder<'a> {
    types: &'a Types<'a>,
    scope: &'a str,
    budget: &'a mut Budget,
}

impl<'a> Encoder<'a> {
    fn option(
        &mut self,
        owner: &str,
        option: &UninterpretedOption,
    ) -> Result<Option<(u32, Wire)>, Invalid> {
        let names = option.name.iter().map(|part| match &part.name_part {
            name if part.is_extension => format!("[{name}]"),
            name => name.clone(),
        });
        let names: Vec<_> = names.collect();
        let Some(first) = names.first().cloned() else {
            return Ok(None);
        };
        let Some(field) = self.field(owner, &first)? else {
            return Ok(None);
        };
        let invalid = || format!("the option {} has an invalid value", field.name);
        let literal = Literal::of(option)
            .filter(|_| names.len() <= MAX_DEPTH)
            .ok_or_else(invalid)?;
        let inner = names.into_iter().skip(1).rev();
        let literal = inner.fold(literal, |literal, name| {
            Literal::Message(vec![(name, literal)])
        });
        let wire = self.value(field, &literal)?.ok_or_else(invalid)?;
        Ok(Some((field.number as u32, wire)))
    }

    fn field(&mut self, message: &str, name: &str) -> Result<Option<&'a Field>, Invalid> {
        let types = self.types;
        if let Some(name) = name
            .strip_prefix('[')
            .and_then(|name| name.strip_suffix(']'))
        {
            let look_up = |full: &str| {
                types
                    .extensions
                    .get(full)
                    .filter(|found| found.extendee == message)
            };
            return Ok(find(name, self.scope, self.budget, look_up)?.map(|(_, field)| *field));
        }
        let fields = types
            .messages
            .get(message)
            .map_or_default(|found| found.fields.as_slice());
        self.budget.spend(1 + fields.len())?;
        Ok(fields.iter().find(|field| field.name == name))
    }

    /// `None` if the literal does not have the field's type.
    fn value(&mut self, field: &Field, literal: &Literal) -> Result<Option<Wire>, Invalid> {
        Ok(match (field.kind(), literal) {
            (Type::Message, Literal::Message(entries)) => {
                let mut fields = Vec::new();
                for (name, literal) in entries {
                    let Some(inner) = self.field(&field.type_name, name)? else {
                        return Ok(None);
                    };
                    let Some(wire) = self.value(inner, literal)? else {
                        return Ok(None);
                    };
                    fields.push((inner.number as u32, wire));
                }
                Some(Wire::Bytes(join(fields)))
            }
            (Type::String | Type::Bytes, Literal::Bytes(bytes)) => Some(Wire::Bytes(bytes.clone())),
            (Type::Enum, Literal::Word(word)) => {
                let found = self.types.enums.get(&field.type_name);
                let values = found.map_or_default(|found| found.values.as_slice());
                self.budget.spend(values.len())?;
                let named = values
                    .iter()
                    .find(|value| value.name == *word)
                    .map(super::descriptor::EnumValue::number);
                named
                    .or(word.parse().ok())
                    .map(|number| Wire::Varint(i64::from(number) as u64))
            }
            (kind, Literal::Word(word)) => scalar(kind, word),
            _ => None,
        })
    }
}

fn scalar(kind: Type, word: &str) -> Option<Wire> {
    let integer = || {
        let (sign, digits) = word
            .strip_prefix('-')
            .map_or((1, word), |digits| (-1, digits));
        let (digits, radix) = match digits.strip_prefix("0x") {
            Some(digits) => (digits, 16),
            None => (digits, if digits.starts_with('0') { 8 } else { 10 }),
        };
        Some((sign * i128::from(u64::from_str_radix(digits, radix).ok()?)) as i64)
    };
    let float = || {
        word.parse::<f64>()
            .or_else(|_| word.trim_end_matches('f').parse())
            .ok()
    };
    Some(match kind {
        Type::Bool => Wire::Varint(word.to_lowercase().parse::<bool>().ok()?.into()),
        Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 => Wire::Varint(integer()? as u64),
        Type::Sint32 | Type::Sint64 => {
            Wire::Varint(integer().map(|n| (n << 1) ^ (n >> 63))? as u64)
        }
        Type::Fixed32 | Type::Sfixed32 => Wire::Fixed32((integer()? as i32).to_le_bytes()),
        Type::Fixed64 | Type::Sfixed64 => Wire::Fixed64(integer()?.to_le_bytes()),
        Type::Float => Wire::Fixed32((float()? as f32).to_le_bytes()),
        Type::Double => Wire::Fixed64(float()?.to_le_bytes()),
        Type::String | Type::Bytes | Type::Message | Type::Group | Type::Enum => return None,
    })
}

/// Each option as `name = value`. An option that no imported file declares has no name, and is left out.
pub(super) fn print(
    options: Option<&[u8]>,
    owner: &str,
    types: &Types,
    budget: &mut Budget,
) -> Result<Vec<String>, Invalid> {
    let Some(bytes) = options else {
        return Ok(Vec::new());
    };
    let mut printer = Printer { types, budget };
    let mut entries = printer.entries(&format!(".google.protobuf.{owner}"), bytes, 0)?;
    entries.retain(|(name, _)| name != "uninterpreted_option");
    let assignment = |(name, value): (String, String)| {
        format!("{} = {value}", name.replace('[', "(").replace(']', ")"))
    };
    Ok(entries.into_iter().map(assignment).collect())
}

struct Printer<'a> {
    types: &'a Types<'a>,
    budget: &'a mut Budget,
}

impl Printer<'_> {
    fn entries(
        &mut self,
        message: &str,
        bytes: &[u8],
        depth: usize,
    ) -> Result<Vec<(String, String)>, Invalid> {
        if depth >= MAX_DEPTH {
            return Err("an option is nested too deeply".into());
        }
        let types = self.types;
        let fields = types
            .messages
            .get(message)
            .map_or_default(|found| found.fields.as_slice());
        let mut entries = Vec::new();
        for (number, wire) in split(bytes) {
            self.budget.spend(1 + fields.len())?;
            let own = fields.iter().find(|field| field.number as u32 == number);
            let extension = || {
                let name = types.extension_names.get(&(message, number as i32))?;
                Some((format!("[{}]", shown(name)), *types.extensions.get(name)?))
            };
            let Some((name, field)) = own
                .map(|field| (field.name.clone(), field))
                .or_else(extension)
            else {
                continue;
            };
            for wire in unpack(field.kind(), wire) {
                self.budget.spend_on(&name)?;
                entries.extend(
                    self.value(field, wire, depth)?
                        .map(|value| (name.clone(), value)),
                );
            }
        }
        Ok(entries)
    }

    fn value(
        &mut self,
        field: &Field,
        wire: Wire,
        depth: usize,
    ) -> Result<Option<String>, Invalid> {
        let float = |text: String| text.to_lowercase();
        Ok(Some(match (field.kind(), wire) {
            (Type::Message, Wire::Bytes(bytes)) => {
                let entries = self
                    .entries(&field.type_name, &bytes, depth + 1)?
                    .into_iter();
                let entries: String = entries
                    .map(|(name, value)| format!(" {name}: {value}"))
                    .collect();
                format!("{{{entries} }}")
            }
            (Type::String | Type::Bytes, Wire::Bytes(bytes)) => quoted(&bytes),
            (Type::Enum, Wire::Varint(number)) => {
                let found = self.types.enums.get(&field.type_name);
                let values = found.map_or_default(|found| found.values.as_slice());
                self.budget.spend(values.len())?;
                let named = values.iter().find(|value| value.number() == number as i32);
                let text =
                    named.map_or_else(|| (number as i32).to_string(), |value| value.name.clone());
                self.budget.spend_on(&text)?;
                text
            }
            (Type::Bool, Wire::Varint(number)) => (number != 0).to_string(),
            (Type::Int32 | Type::Int64, Wire::Varint(number)) => (number as i64).to_string(),
            (Type::Uint32 | Type::Uint64, Wire::Varint(number)) => number.to_string(),
            (Type::Sint32 | Type::Sint64, Wire::Varint(n)) => {
                ((n >> 1) as i64 ^ -((n & 1) as i64)).to_string()
            }
            (Type::Fixed32, Wire::Fixed32(bytes)) => u32::from_le_bytes(bytes).to_string(),
            (Type::Sfixed32, Wire::Fixed32(bytes)) => i32::from_le_bytes(bytes).to_string(),
            (Type::Float, Wire::Fixed32(bytes)) => {
                float(format!("{:?}", f32::from_le_bytes(bytes)))
            }
            (Type::Fixed64, Wire::Fixed64(bytes)) => u64::from_le_bytes(bytes).to_string(),
            (Type::Sfixed64, Wire::Fixed64(bytes)) => i64::from_le_bytes(bytes).to_string(),
            (Type::Double, Wire::Fixed64(bytes)) => {
                float(format!("{:?}", f64::from_le_bytes(bytes)))
            }
            _ => return Ok(None),
        }))
    }
}

/// The elements of a packed list of numbers, or else the value itself.
fn unpack(kind: Type, wire: Wire) -> Vec<Wire> {
    let element = match kind {
        Type::String | Type::Bytes | Type::Message | Type::Group => return vec![wire],
        Type::Fixed32 | Type::Sfixed32 | Type::Float => WireType::ThirtyTwoBit,
        Type::Fixed64 | Type::Sfixed64 | Type::Double => WireType::SixtyFourBit,
        _ => WireType::Varint,
    };
    let Wire::Bytes(packed) = wire else {
        return vec![wire];
    };
    let mut rest = packed.as_slice();
    std::iter::from_fn(|| Wire::read(element, &mut rest)).collect()
}
