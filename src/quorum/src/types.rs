//! openraft's type parameters, bound once.

use std::io::Cursor;

use minicbor::{Decode, Encode};
use strandline_metadata::features::{SupportedFeatures, supported};
use strandline_metadata::{ClusterRecord, RecordBatchError};
use strandline_types::BrokerId;
use uuid::Uuid;

use crate::runtime::RaftRuntime;

/// Identifies a member by its metadata directory, not by `node.id`. A node whose disk was replaced
/// is another member. Such a node has lost the old member's votes and entries, and must not vote in
/// its name.
pub(crate) type NodeId = u64;

/// A member as the others see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Member {
    /// `node.id`
    #[n(0)]
    pub node_id: i32,
    /// `directory.id` of its metadata directory, by which operators name a voter.
    #[cbor(n(1), with = "strandline_types::cbor::uuid")]
    pub directory_id: Uuid,
    /// `host:port` of its controller listener; empty for a broker that is no controller.
    #[n(2)]
    pub address: String,
    /// The release that it runs.
    #[n(3)]
    pub release: String,
    #[n(4)]
    pub features: SupportedFeatures,
}

impl Member {
    pub(crate) fn of_this_release(node_id: BrokerId, directory_id: Uuid, address: String) -> Self {
        Self {
            node_id: node_id.0,
            directory_id,
            address,
            release: env!("CARGO_PKG_VERSION").into(),
            features: supported(),
        }
    }
}

/// One entry's payload: encoded metadata records, all applied or none.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Proposal {
    /// Index of the last change that the decision knew. If another change came in between (an entry
    /// of an older leader, or one that timed out and was committed all the same), this entry
    /// changes nothing.
    #[n(0)]
    pub based_on: u64,
    /// The term of the leader that decided. The decision is void in the log of any other term: the
    /// leader may have lost the leadership and won it again between the decision and the write.
    #[n(1)]
    pub term: u64,
    #[cbor(n(2), with = "minicbor::bytes")]
    records: Vec<u8>,
}

impl Proposal {
    pub fn new(based_on: u64, term: u64, records: &[ClusterRecord]) -> Self {
        Self {
            based_on,
            term,
            records: minicbor::to_vec(records).expect("records encode to memory"),
        }
    }

    pub fn records(&self) -> Result<Vec<ClusterRecord>, RecordBatchError> {
        Ok(minicbor::decode(&self.records)?)
    }

    pub fn bytes(&self) -> usize {
        self.records.len()
    }
}

/// The outcome of applying an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    Done,
    /// The entry was decided without knowledge of the change before it, or in another term.
    Stale,
}

openraft::declare_raft_types!(
    pub TypeConfig:
        D = Proposal,
        R = Applied,
        NodeId = NodeId,
        Node = Member,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = RaftRuntime,
);

pub(crate) type Raft = openraft::Raft<TypeConfig>;
pub(crate) type Entry = openraft::Entry<TypeConfig>;
pub(crate) type LogId = openraft::LogId<NodeId>;
pub(crate) type Vote = openraft::Vote<NodeId>;
pub(crate) type StorageError = openraft::StorageError<NodeId>;
pub(crate) type StoredMembership = openraft::StoredMembership<NodeId, Member>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<NodeId, Member>;
