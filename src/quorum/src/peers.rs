//! The connections to other processes, and the last heartbeat of each process.
//!
//! Every process keeps a connection to every controller. The controller sends its requests over the
//! same connection, so a broker needs no listener for the quorum. A closed connection is the first
//! sign that a process is down. Every controller notices it at the same moment, whichever of them
//! leads or becomes the leader.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use strandline_types::sync::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use crate::connection::Connection;
use crate::heartbeat::Heartbeat;
use crate::presence::{Presence, Presences};
use crate::rpc::Hello;
use crate::types::{Member, NodeId};

/// A slower response says that the peer was paused, not that the network is slow.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);

#[derive(Default)]
struct State {
    /// For each address, the process that has responded there last, and the connection to it.
    outbound: BTreeMap<String, (Hello, Connection)>,
    /// For each address, the reason why the last connection attempt has failed, if none has
    /// succeeded since.
    failures: HashMap<String, String>,
    inbound: HashMap<NodeId, Vec<Connection>>,
    presences: Presences,
    /// The metadata directories that controllers have reported as hung in their last responses.
    hung_directories: HashMap<NodeId, String>,
    /// The last `Hello` of each member that has connected to this process and still has a presence.
    inbound_hellos: HashMap<NodeId, Hello>,
    /// The number of accepted connections, less the handshakes over them.
    pending_handshakes: usize,
}

impl State {
    /// The open connections that this process has initiated.
    fn open_outbound(&self) -> impl Iterator<Item = (NodeId, &Connection)> {
        let outbound = self
            .outbound
            .values()
            .map(|(hello, connection)| (hello.id, connection));
        outbound.filter(|(_, connection)| !connection.is_closed())
    }
}

#[derive(Default)]
pub(crate) struct Peers {
    state: Mutex<State>,
    /// A process connected, disconnected, or reported its applied index.
    pub changed: Notify,
}

impl Peers {
    pub fn connection_to(&self, id: NodeId) -> Option<Connection> {
        let state = self.state.lock();
        let outbound = state.open_outbound().filter(|(to, _)| *to == id);
        let inbound = state.inbound.get(&id).into_iter().flatten().rev();
        let mut connections = outbound.map(|(_, connection)| connection).chain(inbound);
        connections
            .find(|connection| !connection.is_closed())
            .cloned()
    }

    /// Returns when requests to a member use another connection than `connection`.
    pub async fn replaced(&self, id: NodeId, connection: &Connection) {
        loop {
            let changed = self.changed.notified();
            if self
                .connection_to(id)
                .is_some_and(|now| !now.is_same(connection))
            {
                return;
            }
            changed.await;
        }
    }

    /// The slowest of the last round trips to the controllers.
    pub fn round_trip(&self) -> Duration {
        let state = self.state.lock();
        let slowest = state
            .open_outbound()
            .map(|(_, connection)| connection.round_trip())
            .max();
        slowest.unwrap_or_default().min(MAX_ROUND_TRIP)
    }

    /// The last process of a member. A process with the same `node.id` and another disk is another
    /// member, and says nothing about this one.
    pub fn presence(&self, id: NodeId) -> Option<Presence> {
        let state = self.state.lock();
        let hello = state.inbound_hellos.get(&id)?;
        let presence = state.presences.of(hello.member.node_id, hello.incarnation);
        presence.cloned()
    }

    /// Whether a member is connected and has sent a heartbeat within `limit`.
    pub fn has_recent_heartbeat(&self, id: NodeId, limit: Duration) -> bool {
        let presence = self.presence(id);
        presence.is_some_and(|p| p.gone_since.is_none() && p.last_heard.elapsed() < limit)
    }

    /// The `node.id` of a process whose `Hello` says that it has a history in some quorum.
    pub fn member_with_history(&self) -> Option<i32> {
        let state = self.state.lock();
        let outbound = state.outbound.values().map(|(hello, _)| hello);
        let mut hellos = outbound.chain(state.inbound_hellos.values());
        hellos.find(|h| h.initialized).map(|h| h.member.node_id)
    }

    /// The connected controllers, whichever side has opened the connection.
    pub fn controllers(&self) -> Vec<(NodeId, Connection)> {
        let state = self.state.lock();
        let inbound_hellos = state.inbound_hellos.values();
        let inbound_hellos = inbound_hellos.filter(|hello| !hello.member.address.is_empty());
        let ids = inbound_hellos.map(|hello| hello.id);
        let ids: BTreeSet<NodeId> = ids.chain(state.open_outbound().map(|(id, _)| id)).collect();
        drop(state);
        let connections = ids
            .into_iter()
            .map(|id| Some((id, self.connection_to(id)?)));
        connections.flatten().collect()
    }

    pub fn connection_accepted(&self) {
        let mut state = self.state.lock();
        state.pending_handshakes = state.pending_handshakes.saturating_add(1);
    }

    /// An accepted connection was meant for another process.
    pub fn connection_misdirected(&self) {
        let mut state = self.state.lock();
        state.pending_handshakes = state.pending_handshakes.saturating_sub(1);
    }

    /// Whether an accepted connection has sent no `Hello`. A port check never sends one.
    pub fn has_pending_handshake(&self) -> bool {
        self.state.lock().pending_handshakes > 0
    }

    /// Whether this process has an open outbound connection to a member.
    pub fn has_outbound_to(&self, id: NodeId) -> bool {
        self.state.lock().open_outbound().any(|(to, _)| to == id)
    }

    /// The open connections that this process has initiated.
    pub fn outbound_connections(&self) -> Vec<(NodeId, Connection)> {
        let state = self.state.lock();
        state
            .open_outbound()
            .map(|(id, connection)| (id, connection.clone()))
            .collect()
    }

    /// The leaders that the controllers named in the handshakes of the outbound connections.
    pub fn named_leaders(&self) -> BTreeMap<NodeId, Member> {
        let state = self.state.lock();
        let hellos = state.outbound.values().map(|(hello, _)| hello);
        hellos.filter_map(|hello| hello.leader.clone()).collect()
    }

    /// The `Hello` of the process that responded at `address`, now or before.
    pub fn hello_at(&self, address: &str) -> Option<Hello> {
        let state = self.state.lock();
        state.outbound.get(address).map(|(hello, _)| hello.clone())
    }

    /// Whether the outbound connection to `address` is open.
    pub fn is_connected(&self, address: &str) -> bool {
        let state = self.state.lock();
        state
            .outbound
            .get(address)
            .is_some_and(|(_, connection)| !connection.is_closed())
    }

    pub fn add_outbound(&self, address: &str, hello: Hello, connection: Connection) {
        let mut state = self.state.lock();
        state
            .outbound
            .insert(address.to_owned(), (hello, connection));
        state.failures.remove(address);
        drop(state);
        self.changed.notify_waiters();
    }

    pub fn connect_failed(&self, address: &str, reason: String) {
        self.state
            .lock()
            .failures
            .insert(address.to_owned(), reason);
    }

    pub fn connect_failure(&self, address: &str) -> Option<String> {
        self.state.lock().failures.get(address).cloned()
    }

    /// Records the handshake of an inbound connection.
    pub fn record_hello(&self, hello: &Hello, connection: &Connection) {
        let presence = Presence::new(hello.incarnation, place(hello, connection));
        let mut state = self.state.lock();
        let State {
            presences,
            inbound_hellos,
            ..
        } = &mut *state;
        presences.record_hello(hello.member.node_id, presence);
        inbound_hellos.insert(hello.id, hello.clone());
        inbound_hellos.retain(|_, h| presences.of(h.member.node_id, h.incarnation).is_some());
        state.pending_handshakes = state.pending_handshakes.saturating_sub(1);
        drop(state);
        self.changed.notify_waiters();
    }

    /// Keeps an inbound connection after its handshake.
    pub fn add_inbound(&self, id: NodeId, connection: Connection) {
        self.state
            .lock()
            .inbound
            .entry(id)
            .or_default()
            .push(connection);
    }

    /// Handles a closed inbound connection. If it was the newest of its process, the process counts
    /// as down until a heartbeat arrives over another. Of two connections that a process opens one
    /// after the other, the first may be accepted last.
    pub fn connection_closed(&self, hello: &Hello) {
        let mut state = self.state.lock();
        let Some(connections) = state.inbound.get_mut(&hello.id) else {
            return;
        };
        let newest_ended = connections.last().is_some_and(Connection::is_closed);
        connections.retain(|connection| !connection.is_closed());
        if connections.is_empty() {
            state.inbound.remove(&hello.id);
        }
        if !newest_ended {
            return;
        }
        let known = state
            .presences
            .of_mut(hello.member.node_id, hello.incarnation);
        if let Some(presence) = known {
            presence.gone_since = Some(Instant::now());
        }
        drop(state);
        self.changed.notify_waiters();
    }

    pub fn record_heartbeat(&self, heartbeat: &Heartbeat) {
        let mut state = self.state.lock();
        state.presences.note_disk(
            heartbeat.node_id,
            heartbeat.incarnation,
            heartbeat.slow_disk,
        );
        let known = state
            .presences
            .of_mut(heartbeat.node_id, heartbeat.incarnation);
        if known.is_some_and(|presence| presence.record_heartbeat(heartbeat)) {
            drop(state);
            self.changed.notify_waiters();
        }
    }

    pub fn set_hung_directory(&self, id: NodeId, directory: Option<String>) {
        let mut state = self.state.lock();
        let Some(directory) = directory else {
            state.hung_directories.remove(&id);
            return;
        };
        let connected: BTreeSet<NodeId> = state.open_outbound().map(|(id, _)| id).collect();
        state
            .hung_directories
            .retain(|id, _| connected.contains(id));
        state.hung_directories.insert(id, directory);
    }

    /// The hung metadata directory of each connected controller that has one, by `node.id`.
    pub fn hung_directories(&self) -> BTreeMap<i32, String> {
        let state = self.state.lock();
        let open = state
            .outbound
            .values()
            .filter(|(_, connection)| !connection.is_closed());
        let hung = open.filter_map(|(hello, _)| {
            let directory = state.hung_directories.get(&hello.id)?;
            Some((hello.member.node_id, directory.clone()))
        });
        hung.collect()
    }

    pub fn presences(&self) -> Presences {
        self.state.lock().presences.clone()
    }

    /// The location and the `Hello` of each other live process with this `node.id`.
    pub fn duplicates(&self, node_id: i32, incarnation: Uuid) -> Vec<(String, Option<Hello>)> {
        let state = self.state.lock();
        let hello_of = |duplicate: &Presence| {
            let mut hellos = state.inbound_hellos.values();
            hellos
                .find(|h| h.incarnation == duplicate.incarnation)
                .cloned()
        };
        let duplicates = state
            .presences
            .duplicates(node_id, incarnation, Instant::now());
        duplicates.map(|p| (p.place.clone(), hello_of(p))).collect()
    }

    /// Closes every connection.
    pub fn close(&self) {
        let state = self.state.lock();
        state
            .open_outbound()
            .for_each(|(_, connection)| connection.close());
        let inbound = state.inbound.values().flatten();
        inbound.for_each(Connection::close);
    }
}

/// The location of a process, for messages.
fn place(hello: &Hello, connection: &Connection) -> String {
    match (&hello.member.address, connection.peer()) {
        (address, _) if !address.is_empty() => format!("the controller at {address}"),
        (_, Some(peer)) => format!("the broker at {}", peer.ip()),
        (_, None) => "a broker".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use strandline_metadata::features::SupportedFeatures;
    use strandline_security::Stream;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::connection::ClosedConnectionLog;
    use crate::rpc::Response;

    #[tokio::test]
    async fn a_process_stays_live_when_its_first_connection_is_accepted_last_and_closes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let connection = async || {
            let outbound = TcpStream::connect(address).await.unwrap();
            let (accepted, peer) = listener.accept().await.unwrap();
            let refused = Arc::new(ClosedConnectionLog::new());
            let handler =
                |_: &Connection, _| -> std::pin::Pin<Box<dyn Future<Output = Response> + Send>> {
                    Box::pin(std::future::pending())
                };
            let connection = Connection::start(
                Stream::Plain(accepted),
                Some(peer),
                Arc::new(handler),
                refused,
                Arc::default(),
            );
            (connection, outbound)
        };
        let ((first, _one), (second, _other)) = (connection().await, connection().await);
        let hello = Hello {
            id: 1,
            member: Member {
                node_id: 7,
                directory_id: Uuid::from_u128(1),
                address: String::new(),
                release: String::new(),
                features: SupportedFeatures::default(),
            },
            incarnation: Uuid::from_u128(2),
            initialized: true,
            cluster_id: None,
            destination: None,
            leader: None,
        };
        let peers = Peers::default();
        let is_gone = || {
            let presences = peers.presences();
            let presence = presences.of(7, hello.incarnation).unwrap();
            presence.gone_since.is_some()
        };
        for connection in [&second, &first] {
            peers.record_hello(&hello, connection);
            peers.add_inbound(hello.id, connection.clone());
        }
        first.close();
        peers.connection_closed(&hello);
        assert!(is_gone());
        peers.record_heartbeat(&Heartbeat {
            node_id: 7,
            incarnation: hello.incarnation,
            applied_index: 0,
            suspects: BTreeSet::new(),
            interval_ms: 100,
            slow_disk: None,
        });
        assert!(!is_gone());
        // Its last connection is the newest now.
        second.close();
        peers.connection_closed(&hello);
        assert!(is_gone() && peers.connection_to(hello.id).is_none());
    }
}
