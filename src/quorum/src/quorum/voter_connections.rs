//! The state of this process's connections to the voters, for status pages and metrics.

use std::fmt;

use super::Quorum;

/// The connection from this process to a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterConnection {
    pub node_id: i32,
    pub address: String,
    /// Why there is none.
    pub failure: Option<String>,
}

impl fmt::Display for VoterConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.node_id, self.address)?;
        self.failure
            .iter()
            .try_for_each(|reason| write!(f, " ({reason})"))
    }
}

impl Quorum {
    /// Every voter but this process: those of the membership, or without one those of the
    /// configuration.
    pub fn voter_connections(&self) -> Vec<VoterConnection> {
        let (node, peers) = (&self.node, &self.node.peers);
        let connection = |node_id, address: &String, is_open: bool| VoterConnection {
            node_id,
            address: address.clone(),
            failure: (!is_open).then(|| {
                let failure = peers.connect_failure(address);
                failure.unwrap_or_else(|| "connecting".to_owned())
            }),
        };
        let membership = node.raft.metrics().borrow().membership_config.clone();
        let membership = membership.membership();
        if membership.voter_ids().next().is_none() {
            let named = node.voters.iter();
            let others = named.filter(|(id, _)| **id != node.member.node_id);
            let each = others.map(|(id, at)| connection(*id, at, peers.is_connected(at)));
            return each.collect();
        }
        let others = membership.voter_ids().filter(|id| *id != node.id);
        let each = others.filter_map(|id| {
            let voter = membership.get_node(&id)?;
            Some(connection(
                voter.node_id,
                &voter.address,
                peers.has_outbound_to(id),
            ))
        });
        let mut all: Vec<_> = each.collect();
        all.sort_by_key(|voter| voter.node_id);
        all
    }

    /// Whether a request to a member with this `node.id` would be sent, over a connection that
    /// either side has opened.
    #[doc(hidden)]
    pub fn is_connected_to(&self, node_id: i32) -> bool {
        let membership = self.node.raft.metrics().borrow().membership_config.clone();
        membership.membership().nodes().any(|(id, member)| {
            member.node_id == node_id && self.node.peers.connection_to(*id).is_some()
        })
    }

    /// Voters that this process cannot reach, each with its address and the reason.
    pub fn missing_voters(&self) -> Vec<String> {
        let all = self.voter_connections().into_iter();
        let missing = all.filter(|voter| voter.failure.is_some());
        missing.map(|voter| voter.to_string()).collect()
    }
}
