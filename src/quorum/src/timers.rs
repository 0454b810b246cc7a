//! Adapts openraft's fixed timers to slow disks and networks.
//!
//! One task enables and disables elections as the [`ElectionGate`] decides. The same task sends the
//! leader's heartbeats while openraft waits for a flush, because openraft sends none then. The
//! handlers of Raft's RPCs are in this module too, because they feed the gate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
use strandline_types::sync::Mutex;
use tokio::task::JoinHandle;

use crate::election_gate::{Conditions, ElectionGate};
use crate::node::Node;
use crate::quorum::MAX_HEARTBEAT_INTERVAL;
use crate::raft_data::{
    AppendRequestData, SnapshotRequestData, SnapshotResponseData, VoteRequestData,
};
use crate::rpc::{PeerError, Request, Response};
use crate::runtime::RPC_TIMEOUT;
use crate::runtime::spawn;
use crate::types::{NodeId, StoredMembership, TypeConfig, Vote};

const CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// A write that takes longer than this delays openraft's own heartbeats.
const SLOW_WRITE: Duration = Duration::from_millis(50);
/// A leader whose write takes longer than this stops its heartbeats, and another voter is elected.
/// A vote and a purge take two flushes each.
pub(crate) const STALLED_WRITE: Duration = Duration::from_secs(3);
/// A voter that is silent for this long is not waited for.
const VOTER_SILENCE: Duration = MAX_HEARTBEAT_INTERVAL.saturating_mul(3);

/// The gate, shared by the RPC handlers, the transport and the timer task.
pub(crate) type SharedGate = Arc<Mutex<ElectionGate>>;

/// Keeps the gate closed until dropped. A handler is cancelled when its connection closes.
struct LeaderRequest<'a>(&'a SharedGate);

impl<'a> LeaderRequest<'a> {
    fn arrived(gate: &'a SharedGate) -> Self {
        gate.lock().leader_request_arrived();
        Self(gate)
    }
}

impl Drop for LeaderRequest<'_> {
    fn drop(&mut self) {
        self.0.lock().leader_request_ended();
    }
}

/// During a change of voters there are two sets, and an election needs a majority of each.
pub(crate) fn is_majority(membership: &StoredMembership, counts: impl Fn(NodeId) -> bool) -> bool {
    let mut sets = membership.membership().get_joint_config().iter();
    sets.all(|voters| voters.iter().filter(|id| counts(**id)).count() > voters.len() / 2)
}

impl Node {
    pub async fn handle_append(&self, data: AppendRequestData) -> Response {
        let _request = LeaderRequest::arrived(&self.gate);
        let result = self.raft.append_entries(data.into()).await;
        if !matches!(result, Err(_) | Ok(AppendEntriesResponse::HigherVote(_))) {
            self.gate.lock().leader_accepted(Instant::now());
        }
        Response::Append(result.map(Into::into).map_err(PeerError::new))
    }

    pub async fn handle_snapshot(&self, data: SnapshotRequestData) -> Response {
        let _request = LeaderRequest::arrived(&self.gate);
        let result = self.raft.install_snapshot(data.into()).await;
        if result.is_ok() {
            self.gate.lock().leader_accepted(Instant::now());
        }
        Response::Snapshot(SnapshotResponseData::new(result))
    }

    pub async fn handle_vote(&self, data: VoteRequestData) -> Response {
        let request: VoteRequest<NodeId> = data.into();
        let candidate = request.vote.leader_id.node_id;
        let result = self.raft.vote(request).await;
        if result.as_ref().is_ok_and(|response| response.vote_granted) {
            self.gate.lock().vote_granted(candidate, Instant::now());
        }
        Response::Vote(result.map(Into::into).map_err(PeerError::new))
    }

    /// Runs until the member stops.
    pub async fn run_timers(self: Arc<Self>) {
        let mut heartbeats = BTreeMap::new();
        while !self.stop.is_cancelled() {
            let membership = self.raft.metrics().borrow().membership_config.clone();
            let conditions = Conditions {
                disk: self.log.activity(),
                round_trip: self.peers.round_trip(),
                reaches_majority: self.reaches_majority(&membership),
            };
            let is_alive = |id| self.peers.has_recent_heartbeat(id, VOTER_SILENCE);
            let now = Instant::now();
            let is_open = self.gate.lock().is_open(now, conditions, is_alive);
            self.raft.runtime_config().elect(is_open);
            if let Some(leadership) = self.leadership() {
                self.check_quorum.lock().observe(now, leadership);
            }

            let writing_for = conditions.disk.writing_since.map(|since| since.elapsed());
            if writing_for.is_some_and(|time| (SLOW_WRITE..STALLED_WRITE).contains(&time))
                && let Some(vote) = self.log.vote()
                && vote.committed
                && vote.leader_id.node_id == self.id
            {
                self.send_leader_heartbeats(vote, &membership, &mut heartbeats);
            }
            self.limit_log().await;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    pub fn reaches_majority(&self, membership: &StoredMembership) -> bool {
        is_majority(membership, |id| {
            id == self.id || self.peers.connection_to(id).is_some()
        })
    }

    /// Sends an append without entries and without a previous entry to each voter that has none in
    /// flight. Such an append matches every log and commits nothing.
    fn send_leader_heartbeats(
        &self,
        vote: Vote,
        membership: &StoredMembership,
        in_flight: &mut BTreeMap<NodeId, JoinHandle<()>>,
    ) {
        in_flight.retain(|_, task| !task.is_finished());
        for voter in membership.voter_ids().filter(|id| *id != self.id) {
            let Some(connection) = self.peers.connection_to(voter) else {
                continue;
            };
            in_flight.entry(voter).or_insert_with(|| {
                let request = AppendEntriesRequest::<TypeConfig> {
                    vote,
                    prev_log_id: None,
                    entries: Vec::new(),
                    leader_commit: None,
                };
                spawn(async move {
                    // openraft learns of a higher vote from its own next append.
                    let _ = connection
                        .call(Request::Append(request.into()), RPC_TIMEOUT)
                        .await;
                })
            });
        }
    }
}
