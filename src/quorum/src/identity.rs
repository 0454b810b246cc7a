//! Checks that a connection leads to the intended node of the same cluster. Addresses move between
//! processes, and names follow late, so an address proves nothing.

use thiserror::Error;

use crate::node::Node;
use crate::rpc::Hello;
use crate::types::NodeId;

/// The expected `node.id` at an address whose node is not known.
pub(crate) const ANY_NODE: i32 = -1;

/// Why two processes must not use a connection.
#[derive(Debug, Error, PartialEq, Eq)]
pub(crate) enum Mismatch {
    #[error("the peer belongs to cluster {found}, and this node to cluster {own}")]
    Cluster { found: String, own: String },
    #[error("the connection is meant for node {wanted} and has reached node {found}")]
    Node { found: i32, wanted: i32 },
    #[error("the address leads to this process")]
    Loop,
    #[error("the peer is not a member of this node's quorum")]
    Outsider,
}

impl Node {
    /// The id in the metadata, or else the one that the node was started with.
    pub fn cluster_id(&self) -> Option<String> {
        let applied = self.image.borrow().cluster_id.clone();
        applied.or_else(|| self.initial_cluster_id.clone())
    }

    pub fn is_member(&self, id: NodeId) -> bool {
        let metrics = self.raft.metrics();
        let membership = metrics.borrow().membership_config.clone();
        membership.membership().get_node(&id).is_some()
    }

    /// Whether this node is a member, and `id` is neither a member nor the leader. A legitimate
    /// peer is that only until it has joined, or until this node has caught up.
    pub fn is_outsider(&self, id: NodeId) -> bool {
        let is_leader = self.raft.metrics().borrow().current_leader == Some(id);
        self.is_member(self.id) && !self.is_member(id) && !is_leader
    }

    /// An outsider with a history and no cluster id: most likely a node of another cluster that
    /// runs release 6b1f8dc.
    pub fn is_unidentified(&self, peer: &Hello) -> bool {
        peer.cluster_id.is_none() && peer.initialized && self.is_outsider(peer.id)
    }

    /// A member belongs to this quorum whatever its directory was formatted with. A peer without
    /// a cluster id is new, or runs release 6b1f8dc.
    pub fn check_cluster(&self, peer: &Hello) -> Result<(), Mismatch> {
        match (peer.cluster_id.clone(), self.cluster_id()) {
            (Some(found), Some(own)) if found != own && !self.is_member(peer.id) => {
                Err(Mismatch::Cluster { found, own })
            }
            _ => Ok(()),
        }
    }

    /// Both sides run this check. `found` is the `node.id` of the side that has accepted.
    pub fn check_peer(&self, peer: &Hello, wanted: i32, found: i32) -> Result<(), Mismatch> {
        self.check_cluster(peer)?;
        if peer.incarnation == self.incarnation {
            Err(Mismatch::Loop)
        } else if wanted != ANY_NODE && wanted != found {
            Err(Mismatch::Node { found, wanted })
        } else {
            Ok(())
        }
    }
}
