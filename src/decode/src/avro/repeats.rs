//! A schema and its references may each define the same named type, which the library rejects.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use serde_json::{Map, Value, json};

use super::TYPES;

/// The outline of each type that is defined so far, by its full name.
#[derive(Default)]
pub(super) struct Definitions(HashMap<String, Value>);

impl Definitions {
    /// Replaces each repeated definition by its name. A definition with another outline stays, and is an error.
    pub fn replace_repeats(&mut self, schema: &mut Value, namespace: &str) {
        let attributes = match schema {
            Value::Array(variants) => {
                for variant in variants {
                    self.replace_repeats(variant, namespace);
                }
                return;
            }
            Value::Object(attributes) => attributes,
            _ => return,
        };
        let full = full_name(attributes, namespace);
        if let Some(full) = &full {
            match self.0.entry(full.clone()) {
                Entry::Vacant(entry) => drop(entry.insert(outline(attributes))),
                Entry::Occupied(entry) if *entry.get() == outline(attributes) => {
                    *schema = full.as_str().into();
                    return;
                }
                Entry::Occupied(_) => {}
            }
        }
        let own = full.as_deref().and_then(|full| full.rsplit_once('.'));
        let namespace = own.map_or(namespace, |(namespace, _)| namespace);
        for key in ["items", "values"] {
            if let Some(inner) = attributes.get_mut(key) {
                self.replace_repeats(inner, namespace);
            }
        }
        let fields = attributes.get_mut("fields").and_then(Value::as_array_mut);
        let types = fields.into_iter().flatten();
        for inner in types.filter_map(|field| field.get_mut("type")) {
            self.replace_repeats(inner, namespace);
        }
    }
}

/// A name without a namespace begins with a dot.
fn full_name(attributes: &Map<String, Value>, enclosing: &str) -> Option<String> {
    let text = |key: &str| attributes.get(key)?.as_str();
    let name = text("name")?;
    if name.contains('.') {
        return Some(name.to_owned());
    }
    Some(format!("{}.{name}", text("namespace").unwrap_or(enclosing)))
}

/// The symbols, the size, and each field's name and primitive type. A field's type is wrapped in a union.
fn outline(attributes: &Map<String, Value>) -> Value {
    let fields = attributes.get("fields").and_then(Value::as_array);
    let fields = fields.into_iter().flatten().map(|field| {
        let of_field = field.pointer("/type/0").and_then(Value::as_str);
        let primitive = of_field.filter(|name| TYPES.split(' ').any(|known| known == *name));
        json!([field.get("name"), primitive])
    });
    let fields: Vec<_> = fields.collect();
    json!([attributes.get("symbols"), attributes.get("size"), fields])
}
