//! The message by which a process says, several times a second, that it lives.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use uuid::Uuid;

/// Brokers that one message suspects at the most.
pub(crate) const MAX_SUSPECTS: usize = 64;

/// A process lives, has applied the metadata up to an index, and hears nothing from some leaders.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Heartbeat {
    #[n(0)]
    pub node_id: i32,
    #[cbor(n(1), with = "strandline_types::cbor::uuid")]
    pub incarnation: Uuid,
    #[n(2)]
    pub applied_index: u64,
    /// Leaders, by `node.id`, that leave a fetch of this process unanswered.
    #[n(3)]
    pub suspects: BTreeSet<i32>,
    /// Milliseconds between two of these messages.
    #[n(4)]
    pub interval_ms: u32,
    /// `None` for a healthy disk, and from release 0.1.3 or older, which also skips this field.
    #[n(5)]
    pub slow_disk: Option<SlowDisk>,
}

/// A broker's report that the disk of its metadata log is slow (ADR 85).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[doc(hidden)]
pub struct SlowDisk {
    /// A write of the log hangs, so the broker learns of no change.
    #[n(0)]
    pub is_hung: bool,
}
