//! The processes that are connected, and the processes that have been heard of.
//!
//! Every process dials every controller and keeps that link; the controller sends its requests over the same link, so a
//! broker needs no listener for the quorum. A link that ends is the first sign that a process is gone: every controller
//! notices at the same moment, no matter which of them leads or becomes the leader.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use uuid::Uuid;

use crate::alive::Alive;
use crate::link::Link;
use crate::presence::{Presence, Presences};
use crate::rpc::Hello;
use crate::types::{Member, NodeId};

/// A slower response says that the peer was paused, not that the network is slow.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);

#[derive(Default)]
struct State {
    /// By address: the process that has answered there last, and the link to it.
    dialled: BTreeMap<String, (Hello, Link)>,
    /// By address: why the last dial has failed, if none has succeeded since.
    failures: HashMap<String, String>,
    accepted: HashMap<NodeId, Vec<Link>>,
    presences: Presences,
    /// The last introduction of each member that has dialled this process and still has a presence.
    callers: HashMap<NodeId, Hello>,
    /// Accepted connections, less the introductions over them.
    unintroduced: usize,
}

impl State {
    /// The open links that this process has dialled.
    fn open(&self) -> impl Iterator<Item = (NodeId, &Link)> {
        let dialled = self.dialled.values().map(|(hello, link)| (hello.id, link));
        dialled.filter(|(_, link)| !link.is_closed())
    }
}

#[derive(Default)]
pub(crate) struct Peers {
    state: Mutex<State>,
    /// A process connected, disconnected, or reported its applied index.
    pub changed: Notify,
}

impl Peers {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    pub fn link_to(&self, id: NodeId) -> Option<Link> {
        let state = self.lock();
        let dialled = state.open().filter(|(to, _)| *to == id);
        let accepted = state.accepted.get(&id).into_iter().flatten().rev();
        let mut links = dialled.map(|(_, link)| link).chain(accepted);
        links.find(|link| !link.is_closed()).cloned()
    }

    /// Returns when requests to a member use another connection than `link`.
    pub async fn replaced(&self, id: NodeId, link: &Link) {
        loop {
            let changed = self.changed.notified();
            if self.link_to(id).is_some_and(|now| !now.is_same(link)) {
                return;
            }
            changed.await;
        }
    }

    /// The slowest of the last round trips to the controllers.
    pub fn round_trip(&self) -> Duration {
        let state = self.lock();
        let slowest = state.open().map(|(_, link)| link.round_trip()).max();
        slowest.unwrap_or_default().min(MAX_ROUND_TRIP)
    }

    /// The last process of a member. A process with the same `node.id` and another disk is another
    /// member, and says nothing about this one.
    pub fn presence(&self, id: NodeId) -> Option<Presence> {
        let state = self.lock();
        let hello = state.callers.get(&id)?;
        let presence = state.presences.of(hello.member.node_id, hello.incarnation);
        presence.cloned()
    }

    /// Whether a member is connected and has sent a sign of life within `limit`.
    pub fn was_heard(&self, id: NodeId, limit: Duration) -> bool {
        let presence = self.presence(id);
        presence.is_some_and(|p| p.gone_since.is_none() && p.last_heard.elapsed() < limit)
    }

    /// The `node.id` of a process that has introduced itself as part of some quorum's history.
    pub fn member_with_history(&self) -> Option<i32> {
        let state = self.lock();
        let dialled = state.dialled.values().map(|(hello, _)| hello);
        let mut hellos = dialled.chain(state.callers.values());
        hellos.find(|h| h.initialized).map(|h| h.member.node_id)
    }

    /// The connected controllers, whichever side has dialled.
    pub fn controllers(&self) -> Vec<(NodeId, Link)> {
        let state = self.lock();
        let callers = state.callers.values();
        let callers = callers.filter(|hello| !hello.member.address.is_empty());
        let ids = callers.map(|hello| hello.id);
        let ids: BTreeSet<NodeId> = ids.chain(state.open().map(|(id, _)| id)).collect();
        drop(state);
        let links = ids.into_iter().map(|id| Some((id, self.link_to(id)?)));
        links.flatten().collect()
    }

    pub fn connection_accepted(&self) {
        let mut state = self.lock();
        state.unintroduced = state.unintroduced.saturating_add(1);
    }

    /// An accepted connection was meant for another process.
    pub fn connection_misdirected(&self) {
        let mut state = self.lock();
        state.unintroduced = state.unintroduced.saturating_sub(1);
    }

    /// Whether an accepted connection has not introduced itself. A port check never does.
    pub fn awaits_introduction(&self) -> bool {
        self.lock().unintroduced > 0
    }

    /// Whether this process keeps a link of its own to a member.
    pub fn dialled_to(&self, id: NodeId) -> bool {
        self.lock().open().any(|(to, _)| to == id)
    }

    /// The open links that this process has dialled.
    pub fn links(&self) -> Vec<(NodeId, Link)> {
        let state = self.lock();
        state.open().map(|(id, link)| (id, link.clone())).collect()
    }

    /// The leaders that the dialled controllers named in their last introductions.
    pub fn named_leaders(&self) -> BTreeMap<NodeId, Member> {
        let state = self.lock();
        let hellos = state.dialled.values().map(|(hello, _)| hello);
        hellos.filter_map(|hello| hello.leader.clone()).collect()
    }

    /// The introduction of the process that answered at `address`, now or before.
    pub fn introduced(&self, address: &str) -> Option<Hello> {
        let state = self.lock();
        state.dialled.get(address).map(|(hello, _)| hello.clone())
    }

    /// Whether this process keeps a link to the process that answered at `address`.
    pub fn is_connected(&self, address: &str) -> bool {
        let state = self.lock();
        state
            .dialled
            .get(address)
            .is_some_and(|(_, link)| !link.is_closed())
    }

    pub fn dialled(&self, address: &str, hello: Hello, link: Link) {
        let mut state = self.lock();
        state.dialled.insert(address.to_owned(), (hello, link));
        state.failures.remove(address);
        drop(state);
        self.changed.notify_waiters();
    }

    pub fn dial_failed(&self, address: &str, reason: String) {
        self.lock().failures.insert(address.to_owned(), reason);
    }

    pub fn dial_failure(&self, address: &str) -> Option<String> {
        self.lock().failures.get(address).cloned()
    }

    /// A process has introduced itself over a link that it dialled.
    pub fn came(&self, hello: &Hello, link: &Link) {
        let presence = Presence::new(hello.incarnation, place(hello, link));
        let mut state = self.lock();
        let State {
            presences, callers, ..
        } = &mut *state;
        presences.came(hello.member.node_id, presence);
        callers.insert(hello.id, hello.clone());
        callers.retain(|_, h| presences.of(h.member.node_id, h.incarnation).is_some());
        state.unintroduced = state.unintroduced.saturating_sub(1);
        drop(state);
        self.changed.notify_waiters();
    }

    /// Keeps a link over which a process has introduced itself.
    pub fn accepted(&self, id: NodeId, link: Link) {
        self.lock().accepted.entry(id).or_default().push(link);
    }

    /// An accepted link has ended. The newest one of a process says that the process is gone, until it is heard over another: of
    /// two links that were dialled one after the other, the first may be accepted last.
    pub fn ended(&self, hello: &Hello) {
        let mut state = self.lock();
        let Some(links) = state.accepted.get_mut(&hello.id) else {
            return;
        };
        let newest_ended = links.last().is_some_and(Link::is_closed);
        links.retain(|link| !link.is_closed());
        if links.is_empty() {
            state.accepted.remove(&hello.id);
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

    pub fn heard(&self, alive: &Alive) {
        let mut state = self.lock();
        state
            .presences
            .note_disk(alive.node_id, alive.incarnation, alive.slow_disk);
        let known = state.presences.of_mut(alive.node_id, alive.incarnation);
        if known.is_some_and(|presence| presence.hear(alive)) {
            drop(state);
            self.changed.notify_waiters();
        }
    }

    pub fn presences(&self) -> Presences {
        self.lock().presences.clone()
    }

    /// Other processes that live and have this `node.id`: their places and introductions.
    pub fn rivals(&self, node_id: i32, incarnation: Uuid) -> Vec<(String, Option<Hello>)> {
        let state = self.lock();
        let hello_of = |rival: &Presence| {
            let mut hellos = state.callers.values();
            hellos.find(|h| h.incarnation == rival.incarnation).cloned()
        };
        let rivals = state.presences.rivals(node_id, incarnation, Instant::now());
        rivals.map(|p| (p.place.clone(), hello_of(p))).collect()
    }

    /// Ends every link.
    pub fn close(&self) {
        let state = self.lock();
        state.open().for_each(|(_, link)| link.close());
        let accepted = state.accepted.values().flatten();
        accepted.for_each(Link::close);
    }
}

/// Where a process runs, for people.
fn place(hello: &Hello, link: &Link) -> String {
    match (&hello.member.address, link.peer()) {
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
    use crate::link::RefusedLinks;
    use crate::rpc::Response;

    #[tokio::test]
    async fn a_process_lives_on_when_the_first_of_its_links_was_accepted_last_and_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let link = async || {
            let dialled = TcpStream::connect(address).await.unwrap();
            let (accepted, peer) = listener.accept().await.unwrap();
            let refused = Arc::new(RefusedLinks::new());
            let answer =
                |_: &Link, _| -> std::pin::Pin<Box<dyn Future<Output = Response> + Send>> {
                    Box::pin(std::future::pending())
                };
            let link = Link::start(
                Stream::Plain(accepted),
                Some(peer),
                Arc::new(answer),
                refused,
            );
            (link, dialled)
        };
        let ((first, _one), (second, _other)) = (link().await, link().await);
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
        for link in [&second, &first] {
            peers.came(&hello, link);
            peers.accepted(hello.id, link.clone());
        }
        first.close();
        peers.ended(&hello);
        assert!(is_gone());
        peers.heard(&Alive {
            node_id: 7,
            incarnation: hello.incarnation,
            applied_index: 0,
            suspects: BTreeSet::new(),
            every_ms: 100,
            slow_disk: None,
        });
        assert!(!is_gone());
        // Its last link is the newest now.
        second.close();
        peers.ended(&hello);
        assert!(is_gone() && peers.link_to(hello.id).is_none());
    }
}
