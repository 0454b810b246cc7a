//! JSON Schema, drafts 4 to 2020-12: the documents of a schema, and the targets of `$ref`.
//!
//! A `$ref` leads only into the schema itself or into one of its references.

mod bounds;
mod comparison;
mod containers;
mod pattern;
mod writer;

use std::collections::HashMap;

use percent_encoding::percent_decode_str;
use serde_json::Value;

pub(super) use self::comparison::compare;
use super::{Budget, Import, Invalid, Origin, in_import, parse_json};

const TYPES: [&str; 7] = [
    "null", "boolean", "integer", "number", "string", "array", "object",
];
/// Keywords whose value is a schema or a list of schemas.
const WITH_SCHEMAS: &str = "additionalItems additionalProperties allOf anyOf contains else if items not oneOf prefixItems propertyNames then unevaluatedItems unevaluatedProperties";
/// Keywords whose value has a schema for each name.
const WITH_NAMED_SCHEMAS: &str =
    "$defs definitions dependencies dependentSchemas patternProperties properties";

/// The beginnings of `$schema` up to draft 7.
const OLD_DRAFTS: [&str; 2] = [
    "http://json-schema.org/draft-0",
    "https://json-schema.org/draft-0",
];

pub(super) struct JsonSchema {
    root: Value,
    imports: Vec<(String, Value)>,
}

impl JsonSchema {
    pub fn parse(
        text: &str,
        imports: &[Import],
        origin: Origin,
        budget: &mut Budget,
    ) -> Result<Self, Invalid> {
        let imports = imports.iter().map(|import| {
            let document = parse_json(import.text).map_err(in_import(import.name))?;
            Ok((import.name.to_owned(), document))
        });
        let schema = Self {
            root: parse_json(text)?,
            imports: imports.collect::<Result<_, Invalid>>()?,
        };
        if origin == Origin::New {
            let targets = Targets::of(&schema, budget)?;
            targets.root().check(budget)?;
        }
        Ok(schema)
    }

    pub fn canonical(&self) -> String {
        self.root.to_string()
    }
}

/// The places that a `$ref` can name.
struct Targets<'a> {
    root: &'a Value,
    /// The names of references and the values of `$id`, by their last segment.
    documents: HashMap<&'a str, Vec<(&'a str, &'a Value)>>,
    /// By the address of their document.
    anchors: HashMap<(usize, &'a str), &'a Value>,
}

impl<'a> Targets<'a> {
    fn of(schema: &'a JsonSchema, budget: &mut Budget) -> Result<Self, Invalid> {
        let mut targets = Self {
            root: &schema.root,
            documents: HashMap::new(),
            anchors: HashMap::new(),
        };
        for (name, document) in &schema.imports {
            targets.name(name, document);
        }
        let imported = schema.imports.iter().map(|(_, document)| document);
        for document in std::iter::once(&schema.root).chain(imported) {
            targets.add(document, document, budget)?;
        }
        Ok(targets)
    }

    fn root(&'a self) -> Node<'a> {
        Node {
            value: self.root,
            document: self.root,
            targets: self,
        }
    }

    fn name(&mut self, name: &'a str, document: &'a Value) {
        let named = self.documents.entry(last_segment(name)).or_default();
        named.push((name, document));
    }

    fn add(
        &mut self,
        value: &'a Value,
        document: &'a Value,
        budget: &mut Budget,
    ) -> Result<(), Invalid> {
        budget.spend(1)?;
        let text = |key| value.get(key).and_then(Value::as_str);
        let id = text("$id").or(text("id")).unwrap_or_default();
        let (name, fragment) = id.split_once('#').unwrap_or((id, ""));
        if !name.is_empty() {
            self.name(name, value);
        }
        for anchor in [Some(fragment), text("$anchor"), text("$dynamicAnchor")] {
            if let Some(anchor) = anchor.filter(|anchor| !anchor.is_empty()) {
                self.anchors.insert((address(document), anchor), value);
            }
        }
        subschemas(value).try_for_each(|inner| self.add(inner, document, budget))
    }

    /// A name that is relative on one side matches by its end.
    fn document(&self, name: &str, budget: &mut Budget) -> Result<Option<&'a Value>, Invalid> {
        let candidates = self
            .documents
            .get(last_segment(name))
            .map_or_default(Vec::as_slice);
        candidates
            .iter()
            .try_for_each(|(name, _)| budget.spend_on(name))?;
        let relative = |name: &'_ str| name.trim_start_matches(['.', '/']).to_owned();
        let wanted = relative(name);
        let exact = candidates.iter().find(|(known, _)| *known == name);
        let found = exact.or_else(|| {
            let matches =
                |known: &str| known.ends_with(&wanted) || wanted.ends_with(&relative(known));
            candidates.iter().find(|(known, _)| matches(known))
        });
        Ok(found.map(|(_, document)| *document))
    }
}

/// A schema within its document.
#[derive(Clone, Copy)]
struct Node<'a> {
    value: &'a Value,
    document: &'a Value,
    targets: &'a Targets<'a>,
}

impl<'a> Node<'a> {
    fn at(self, value: &'a Value) -> Self {
        Self { value, ..self }
    }

    fn get(self, keyword: &str) -> Option<Self> {
        self.value.get(keyword).map(|value| self.at(value))
    }

    /// The elements of a keyword's list.
    fn list(self, keyword: &str) -> impl Iterator<Item = Self> + use<'a> {
        let list = self.value.get(keyword).and_then(Value::as_array);
        list.into_iter().flatten().map(move |value| self.at(value))
    }

    /// The entries of a keyword's object.
    fn entries(self, keyword: &str) -> impl Iterator<Item = (&'a str, Self)> + use<'a> {
        let entries = self.value.get(keyword).and_then(Value::as_object);
        let entries = entries.into_iter().flatten();
        entries.map(move |(name, value)| (name.as_str(), self.at(value)))
    }

    fn address(self) -> usize {
        address(self.value)
    }

    /// The target of this node's `$ref`. The meta-schemas count as `true`.
    fn target(self, budget: &mut Budget) -> Result<Option<Self>, Invalid> {
        let Some(reference) = self.value.get("$ref").and_then(Value::as_str) else {
            return Ok(None);
        };
        budget.spend_on(reference)?;
        let (name, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let document = match name {
            "" => Some(self.document),
            name => self.targets.document(name, budget)?,
        };
        if document.is_none() && name.contains("://json-schema.org/") {
            return Ok(Some(self.at(&Value::Bool(true))));
        }
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        let found = document.and_then(|document| {
            let anchored = || {
                self.targets
                    .anchors
                    .get(&(address(document), &*fragment))
                    .copied()
            };
            let value = document.pointer(&fragment).or_else(anchored)?;
            Some(Self {
                value,
                document,
                ..self
            })
        });
        let missing = || {
            format!("the $ref {reference:?} is neither in the schema nor in its references").into()
        };
        found.map(Some).ok_or_else(missing)
    }

    /// The target of a `$ref` in drafts 4 to 7, which ignore the keywords beside it.
    fn replacement(self, budget: &mut Budget) -> Result<Option<Self>, Invalid> {
        let draft = self.document.get("$schema").and_then(Value::as_str);
        let is_old = |address: &str| OLD_DRAFTS.iter().any(|start| address.starts_with(start));
        if !draft.is_some_and(is_old) {
            return Ok(None);
        }
        self.target(budget)
    }

    /// Checks the form of the keywords that a comparison reads.
    fn check(self, budget: &mut Budget) -> Result<(), Invalid> {
        let Some(keywords) = self.value.as_object() else {
            let is_schema = self.value.is_boolean();
            return is_schema
                .then_some(())
                .ok_or("a schema is neither an object nor a boolean".into());
        };
        for (keyword, value) in keywords {
            let is_list_of = |is_element: fn(&Value) -> bool| {
                value
                    .as_array()
                    .is_some_and(|list| list.iter().all(is_element))
            };
            let is_type = |value: &Value| TYPES.iter().any(|name| value == name);
            let is_valid = match keyword.as_str() {
                "type" => is_type(value) || is_list_of(is_type),
                // Draft 3 has a boolean in each property.
                "required" => value.is_boolean() || is_list_of(Value::is_string),
                "enum" | "allOf" | "anyOf" | "oneOf" | "prefixItems" => value.is_array(),
                "$ref" | "pattern" => value.is_string(),
                "uniqueItems" => value.is_boolean(),
                "exclusiveMinimum" | "exclusiveMaximum" => value.is_number() || value.is_boolean(),
                "minimum" | "maximum" | "multipleOf" | "minLength" | "maxLength" | "minItems"
                | "maxItems" | "minProperties" | "maxProperties" => value.is_number(),
                keyword if is_among(keyword, WITH_NAMED_SCHEMAS) => value.is_object(),
                _ => true,
            };
            if !is_valid {
                return Err(format!("the value of \"{keyword}\" is invalid: {value}").into());
            }
        }
        self.target(budget)?;
        subschemas(self.value).try_for_each(|inner| self.at(inner).check(budget))
    }
}

fn subschemas(schema: &Value) -> impl Iterator<Item = &Value> {
    let keywords = schema.as_object().into_iter().flatten();
    keywords.flat_map(|(keyword, value)| match value {
        Value::Array(list) if is_among(keyword, WITH_SCHEMAS) => list.iter().collect(),
        _ if is_among(keyword, WITH_SCHEMAS) => vec![value],
        Value::Object(named) if is_among(keyword, WITH_NAMED_SCHEMAS) => {
            let is_schema = |inner: &&Value| keyword != "dependencies" || !inner.is_array();
            named.values().filter(is_schema).collect()
        }
        _ => Vec::new(),
    })
}

fn is_among(keyword: &str, keywords: &str) -> bool {
    keywords.split(' ').any(|known| known == keyword)
}

fn last_segment(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or_default()
}

fn address(value: &Value) -> usize {
    std::ptr::from_ref(value).addr()
}
