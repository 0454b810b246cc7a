//! Parses a schema with its references, and decides whether one schema reads the data of another.
//!
//! Schemas come from outside, so all work is charged to a [`Budget`]. The caller provides a large
//! stack, as in ADR 81.

mod avro;
mod budget;
mod json;
mod outline;
mod protobuf;

use std::collections::HashSet;

use strandline_decode::Schema;
use uuid::Uuid;

pub(crate) use self::budget::Budget;
pub(crate) use self::outline::outline;
use crate::definition::{AVRO, Definition, JSON, PROTOBUF, hash};
use crate::error::Invalid;
use crate::json_text::{check_tree, long_numbers, without_white_space};
use crate::state::{Registry, Stored};

/// Of one schema, directly and indirectly.
const MAX_REFERENCES: usize = 1000;
/// An ordinary schema of the largest size takes a third of this.
const MAX_TREE_BYTES: usize = 48 << 20;

/// Another registry may have accepted names and defaults that a new schema must not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    New,
    Stored,
}

/// The text of a reference, under the name by which it is imported.
pub(crate) struct Import<'a> {
    pub name: &'a str,
    pub text: &'a str,
}

/// Hashes of a schema's meaning, without its metadata and rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprints {
    /// Ignores white space, comments, and the order of keys and options.
    pub plain: Uuid,
    /// Also ignores the order of Protobuf's fields, enum values and imports.
    pub normalized: Uuid,
}

enum Kind {
    Avro(avro::AvroSchema),
    Json(json::JsonSchema),
    Protobuf(Box<protobuf::ProtobufSchema>),
}

pub(crate) struct Parsed {
    kind: Kind,
    /// A hash of the referenced schemas, because a version's number can be used again.
    imports: Uuid,
    long_numbers: String,
}

impl Parsed {
    pub fn of(
        definition: &Definition,
        registry: &Registry,
        origin: Origin,
        budget: &mut Budget,
    ) -> Result<Self, Invalid> {
        let mut found = Imports::default();
        found.add(definition, registry)?;
        let imports = found.texts;
        let text = definition.text.as_str();
        let bytes = text.len() + imports.iter().map(|i| i.text.len()).sum::<usize>();
        if bytes > Schema::MAX_TEXT_BYTES {
            return Err(format!(
                "the schema and its references are larger than {} MiB",
                Schema::MAX_TEXT_BYTES >> 20
            )
            .into());
        }
        budget.read(bytes)?;
        let kind = match definition.schema_type.as_str() {
            AVRO => Kind::Avro(avro::AvroSchema::parse(text, &imports, origin, budget)?),
            JSON => Kind::Json(json::JsonSchema::parse(text, &imports, origin, budget)?),
            PROTOBUF => {
                Kind::Protobuf(protobuf::ProtobufSchema::parse(text, &imports, budget)?.into())
            }
            other => return Err(format!("the schema type {other} is unknown").into()),
        };
        found.guids.sort();
        let guids: Vec<_> = found
            .guids
            .iter()
            .map(|guid| guid.as_bytes().as_slice())
            .collect();
        Ok(Self {
            long_numbers: match kind {
                Kind::Avro(_) | Kind::Json(_) => long_numbers(text),
                Kind::Protobuf(_) => String::new(),
            },
            kind,
            imports: hash(&guids),
        })
    }

    /// The text to store: JSON without white space, and Protobuf's own language for a descriptor.
    pub fn stored_text(&self, given: &str) -> String {
        match &self.kind {
            Kind::Avro(_) | Kind::Json(_) => without_white_space(given),
            Kind::Protobuf(schema) => schema.printed_text().unwrap_or(given).to_owned(),
        }
    }

    /// The Base64 of a Protobuf descriptor. Other types have no such form.
    pub fn serialized(&self) -> Option<String> {
        match &self.kind {
            Kind::Protobuf(schema) => Some(schema.serialized()),
            Kind::Avro(_) | Kind::Json(_) => None,
        }
    }

    pub fn fingerprints(&self) -> Fingerprints {
        let of = |canonical: &[u8]| hash(&[canonical, self.imports.as_bytes()]);
        let both = |canonical: String| [of((canonical + &self.long_numbers).as_bytes()); 2];
        let [plain, normalized] = match &self.kind {
            Kind::Avro(schema) => both(schema.canonical()),
            Kind::Json(schema) => both(schema.canonical()),
            Kind::Protobuf(schema) => [of(&schema.canonical()), of(&schema.normalized())],
        };
        Fingerprints { plain, normalized }
    }

    /// The reasons why this schema cannot read data of `writer`. Empty if it can.
    pub fn objections_to(
        &self,
        writer: &Self,
        budget: &mut Budget,
    ) -> Result<Vec<String>, Invalid> {
        match (&self.kind, &writer.kind) {
            (Kind::Avro(reader), Kind::Avro(writer)) => avro::compare(reader, writer, budget),
            (Kind::Json(reader), Kind::Json(writer)) => json::compare(reader, writer, budget),
            (Kind::Protobuf(reader), Kind::Protobuf(writer)) => {
                protobuf::compare(reader, writer, budget)
            }
            _ => Ok(vec!["the schemas have different types".into()]),
        }
    }
}

impl Stored {
    pub fn outline(&self) -> Option<Uuid> {
        *self.outline.get_or_init(|| outline(&self.definition))
    }

    /// `None` if the schema does not parse. `shared` pays afterwards, and the result is kept, so a
    /// request that has exhausted its budget gets further when it is repeated.
    pub fn fingerprints(&self, registry: &Registry, shared: &mut Budget) -> Option<Fingerprints> {
        if let Some(known) = self.fingerprints.get() {
            return *known;
        }
        // A reference that is missing may still be imported, so that failure is not kept.
        Imports::default().add(&self.definition, registry).ok()?;
        let own = &mut Budget::default();
        let parsed = Parsed::of(&self.definition, registry, Origin::Stored, own);
        shared.charge(own);
        *self
            .fingerprints
            .get_or_init(|| Some(parsed.ok()?.fingerprints()))
    }
}

/// All references of a schema, each after its own. Of two with one name the first counts, as in
/// Confluent's clients.
#[derive(Default)]
struct Imports<'a> {
    names: HashSet<&'a str>,
    texts: Vec<Import<'a>>,
    guids: Vec<Uuid>,
}

impl<'a> Imports<'a> {
    fn add(&mut self, definition: &'a Definition, registry: &'a Registry) -> Result<(), Invalid> {
        for reference in &definition.references {
            let name = reference.name.as_str();
            let found = registry.version(&reference.subject, reference.version);
            let found = found.ok_or_else(|| {
                format!(
                    "the reference {name} names version {} of the subject '{}', which does not exist",
                    reference.version, reference.subject
                )
            })?;
            if !self.names.insert(name) {
                continue;
            }
            let imported = &found.schema.definition;
            if imported.schema_type != definition.schema_type {
                return Err(
                    format!("the reference {name} has the type {}", imported.schema_type).into(),
                );
            } else if self.names.len() > MAX_REFERENCES {
                return Err(format!("the schema has more than {MAX_REFERENCES} references").into());
            }
            self.add(imported, registry)?;
            let text = &imported.text;
            self.texts.push(Import { name, text });
            self.guids.push(found.schema.guid);
        }
        Ok(())
    }
}

fn parse_json(text: &str) -> Result<serde_json::Value, Invalid> {
    check_tree(text.as_bytes(), MAX_TREE_BYTES)?;
    serde_json::from_str(text)
        .map_err(|error| format!("the text is not valid JSON: {error}").into())
}

/// Prefixes an error with the reference in which it lies.
fn in_import(name: &str) -> impl Fn(Invalid) -> Invalid {
    move |reason| format!("the reference {name}: {reason}").into()
}
