//! The handle that the rest of the process holds. `start.rs` opens it, and `submit.rs` sends
//! commands to the leader.

mod options;
mod start;
mod submit;
mod voter_connections;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::ClusterImage;
use strandline_metadata::controller::ControllerContext;
use strandline_types::BrokerId;
use thiserror::Error;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;

use self::start::spawn_start;
use self::submit::SUBMIT_TIMEOUT;
use crate::connection::CallError;
use crate::guard::ConnectionGuard;
use crate::heartbeat::SlowDisk;
use crate::node::Node;
use crate::presence::{Presence, Presences};
use crate::rpc::{QuorumDescription, Request, Response, VoterChange, VoterChangeError};
use crate::types::NodeId;

pub use self::options::{ControllerListener, MAX_HEARTBEAT_INTERVAL, QuorumOptions};
pub(crate) use self::start::ELECTION_MS;
pub use self::start::is_new;
pub use self::submit::{Change, SubmitError};
pub use self::voter_connections::VoterConnection;

/// How long a quorum of one may take to lead and apply its log.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// A leader counts as active for this time after its last response, which covers an election.
const LEADER_SILENCE: Duration = Duration::from_secs(3);

#[derive(Debug, Error)]
pub enum QuorumError {
    #[error("metadata log: {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("metadata quorum: {0}")]
    Raft(String),
}

/// This process's member of the quorum. Raft, its disk and its connections have threads of their
/// own, so that load on the listeners for clients delays no heartbeat.
pub struct Quorum {
    node: Arc<Node>,
    handle: Handle,
    _threads: QuorumRuntime,
}

/// Ends its runtime without waiting, so that an async task may drop it, also in a cancelled start.
struct QuorumRuntime(Option<Runtime>);

impl Drop for QuorumRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Quorum {
    /// Opens the metadata log, replays it, and begins to find the other members. A quorum of one
    /// leads when this returns.
    pub async fn open(options: QuorumOptions) -> Result<Self, QuorumError> {
        let guard = options.security.clone();
        Self::open_guarded(options, guard, Vec::new(), None).await
    }

    /// The same with `guard` in place of `options.security`. The guard knows `options.listener` by
    /// the index 0, and `further_listeners` by the following ones. `cluster_id` counts until the
    /// metadata has one.
    pub async fn open_guarded(
        options: QuorumOptions,
        guard: Arc<dyn ConnectionGuard>,
        further_listeners: Vec<std::net::TcpListener>,
        cluster_id: Option<String>,
    ) -> Result<Self, QuorumError> {
        let directory = options.directory.clone();
        let io = move |source| QuorumError::Io {
            path: directory.clone(),
            source,
        };
        std::fs::create_dir_all(&options.directory).map_err(&io)?;
        let threads = Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name("quorum")
            .enable_all()
            .build()
            .map_err(&io)?;
        let alone = options.voters.len() <= 1 && options.founds && !options.remembers;
        let handle = threads.handle().clone();
        let threads = QuorumRuntime(Some(threads));
        let opening = spawn_start(&handle, options, guard, further_listeners, cluster_id);
        let quorum = Self {
            node: opening.await.expect("opening the quorum does not panic")?,
            handle,
            _threads: threads,
        };
        if alone {
            quorum.wait_until_leading().await?;
        }
        Ok(quorum)
    }

    /// Waits until this node leads and has applied its log, unless the quorum turns out to have
    /// other voters.
    async fn wait_until_leading(&self) -> Result<(), QuorumError> {
        let wait = self.node.raft.wait(Some(START_TIMEOUT));
        let id = self.node.id;
        let leads = wait.metrics(
            |m| {
                let is_applied = m.last_log_index.is_some()
                    && m.last_applied.map(|l| l.index) == m.last_log_index;
                (m.current_leader == Some(id) && is_applied)
                    || m.membership_config.voter_ids().any(|voter| voter != id)
            },
            "lead and apply the log",
        );
        match self.node.found_cluster.run_until_cancelled(leads).await {
            Some(Err(error)) => Err(QuorumError::Raft(error.to_string())),
            Some(Ok(_)) | None => Ok(()),
        }
    }

    /// The image of all metadata that this process has applied.
    pub fn image(&self) -> Arc<ClusterImage> {
        self.node.image.borrow().clone()
    }

    /// Whether [`Quorum::image`] has every change that was committed before `since`. Asks the
    /// leader unless it has confirmed that already. `false` if no leader with a majority responds,
    /// or if the leader runs a release that does not know the request.
    ///
    /// Cancel safe. The caller sets the deadline: a stopped member never responds.
    pub async fn confirm_image(&self, since: Instant) -> bool {
        self.node.read_indexes.confirm(since).await.is_some()
    }

    /// An image with all that was committed before the call. Waits for an election; `None` if no
    /// leader has confirmed the image within `timeout`.
    pub async fn current_image(&self, timeout: Duration) -> Option<Arc<ClusterImage>> {
        let confirming = async {
            while !self.confirm_image(Instant::now()).await {
                tokio::time::sleep(timeout / 50).await;
            }
            self.image()
        };
        tokio::time::timeout(timeout, confirming).await.ok()
    }

    /// Follows the image: every change is seen, possibly several at once.
    pub fn subscribe(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.node.image.clone()
    }

    /// Sets the settings that decisions of this process need beside the image.
    pub fn set_context(&self, context: ControllerContext) {
        self.node.context.store(Arc::new(context));
    }

    /// `node.id` of the leader and its term; −1 while there is no leader.
    pub fn leader(&self) -> (i32, i32) {
        let metrics = self.node.raft.metrics().borrow().clone();
        let leader = metrics.current_leader.and_then(|id| {
            let node = metrics.membership_config.membership().get_node(&id)?;
            Some(node.node_id)
        });
        (leader.unwrap_or(-1), metrics.current_term as i32)
    }

    #[doc(hidden)]
    pub fn counters(&self) -> &crate::QuorumCounters {
        &self.node.counters
    }

    #[doc(hidden)]
    pub fn raft_state(&self) -> crate::RaftState {
        self.node.raft_state()
    }

    /// The threads of the quorum, for work that must not wait behind clients.
    pub fn threads(&self) -> Handle {
        self.handle.clone()
    }

    /// Whether this process is the active controller. A leader that has lost its majority is not.
    pub fn is_active_controller(&self) -> bool {
        self.node.leads() && !self.node.is_left_behind() && !self.node.has_leader_lost_majority()
    }

    /// Whether reports name a leader. Unlike [`Quorum::has_active_leader`], this trusts a new
    /// leader before its first response, and outlasts a pause of this process.
    #[doc(hidden)]
    pub fn reports_leader(&self) -> bool {
        self.leader().0 >= 0 && !self.node.has_leader_lost_majority()
    }

    /// The leader's description of all members; `None` without a leader that has a majority.
    pub async fn describe(&self) -> Option<QuorumDescription> {
        if self.node.has_leader_lost_majority() {
            return None;
        }
        if let Some(own) = self.node.describe() {
            return Some(own);
        }
        let leader = self.node.raft.metrics().borrow().current_leader?;
        let connection = self.node.peers.connection_to(leader)?;
        match connection
            .call(Request::Describe, Duration::from_secs(5))
            .await
        {
            Ok(Response::Describe(description)) => description,
            _ => None,
        }
    }

    /// Has the leader add or remove a voter. Returns when the change is in effect.
    ///
    /// Not cancel safe in effect: a caller that goes away may still have the voters changed.
    pub async fn change_voter(&self, change: VoterChange) -> Result<(), VoterChangeError> {
        let leader = self.node.raft.metrics().borrow().current_leader;
        let leader = leader.ok_or(VoterChangeError::NotLeader)?;
        if leader == self.node.id {
            return self.node.change_voter(change).await;
        }
        let connection = self.node.peers.connection_to(leader);
        let connection = connection.ok_or(VoterChangeError::NotLeader)?;
        let timeout = change.timeout + SUBMIT_TIMEOUT;
        let begun = Instant::now();
        match connection.call(Request::ChangeVoter(change), timeout).await {
            Ok(Response::ChangeVoter(result)) => result,
            Err(CallError::NotSent | CallError::TooLarge) => Err(VoterChangeError::NotLeader),
            Err(CallError::NoResponse) => {
                let left = timeout.saturating_sub(begun.elapsed());
                self.wait_for_voter_change(change, left).await
            }
            Ok(_) => Err(VoterChangeError::TimedOut(
                "unexpected response type".into(),
            )),
        }
    }

    /// Waits until the membership shows the change. The leader's response was lost, perhaps because
    /// the leader has left.
    async fn wait_for_voter_change(
        &self,
        change: VoterChange,
        limit: Duration,
    ) -> Result<(), VoterChangeError> {
        let mut metrics = self.node.raft.metrics();
        let changed = metrics.wait_for(|m| {
            let membership = m.membership_config.membership();
            let is_changed_voter = |id: &NodeId| {
                let member = membership.get_node(id);
                member.is_some_and(|m| {
                    m.node_id == change.node_id && m.directory_id == change.directory_id
                })
            };
            // While voters change there are two sets of them.
            let settled = membership.get_joint_config().len() == 1;
            settled && change.votes == membership.voter_ids().any(|id| is_changed_voter(&id))
        });
        if let Ok(Ok(_)) = tokio::time::timeout(limit, changed).await {
            return Ok(());
        }
        let reason = "the active controller did not respond";
        Err(VoterChangeError::TimedOut(reason.into()))
    }

    /// The processes whose connections or heartbeats this controller has seen, itself included.
    pub fn presences(&self) -> Presences {
        let mut presences = self.node.peers.presences();
        let own = Presence {
            applied_index: self.image().applied_index,
            suspects: self.node.suspects.lock().clone(),
            speaks_every: Some(self.node.heartbeat_interval),
            ..Presence::new(self.node.incarnation, String::new())
        };
        presences.replace(self.node.member.node_id, own);
        presences.note_disk(
            self.node.member.node_id,
            self.node.incarnation,
            self.slow_disk(),
        );
        presences
    }

    /// When the write of the metadata log began that is in flight.
    #[doc(hidden)]
    pub fn writing_since(&self) -> Option<Instant> {
        self.node.log.activity().writing_since
    }

    /// Estimates the memory of the metadata log.
    #[doc(hidden)]
    pub fn log_heap_bytes(&self) -> u64 {
        self.node.log.heap_bytes()
    }

    /// The report that this process sends with its heartbeats.
    #[doc(hidden)]
    pub fn slow_disk(&self) -> Option<SlowDisk> {
        *self.node.slow_disk.borrow()
    }

    #[doc(hidden)]
    pub fn set_slow_disk(&self, report: Option<SlowDisk>) {
        self.node.slow_disk.send_replace(report);
    }

    /// The directory of the metadata log.
    #[doc(hidden)]
    pub fn directory(&self) -> &Path {
        &self.node.directory
    }

    /// The hung metadata directories of other controllers, by `node.id`. Each controller reports
    /// its own in its responses to this process's heartbeats.
    #[doc(hidden)]
    pub fn hung_controllers(&self) -> BTreeMap<i32, String> {
        self.node.peers.hung_directories()
    }

    /// Whether the image is out of date, because the quorum continues while this member's log
    /// hangs.
    #[doc(hidden)]
    pub fn is_left_behind(&self) -> bool {
        self.node.is_left_behind()
    }

    /// Records whether a leader's response to a fetch is overdue. A new suspect triggers a
    /// heartbeat.
    pub fn suspect(&self, leader: BrokerId, is_silent: bool) {
        let mut suspects = self.node.suspects.lock();
        let changed = if is_silent {
            suspects.insert(leader.0)
        } else {
            suspects.remove(&leader.0)
        };
        drop(suspects);
        if changed && is_silent {
            self.announce();
        }
    }

    /// Returns the reason when the controllers reject this process: another live process has its
    /// `node.id`, or its release does not support the cluster's feature levels.
    pub async fn refused(&self) -> String {
        self.node.rejections.exhausted().await
    }

    /// Returns when a process connected, disconnected, or reported its applied index.
    pub async fn presences_changed(&self) {
        self.node.peers.changed.notified().await;
    }

    /// Sends a heartbeat with the applied index now.
    pub fn announce(&self) {
        self.node.announce.notify_one();
        self.node.peers.changed.notify_waiters();
    }

    /// The slowest of the last round trips to the controllers, at most one second.
    pub fn round_trip(&self) -> Duration {
        self.node.peers.round_trip()
    }

    /// An estimate of the time that one commit takes, from this process's last flush and round
    /// trip. At most three seconds.
    pub fn commit_latency(&self) -> Duration {
        self.node.commit_latency()
    }

    /// The time since an active controller last responded to this process.
    pub fn controller_silence(&self) -> Duration {
        let silence = self.node.leader_silence();
        silence.unwrap_or_else(|| self.node.started_at.elapsed())
    }

    /// Whether a leader with a majority has responded recently. [`Quorum::leader`] also names a
    /// leader from before a restart, and one that has lost its majority.
    pub fn has_active_leader(&self) -> bool {
        let limit = LEADER_SILENCE.saturating_add(self.commit_latency());
        let silence = self.node.leader_silence();
        // A leader whose log hangs still shows the majority that it had before.
        silence.is_some_and(|silence| silence < limit) && !self.node.has_leader_lost_majority()
    }

    #[cfg(test)]
    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    #[cfg(test)]
    pub(crate) fn close_connections(&self) {
        self.node.peers.close();
    }

    #[cfg(test)]
    pub(crate) fn log(&self) -> crate::log_store::LogStore {
        self.node.log.clone()
    }

    #[cfg(test)]
    pub(crate) fn raft(&self) -> &crate::types::Raft {
        &self.node.raft
    }

    /// Returns when this member must stop: its disk has failed, its log or snapshot is corrupt,
    /// another process has taken its `node.id`, or it has founded a second quorum beside its
    /// cluster's. From then on the member is part of no quorum, and the process should exit.
    pub async fn failed(&self) -> String {
        let mut metrics = self.node.raft.metrics();
        let ended = async {
            let stopped = metrics.wait_for(|m| m.running_state.is_err()).await;
            let reason = stopped.ok().and_then(|m| m.running_state.clone().err());
            reason.map_or_else(
                || "the member of the metadata quorum has stopped".to_owned(),
                |error| format!("metadata quorum: {error}"),
            )
        };
        tokio::select! {
            reason = ended => reason,
            reason = self.refused() => reason,
            reason = self.node.second_quorum() => reason,
        }
    }

    /// Leaves the quorum and closes every connection. The address of the listener is free when this
    /// returns.
    pub async fn shutdown(&self) {
        self.node.stop.cancel();
        self.node.listening.close();
        self.node.listening.wait().await;
        if let Err(error) = self.node.raft.shutdown().await {
            tracing::warn!(%error, "the quorum did not stop cleanly");
        }
        self.node.peers.close();
    }
}
