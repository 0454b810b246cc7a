//! openraft's transport over connections.
// The errors are openraft's own.
#![allow(clippy::result_large_err)]

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};

use crate::peers::Peers;
use crate::rpc::{PeerError, Request, Response};
use crate::runtime::RPC_TIMEOUT;
use crate::timers::SharedGate;
use crate::types::{Member, NodeId, TypeConfig};

/// The time between attempts to replicate to a member that is not connected. A voter that has just
/// connected must get a heartbeat before its election timer expires.
const BACKOFF: Duration = Duration::from_millis(100);

pub(crate) struct NetworkFactory {
    pub peers: Arc<Peers>,
    pub gate: SharedGate,
}

/// Sends Raft's requests to one member.
pub(crate) struct MemberClient {
    peers: Arc<Peers>,
    gate: SharedGate,
    target: NodeId,
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = MemberClient;

    async fn new_client(&mut self, target: NodeId, _node: &Member) -> MemberClient {
        MemberClient {
            peers: self.peers.clone(),
            gate: self.gate.clone(),
            target,
        }
    }
}

type Error<E> = RPCError<NodeId, Member, E>;

impl MemberClient {
    async fn call<E: std::error::Error>(
        &self,
        request: Request,
        option: &RPCOption,
    ) -> Result<Response, Error<E>> {
        let Some(connection) = self.peers.connection_to(self.target) else {
            let reason = io::Error::new(io::ErrorKind::NotConnected, "the member is not connected");
            return Err(RPCError::Unreachable(Unreachable::new(&reason)));
        };
        let is_vote = matches!(request, Request::Vote(_));
        let response = tokio::select! {
            response = connection.call(request, option.hard_ttl().max(RPC_TIMEOUT)) => response.ok(),
            // The member has reconnected, and the old connection may be dead without a sign.
            // openraft repeats every request except a vote.
            () = self.peers.replaced(self.target, &connection), if !is_vote => None,
        };
        response.ok_or_else(|| {
            let reason = io::Error::new(io::ErrorKind::TimedOut, "the member did not respond");
            RPCError::Network(NetworkError::new(&reason))
        })
    }
}

/// The member has failed the request, because its Raft has stopped.
fn failed<E: std::error::Error>(error: PeerError) -> Error<E> {
    RPCError::Network(NetworkError::new(&io::Error::other(error)))
}

fn unexpected<E: std::error::Error>() -> Error<E> {
    let reason = io::Error::new(io::ErrorKind::InvalidData, "unexpected response type");
    RPCError::Network(NetworkError::new(&reason))
}

impl RaftNetwork<TypeConfig> for MemberClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, Error<RaftError<NodeId>>> {
        match self.call(Request::Append(rpc.into()), &option).await? {
            Response::Append(result) => result.map(Into::into).map_err(failed),
            _ => Err(unexpected()),
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<NodeId>, Error<RaftError<NodeId, InstallSnapshotError>>>
    {
        match self.call(Request::Snapshot(rpc.into()), &option).await? {
            Response::Snapshot(Ok(data)) => Result::from(data).map_err(|error| {
                let error = RaftError::APIError(error);
                RPCError::RemoteError(RemoteError::new(self.target, error))
            }),
            Response::Snapshot(Err(error)) => Err(failed(error)),
            _ => Err(unexpected()),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<NodeId>,
        option: RPCOption,
    ) -> Result<VoteResponse<NodeId>, Error<RaftError<NodeId>>> {
        let own_log = rpc.last_log_id;
        self.gate.lock().vote_requested(self.target, Instant::now());
        let response: Result<VoteResponse<NodeId>, _> =
            match self.call(Request::Vote(rpc.into()), &option).await {
                Ok(Response::Vote(result)) => result.map(Into::into).map_err(failed),
                Ok(_) => Err(unexpected()),
                Err(error) => Err(error),
            };
        let mut gate = self.gate.lock();
        if response.as_ref().is_ok_and(|r| r.last_log_id > own_log) {
            gate.longer_log_seen(self.target, Instant::now());
        } else {
            gate.vote_response_received(self.target);
        }
        response
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
    }
}
