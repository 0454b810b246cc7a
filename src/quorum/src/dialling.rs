//! Keeps a connection to every controller: those of the configuration, and those of the membership.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use strandline_net::Rotation;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::admission::{GREETING_TIMEOUT, Remote};
use crate::identity::{ANY_NODE, Mismatch};
use crate::link::{Handler, Link};
use crate::node::Node;
use crate::rpc::{Hello, Request, Response};
use crate::runtime::spawn;
use crate::types::NodeId;

/// For the TCP handshake with one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// Between attempts to reach a controller.
const REDIAL: Duration = Duration::from_millis(100);
/// Between attempts that fail for credentials or ACLs, or reach another process.
const REDIAL_REFUSED: Duration = Duration::from_secs(1);
/// Between attempts at a bootstrap address that leads to this process, as one of them usually does.
const REDIAL_LOOP: Duration = Duration::from_secs(5);
/// Between checks that every controller is dialled, and that each address has the right node.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// How long a connection may lead to no member, or a joining node to no leader.
const PROBATION: Duration = Duration::from_secs(2);

/// A failed attempt.
struct Failure {
    reason: String,
    redial_after: Duration,
}

impl Failure {
    fn new(reason: impl ToString, redial_after: Duration) -> Self {
        let reason = reason.to_string();
        Self {
            reason,
            redial_after,
        }
    }
}

struct Connected {
    link: Link,
    id: NodeId,
    node_id: i32,
    /// When the SASL session must be replaced.
    renew_at: Option<Instant>,
}

impl Node {
    /// Keeps a connection to the node at `address` until `stop`. Without `node_id`, the membership
    /// says which node that is.
    pub async fn dial(
        self: Arc<Self>,
        address: String,
        node_id: Option<i32>,
        stop: CancellationToken,
    ) {
        let wanted = || {
            node_id
                .or_else(|| self.node_at(&address))
                .unwrap_or(ANY_NODE)
        };
        let mut rotation = Rotation::default();
        while let Some(attempt) = stop
            .run_until_cancelled(self.connect(&address, wanted(), &mut rotation))
            .await
        {
            let connected = match attempt {
                Ok(connected) => connected,
                Err(Failure {
                    reason,
                    redial_after,
                }) => {
                    self.peers.dial_failed(&address, reason);
                    let pause = if rotation.has_untried() {
                        REDIAL
                    } else {
                        redial_after
                    };
                    stop.run_until_cancelled(sleep(pause)).await;
                    continue;
                }
            };
            let Connected { link, renew_at, .. } = &connected;
            self.say_alive(connected.id, link).await;
            let misdirected = async {
                while [ANY_NODE, connected.node_id].contains(&wanted()) {
                    sleep(LOOK_AGAIN).await;
                }
            };
            let renewal = sleep_until(renew_at.unwrap_or_else(Instant::now));
            tokio::select! {
                () = stop.cancelled() => return link.close(),
                () = link.closed() => {}
                () = misdirected => link.close(),
                () = self.until_outsider(connected.id) => {
                    link.close();
                    let reason = Mismatch::Outsider.to_string();
                    self.refused_links.note(link.peer(), &format!("{address}: {reason}"));
                    self.peers.dial_failed(&address, reason);
                    stop.run_until_cancelled(sleep(REDIAL_REFUSED)).await;
                }
                // Another address of a bootstrap name may know the leader.
                () = self.until_leaderless(), if node_id.is_none() => link.close(),
                // The old connection serves its requests until the controller closes it.
                () = renewal, if renew_at.is_some() => {}
            }
            // No pause: a controller soon takes a closed connection for the death of this process.
            self.read_indexes.invalidate();
        }
    }

    /// Returns when a peer has been no member at two checks in a row.
    async fn until_outsider(&self, id: NodeId) {
        loop {
            let was_outsider = self.is_outsider(id);
            sleep(PROBATION).await;
            if was_outsider && self.is_outsider(id) {
                return;
            }
        }
    }

    /// Returns when this node is no member yet and hears from no leader.
    async fn until_leaderless(&self) {
        loop {
            sleep(PROBATION).await;
            let is_led = self
                .leader_silence()
                .is_some_and(|silence| silence < PROBATION);
            if !is_led && !self.is_member(self.id) {
                return;
            }
        }
    }

    /// The `node.id` of the only other member that announces `address`.
    fn node_at(&self, address: &str) -> Option<i32> {
        let membership = self.raft.metrics().borrow().membership_config.clone();
        let members = membership.nodes().map(|(_, member)| member);
        let mut ids = members.filter(|m| m.address == address).map(|m| m.node_id);
        let first = ids.next()?;
        (first != self.member.node_id && ids.all(|id| id == first)).then_some(first)
    }

    /// Dials the controllers that the configuration does not name: those that were added or have
    /// moved, and before this node has joined, the leader that a bootstrap server names.
    pub async fn dial_controllers(self: Arc<Self>) {
        let mut metrics = self.raft.metrics();
        let mut dialling: BTreeMap<NodeId, (String, CancellationToken)> = BTreeMap::new();
        loop {
            let membership = metrics.borrow_and_update().membership_config.clone();
            let is_joining = self.voters.is_empty() && !self.is_member(self.id);
            let mut members = BTreeMap::new();
            if is_joining {
                members = self.peers.named_leaders();
            }
            members.extend(membership.nodes().map(|(id, member)| (*id, member.clone())));
            let address_of = |id: &NodeId| {
                let member = members.get(id)?;
                let configured = self.contacts.get(&member.address);
                let is_configured =
                    configured.is_some_and(|id| id.is_none_or(|id| id == member.node_id));
                (!member.address.is_empty() && !is_configured).then(|| member.address.clone())
            };
            dialling.retain(|id, (address, stop)| {
                // While a controller moves to another listener, the configuration may name one
                // address and the membership the other.
                let is_redundant = self.peers.dialled_to(*id) && !self.peers.is_connected(address);
                let stays = address_of(id).as_ref() == Some(address) && !is_redundant;
                if !stays {
                    stop.cancel();
                }
                stays
            });
            for (id, member) in &members {
                let Some(address) = address_of(id) else {
                    continue;
                };
                let known = *id == self.id || self.peers.dialled_to(*id);
                if known || dialling.contains_key(id) {
                    continue;
                }
                let (node, stop) = (self.clone(), self.stop.child_token());
                spawn(node.dial(address.clone(), Some(member.node_id), stop.clone()));
                dialling.insert(*id, (address, stop));
            }
            tokio::select! {
                () = self.stop.cancelled() => return,
                changed = metrics.wait_for(|m| m.membership_config != membership) => {
                    if changed.is_err() {
                        return;
                    }
                }
                // A configured controller that is not there yet may be one of the members.
                () = sleep(if is_joining { REDIAL } else { LOOK_AGAIN }) => {}
            }
        }
    }

    /// Cancel safe: an unfinished connection is closed.
    async fn connect(
        self: &Arc<Self>,
        address: &str,
        wanted: i32,
        rotation: &mut Rotation,
    ) -> Result<Connected, Failure> {
        let stream = rotation.connect(address, CONNECT_TIMEOUT).await;
        let stream = stream.map_err(|error| Failure::new(error, REDIAL))?;
        let peer = stream.peer_addr().ok();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let secured = timeout(GREETING_TIMEOUT, self.guard.connect(stream, host)).await;
        let secured = secured
            .map_err(io::Error::from)
            .flatten()
            .map_err(|error| {
                if error.kind() != io::ErrorKind::TimedOut {
                    self.refused_links.note(peer, &error);
                }
                let is_refused = error.kind() == io::ErrorKind::InvalidData;
                Failure::new(error, if is_refused { REDIAL_REFUSED } else { REDIAL })
            })?;
        let refused = self.refused_links.clone();
        let link = Link::start(secured.stream, peer, self.dialled_handler(), refused);
        let closing = link.close_on_drop();
        let other = self.greet(&link, address, wanted).await?;
        closing.disarm();
        self.rejections.admitted();
        self.peers.dialled(address, other.clone(), link.clone());
        let connected = Connected {
            link: link.clone(),
            id: other.id,
            node_id: other.member.node_id,
            renew_at: secured.renew_at,
        };
        let node = self.clone();
        spawn(async move {
            node.watch(&link, &Remote::dialled(secured.peer, other))
                .await;
        });
        Ok(connected)
    }

    /// Exchanges introductions, and returns the controller's if both sides accept the other.
    async fn greet(&self, link: &Link, address: &str, wanted: i32) -> Result<Hello, Failure> {
        let hello = Hello {
            destination: Some((wanted, address.to_owned())),
            ..self.hello()
        };
        let logged = |reason: String| {
            self.refused_links
                .note(link.peer(), &format!("{address}: {reason}"));
            Failure::new(reason, REDIAL_REFUSED)
        };
        let check = |other: &Hello| match self.check_peer(other, wanted, other.member.node_id) {
            Err(Mismatch::Loop) if wanted == ANY_NODE => {
                Err(Failure::new(Mismatch::Loop, REDIAL_LOOP))
            }
            checked => checked.map_err(|mismatch| logged(mismatch.to_string())),
        };
        let (is_member, reason) = match link.call(Request::Hello(hello), HELLO_TIMEOUT).await {
            Ok(Response::Hello(other)) => return check(&other).map(|()| other),
            Ok(Response::Rejected(other, reason)) => {
                check(&other)?;
                (self.is_member(other.id), reason)
            }
            // Release 6b1f8dc does not say who it is.
            Ok(Response::Refused(reason)) => (false, reason),
            Ok(Response::Unauthorized(reason)) => {
                return Err(logged(format!(
                    "the controller refuses this node: {reason}"
                )));
            }
            _ => return Err(Failure::new("the peer does not respond", REDIAL)),
        };
        // A stranger cannot end a node that its own quorum accepts.
        let membership = self.raft.metrics().borrow().membership_config.clone();
        if !is_member && self.is_member(self.id) && self.reaches_majority(&membership) {
            return Err(logged(format!(
                "a controller outside the quorum refuses this node: {reason}"
            )));
        }
        self.rejections.refused(reason.clone());
        Err(Failure::new(reason, REDIAL))
    }

    /// Serves a controller that this process has dialled.
    fn dialled_handler(self: &Arc<Self>) -> Handler {
        let node = self.clone();
        Arc::new(move |_: &Link, request: Request| {
            let node = node.clone();
            Box::pin(async move { node.answer(request).await })
        })
    }
}
