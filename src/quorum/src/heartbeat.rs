//! The heartbeat that each process sends to each controller several times a second.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use uuid::Uuid;

/// The most brokers that one heartbeat reports as suspects.
pub(crate) const MAX_SUSPECTS: usize = 64;

/// Reports that a process is live, how far it has applied the metadata, and which leaders are
/// silent.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Heartbeat {
    #[n(0)]
    pub node_id: i32,
    #[cbor(n(1), with = "strandline_types::cbor::uuid")]
    pub incarnation: Uuid,
    #[n(2)]
    pub applied_index: u64,
    /// The leaders, by `node.id`, whose response to a fetch of this process is overdue.
    #[n(3)]
    pub suspects: BTreeSet<i32>,
    /// The time between two heartbeats.
    #[n(4)]
    pub interval_ms: u32,
    /// `None` for a healthy disk, and from release 0.1.3 or older, which also skips this field.
    #[n(5)]
    pub slow_disk: Option<SlowDisk>,
}

/// A node's report that the disk of its metadata log is slow (ADR 85).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[doc(hidden)]
pub struct SlowDisk {
    /// A write of the log hangs, so the node learns of no change.
    #[n(0)]
    pub is_hung: bool,
}
