//! The encodings of openraft's values on disk and between nodes. Strandline defines them, so they
//! do not change with openraft.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use openraft::error::{InstallSnapshotError, RaftError, SnapshotMismatch};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{CommittedLeaderId, EntryPayload, SnapshotSegmentId};

use crate::rpc::PeerError;
use crate::types::{
    Entry, LogId, Member, NodeId, Proposal, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};

#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct LogIdData {
    #[n(0)]
    term: u64,
    #[n(1)]
    leader: NodeId,
    #[n(2)]
    index: u64,
}

impl From<LogId> for LogIdData {
    fn from(id: LogId) -> Self {
        Self {
            term: id.leader_id.term,
            leader: id.leader_id.node_id,
            index: id.index,
        }
    }
}

impl From<LogIdData> for LogId {
    fn from(data: LogIdData) -> Self {
        let leader = CommittedLeaderId::new(data.term, data.leader);
        Self::new(leader, data.index)
    }
}

#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct VoteData {
    #[n(0)]
    term: u64,
    #[n(1)]
    candidate: NodeId,
    /// A majority has voted for the candidate.
    #[n(2)]
    is_committed: bool,
}

impl From<Vote> for VoteData {
    fn from(vote: Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            candidate: vote.leader_id.node_id,
            is_committed: vote.committed,
        }
    }
}

impl From<VoteData> for Vote {
    fn from(data: VoteData) -> Self {
        if data.is_committed {
            Self::new_committed(data.term, data.candidate)
        } else {
            Self::new(data.term, data.candidate)
        }
    }
}

#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct MembershipData {
    /// Two sets while the voters change.
    #[n(0)]
    voters: Vec<BTreeSet<NodeId>>,
    #[n(1)]
    members: BTreeMap<NodeId, Member>,
}

type Membership = openraft::Membership<NodeId, Member>;

impl From<&Membership> for MembershipData {
    fn from(membership: &Membership) -> Self {
        let members = membership.nodes();
        Self {
            voters: membership.get_joint_config().clone(),
            members: members.map(|(id, m)| (*id, m.clone())).collect(),
        }
    }
}

impl From<MembershipData> for Membership {
    fn from(data: MembershipData) -> Self {
        Self::new(data.voters, data.members)
    }
}

/// An entry of the log. One with neither proposal nor membership marks the beginning of a term.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct EntryData {
    #[n(0)]
    id: LogIdData,
    #[n(1)]
    proposal: Option<Proposal>,
    #[n(2)]
    membership: Option<MembershipData>,
}

impl From<&Entry> for EntryData {
    fn from(entry: &Entry) -> Self {
        let (proposal, membership) = match &entry.payload {
            EntryPayload::Blank => (None, None),
            EntryPayload::Normal(proposal) => (Some(proposal.clone()), None),
            EntryPayload::Membership(membership) => (None, Some(membership.into())),
        };
        Self {
            id: entry.log_id.into(),
            proposal,
            membership,
        }
    }
}

impl From<EntryData> for Entry {
    fn from(data: EntryData) -> Self {
        let payload = match (data.proposal, data.membership) {
            (Some(proposal), _) => EntryPayload::Normal(proposal),
            (None, Some(membership)) => EntryPayload::Membership(membership.into()),
            (None, None) => EntryPayload::Blank,
        };
        Self {
            log_id: data.id.into(),
            payload,
        }
    }
}

#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct SnapshotMetaData {
    #[n(0)]
    last_log_id: Option<LogIdData>,
    /// The entry that the membership comes from.
    #[n(1)]
    membership_log_id: Option<LogIdData>,
    #[n(2)]
    membership: MembershipData,
    #[n(3)]
    id: String,
}

impl From<&SnapshotMeta> for SnapshotMetaData {
    fn from(meta: &SnapshotMeta) -> Self {
        Self {
            last_log_id: meta.last_log_id.map(Into::into),
            membership_log_id: meta.last_membership.log_id().map(Into::into),
            membership: meta.last_membership.membership().into(),
            id: meta.snapshot_id.clone(),
        }
    }
}

impl From<SnapshotMetaData> for SnapshotMeta {
    fn from(data: SnapshotMetaData) -> Self {
        let log_id = data.membership_log_id.map(Into::into);
        Self {
            last_log_id: data.last_log_id.map(Into::into),
            last_membership: StoredMembership::new(log_id, data.membership.into()),
            snapshot_id: data.id,
        }
    }
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct AppendRequestData {
    #[n(0)]
    vote: VoteData,
    #[n(1)]
    previous: Option<LogIdData>,
    #[n(2)]
    entries: Vec<EntryData>,
    #[n(3)]
    committed: Option<LogIdData>,
}

impl AppendRequestData {
    pub fn entry_count(&self) -> usize {
        self.entries.len()
    }
}

impl From<AppendEntriesRequest<TypeConfig>> for AppendRequestData {
    fn from(request: AppendEntriesRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(Into::into),
            entries: request.entries.iter().map(Into::into).collect(),
            committed: request.leader_commit.map(Into::into),
        }
    }
}

impl From<AppendRequestData> for AppendEntriesRequest<TypeConfig> {
    fn from(data: AppendRequestData) -> Self {
        Self {
            vote: data.vote.into(),
            prev_log_id: data.previous.map(Into::into),
            entries: data.entries.into_iter().map(Into::into).collect(),
            leader_commit: data.committed.map(Into::into),
        }
    }
}

#[derive(Debug, Encode, Decode)]
pub(crate) enum AppendResponseData {
    #[n(0)]
    Success,
    /// The member has written the entries up to this one.
    #[n(1)]
    PartialSuccess(#[n(0)] Option<LogIdData>),
    /// The member's log does not have the entry before the first one.
    #[n(2)]
    Conflict,
    #[n(3)]
    HigherVote(#[n(0)] VoteData),
}

impl From<AppendEntriesResponse<NodeId>> for AppendResponseData {
    fn from(response: AppendEntriesResponse<NodeId>) -> Self {
        match response {
            AppendEntriesResponse::Success => Self::Success,
            AppendEntriesResponse::PartialSuccess(id) => Self::PartialSuccess(id.map(Into::into)),
            AppendEntriesResponse::Conflict => Self::Conflict,
            AppendEntriesResponse::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

impl From<AppendResponseData> for AppendEntriesResponse<NodeId> {
    fn from(data: AppendResponseData) -> Self {
        match data {
            AppendResponseData::Success => Self::Success,
            AppendResponseData::PartialSuccess(id) => Self::PartialSuccess(id.map(Into::into)),
            AppendResponseData::Conflict => Self::Conflict,
            AppendResponseData::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct VoteRequestData {
    #[n(0)]
    vote: VoteData,
    #[n(1)]
    last_log_id: Option<LogIdData>,
}

impl From<VoteRequest<NodeId>> for VoteRequestData {
    fn from(request: VoteRequest<NodeId>) -> Self {
        Self {
            vote: request.vote.into(),
            last_log_id: request.last_log_id.map(Into::into),
        }
    }
}

impl From<VoteRequestData> for VoteRequest<NodeId> {
    fn from(data: VoteRequestData) -> Self {
        Self {
            vote: data.vote.into(),
            last_log_id: data.last_log_id.map(Into::into),
        }
    }
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct VoteResponseData {
    #[n(0)]
    vote: VoteData,
    #[n(1)]
    is_granted: bool,
    #[n(2)]
    last_log_id: Option<LogIdData>,
}

impl From<VoteResponse<NodeId>> for VoteResponseData {
    fn from(response: VoteResponse<NodeId>) -> Self {
        Self {
            vote: response.vote.into(),
            is_granted: response.vote_granted,
            last_log_id: response.last_log_id.map(Into::into),
        }
    }
}

impl From<VoteResponseData> for VoteResponse<NodeId> {
    fn from(data: VoteResponseData) -> Self {
        Self {
            vote: data.vote.into(),
            vote_granted: data.is_granted,
            last_log_id: data.last_log_id.map(Into::into),
        }
    }
}

/// A chunk of a snapshot.
#[derive(Debug, Encode, Decode)]
pub(crate) struct SnapshotRequestData {
    #[n(0)]
    vote: VoteData,
    #[n(1)]
    meta: SnapshotMetaData,
    #[n(2)]
    offset: u64,
    #[cbor(n(3), with = "minicbor::bytes")]
    bytes: Vec<u8>,
    #[n(4)]
    is_last: bool,
}

impl From<InstallSnapshotRequest<TypeConfig>> for SnapshotRequestData {
    fn from(request: InstallSnapshotRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote.into(),
            meta: (&request.meta).into(),
            offset: request.offset,
            bytes: request.data,
            is_last: request.done,
        }
    }
}

impl From<SnapshotRequestData> for InstallSnapshotRequest<TypeConfig> {
    fn from(data: SnapshotRequestData) -> Self {
        Self {
            vote: data.vote.into(),
            meta: data.meta.into(),
            offset: data.offset,
            data: data.bytes,
            done: data.is_last,
        }
    }
}

/// The position of a chunk in a snapshot.
#[derive(Debug, Encode, Decode)]
pub(crate) struct SnapshotPosition {
    #[n(0)]
    id: String,
    #[n(1)]
    offset: u64,
}

impl From<SnapshotSegmentId> for SnapshotPosition {
    fn from(id: SnapshotSegmentId) -> Self {
        Self {
            id: id.id,
            offset: id.offset,
        }
    }
}

impl From<SnapshotPosition> for SnapshotSegmentId {
    fn from(position: SnapshotPosition) -> Self {
        Self {
            id: position.id,
            offset: position.offset,
        }
    }
}

#[derive(Debug, Encode, Decode)]
pub(crate) enum SnapshotResponseData {
    #[n(0)]
    Accepted(#[n(0)] VoteData),
    /// The member expects another chunk.
    #[n(1)]
    Mismatch {
        #[n(0)]
        expected: SnapshotPosition,
        #[n(1)]
        got: SnapshotPosition,
    },
}

type SnapshotResult =
    Result<InstallSnapshotResponse<NodeId>, RaftError<NodeId, InstallSnapshotError>>;

impl SnapshotResponseData {
    /// The response to a chunk, or the reason why this member cannot accept any.
    pub fn new(result: SnapshotResult) -> Result<Self, PeerError> {
        match result {
            Ok(response) => Ok(Self::Accepted(response.vote.into())),
            Err(RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch))) => {
                Ok(Self::Mismatch {
                    expected: mismatch.expect.into(),
                    got: mismatch.got.into(),
                })
            }
            Err(RaftError::Fatal(error)) => Err(PeerError::new(error)),
        }
    }
}

impl From<SnapshotResponseData> for Result<InstallSnapshotResponse<NodeId>, InstallSnapshotError> {
    fn from(data: SnapshotResponseData) -> Self {
        match data {
            SnapshotResponseData::Accepted(vote) => {
                Ok(InstallSnapshotResponse { vote: vote.into() })
            }
            SnapshotResponseData::Mismatch { expected, got } => {
                Err(InstallSnapshotError::SnapshotMismatch(SnapshotMismatch {
                    expect: expected.into(),
                    got: got.into(),
                }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftPayload;

    use super::*;

    #[test]
    fn what_openraft_gives_is_what_it_gets_back() {
        let id = |index| LogId::new(CommittedLeaderId::new(7, 1 << 60), index);
        let member = Member {
            node_id: 3,
            address: "h:1".into(),
            ..Member::default()
        };
        let voters = vec![BTreeSet::from([1, 2]), BTreeSet::from([2])];
        let members = BTreeMap::from([(1, member.clone()), (2, member.clone()), (3, member)]);
        let membership = Membership::new(voters, members);
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Proposal::new(5, 7, &[])),
            EntryPayload::Membership(membership.clone()),
        ];
        for (index, payload) in (9..).zip(payloads) {
            let entry = Entry {
                log_id: id(index),
                payload,
            };
            let bytes = minicbor::to_vec(EntryData::from(&entry)).unwrap();
            let read: Entry = minicbor::decode::<EntryData>(&bytes).unwrap().into();
            assert_eq!(read.log_id, entry.log_id);
            assert_eq!(read.get_membership(), entry.get_membership());
            assert_eq!(format!("{read:?}"), format!("{entry:?}"));
        }
        let meta = SnapshotMeta {
            last_log_id: Some(id(3)),
            last_membership: StoredMembership::new(Some(id(2)), membership),
            snapshot_id: "3-1".into(),
        };
        let bytes = minicbor::to_vec(SnapshotMetaData::from(&meta)).unwrap();
        let read = minicbor::decode::<SnapshotMetaData>(&bytes).unwrap();
        assert_eq!(SnapshotMeta::from(read), meta);
        for vote in [Vote::new(3, 4), Vote::new_committed(3, 4)] {
            assert_eq!(Vote::from(VoteData::from(vote)), vote);
        }
    }
}
