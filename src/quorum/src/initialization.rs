//! Initializes a new quorum, and never a second one beside an existing cluster.
//!
//! A configured voter whose directory is empty waits for the `Hello` of every other voter. The
//! voter initializes the quorum only when all of them have responded and none has a Raft history.
//! All voters write the same first entry.
//!
//! A founder that is the only configured voter cannot know whether it has founded a cluster before
//! and lost its disk. The founder therefore listens first, because the members of such a cluster
//! keep connecting to its address. If any process with a history is connected, the founder joins
//! that cluster instead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::identity::Mismatch;
use crate::node::Node;
use crate::rpc::{Hello, Request, Response};
use crate::types::{Member, NodeId};

/// The time between checks of whether all voters are connected.
const RETRY: Duration = Duration::from_millis(200);
/// How long a sole founder listens if its configuration names other controllers. The time covers a
/// connection attempt that has to time out first.
const LISTEN_FOR_NAMED: Duration = Duration::from_secs(2);
/// The same if it names none, as on every first start of a single node. The time covers three
/// connection attempts.
const LISTEN_FOR_UNNAMED: Duration = Duration::from_millis(300);
/// The time between checks for another quorum.
const SECOND_QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Initializes the quorum together with the other voters, unless it has a history.
    pub async fn initialize_quorum(self: Arc<Self>) {
        let (began, listens_for) = (Instant::now(), self.listens_for());
        while !self.log.has_history() {
            let changed = self.peers.changed.notified();
            if let Some(peer) = self.peers.member_with_history() {
                // Another configured voter may just have been faster.
                if !self.voters.contains_key(&peer) {
                    tracing::warn!(
                        peer,
                        "this controller has no metadata, but a connected node belongs to a cluster: it joins that cluster and founds none"
                    );
                }
                self.found_cluster.cancel();
                return;
            }
            // A connection that has just been accepted gets the time for its handshake.
            let left = listens_for.saturating_sub(began.elapsed());
            let is_in_handshake =
                self.peers.has_pending_handshake() && began.elapsed() < LISTEN_FOR_NAMED;
            if left.is_zero()
                && !is_in_handshake
                && let Some(members) = self.all_voters()
            {
                match self.raft.initialize(members).await {
                    Ok(()) => tracing::info!("the metadata quorum is formed"),
                    Err(error) => tracing::debug!(%error, "another voter was faster"),
                }
                return;
            }
            let pause = if left.is_zero() { RETRY } else { left };
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = changed => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    fn listens_for(&self) -> Duration {
        if self.voters.len() > 1 || self.member.address.is_empty() {
            Duration::ZERO
        } else if self.contacts.is_empty() {
            LISTEN_FOR_UNNAMED
        } else {
            LISTEN_FOR_NAMED
        }
    }

    /// Every configured voter, if all are known and none has a history.
    fn all_voters(&self) -> Option<BTreeMap<NodeId, Member>> {
        let mut members = BTreeMap::from([(self.id, self.member.clone())]);
        for (node_id, address) in &self.voters {
            if *node_id == self.member.node_id {
                continue;
            }
            let hello = self.peers.hello_at(address)?;
            if hello.initialized || hello.member.node_id != *node_id {
                return None;
            }
            members.insert(hello.id, hello.member);
        }
        Some(members)
    }

    /// A founder that has started without a cluster id has made one up, so its former cluster looks
    /// like a foreign one. Unlike a foreign cluster with a stale DNS name, the former cluster
    /// connects to this node's own `node.id` and address.
    pub fn note_older_cluster(&self, hello: &Hello, mismatch: &Mismatch) {
        let own = (self.member.node_id, self.member.address.clone());
        if let Mismatch::Cluster { found, .. } = mismatch
            && self.initial_cluster_id.is_none()
            && hello.initialized
            && hello.destination == Some(own)
        {
            self.older_cluster.get_or_init(|| found.clone());
        }
    }

    /// Returns the reason when this process is the only voter of its quorum, and a connected
    /// controller leads another quorum in which this `node.id` votes. The founder then has come
    /// back empty while no member of its cluster could reach it.
    pub async fn second_quorum(&self) -> String {
        loop {
            tokio::time::sleep(SECOND_QUORUM_CHECK_INTERVAL).await;
            let membership = self.raft.metrics().borrow().membership_config.clone();
            if !membership.voter_ids().eq([self.id]) {
                continue;
            }
            if let Some(cluster) = self.older_cluster.get() {
                return self.founded_again(&format!(
                    "the nodes of cluster {cluster} dial it for an older one"
                ));
            }
            for (id, connection) in self.peers.controllers() {
                if membership.membership().get_node(&id).is_none()
                    && let Ok(Response::Describe(Some(other))) = connection
                        .call(Request::Describe, SECOND_QUORUM_CHECK_INTERVAL)
                        .await
                    && other
                        .voters
                        .iter()
                        .any(|v| v.node_id == self.member.node_id)
                {
                    return self
                        .founded_again(&format!("controller {} leads an older one", other.leader));
                }
            }
        }
    }

    fn founded_again(&self, evidence: &str) -> String {
        format!(
            "metadata quorum: this node has founded a quorum of its own, but {evidence} in which node.id {} is a voter. Set this \
             node's metadata and log directories aside and start it again; it then joins that quorum",
            self.member.node_id
        )
    }
}
