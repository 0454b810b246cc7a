//! A hash of a schema's own field names, which needs none of its references. Equal schemas have equal
//! outlines, so a lookup parses the references of few versions.

use serde_json::Value;
use uuid::Uuid;

use super::{parse_json, protobuf};
use crate::definition::{Definition, PROTOBUF, hash};

/// `None` if the text does not parse.
pub(crate) fn outline(definition: &Definition) -> Option<Uuid> {
    let mut names = Vec::new();
    if definition.schema_type == PROTOBUF {
        names = protobuf::field_names(&definition.text).ok()?;
    } else {
        add_names(&parse_json(&definition.text).ok()?, &mut names);
    }
    names.sort();
    let names: Vec<_> = names.iter().map(String::as_bytes).collect();
    Some(hash(&names))
}

/// The fields of Avro, and the properties of JSON Schema.
fn add_names(json: &Value, names: &mut Vec<String>) {
    match json {
        Value::Array(items) => items.iter().for_each(|item| add_names(item, names)),
        Value::Object(attributes) => {
            let fields = attributes.get("fields").and_then(Value::as_array);
            let fields = fields.into_iter().flatten();
            names.extend(fields.filter_map(|field| Some(field.get("name")?.as_str()?.to_owned())));
            let properties = attributes.get("properties").and_then(Value::as_object);
            names.extend(properties.into_iter().flat_map(|all| all.keys().cloned()));
            attributes.values().for_each(|one| add_names(one, names));
        }
        _ => {}
    }
}
