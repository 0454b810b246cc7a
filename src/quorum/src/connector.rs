//! Keeps a connection to every controller: those of the configuration, and those of the membership.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use strandline_net::Rotation;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::admission::{RemotePeer, SETUP_TIMEOUT};
use crate::connection::{Connection, Handler};
use crate::identity::{ANY_NODE, Mismatch};
use crate::node::Node;
use crate::rpc::{Hello, Request, Response};
use crate::runtime::spawn;
use crate::types::NodeId;

/// The timeout of the TCP handshake with one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between attempts to reach a controller.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);
/// The pause after an attempt that fails for credentials or ACLs, or reaches another process.
const REJECTED_BACKOFF: Duration = Duration::from_secs(1);
/// The pause after an attempt at a bootstrap address that leads to this process, as one of them
/// usually does.
const LOOP_BACKOFF: Duration = Duration::from_secs(5);
/// The time between checks that every controller has a connection, and that each address has the
/// right node.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a connection may lead to no member, or a joining node to no leader.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A failed attempt.
struct ConnectFailure {
    reason: String,
    backoff: Duration,
}

impl ConnectFailure {
    fn new(reason: impl ToString, backoff: Duration) -> Self {
        let reason = reason.to_string();
        Self { reason, backoff }
    }
}

struct Connected {
    connection: Connection,
    id: NodeId,
    node_id: i32,
    /// When the SASL session must be replaced.
    renew_at: Option<Instant>,
}

impl Node {
    /// Keeps a connection to the node at `address` until `stop`. Without `node_id`, the membership
    /// says which node that is.
    pub async fn keep_connected(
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
                Err(ConnectFailure { reason, backoff }) => {
                    self.peers.connect_failed(&address, reason);
                    let pause = if rotation.has_untried() {
                        RECONNECT_BACKOFF
                    } else {
                        backoff
                    };
                    stop.run_until_cancelled(sleep(pause)).await;
                    continue;
                }
            };
            let Connected {
                connection,
                renew_at,
                ..
            } = &connected;
            self.send_heartbeat(connected.id, connection).await;
            let misdirected = async {
                while [ANY_NODE, connected.node_id].contains(&wanted()) {
                    sleep(CHECK_INTERVAL).await;
                }
            };
            let renewal = sleep_until(renew_at.unwrap_or_else(Instant::now));
            tokio::select! {
                () = stop.cancelled() => return connection.close(),
                () = connection.closed() => {}
                () = misdirected => connection.close(),
                () = self.until_outsider(connected.id) => {
                    connection.close();
                    let reason = Mismatch::Outsider.to_string();
                    self.closed_connection_log.note(connection.peer(), &format!("{address}: {reason}"));
                    self.peers.connect_failed(&address, reason);
                    stop.run_until_cancelled(sleep(REJECTED_BACKOFF)).await;
                }
                // Another address of a bootstrap name may know the leader.
                () = self.until_leaderless(), if node_id.is_none() => connection.close(),
                // The old connection serves its requests until the controller closes it.
                () = renewal, if renew_at.is_some() => {}
            }
            // Reconnect at once, because a controller soon takes a closed connection for the exit
            // of this process.
            self.read_indexes.invalidate();
        }
    }

    /// Returns when a peer has been no member at two checks in a row.
    async fn until_outsider(&self, id: NodeId) {
        loop {
            let was_outsider = self.is_outsider(id);
            sleep(GRACE_PERIOD).await;
            if was_outsider && self.is_outsider(id) {
                return;
            }
        }
    }

    /// Returns when this node is no member yet and no leader responds to its heartbeats.
    async fn until_leaderless(&self) {
        loop {
            sleep(GRACE_PERIOD).await;
            let is_led = self
                .leader_silence()
                .is_some_and(|silence| silence < GRACE_PERIOD);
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

    /// Connects to the controllers that the configuration does not name. These are controllers that
    /// were added or have moved, and, before this node has joined, the leader that a bootstrap
    /// server names.
    pub async fn connect_to_controllers(self: Arc<Self>) {
        let mut metrics = self.raft.metrics();
        let mut connectors: BTreeMap<NodeId, (String, CancellationToken)> = BTreeMap::new();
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
            connectors.retain(|id, (address, stop)| {
                // While a controller moves to another listener, the configuration may name one
                // address and the membership the other.
                let is_redundant =
                    self.peers.has_outbound_to(*id) && !self.peers.is_connected(address);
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
                let known = *id == self.id || self.peers.has_outbound_to(*id);
                if known || connectors.contains_key(id) {
                    continue;
                }
                let (node, stop) = (self.clone(), self.stop.child_token());
                spawn(node.keep_connected(address.clone(), Some(member.node_id), stop.clone()));
                connectors.insert(*id, (address, stop));
            }
            tokio::select! {
                () = self.stop.cancelled() => return,
                changed = metrics.wait_for(|m| m.membership_config != membership) => {
                    if changed.is_err() {
                        return;
                    }
                }
                // A configured controller that is not there yet may be one of the members.
                () = sleep(if is_joining { RECONNECT_BACKOFF } else { CHECK_INTERVAL }) => {}
            }
        }
    }

    /// Cancel safe: an unfinished connection is closed.
    async fn connect(
        self: &Arc<Self>,
        address: &str,
        wanted: i32,
        rotation: &mut Rotation,
    ) -> Result<Connected, ConnectFailure> {
        let stream = rotation.connect(address, CONNECT_TIMEOUT).await;
        let stream = stream.map_err(|error| ConnectFailure::new(error, RECONNECT_BACKOFF))?;
        let peer = stream.peer_addr().ok();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let secured = timeout(SETUP_TIMEOUT, self.guard.connect(stream, host)).await;
        let secured = secured
            .map_err(io::Error::from)
            .flatten()
            .map_err(|error| {
                if error.kind() != io::ErrorKind::TimedOut {
                    self.closed_connection_log.note(peer, &error);
                }
                let is_refused = error.kind() == io::ErrorKind::InvalidData;
                ConnectFailure::new(
                    error,
                    if is_refused {
                        REJECTED_BACKOFF
                    } else {
                        RECONNECT_BACKOFF
                    },
                )
            })?;
        let refused = self.closed_connection_log.clone();
        let connection = Connection::start(
            secured.stream,
            peer,
            self.outbound_handler(),
            refused,
            self.counters.clone(),
        );
        let closing = connection.close_on_drop();
        let other = self.handshake(&connection, address, wanted).await?;
        closing.disarm();
        self.rejections.admitted();
        self.peers
            .add_outbound(address, other.clone(), connection.clone());
        let connected = Connected {
            connection: connection.clone(),
            id: other.id,
            node_id: other.member.node_id,
            renew_at: secured.renew_at,
        };
        let node = self.clone();
        spawn(async move {
            node.watch(&connection, &RemotePeer::outbound(secured.peer, other))
                .await;
        });
        Ok(connected)
    }

    /// Exchanges `Hello` messages, and returns the controller's if both sides accept the other.
    async fn handshake(
        &self,
        connection: &Connection,
        address: &str,
        wanted: i32,
    ) -> Result<Hello, ConnectFailure> {
        let hello = Hello {
            destination: Some((wanted, address.to_owned())),
            ..self.hello()
        };
        let logged = |reason: String| {
            self.closed_connection_log
                .note(connection.peer(), &format!("{address}: {reason}"));
            ConnectFailure::new(reason, REJECTED_BACKOFF)
        };
        let check = |other: &Hello| match self.check_peer(other, wanted, other.member.node_id) {
            // After the loss of its disks, this node is still a member under its earlier identity.
            Err(Mismatch::Loop) if [ANY_NODE, self.member.node_id].contains(&wanted) => {
                Err(ConnectFailure::new(Mismatch::Loop, LOOP_BACKOFF))
            }
            checked => checked.map_err(|mismatch| logged(mismatch.to_string())),
        };
        let (is_member, reason) = match connection.call(Request::Hello(hello), HELLO_TIMEOUT).await
        {
            Ok(Response::Hello(other)) => return check(&other).map(|()| other),
            Ok(Response::Rejected(other, reason)) => {
                check(&other)?;
                (self.is_member(other.id), reason)
            }
            // Release 6b1f8dc does not identify itself in a rejection.
            Ok(Response::Refused(reason)) => (false, reason),
            Ok(Response::Unauthorized(reason)) => {
                return Err(logged(format!(
                    "the controller refuses this node: {reason}"
                )));
            }
            _ => {
                return Err(ConnectFailure::new(
                    "the peer does not respond",
                    RECONNECT_BACKOFF,
                ));
            }
        };
        // A controller outside the quorum must not stop a node that its own quorum accepts.
        let membership = self.raft.metrics().borrow().membership_config.clone();
        if !is_member && self.is_member(self.id) && self.reaches_majority(&membership) {
            return Err(logged(format!(
                "a controller outside the quorum refuses this node: {reason}"
            )));
        }
        self.rejections.refused(reason.clone());
        Err(ConnectFailure::new(reason, RECONNECT_BACKOFF))
    }

    /// Serves the requests that a controller sends over an outbound connection.
    fn outbound_handler(self: &Arc<Self>) -> Handler {
        let node = self.clone();
        Arc::new(move |_: &Connection, request: Request| {
            let node = node.clone();
            Box::pin(async move { node.handle_request(request).await })
        })
    }
}
