//! The schemas of a Confluent-compatible registry, by id. Only the broker's file names the registry.

mod client;

use std::sync::Arc;
use std::time::Duration;

use moka::sync::Cache;
use strandline_decode::{DecodeError, Schema, SchemaId};
use strandline_metadata::config::BrokerConfig;

use self::client::LookupError;
pub(crate) use self::client::Registry;
pub(super) use self::client::URL;

pub(super) const MAX_CACHED_BYTES: usize = 64 << 20;
const ENTRY_BYTES: usize = 1 << 10;
const MAX_CACHED_FAILURES: u64 = 10_000;
/// A registry that has lost its data assigns its ids again.
const SCHEMA_LIFETIME: Duration = Duration::from_secs(300);
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);

/// Clones share their entries.
#[derive(Clone)]
pub(crate) struct SchemaCache {
    schemas: Cache<SchemaId, Arc<Schema>>,
    /// Under `None` is the reason why the whole registry is unavailable.
    failures: Cache<Option<SchemaId>, DecodeError>,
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

impl SchemaCache {
    pub(super) fn cached(&self, id: SchemaId) -> Option<Arc<Schema>> {
        self.schemas.get(&id)
    }

    pub(super) fn is_registry_unavailable(&self) -> bool {
        self.failures.contains_key(&None)
    }

    /// Asks the registry, unless that has just failed. Blocks.
    pub(super) fn look_up(
        &self,
        config: &BrokerConfig,
        id: SchemaId,
    ) -> Result<Arc<Schema>, DecodeError> {
        if let Some(failure) = self
            .failures
            .get(&Some(id))
            .or_else(|| self.failures.get(&None))
        {
            return Err(failure);
        }
        // Secrets and certificates are read for each lookup, so they can change without a restart.
        let loaded = match Registry::of(config) {
            Ok(Some(registry)) => registry.load(id),
            Ok(None) => Err(LookupError::Unavailable(format!("{URL} is not set"))),
            Err(error) => Err(LookupError::Unavailable(error.to_string())),
        };
        let (key, reason) = match loaded {
            Ok(schema) => {
                let schema = Arc::new(schema);
                self.schemas.insert(id, schema.clone());
                return Ok(schema);
            }
            Err(LookupError::Unavailable(reason)) => (
                None,
                format!("the schema registry is unavailable: {reason}"),
            ),
            Err(LookupError::Unusable(reason)) => (Some(id), format!("schema {id}: {reason}")),
        };
        let failure = DecodeError::new(reason);
        self.failures.insert(key, failure.clone());
        Err(failure)
    }
}
