//! Confluent's REST API. [`Request::decide`] works on a snapshot, and may take a while. A
//! [`Change`] then becomes records against the current state, while no other change is in flight.
//!
//! | module | job |
//! |---|---|
//! | `route` | the operation that a method and a path name |
//! | `access` | the ACLs of subjects and ids |
//! | `reads`, `candidate` | responses without a change; a request's schema, its lookup and its check |
//! | `identity` | whether the versions of one id have one schema |
//! | `registration`, `deletion`, `configuration`, `import` | the changes |

mod access;
mod candidate;
mod configuration;
mod deletion;
mod identity;
mod import;
mod reads;
mod registration;
mod route;

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value, json};
use strandline_types::acl::AclOperation;

#[doc(hidden)]
pub use self::access::{Access, topic_of};
use self::import::Import;
use self::registration::Registration;
use self::route::Route;
use crate::definition::Fields;
use crate::error::RegistryError;
use crate::json_text::check_tree;
use crate::record::Record;
use crate::state::{Registry, Version};

/// A subject is small if so many fit into the memory limit.
const SMALL_SUBJECTS: usize = 256;

/// For the tree of a request's body, and so for the metadata and rules that each response parses.
const MAX_TREE_BYTES: usize = 2 << 20;
/// A list reads its parameters once for each version.
const MAX_PARAMETERS: usize = 100;

type Result<T> = std::result::Result<T, RegistryError>;

#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Response {
    pub status: u16,
    /// JSON, or the text of a schema.
    pub body: String,
}

impl From<Value> for Response {
    fn from(body: Value) -> Self {
        Self {
            status: 200,
            body: body.to_string(),
        }
    }
}

impl From<RegistryError> for Response {
    fn from(error: RegistryError) -> Self {
        Self {
            status: error.status(),
            body: json!({"error_code": error.code, "message": error.message}).to_string(),
        }
    }
}

/// The state and the user for which a request is decided.
#[derive(Clone, Copy)]
#[doc(hidden)]
pub struct Context<'a> {
    pub registry: &'a Registry,
    pub access: &'a dyn Access,
}

#[doc(hidden)]
pub enum Decision {
    Respond(Response),
    Change(Change),
}

/// A change that its user may make.
#[doc(hidden)]
pub struct Change(Kind);

enum Kind {
    Registration(Box<Registration>),
    Deletion(deletion::Deletion),
    Setting(configuration::Setting),
    Import(Import),
}

#[doc(hidden)]
pub enum Finished {
    /// The response is valid once the records are committed.
    Records(Vec<Record>, Response),
    /// The change needs an id that no schema has ever had.
    NeedsId,
    /// Another change came between, so the request must be decided again.
    Outdated,
    /// The change would exceed the memory limit.
    Full(RegistryError),
}

impl Change {
    /// Growth beyond `max_bytes` is rejected.
    pub fn finish(
        &self,
        registry: &Registry,
        new_id: Option<i32>,
        max_bytes: usize,
    ) -> Result<Finished> {
        let finished =
            |(records, body): (Vec<Record>, Value)| Finished::Records(records, body.into());
        let finished = match &self.0 {
            Kind::Registration(registration) => registration.finish(registry, new_id),
            Kind::Deletion(deletion) => return deletion.finish(registry).map(finished),
            Kind::Setting(setting) => finished(setting.finish(registry)?),
            Kind::Import(import) => finished(import.finish(registry)?),
        };
        if let Finished::Records(records, _) = &finished {
            let added: usize = records
                .iter()
                .flat_map(|record| &record.value)
                .map(Vec::len)
                .sum();
            if added > 0
                && registry.bytes().saturating_add(added) > self.limit(registry, added, max_bytes)
            {
                return Ok(Finished::Full(RegistryError::not_permitted(format!(
                    "The registry is full: its schemas may take {max_bytes} bytes (strandline.registry.memory.bytes), of which a quarter is kept for small subjects. \
                     Raise the limit, or delete schemas permanently."
                ))));
            }
        }
        Ok(match (&self.0, finished) {
            (Kind::Import(import), Finished::Records(_, counts)) if import.is_dry_run => {
                Finished::Records(Vec::new(), counts)
            }
            (_, finished) => finished,
        })
    }

    /// An application that registers a schema for each record must not stop all others. The last
    /// quarter is therefore kept for subjects that are small.
    fn limit(&self, registry: &Registry, added: usize, max_bytes: usize) -> usize {
        let registration = match &self.0 {
            Kind::Registration(registration) => registration,
            Kind::Import(import) => return max_bytes.saturating_sub(import.earlier_bytes),
            Kind::Setting(setting) => return setting.limit(registry, max_bytes),
            Kind::Deletion(_) => return max_bytes,
        };
        let own: usize = registry
            .versions(&registration.subject)
            .map(Version::bytes)
            .sum();
        if own + added > max_bytes / SMALL_SUBJECTS {
            max_bytes / 4 * 3
        } else {
            max_bytes
        }
    }

    /// The highest id that another registry has chosen for the schemas of this change.
    pub fn highest_imported_id(&self) -> Option<i32> {
        match &self.0 {
            Kind::Import(import) => import.highest_id(),
            Kind::Registration(registration) => registration.imported_id,
            Kind::Deletion(_) | Kind::Setting(_) => None,
        }
    }
}

#[doc(hidden)]
pub struct Request {
    route: Route,
    parameters: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Request {
    /// JSON's escapes lengthen a schema.
    pub const MAX_BODY_BYTES: usize = 3 << 20;

    /// `target` is the path with its query, still percent-encoded.
    pub fn new(method: &str, target: &str, body: Vec<u8>) -> Result<Self> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        if query.split('&').nth(MAX_PARAMETERS).is_some() {
            return Err(RegistryError::new(
                400,
                format!("The URL has more than {MAX_PARAMETERS} parameters."),
            ));
        }
        let parameters = query.split('&').filter_map(|pair| {
            let (name, value) = pair.split_once('=')?;
            Some(route::unescape(&value.replace('+', " ")).map(|value| (name.to_owned(), value)))
        });
        Ok(Self {
            route: Route::of(method, path)?,
            parameters: parameters.collect::<Result<_>>()?,
            body,
        })
    }

    /// Whether [`Request::decide`] parses schemas or walks over many, and so blocks its thread.
    pub fn is_heavy(&self) -> bool {
        !self.route.is_light() || self.parameter("format").is_some()
    }

    /// The subject to which the request would add a version.
    pub fn extended_subject(&self) -> Option<Arc<str>> {
        match &self.route {
            Route::Register(subject) => Some(subject.clone()),
            _ => None,
        }
    }

    /// Whether a successful response stays true, whatever changes later.
    pub fn is_lookup_by_id(&self) -> bool {
        matches!(self.route, Route::Read(route::Read::Schema(..)))
    }

    pub fn decide(&self, context: Context) -> Result<Decision> {
        if !self.is_heavy() {
            return self.decide_here(context);
        }
        let decided = strandline_decode::on_large_stack(|| self.decide_here(context));
        decided.map_err(RegistryError::unavailable)?
    }

    fn decide_here(&self, context: Context) -> Result<Decision> {
        let change = |kind| Ok(Decision::Change(Change(kind)));
        match &self.route {
            Route::Register(subject) => registration::decide(self, subject, context),
            Route::Delete(subject, version) => {
                context.require(AclOperation::Delete, Some(subject))?;
                change(Kind::Deletion(deletion::Deletion::of(
                    self, subject, *version,
                )))
            }
            Route::Set(kind, scope) => {
                context.require_for_settings(scope.as_deref())?;
                change(Kind::Setting(configuration::Setting::of(
                    self, *kind, scope, context,
                )?))
            }
            Route::Unset(kind, scope) => {
                context.require_for_settings(scope.as_deref())?;
                change(Kind::Setting(configuration::Setting::removal(*kind, scope)))
            }
            Route::Import => {
                context.require(AclOperation::Alter, None)?;
                change(Kind::Import(Import::of(self)?))
            }
            Route::Read(read) => reads::respond(self, read, context).map(Decision::Respond),
        }
    }

    /// An empty value counts as missing.
    fn parameter(&self, name: &str) -> Option<&str> {
        let found = self
            .parameters
            .iter()
            .find(|(key, value)| key == name && !value.is_empty());
        found.map(|(_, value)| value.as_str())
    }

    fn flag(&self, name: &str) -> bool {
        self.parameter(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The pairs of `key=…&value=…`.
    fn metadata_filter(&self) -> HashMap<&str, &str> {
        let all = |name| {
            self.parameters
                .iter()
                .filter(move |(key, _)| key == name)
                .map(|(_, value)| value.as_str())
        };
        all("key").zip(all("value")).collect()
    }

    fn fields(&self) -> Result<Fields> {
        check_tree(&self.body, MAX_TREE_BYTES).map_err(RegistryError::invalid_request)?;
        serde_json::from_slice(&self.body).map_err(|error| {
            RegistryError::invalid_request(format!("The request is no valid JSON object: {error}"))
        })
    }
}
