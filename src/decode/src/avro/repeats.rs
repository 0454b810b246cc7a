//! A schema and its references may each define the same named type, which the library rejects.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use serde_json::{Map, Value, json};

use super::TYPES;
use crate::DecodeError;

/// The outline of each type that is defined so far, by its full name.
#[derive(Default)]
pub(super) struct Definitions(HashMap<String, Value>);

impl Definitions {
    /// Replaces each repeated definition by its name. A definition with another outline is an error.
    pub fn replace_repeats(&mut self, schema: &mut Value) -> Result<(), DecodeError> {
        self.visit(schema, "", Place::Kept)
    }

    fn visit(
        &mut self,
        schema: &mut Value,
        namespace: &str,
        mut place: Place,
    ) -> Result<(), DecodeError> {
        let attributes = match schema {
            Value::Array(variants) => {
                let mut variants = variants.iter_mut();
                return variants.try_for_each(|one| self.visit(one, namespace, place));
            }
            Value::Object(attributes) => attributes,
            _ => return Ok(()),
        };
        let full = full_name(attributes, namespace);
        let own = full.as_deref().and_then(|full| full.rsplit_once('.'));
        let namespace = own.map_or(namespace, |(namespace, _)| namespace);
        if let Some(full) = &full {
            let outline = outline(attributes, namespace);
            match self.0.entry(full.clone()) {
                Entry::Vacant(entry) if place == Place::Kept => drop(entry.insert(outline)),
                Entry::Vacant(_) => {}
                Entry::Occupied(entry) if *entry.get() == outline => place = Place::InRepeat,
                Entry::Occupied(_) => {
                    let name = full.trim_start_matches('.');
                    return Err(DecodeError::new(format!(
                        "the type {name} has two different definitions"
                    )));
                }
            }
        }
        for key in ["items", "values"] {
            if let Some(inner) = attributes.get_mut(key) {
                self.visit(inner, namespace, place)?;
            }
        }
        let fields = attributes.get_mut("fields").and_then(Value::as_array_mut);
        let types = fields.into_iter().flatten();
        for inner in types.filter_map(|field| field.get_mut("type")) {
            self.visit(inner, namespace, place)?;
        }
        if let (Some(full), Place::InRepeat) = (full, place) {
            *schema = full.into();
        }
        Ok(())
    }
}

/// The definitions inside a repeat are compared, and then dropped with the repeat.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Kept,
    InRepeat,
}

fn full_name(attributes: &Map<String, Value>, enclosing: &str) -> Option<String> {
    let text = |key: &str| attributes.get(key)?.as_str();
    Some(qualified(
        text("name")?,
        text("namespace").unwrap_or(enclosing),
    ))
}

/// A name without a namespace begins with a dot.
fn qualified(name: &str, namespace: &str) -> String {
    if name.contains('.') {
        name.to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

/// The symbols, the size, the logical type, and each field's name and type.
fn outline(attributes: &Map<String, Value>, namespace: &str) -> Value {
    let fields = attributes.get("fields").and_then(Value::as_array);
    let fields = fields.into_iter().flatten().map(|field| {
        let of_field = field.get("type").map(|inner| shape(inner, namespace));
        json!([field.get("name"), of_field])
    });
    let fields: Vec<_> = fields.collect();
    let [symbols, size] = ["symbols", "size"].map(|key| attributes.get(key));
    json!([symbols, size, logical_type(attributes), fields])
}

fn logical_type(attributes: &Map<String, Value>) -> Option<Value> {
    Some(json!([
        attributes.get("logicalType")?,
        attributes.get("scale")
    ]))
}

/// A type with its logical type, but without other annotations. The definition of a named type becomes its full name, as does a use.
fn shape(schema: &Value, namespace: &str) -> Value {
    match schema {
        Value::String(name) if !TYPES.split(' ').any(|known| known == name) => {
            qualified(name, namespace).into()
        }
        Value::Array(variants) => variants.iter().map(|one| shape(one, namespace)).collect(),
        Value::Object(attributes) => {
            let inner = attributes.get("items").or(attributes.get("values"));
            match (full_name(attributes, namespace), inner) {
                (Some(full), _) => full.into(),
                (None, Some(inner)) => {
                    json!({"type": schema.get("type"), "of": shape(inner, namespace)})
                }
                (None, None) => match logical_type(attributes) {
                    Some(logical) => json!({"type": schema.get("type"), "as": logical}),
                    None => json!(schema.get("type")),
                },
            }
        }
        _ => schema.clone(),
    }
}
