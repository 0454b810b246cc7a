//! The requests that fetch a schema and its references from a registry. The caller sends them.
//!
//! The rules are those of Confluent's deserializers: the lookup names the subject, so that the registry
//! finds the subject's context, and the first of two references with one name counts.

use std::collections::BTreeSet;

use serde::Deserialize;

use crate::{DecodeError, Schema, SchemaId};

const MAX_REFERENCES: usize = 1000;

/// A `GET` below the registry's address. Neither part is escaped yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Get {
    pub segments: Vec<String>,
    pub query: Vec<(&'static str, String)>,
}

impl Get {
    pub fn new(segments: &[&str], query: &[(&'static str, &str)]) -> Self {
        Self {
            segments: segments
                .iter()
                .map(|segment| (*segment).to_owned())
                .collect(),
            query: query
                .iter()
                .map(|(name, value)| (*name, (*value).to_owned()))
                .collect(),
        }
    }

    /// The schema of an id, or with `more` a list below it.
    pub fn by_id(id: SchemaId, more: &[&str], subject: &str) -> Self {
        let path = id.path();
        let segments: Vec<_> = path.split('/').chain(more.iter().copied()).collect();
        Self::new(&segments, &[("subject", subject)])
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registered {
    id: Option<i32>,
    subject: Option<String>,
    schema: String,
    /// Missing for Avro.
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

enum Step {
    Root,
    /// Only the subjects of the root tell its context.
    Context,
    Reference(String),
}

pub struct Lookup {
    id: Option<SchemaId>,
    request: Option<Get>,
    step: Step,
    schema_type: String,
    /// The schemas whose references are not all there, from the root on, each with its name.
    open: Vec<(String, Registered)>,
    names: BTreeSet<String>,
    /// Each follows its own references, and the root is last.
    texts: Vec<(String, String)>,
    bytes: usize,
}

impl Lookup {
    pub fn by_id(id: SchemaId, subject: &str) -> Self {
        Self::of(Some(id), Get::by_id(id, &[], subject))
    }

    /// `version` is a number or `latest`.
    pub fn by_version(subject: &str, version: &str) -> Self {
        Self::of(
            None,
            Get::new(&["subjects", subject, "versions", version], &[]),
        )
    }

    fn of(id: Option<SchemaId>, request: Get) -> Self {
        Self {
            id,
            request: Some(request),
            step: Step::Root,
            schema_type: String::new(),
            open: Vec::new(),
            names: BTreeSet::new(),
            texts: Vec::new(),
            bytes: 0,
        }
    }

    /// `None` when the lookup is complete.
    pub fn request(&self) -> Option<&Get> {
        self.request.as_ref()
    }

    /// Not every registry lists the subjects of an id.
    pub fn is_refusal_harmless(&self, status: u16) -> bool {
        matches!(self.step, Step::Context) && matches!(status, 400 | 403..=405 | 501)
    }

    /// Takes the body of the response, or the reason why the registry has no such resource. Any other
    /// failure must end the lookup, or the lookup would go on in the default context.
    pub fn receive(&mut self, response: Result<Vec<u8>, DecodeError>) -> Result<(), DecodeError> {
        let request = self.request.take().unwrap_or_default();
        let name = match (std::mem::replace(&mut self.step, Step::Root), &response) {
            // With another naming strategy, the topic's subject does not have the id.
            (Step::Root, Err(_)) if self.id.is_some() && !request.query.is_empty() => {
                self.request = Some(Get {
                    query: Vec::new(),
                    ..request
                });
                return Ok(());
            }
            (Step::Context, _) => {
                let subjects = response
                    .ok()
                    .and_then(|body| serde_json::from_slice::<Vec<String>>(&body).ok());
                if let Some((_, root)) = self.open.first_mut() {
                    root.subject = subjects.and_then(|subjects| subjects.into_iter().next());
                }
                return self.advance();
            }
            (Step::Reference(name), Err(reason)) => {
                return Err(DecodeError::new(format!("its reference {name}: {reason}")));
            }
            (Step::Reference(name), Ok(_)) => name,
            (Step::Root, _) => String::new(),
        };
        let found = serde_json::from_slice(&response?);
        let mut found: Registered =
            found.map_err(|_| DecodeError::new("the registry's response is no schema"))?;
        self.bytes += name.len() + found.schema.len();
        if self.open.is_empty() {
            self.schema_type = found.schema_type.take().unwrap_or_else(|| "AVRO".into());
            self.id = self.id.or(found.id.map(SchemaId::Number));
            // JSON is decoded without its schema.
            found.references.take_if(|_| self.schema_type == "JSON");
        }
        let references = found.references.get_or_insert_default();
        references.reverse();
        if !references.is_empty() && found.subject.is_none() && self.open.is_empty() {
            let mut request = request;
            request.segments.push("subjects".into());
            request.query.push(("deleted", "true".into()));
            self.request = Some(request);
            self.step = Step::Context;
            self.open.push((name, found));
            return Ok(());
        }
        self.open.push((name, found));
        self.advance()
    }

    fn advance(&mut self) -> Result<(), DecodeError> {
        while let Some((_, parent)) = self.open.last_mut() {
            let Some(reference) = parent.references.as_mut().and_then(Vec::pop) else {
                self.texts.extend(
                    self.open
                        .pop()
                        .map(|(name, complete)| (name, complete.schema)),
                );
                continue;
            };
            if !self.names.insert(reference.name.clone()) {
                continue;
            }
            if self.names.len() > MAX_REFERENCES || self.bytes > Schema::MAX_TEXT_BYTES {
                return Err(DecodeError::new(format!(
                    "it has more than {MAX_REFERENCES} references, or they are too large"
                )));
            }
            let context = parent
                .subject
                .as_deref()
                .and_then(|subject| subject.strip_prefix(":.")?.split_once(':'));
            let subject = match context {
                Some((context, _)) if !reference.subject.starts_with(":.") => {
                    format!(":.{context}:{}", reference.subject)
                }
                _ => reference.subject,
            };
            // Records outlive the soft deletion of their schemas.
            let segments = [
                "subjects",
                &subject,
                "versions",
                &reference.version.to_string(),
            ];
            self.request = Some(Get::new(&segments, &[("deleted", "true")]));
            self.step = Step::Reference(reference.name);
            break;
        }
        Ok(())
    }

    /// Blocks.
    pub fn finish(mut self) -> Result<(SchemaId, Schema), DecodeError> {
        let found = self.id.zip(self.texts.pop());
        let (id, (_, text)) =
            found.ok_or_else(|| DecodeError::new("the registry's response has no id"))?;
        Ok((id, Schema::parse(&self.schema_type, &text, &self.texts)?))
    }
}
