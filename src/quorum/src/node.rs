//! This process as a member of the quorum: it sends heartbeats, handles requests, and decides
//! commands while it leads. `connector` reaches the controllers, `initialization` begins a quorum,
//! and `voters` joins one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use openraft::{RaftMetrics, ServerState};
use strandline_metadata::controller::{Command, ControllerContext, Refusal, decide_command};
use strandline_metadata::{ClusterImage, ConfigResource, features};
use strandline_metadata::{CommandExtension, ControllerCommand};
use strandline_types::BrokerId;
use strandline_types::sync::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::check_quorum::{CheckQuorum, Leadership};
use crate::connection::{ClosedConnectionLog, Connection};
use crate::guard::ConnectionGuard;
use crate::heartbeat::{Heartbeat, MAX_SUSPECTS, SlowDisk};
use crate::limits::{MAX_ENTRY_BYTES, too_large};
use crate::log_store::LogStore;
use crate::peers::Peers;
use crate::read_index::ReadIndexes;
use crate::rejections::Rejections;
use crate::rpc::{
    Committed, Hello, MemberProgress, PeerError, QuorumDescription, Request, Response,
    SubmitFailure,
};
use crate::runtime::spawn;
use crate::statistics::{QuorumCounters, add};
use crate::timers::{STALLED_WRITE, SharedGate};
use crate::types::{Applied, LogId, Member, NodeId, Proposal, Raft};

/// A connection is reopened if a heartbeat gets no response within this time.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// A leader whose majority has been silent for longer does not act as leader.
const QUORUM_ACK_TIMEOUT: Duration = Duration::from_millis(1500);
/// A slower write does not extend deadlines any further.
const MAX_FLUSH: Duration = Duration::from_secs(1);
/// How long a new leader may take to apply the entries that earlier leaders committed.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a majority may take to write an entry before its outcome counts as unknown.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a process with this `node.id` is refused.
fn duplicate_node_id(node_id: i32, place: &str) -> String {
    format!(
        "node.id: {node_id} belongs to a process that runs, {place}; stop that process, or give this one a node.id of its own"
    )
}

pub(crate) struct Node {
    pub raft: Raft,
    /// Readable while `raft` waits for a flush.
    pub log: LogStore,
    /// The directory of `log`.
    pub directory: PathBuf,
    pub gate: SharedGate,
    pub check_quorum: Mutex<CheckQuorum>,
    pub read_indexes: ReadIndexes,
    /// Cancelled when a founder has met a member of an existing cluster, and joins that cluster.
    pub found_cluster: CancellationToken,
    /// The id of another cluster that has a controller with this node's `node.id` and address.
    pub older_cluster: OnceLock<String>,
    pub id: NodeId,
    pub member: Member,
    pub incarnation: Uuid,
    /// `controller.quorum.voters`: address by `node.id`.
    pub voters: BTreeMap<i32, String>,
    /// The addresses of controllers in the configuration, each with its `node.id` if that is given.
    pub contacts: BTreeMap<String, Option<i32>>,
    /// The cluster id of the directories or of the configuration.
    pub initial_cluster_id: Option<String>,
    pub peers: Arc<Peers>,
    pub image: watch::Receiver<Arc<ClusterImage>>,
    pub context: ArcSwap<ControllerContext>,
    /// Triggers a heartbeat, which reports the applied index.
    pub announce: Notify,
    /// Serializes decisions, so that each sees the image that the previous one has produced.
    pub decision_lock: AsyncMutex<()>,
    pub membership_lock: AsyncMutex<()>,
    /// Operators change one voter at a time.
    pub voter_change_lock: AsyncMutex<()>,
    pub started_at: Instant,
    /// When an active controller last responded to a heartbeat.
    pub last_contact: Mutex<Option<Instant>>,
    /// The same, for one whose log did not hang.
    pub last_working_leader: watch::Sender<Option<Instant>>,
    /// The time between two heartbeats.
    pub heartbeat_interval: Duration,
    /// The leaders, by `node.id`, whose response to a fetch of this process is overdue.
    pub suspects: Mutex<BTreeSet<i32>>,
    pub slow_disk: watch::Sender<Option<SlowDisk>>,
    /// Tracks whether controllers reject this process.
    pub rejections: Rejections,
    pub closed_connection_log: Arc<ClosedConnectionLog>,
    pub counters: Arc<QuorumCounters>,
    /// The log directories belong to a cluster, although the metadata directory is new. No quorum
    /// is initialized with this process.
    pub was_member: bool,
    pub guard: Arc<dyn ConnectionGuard>,
    /// The last entry of the log at the start. A leader that restarts continues its term without a
    /// new entry and without its commit index, so any entry up to this one may be committed. The
    /// entries of a later term have greater ids.
    pub recovered_end: Option<LogId>,
    pub stop: CancellationToken,
    /// The tasks that accept connections.
    pub listening: TaskTracker,
}

impl Node {
    /// The reason to reject a process: another live process has its `node.id`, or its release does
    /// not support the cluster's feature levels.
    pub fn rejection_reason(&self, hello: &Hello) -> Option<String> {
        let node_id = hello.member.node_id;
        let image = self.image.borrow().clone();
        if let Some(reason) = features::mismatch(&image, &hello.member.features) {
            return Some(reason);
        }
        if node_id == self.member.node_id && hello.incarnation != self.incarnation {
            let place = format!("the controller at {}", self.member.address);
            return Some(duplicate_node_id(node_id, &place));
        }
        self.duplicate_process(node_id, hello.incarnation)
    }

    fn duplicate_process(&self, node_id: i32, incarnation: Uuid) -> Option<String> {
        let mut duplicates = self.peers.duplicates(node_id, incarnation).into_iter();
        let (place, _) = duplicates
            .find(|(_, hello)| !hello.as_ref().is_some_and(|h| self.is_unidentified(h)))?;
        Some(duplicate_node_id(node_id, &place))
    }

    /// Of the process that has this `node.id` now. Nil if none was heard.
    fn incarnation_of(&self, node_id: i32) -> Uuid {
        if node_id == self.member.node_id {
            return self.incarnation;
        }
        let presences = self.peers.presences();
        presences
            .newest(node_id)
            .map_or(Uuid::nil(), |newest| newest.incarnation)
    }

    pub fn hello(&self) -> Hello {
        let metrics = self.raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        let leader = metrics.current_leader;
        Hello {
            id: self.id,
            member: self.member.clone(),
            incarnation: self.incarnation,
            initialized: self.was_member || self.log.has_history(),
            cluster_id: self.cluster_id(),
            destination: None,
            leader: leader.and_then(|id| Some((id, membership.get_node(&id)?.clone()))),
        }
    }

    pub async fn handle_request(&self, request: Request) -> Response {
        match request {
            Request::Hello(_) => Response::Refused("introduced already".into()),
            Request::Heartbeat(mut heartbeat) => {
                while heartbeat.suspects.len() > MAX_SUSPECTS {
                    heartbeat.suspects.pop_last();
                }
                self.peers.record_heartbeat(&heartbeat);
                Response::Heartbeat {
                    leads: self.leads_with_majority(),
                    is_stalled: self
                        .log
                        .activity()
                        .writing_since
                        .map(|since| since.elapsed() > STALLED_WRITE),
                    hung_directory: self
                        .is_log_hung()
                        .then(|| self.directory.display().to_string()),
                }
            }
            Request::Append(data) => {
                add(&self.counters.received_entries, data.entry_count());
                self.handle_append(data).await
            }
            Request::Vote(data) => self.handle_vote(data).await,
            Request::Snapshot(data) => self.handle_snapshot(data).await,
            Request::Join(id, member) => {
                let added = self.add_member(id, member).await;
                Response::Join(added.map_err(PeerError::new))
            }
            Request::Submit(command) => Response::Submit(self.decide(*command).await),
            Request::ReadIndex => self.handle_read_index().await,
            Request::Describe => Response::Describe(self.describe()),
            Request::ChangeVoter(change) => Response::ChangeVoter(self.change_voter(change).await),
        }
    }

    pub fn leads(&self) -> bool {
        self.raft.metrics().borrow().state == ServerState::Leader
    }

    pub fn leads_with_majority(&self) -> bool {
        let limit = QUORUM_ACK_TIMEOUT.saturating_add(self.commit_latency());
        let metrics = self.raft.metrics().borrow().clone();
        metrics.state == ServerState::Leader
            && metrics
                .millis_since_quorum_ack
                .is_some_and(|ms| ms <= limit.as_millis() as u64)
            && !self.is_left_behind()
    }

    /// `None` while this member knows no leader.
    pub fn leadership(&self) -> Option<Leadership> {
        // openraft's metrics stand still during a write, so a stalled leader proves no majority.
        let writing_since = self.log.activity().writing_since;
        let stale_for = writing_since.map_or(Duration::ZERO, |since| since.elapsed());
        let last_working_leader = *self.last_working_leader.borrow();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let since_majority = if metrics.state == ServerState::Leader {
            let age = metrics.millis_since_quorum_ack.map(Duration::from_millis);
            age.map(|age| age.saturating_add(stale_for))
        } else {
            last_working_leader.map(|at| at.elapsed())
        };
        Some(Leadership {
            term: metrics.current_term,
            leader: metrics.current_leader?,
            since_majority,
        })
    }

    /// Whether the leader that this member knows has long shown no majority. Only for reports.
    ///
    /// Voters that respond but cannot flush are not lost: a report that says so invites a restore.
    pub fn has_leader_lost_majority(&self) -> bool {
        let latency = self.commit_latency();
        let is_silent = |current: &Leadership| {
            self.check_quorum
                .lock()
                .has_lost_majority(*current, latency)
        };
        // An outbound connection closes as soon as a heartbeat times out. An inbound one stays open
        // for longer, so only the heartbeats on it count.
        let responds = |id: NodeId| {
            id == self.id
                || self.peers.has_outbound_to(id)
                || self.peers.has_recent_heartbeat(id, HEARTBEAT_TIMEOUT)
        };
        self.leadership().filter(is_silent).is_some_and(|current| {
            let membership = self.raft.metrics().borrow().membership_config.clone();
            !responds(current.leader) || !crate::timers::is_majority(&membership, responds)
        })
    }

    pub fn is_log_hung(&self) -> bool {
        self.slow_disk.borrow().is_some_and(|disk| disk.is_hung)
    }

    /// Whether the quorum continues while this member's log hangs. openraft's metrics are stale
    /// then.
    pub fn is_left_behind(&self) -> bool {
        self.is_log_hung()
            && self
                .last_working_leader
                .borrow()
                .is_some_and(|at| at.elapsed() < HEARTBEAT_TIMEOUT)
    }

    /// The time since a leader with a majority last responded; `None` if none has since the start.
    pub fn leader_silence(&self) -> Option<Duration> {
        if self.leads_with_majority() {
            return Some(Duration::ZERO);
        }
        let last_contact = *self.last_contact.lock();
        last_contact.map(|at| at.elapsed())
    }

    /// An estimate from this member's own disk and connections: two flushes and a round trip.
    pub fn commit_latency(&self) -> Duration {
        let flushes = self.log.activity().latency.min(MAX_FLUSH).saturating_mul(2);
        flushes.saturating_add(self.peers.round_trip())
    }

    /// Decides a command and commits its records, if this process leads.
    ///
    /// Not cancel safe in effect: a caller that goes away may still have its records committed.
    pub async fn decide(&self, command: ControllerCommand) -> Result<Committed, SubmitFailure> {
        self.decide_in_term(None, command).await
    }

    /// The same, in `term` only, where one is given.
    pub async fn decide_in_term(
        &self,
        term: Option<u64>,
        mut command: ControllerCommand,
    ) -> Result<Committed, SubmitFailure> {
        let _guard = self.decision_lock.lock().await;
        let current = self.wait_until_active().await?;
        if term.is_some_and(|term| term != current) {
            return Err(SubmitFailure::NotLeader);
        }
        if let ControllerCommand::Base(Command::RegisterBroker(new, _)) = &command
            && let Some(reason) = self.duplicate_process(new.id.0, new.incarnation)
        {
            return Err(SubmitFailure::Refused(Refusal::DuplicateBroker(reason)));
        }
        let image = self.image.borrow().clone();
        // The first broker names the cluster, unless the controller's directory has done so.
        if let ControllerCommand::Base(Command::RegisterBroker(new, _)) = &command
            && let Some(own) = self.cluster_id().filter(|own| *own != new.cluster_id)
        {
            return Err(SubmitFailure::Refused(Refusal::InconsistentClusterId(own)));
        }
        let mut context = self.context.load_full();
        // A controller without the broker role follows no configuration by itself.
        let cluster_wide = image.configs(&ConfigResource::Broker(None));
        if context.broker.dynamic_default != *cluster_wide {
            Arc::make_mut(&mut context)
                .broker
                .dynamic_default
                .clone_from(cluster_wide);
        }
        if let ControllerCommand::Base(Command::UpdateFeatures { .. }) = &command {
            Arc::make_mut(&mut context).members = self.members();
        }
        if let ControllerCommand::Extension(CommandExtension::TakeStopLease(lease, _)) =
            &mut command
        {
            lease.incarnation = self.incarnation_of(lease.node.0);
        }
        let decision = decide_command(&image, &context, command).map_err(SubmitFailure::Refused)?;
        let mut index = image.applied_index;
        if !decision.records.is_empty() {
            let proposal = Proposal::new(image.changed_index, current, &decision.records);
            if proposal.bytes() > MAX_ENTRY_BYTES {
                return Err(too_large());
            }
            let unknown = |e: &dyn std::fmt::Display| SubmitFailure::Unknown(e.to_string());
            let began = Instant::now();
            let writing = self.raft.client_write(proposal);
            let written = tokio::time::timeout(COMMIT_TIMEOUT, writing)
                .await
                .map_err(|_| unknown(&"no majority of the controllers responds"))?
                .map_err(|e| unknown(&e))?;
            if written.data == Applied::Stale {
                return Err(SubmitFailure::NotLeader);
            }
            self.count_commit(&image, &decision.records, began.elapsed());
            index = written.log_id.index;
        }
        Ok(Committed {
            index,
            response: decision.answer,
        })
    }

    /// Whether a member limits the levels of features: voters, registered brokers, and connected
    /// observers do.
    fn limits_levels(&self, id: NodeId, member: &Member, votes: bool) -> bool {
        let is_registered = |id| self.image.borrow().brokers.contains_key(&id);
        votes || is_registered(BrokerId(member.node_id)) || self.peers.connection_to(id).is_some()
    }

    /// The processes that limit levels, this one first.
    fn members(&self) -> Vec<features::Member> {
        let membership = self.raft.metrics().borrow().membership_config.clone();
        let membership = membership.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let limiting = membership
            .nodes()
            .filter(|(id, member)| self.limits_levels(**id, member, voters.contains(id)));
        let mut limiting: Vec<_> = limiting.collect();
        limiting.sort_by_key(|(id, member)| (**id != self.id, member.node_id));
        let described = limiting.into_iter().map(|(id, member)| {
            let kind = match id {
                id if *id == self.id => "Local controller",
                id if voters.contains(id) => "Controller",
                _ => "Broker",
            };
            features::Member {
                name: format!("{kind} {}", member.node_id),
                supported: member.features.clone(),
            }
        });
        described.collect()
    }

    /// Whether this process leads, and has applied all that earlier leaders and processes committed.
    pub fn is_active(&self, metrics: &RaftMetrics<NodeId, Member>) -> bool {
        let applied = metrics.last_applied;
        metrics.state == ServerState::Leader
            && applied.is_some_and(|id| id.leader_id.term == metrics.current_term)
            && applied >= self.recovered_end
    }

    /// Returns the term in which this process leads.
    async fn wait_until_active(&self) -> Result<u64, SubmitFailure> {
        let mut metrics = self.raft.metrics();
        let ready = metrics.wait_for(|m| m.state != ServerState::Leader || self.is_active(m));
        match tokio::time::timeout(ACTIVATION_TIMEOUT, ready).await {
            Ok(Ok(m)) if m.state == ServerState::Leader => Ok(m.current_term),
            _ => Err(SubmitFailure::NotLeader),
        }
    }

    /// A leader without a majority responds too, because `second_quorum` must find that leader.
    pub fn describe(&self) -> Option<QuorumDescription> {
        let metrics = self.raft.metrics().borrow().clone();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let matched = metrics.replication.unwrap_or_default();
        let progress = |id: NodeId, member: &Member| {
            let index = if id == self.id {
                metrics.last_log_index
            } else {
                matched.get(&id).copied().flatten().map(|l| l.index)
            };
            let silence = self.peers.presence(id).map(|p| p.last_heard.elapsed());
            MemberProgress {
                node_id: member.node_id,
                directory_id: member.directory_id,
                address: member.address.clone(),
                log_end_offset: index.map_or(0, |i| i as i64 + 1),
                release: member.release.clone(),
                features: member.features.clone(),
                limits_levels: self.limits_levels(id, member, voters.contains(&id)),
                silent_ms: if id == self.id {
                    Some(0)
                } else {
                    silence.map(|h| h.as_millis() as i64)
                },
            }
        };
        let (mut voter_progress, mut observer_progress) = (Vec::new(), Vec::new());
        for (id, member) in membership.nodes() {
            let to = if voters.contains(id) {
                &mut voter_progress
            } else {
                &mut observer_progress
            };
            to.push(progress(*id, member));
        }
        voter_progress.sort_by_key(|m| m.node_id);
        observer_progress.sort_by_key(|m| m.node_id);
        Some(QuorumDescription {
            leader: self.member.node_id,
            epoch: metrics.current_term as i32,
            high_watermark: metrics.last_applied.map_or(0, |l| l.index as i64 + 1),
            voters: voter_progress,
            observers: observer_progress,
        })
    }

    pub async fn send_heartbeat(&self, peer: NodeId, connection: &Connection) {
        let applied_index = self.image.borrow().applied_index;
        let heartbeat = Heartbeat {
            node_id: self.member.node_id,
            incarnation: self.incarnation,
            applied_index,
            suspects: self
                .suspects
                .lock()
                .iter()
                .take(MAX_SUSPECTS)
                .copied()
                .collect(),
            interval_ms: u32::try_from(self.heartbeat_interval.as_millis()).unwrap_or(u32::MAX),
            slow_disk: *self.slow_disk.borrow(),
        };
        match connection
            .call(Request::Heartbeat(heartbeat), HEARTBEAT_TIMEOUT)
            .await
        {
            Ok(Response::Heartbeat {
                leads,
                is_stalled,
                hung_directory,
            }) => {
                self.peers.set_hung_directory(peer, hung_directory);
                if !leads || self.is_outsider(peer) {
                    return;
                }

                if is_stalled != Some(true) {
                    self.last_working_leader.send_replace(Some(Instant::now()));
                }
                *self.last_contact.lock() = Some(Instant::now());
            }
            Ok(_) => {}
            // TCP retransmits with growing pauses after packet loss, whereas a new connection works
            // as soon as the network does.
            Err(_) => {
                if !connection.is_closed() {
                    tracing::info!(peer = connection.peer().map(tracing::field::display), limit = ?HEARTBEAT_TIMEOUT, "a quorum connection timed out and is reopened");
                }
                connection.close();
            }
        }
    }

    /// Sends a heartbeat to every controller, at intervals and after each announcement.
    pub async fn run_heartbeats(self: Arc<Self>) {
        loop {
            for (peer, connection) in self.peers.outbound_connections() {
                let node = self.clone();
                spawn(async move { node.send_heartbeat(peer, &connection).await });
            }
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = tokio::time::sleep(self.heartbeat_interval) => {}
                () = self.announce.notified() => {}
            }
        }
    }

    /// Closes every connection when Raft has stopped, because the process stops or its disk has
    /// failed. This process then learns of no change, so the others must not count on it.
    pub async fn end_with_raft(self: Arc<Self>) {
        let mut metrics = self.raft.metrics();
        let _ = metrics.wait_for(|m| m.running_state.is_err()).await;
        self.stop.cancel();
        self.peers.close();
    }
}
