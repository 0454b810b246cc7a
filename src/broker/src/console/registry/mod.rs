//! The schemas of the built-in registry or of a Confluent-compatible one, by id. Only the broker's file
//! names another registry.

mod client;
mod subjects;
mod table_values;

use std::sync::Arc;
use std::time::Duration;

use moka::sync::Cache;
use strandline_api::RequestHandler;
use strandline_decode::lookup::Lookup;
use strandline_decode::{DecodeError, Schema, SchemaId};
use strandline_node::security::peer::Peer;
use tokio::runtime::Handle;

pub(crate) use self::client::RegistrySettings;
pub(super) use self::client::URL;
use self::client::{LookupError, Registry, RegistryKind, Requester};
pub(super) use self::subjects::SchemaChoice;
pub(crate) use self::table_values::value_decoders;
use super::UserClient;

pub(super) const MAX_CACHED_BYTES: usize = 64 << 20;
const ENTRY_BYTES: usize = 1 << 10;
const MAX_CACHED_FAILURES: u64 = 10_000;
/// A registry that has lost its data assigns its ids again.
const SCHEMA_LIFETIME: Duration = Duration::from_secs(300);
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);

/// The user for the built-in registry, whose ACLs decide. The subject for another, whose contexts
/// each have their own ids.
type Key = (String, SchemaId);

/// Clones share their entries.
#[derive(Clone)]
pub(crate) struct SchemaCache {
    schemas: Cache<Key, Arc<Schema>>,
    /// Under `None` is the reason why the whole registry is unavailable.
    /// Each with whether only a new schema would end it.
    failures: Cache<Option<Key>, (DecodeError, bool)>,
}

impl Default for SchemaCache {
    fn default() -> Self {
        let schemas = Cache::builder()
            .weigher(|_, schema: &Arc<Schema>| weight(schema).try_into().unwrap_or(u32::MAX))
            .max_capacity(MAX_CACHED_BYTES as u64)
            .time_to_live(SCHEMA_LIFETIME);
        let failures = Cache::builder()
            .max_capacity(MAX_CACHED_FAILURES)
            .time_to_live(FAILURE_LIFETIME);
        Self {
            schemas: schemas.build(),
            failures: failures.build(),
        }
    }
}

pub(super) fn weight(schema: &Schema) -> usize {
    ENTRY_BYTES + schema.memory_bytes()
}

/// The schemas that one user gets.
pub(super) struct Schemas {
    cache: SchemaCache,
    client: UserClient,
    kind: RegistryKind,
    requester: Requester,
    runtime: Handle,
}

impl Schemas {
    /// `None` without a registry.
    pub fn of(client: &UserClient, cache: SchemaCache) -> Option<Self> {
        Some(Self {
            kind: RegistryKind::of(client)?,
            requester: Requester::User,
            cache,
            client: client.clone(),
            runtime: Handle::current(),
        })
    }

    /// The schemas of all subjects. `cache` must not be that of any user.
    fn of_broker(handler: &RequestHandler, cache: SchemaCache) -> Option<Self> {
        let client = UserClient {
            handler: handler.clone(),
            peer: Peer::new("".into(), "".into()),
        };
        Some(Self {
            requester: Requester::Broker,
            ..Self::of(&client, cache)?
        })
    }

    fn key(&self, id: SchemaId, subject: &str) -> Key {
        let peer = &self.client.peer;
        match self.kind {
            RegistryKind::Remote => (subject.to_owned(), id),
            RegistryKind::BuiltIn => (format!("{} {}", peer.host, peer.principal), id),
        }
    }

    pub fn cached(&self, id: SchemaId, subject: &str) -> Option<Arc<Schema>> {
        self.cache.schemas.get(&self.key(id, subject))
    }

    pub fn is_registry_unavailable(&self) -> bool {
        self.cache.failures.contains_key(&None)
    }

    /// Whether a lookup that has just failed may succeed later, without a new schema.
    pub fn may_recover(&self, id: SchemaId, subject: &str) -> bool {
        let failure = self.failure(self.key(id, subject));
        failure.is_none_or(|(_, is_lasting)| !is_lasting)
    }

    /// Whether a lookup has just failed for a reason that holds for all ids.
    pub fn is_unreachable(&self) -> bool {
        self.cache.failures.get(&None).is_some()
    }

    fn failure(&self, key: Key) -> Option<(DecodeError, bool)> {
        let failures = &self.cache.failures;
        failures.get(&Some(key)).or_else(|| failures.get(&None))
    }

    /// Asks the registry, unless that has just failed. Blocks.
    pub fn look_up(&self, id: SchemaId, subject: &str) -> Result<Arc<Schema>, DecodeError> {
        let SchemaCache { schemas, failures } = &self.cache;
        let key = self.key(id, subject);
        if let Some((failure, _)) = self.failure(key.clone()) {
            return Err(failure);
        }
        let loaded = self.load(id, subject.to_owned());
        let is_lasting = matches!(loaded, Err(LookupError::Missing | LookupError::Unusable(_)));
        let (key, reason) = match loaded {
            Ok(schema) => {
                let schema = Arc::new(schema);
                schemas.insert(key, schema.clone());
                return Ok(schema);
            }
            Err(LookupError::Unavailable(reason)) => (
                None,
                format!("the schema registry is unavailable: {reason}"),
            ),
            Err(LookupError::Missing) => (
                Some(key),
                format!("schema {id}: the registry does not have it"),
            ),
            Err(LookupError::Rejected(reason) | LookupError::Unusable(reason)) => {
                (Some(key), format!("schema {id}: {reason}"))
            }
        };
        let failure = DecodeError::new(reason);
        failures.insert(key, (failure.clone(), is_lasting));
        Err(failure)
    }

    fn load(&self, id: SchemaId, subject: String) -> Result<Schema, LookupError> {
        let registry = Registry::of(&self.client, self.requester)?
            .ok_or_else(|| LookupError::Unavailable(format!("{URL} is not set")))?;
        // This thread may outlive the runtime, so it only waits for a task.
        let (sender, receiver) = tokio::sync::oneshot::channel();
        #[expect(clippy::disallowed_methods, reason = "ends with the lookup's deadline")]
        self.runtime.spawn(async move {
            sender
                .send(registry.complete(|| Lookup::by_id(id, &subject)).await)
                .is_ok()
        });
        let lookup = receiver
            .blocking_recv()
            .map_err(|_| LookupError::Unavailable("the broker stops".into()))??;
        let (_, schema) = lookup
            .finish()
            .map_err(|error| LookupError::Unusable(error.to_string()))?;
        Ok(schema)
    }
}
