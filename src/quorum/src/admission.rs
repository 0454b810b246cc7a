//! Accepts connections, and closes those whose peer is silent, of another cluster, or not authorized.
//!
//! An accepted connection serves nothing before its peer has introduced itself and was admitted.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::guard::{CurrentImage, LinkAccess, LinkPeer};
use crate::identity::{ANY_NODE, Mismatch};
use crate::link::{Handler, Link};
use crate::node::Node;
use crate::rpc::{Hello, Request, Response};
use crate::runtime::spawn;
use crate::strangers::{Arrival, Strangers};

/// For TLS, SASL and the preface together.
pub(crate) const GREETING_TIMEOUT: Duration = Duration::from_secs(15);
/// Between checks of an open connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is closed after this many checks without a frame from an admitted peer. Peers send
/// several a second. Checks are counted, not seconds, so a pause of this process closes nothing.
const MAX_SILENT_CHECKS: u32 = 15;
/// An unidentified caller has this many checks to become a member.
const MAX_UNIDENTIFIED_CHECKS: u32 = 3;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The other side of a connection.
pub(crate) struct Remote {
    peer: Arc<dyn LinkPeer>,
    /// The first introduction that was admitted.
    hello: OnceLock<Hello>,
    /// `None` if this node has dialled.
    arrival: Option<Arc<Arrival>>,
}

impl Remote {
    fn accepted(peer: Arc<dyn LinkPeer>, arrival: Arc<Arrival>) -> Arc<Self> {
        Arc::new(Self {
            peer,
            hello: OnceLock::new(),
            arrival: Some(arrival),
        })
    }

    pub fn dialled(peer: Arc<dyn LinkPeer>, hello: Hello) -> Self {
        Self {
            peer,
            hello: hello.into(),
            arrival: None,
        }
    }

    fn is_dialled(&self) -> bool {
        self.arrival.is_none()
    }
}

impl Node {
    /// Takes connections of other members until the process stops. `index` is below `listeners`.
    pub async fn accept(self: Arc<Self>, listener: TcpListener, index: usize, listeners: usize) {
        let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        let mut strangers = Strangers::new(descriptors.current, listeners);
        while let Some(accepted) = self.stop.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((stream, address)) => {
                    self.peers.connection_accepted();
                    let arrival = strangers.add(address.ip());
                    self.listening
                        .spawn(self.clone().take(stream, address, index, arrival));
                }
                Err(error) => {
                    tracing::warn!(%error, "a quorum connection was not accepted");
                    self.stop.run_until_cancelled(sleep(ACCEPT_PAUSE)).await;
                }
            }
        }
    }

    async fn take(
        self: Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        index: usize,
        arrival: Arc<Arrival>,
    ) {
        let _ = stream.set_nodelay(true);
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let securing = self.guard.accept(stream, index, self.current_image());
        let securing = timeout(GREETING_TIMEOUT, securing);
        let securing = arrival.displaced.run_until_cancelled(securing);
        let secured = self.stop.run_until_cancelled(securing).await;
        match secured.flatten() {
            Some(Ok(Ok(secured))) => {
                let remote = Remote::accepted(secured.peer, arrival.clone());
                let (handler, refused) = (
                    self.accepted_handler(remote.clone()),
                    self.refused_links.clone(),
                );
                let link =
                    Link::start_after_preface(secured.stream, Some(address), handler, refused);
                spawn(async move {
                    let watching = self.watch(&link, &remote);
                    if arrival
                        .displaced
                        .run_until_cancelled(watching)
                        .await
                        .is_none()
                    {
                        link.close();
                    }
                    if let Some(hello) = remote.hello.get() {
                        self.peers.ended(hello);
                    }
                });
            }
            Some(Ok(Err(error))) if error.kind() == io::ErrorKind::InvalidData => {
                self.refused_links.note(Some(address), &error);
            }
            _ => {}
        }
    }

    /// Returns when the connection has ended; closes it if its peer falls silent or loses its access.
    pub async fn watch(&self, link: &Link, remote: &Remote) {
        let (mut frames, mut silent_checks, mut unidentified_checks) = (0, 0, 0);
        while timeout(CHECK_INTERVAL, link.closed()).await.is_err() {
            let hello = remote.hello.get();
            let before = std::mem::replace(&mut frames, link.frames_received());
            let is_heard = hello.is_some() && frames != before;
            silent_checks = if is_heard { 0 } else { silent_checks + 1 };
            let access = remote.peer.access(&self.current_image());
            if access == LinkAccess::Expired || silent_checks >= MAX_SILENT_CHECKS {
                return link.close();
            }
            let is_unidentified =
                !remote.is_dialled() && hello.is_some_and(|h| self.is_unidentified(h));
            unidentified_checks = if is_unidentified {
                unidentified_checks + 1
            } else {
                0
            };
            // This node may have learnt its cluster id since the introduction.
            let same_cluster = match hello {
                _ if unidentified_checks >= MAX_UNIDENTIFIED_CHECKS => Err(Mismatch::Outsider),
                Some(hello) => self.check_cluster(hello),
                None => Ok(()),
            };
            let authorized = self.authorize(access, hello.filter(|_| !remote.is_dialled()));
            if let Err(reason) = same_cluster.map_err(|e| e.to_string()).and(authorized) {
                self.refused_links.note(link.peer(), &reason);
                return link.close();
            }
        }
    }

    fn accepted_handler(self: &Arc<Self>, remote: Arc<Remote>) -> Handler {
        let node = self.clone();
        Arc::new(move |link: &Link, request: Request| {
            let (node, link, remote) = (node.clone(), link.clone(), remote.clone());
            Box::pin(async move {
                match request {
                    Request::Hello(hello) => node.introduce(&link, &remote, &hello),
                    other if remote.hello.get().is_some() => node.answer(other).await,
                    _ => Response::Refused("the peer has not introduced itself".into()),
                }
            })
        })
    }

    fn introduce(&self, link: &Link, remote: &Remote, hello: &Hello) -> Response {
        let access = remote.peer.access(&self.current_image());
        if let Err(reason) = self.authorize(access, Some(hello)) {
            self.refused_links.note(link.peer(), &reason);
            return Response::Unauthorized(reason);
        }
        let wanted = hello.destination.as_ref().map_or(ANY_NODE, |(id, _)| *id);
        if let Err(mismatch) = self.check_peer(hello, wanted, self.member.node_id) {
            self.peers.connection_misdirected();
            self.note_older_cluster(hello, &mismatch);
            if mismatch != Mismatch::Loop {
                self.refused_links.note(link.peer(), &mismatch);
            }
            return Response::Rejected(self.hello(), mismatch.to_string());
        }
        if let Some(reason) = self.refuses(hello) {
            return match hello.destination {
                Some(_) => Response::Rejected(self.hello(), reason),
                None => Response::Refused(reason),
            };
        }
        if let Some(arrival) = &remote.arrival {
            arrival.note_introduced();
        }
        if remote.hello.set(hello.clone()).is_ok() {
            self.peers.accepted(hello.id, link.clone());
        }
        self.peers.came(hello, link);
        // `take` may have missed the introduction of a connection that has just ended.
        if link.is_closed() {
            self.peers.ended(hello);
        }
        Response::Hello(self.hello())
    }

    fn authorize(&self, access: LinkAccess, hello: Option<&Hello>) -> Result<(), String> {
        let membership = self.raft.metrics().borrow().membership_config.clone();
        let membership = membership.membership();
        let is_known = |hello: &Hello| {
            let node_id = hello.member.node_id;
            let mut members = membership
                .nodes()
                .filter(|(_, member)| member.node_id == node_id)
                .peekable();
            match members.peek() {
                Some(_) => members.any(|(id, _)| *id == hello.id),
                None => self.voters.contains_key(&node_id),
            }
        };
        let is_voter = |hello: &Hello| membership.voter_ids().any(|id| id == hello.id);
        match access {
            LinkAccess::Expired => Err("the SASL session has expired".into()),
            LinkAccess::AnyNode => Ok(()),
            LinkAccess::KnownNode(_) if hello.is_some_and(is_known) => Ok(()),
            LinkAccess::Voter(_) if hello.is_some_and(is_voter) => Ok(()),
            LinkAccess::KnownNode(reason)
            | LinkAccess::Voter(reason)
            | LinkAccess::Denied(reason) => Err(reason),
        }
    }

    fn current_image(&self) -> CurrentImage {
        let image = self.image.borrow().clone();
        let log_end = self.raft.metrics().borrow().last_log_index;
        // A leader may have truncated the end of the recovered log.
        let recovered = log_end.map_or(self.recovered_index, |end| end.min(self.recovered_index));
        (image.applied_index >= recovered).then_some(image)
    }
}
