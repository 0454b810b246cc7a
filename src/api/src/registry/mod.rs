//! Runs the schema registry of `strandline-registry` on the leader of `_schemas` (ADR 91).
//!
//! Any broker accepts a request, and forwards it to that leader in the name of its user. The leader
//! decides on a snapshot, so a slow check holds up no other request. Only the appends take turns.
//!
//! | module | job |
//! |---|---|
//! | `routing` | finds the leader, and repeats a request that is safe to repeat |
//! | `serving` | decides a request on the leader, with the user's ACLs |
//! | `replay` | follows the topic, in either tier |
//! | `writing` | reserves ids, and appends the records of a change |
//! | `ownership` | creates, adopts and releases the topic, and reports its status |

mod ownership;
mod replay;
mod routing;
mod serving;
mod writing;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::limits::fair_slots::{FairSlots, KeyedSlots};
use strandline_node::limits::pool::{PoolUnit, PoolUsage};
use strandline_registry::{RegistryError, Response};

use self::replay::Replay;
pub use self::replay::follow_schemas;
pub(crate) use self::serving::serve_encoded;
use self::writing::ReservedIds;

const MEMORY: keys::NumberKey = keys::STRANDLINE_REGISTRY_MEMORY_BYTES;
/// Requests that parse schemas or list many, each on a thread of its own.
const CHECKS: usize = 4;

#[derive(Clone, Debug, Encode, Decode)]
pub enum RegistryRequest {
    /// A request of the REST API. The user's ACLs apply.
    #[n(0)]
    Api {
        #[n(0)]
        method: String,
        /// The path and the query, still percent-encoded.
        #[n(1)]
        target: String,
        #[n(2)]
        body: ByteVec,
        /// The first attempt changes nothing, so that it never waits for replicas.
        #[n(3)]
        may_change: bool,
    },
    /// The caller authorizes this request and the following ones.
    #[n(1)]
    Status,
    #[n(2)]
    Adopt,
    #[n(3)]
    Release,
    /// The groups of other registries that the receiver coordinates.
    #[n(4)]
    OtherRegistries,
    /// A `GET` of the REST API that a broker needs for a table. No ACLs apply.
    #[n(5)]
    Lookup(#[n(0)] String),
}

impl RegistryRequest {
    pub fn api(method: &str, target: &str, body: Vec<u8>) -> Self {
        Self::Api {
            method: method.to_owned(),
            target: target.to_owned(),
            body: body.into(),
            may_change: false,
        }
    }
}

/// The end of an attempt on the leader.
#[derive(Debug, Encode, Decode)]
enum Outcome {
    #[n(0)]
    Response(#[n(0)] u16, #[n(1)] String),
    /// Nothing was appended.
    #[n(1)]
    NotServed(#[n(0)] String),
    /// The records may still be committed.
    #[n(2)]
    Unknown(#[n(0)] String),
    /// The request must be sent again with `may_change`.
    #[n(3)]
    NeedsChange,
}

impl Outcome {
    fn not_served(reason: impl std::fmt::Display) -> Self {
        Self::NotServed(reason.to_string())
    }
}

impl From<Response> for Outcome {
    fn from(response: Response) -> Self {
        Self::Response(response.status, response.body)
    }
}

impl From<RegistryError> for Outcome {
    fn from(error: RegistryError) -> Self {
        Response::from(error).into()
    }
}

/// Has no state on a broker that does not lead the topic.
pub struct SchemaRegistry {
    replay: tokio::sync::Mutex<Option<Replay>>,
    /// The requests that this broker has accepted. Each may hold a connection to the leader.
    light_requests: FairSlots,
    heavy_requests: FairSlots,
    changing_requests: FairSlots,
    checks: FairSlots,
    /// Each new version of a subject would make all checks for that subject begin again.
    subjects: KeyedSlots<Arc<str>>,
    /// One change at a time, and the users take turns.
    writers: FairSlots,
    ids: strandline_types::sync::Mutex<Option<ReservedIds>>,
    bytes: AtomicUsize,
    /// A change was rejected for its size, and no memory was freed since.
    is_full: AtomicBool,
}

impl Default for SchemaRegistry {
    fn default() -> Self {
        Self {
            replay: tokio::sync::Mutex::default(),
            light_requests: FairSlots::new(32, 4),
            heavy_requests: FairSlots::new(4 * CHECKS, 2),
            changing_requests: FairSlots::new(4 * CHECKS, 2),
            checks: FairSlots::new(CHECKS, 1),
            subjects: KeyedSlots::new(1),
            writers: FairSlots::new(1, 1),
            ids: strandline_types::sync::Mutex::default(),
            bytes: AtomicUsize::new(0),
            is_full: AtomicBool::new(false),
        }
    }
}

impl SchemaRegistry {
    pub fn pool(&self, node: &Node) -> PoolUsage {
        let used = self.bytes.load(Ordering::Relaxed);
        let limit = max_bytes(node);
        PoolUsage {
            setting: Some(MEMORY.name()),
            is_full: used >= limit || self.is_full.load(Ordering::Relaxed),
            ..PoolUsage::new("schema-registry", PoolUnit::Bytes, used, limit)
        }
    }

    fn note_bytes(&self, bytes: usize) {
        if self.bytes.swap(bytes, Ordering::Relaxed) != bytes {
            self.is_full.store(false, Ordering::Relaxed);
        }
    }
}

fn max_bytes(node: &Node) -> usize {
    usize::try_from(node.config().number_of(MEMORY)).unwrap_or(0)
}
