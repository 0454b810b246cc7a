//! The requests that members send to each other, and the responses.

use std::time::Duration;

use minicbor::{Decode, Encode};
use strandline_metadata::ControllerCommand;
use strandline_metadata::controller::{Answer, Refusal};
use strandline_metadata::features::SupportedFeatures;
use thiserror::Error;
use uuid::Uuid;

use crate::heartbeat::Heartbeat;
use crate::raft_data::{
    AppendRequestData, AppendResponseData, SnapshotRequestData, SnapshotResponseData,
    VoteRequestData, VoteResponseData,
};
use crate::types::{Member, NodeId};

/// The handshake, which is the first request on every connection.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Hello {
    #[n(0)]
    pub id: NodeId,
    #[n(1)]
    pub member: Member,
    /// The incarnation of the process.
    #[cbor(n(2), with = "strandline_types::cbor::uuid")]
    pub incarnation: Uuid,
    /// The process is part of some quorum's history already.
    #[n(3)]
    pub initialized: bool,
    /// `None` until the process knows its cluster.
    #[n(4)]
    pub cluster_id: Option<String>,
    /// The `node.id` that the connecting side expects, or -1 for any, and the address that it has
    /// used. Present in every request of a release that knows [`Response::Rejected`].
    #[n(5)]
    pub destination: Option<(i32, String)>,
    /// The leader that the process knows. A node that is no member yet connects to it.
    #[n(6)]
    pub leader: Option<(NodeId, Member)>,
}

#[derive(Encode, Decode)]
pub(crate) enum Request {
    #[n(0)]
    Hello(#[n(0)] Hello),
    #[n(1)]
    Heartbeat(#[n(0)] Heartbeat),
    #[n(2)]
    Append(#[n(0)] AppendRequestData),
    #[n(3)]
    Vote(#[n(0)] VoteRequestData),
    #[n(4)]
    Snapshot(#[n(0)] SnapshotRequestData),
    /// To the leader: make this member part of the quorum, as a voter if the leader's configuration
    /// names it.
    #[n(5)]
    Join(#[n(0)] NodeId, #[n(1)] Member),
    /// To the leader: decide and commit.
    #[n(6)]
    Submit(#[n(0)] Box<ControllerCommand>),
    /// To the leader: the state of the quorum and of each member.
    #[n(7)]
    Describe,
    /// To the leader: a controller becomes a voter, or is one no longer.
    #[n(8)]
    ChangeVoter(#[n(0)] VoterChange),
    /// To the leader: confirm the leadership with a majority and return the commit index.
    #[n(9)]
    ReadIndex,
}

impl Request {
    /// Whether the response waits for a commit or for a decision of the leader.
    pub fn waits_for_controller(&self) -> bool {
        matches!(
            self,
            Self::Submit(_) | Self::ChangeVoter(_) | Self::Join(..) | Self::Describe
        )
    }
}

#[derive(Encode, Decode)]
pub(crate) enum Response {
    #[n(0)]
    Hello(#[n(0)] Hello),
    /// `leads` says whether the responding member leads and has a majority.
    #[n(1)]
    Heartbeat {
        #[n(0)]
        leads: bool,
        /// The member's log hangs, so it commits nothing. `None` from release 0.1.3 or older.
        #[n(1)]
        is_stalled: Option<bool>,
        /// The member's metadata directory, while it hangs. Release 0.1.3 or older skips this
        /// field.
        #[n(2)]
        hung_directory: Option<String>,
    },
    #[n(2)]
    Append(#[n(0)] Result<AppendResponseData, PeerError>),
    #[n(3)]
    Vote(#[n(0)] Result<VoteResponseData, PeerError>),
    #[n(4)]
    Snapshot(#[n(0)] Result<SnapshotResponseData, PeerError>),
    #[n(5)]
    Join(#[n(0)] Result<(), PeerError>),
    #[n(6)]
    Submit(#[n(0)] Result<Committed, SubmitFailure>),
    #[n(7)]
    Describe(#[n(0)] Option<QuorumDescription>),
    #[n(8)]
    ChangeVoter(#[n(0)] Result<(), VoterChangeError>),
    /// The member cannot serve the request, or cannot serve it now.
    #[n(9)]
    Refused(#[n(0)] String),
    /// `None` if the member does not lead or has no majority.
    #[n(10)]
    ReadIndex(#[n(0)] Option<u64>),
    /// The peer's principal may not join. Unlike `Refused`, this does not stop the peer, because an
    /// ACL may follow.
    #[n(11)]
    Unauthorized(#[n(0)] String),
    /// A rejected handshake: the process that rejects it, and its reason.
    #[n(12)]
    Rejected(#[n(0)] Hello, #[n(1)] String),
}

/// The error of another member. Only its text is sent, and the receiver only logs it.
#[derive(Debug, Error, Encode, Decode)]
#[cbor(transparent)]
#[error("{0}")]
pub(crate) struct PeerError(#[n(0)] String);

impl PeerError {
    pub fn new(error: impl std::error::Error) -> Self {
        Self(error.to_string())
    }
}

/// The result of a committed command.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Committed {
    /// An image with this applied index shows the command's records.
    #[n(0)]
    pub index: u64,
    #[n(1)]
    pub response: Answer,
}

#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum SubmitFailure {
    #[n(0)]
    Refused(#[n(0)] Refusal),
    /// Nothing was proposed: another member leads, or none.
    #[n(1)]
    NotLeader,
    /// Whether the records were committed is not known.
    #[n(2)]
    Unknown(#[n(0)] String),
}

/// A voter that an operator adds or removes (`AddRaftVoter`, `RemoveRaftVoter`, KIP-853).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct VoterChange {
    #[n(0)]
    pub node_id: i32,
    /// `directory.id` of the voter's metadata directory.
    #[cbor(n(1), with = "strandline_types::cbor::uuid")]
    pub directory_id: Uuid,
    #[n(2)]
    pub votes: bool,
    /// How long a controller that is to be added may take to connect and to catch up.
    #[n(3)]
    pub timeout: Duration,
}

/// Why the voters were not changed.
#[derive(Clone, Debug, PartialEq, Eq, Error, Encode, Decode)]
pub enum VoterChangeError {
    #[error("{0}")]
    #[n(0)]
    Duplicate(#[n(0)] String),
    #[error("{0}")]
    #[n(1)]
    NotFound(#[n(0)] String),
    #[error("{0}")]
    #[n(2)]
    Invalid(#[n(0)] String),
    /// Whether the change will still happen is not known.
    #[error("{0}")]
    #[n(3)]
    TimedOut(#[n(0)] String),
    #[error("This process does not lead the metadata quorum.")]
    #[n(4)]
    NotLeader,
}

/// The progress of the quorum's members, as its leader sees it (`DescribeQuorum`).
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct QuorumDescription {
    /// `node.id` of the leader.
    #[n(0)]
    pub leader: i32,
    #[n(1)]
    pub epoch: i32,
    /// Exclusive end of the committed entries.
    #[n(2)]
    pub high_watermark: i64,
    #[n(3)]
    pub voters: Vec<MemberProgress>,
    #[n(4)]
    pub observers: Vec<MemberProgress>,
}

impl QuorumDescription {
    /// The end of the leader's log. Just after the leader's restart, the high watermark is far below it.
    #[doc(hidden)]
    pub fn leaders_end(&self) -> i64 {
        let leader = self.voters.iter().find(|v| v.node_id == self.leader);
        leader
            .map_or(0, |v| v.log_end_offset)
            .max(self.high_watermark)
    }
}

#[derive(Clone, Debug, Encode, Decode)]
pub struct MemberProgress {
    #[n(0)]
    pub node_id: i32,
    #[cbor(n(1), with = "strandline_types::cbor::uuid")]
    pub directory_id: Uuid,
    /// `host:port` of its controller listener; empty for a broker that is no controller.
    #[n(2)]
    pub address: String,
    /// Exclusive.
    #[n(3)]
    pub log_end_offset: i64,
    /// The time since the member's last heartbeat reached the leader; `None` before the first.
    #[n(4)]
    pub silent_ms: Option<i64>,
    /// The release that the member runs, and the levels that it supports.
    #[n(5)]
    pub release: String,
    #[n(6)]
    pub features: SupportedFeatures,
    /// No level of a feature rises above those that the member supports.
    #[n(7)]
    pub limits_levels: bool,
}
