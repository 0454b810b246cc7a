//! Checks that a default has its field's type. Other registries accept any default, so the check
//! runs only when a reader needs the default.

use serde_json::Value;

use super::{AvroSchema, Type, TypeId};
use crate::schema::{Budget, Invalid};

impl AvroSchema {
    pub(super) fn admits(
        &self,
        id: TypeId,
        value: &Value,
        budget: &mut Budget,
    ) -> Result<bool, Invalid> {
        budget.spend_on(value.as_str().unwrap_or_default())?;
        let mut all = |parts: &mut dyn Iterator<Item = (TypeId, &Value)>| {
            for (id, part) in parts {
                if !self.admits(id, part, budget)? {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        match (self.get(id), value) {
            (Type::Primitive("null"), Value::Null)
            | (Type::Primitive("boolean"), Value::Bool(_))
            | (Type::Primitive("int" | "long" | "float" | "double"), Value::Number(_))
            | (Type::Primitive("bytes" | "string") | Type::Fixed(..), Value::String(_)) => Ok(true),
            (Type::Primitive("float" | "double"), Value::String(text)) => {
                Ok(text.parse::<f64>().is_ok())
            }
            (Type::Enum(_, symbols, _), Value::String(symbol)) => Ok(symbols.contains(symbol)),
            (Type::Array(id), Value::Array(items)) => {
                all(&mut items.iter().map(|item| (*id, item)))
            }
            (Type::Map(id), Value::Object(map)) => all(&mut map.values().map(|item| (*id, item))),
            (Type::Record(_, fields, _), Value::Object(given)) => {
                let mut parts = fields
                    .iter()
                    .filter_map(|f| Some((f.of_type, given.get(&f.name)?)));
                let has_types = all(&mut parts)?;
                budget.spend(fields.len())?;
                Ok(has_types
                    && fields
                        .iter()
                        .all(|f| f.default.is_some() || given.contains_key(&f.name)))
            }
            // Since Avro 1.12, the default may have the type of any branch.
            (Type::Union(branches), _) => {
                for branch in branches {
                    if self.admits(*branch, value, budget)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            _ => Ok(false),
        }
    }
}
