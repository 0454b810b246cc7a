//! Accepts connections, and closes those whose peer is not authorized, or is no longer.
//!
//! An accepted connection serves nothing before its peer has introduced itself and was admitted.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::guard::{CurrentImage, LinkAccess, LinkPeer};
use crate::link::{Handler, Link};
use crate::node::Node;
use crate::rpc::{Hello, Request, Response};

/// For TLS, SASL and the preface together.
pub(crate) const GREETING_TIMEOUT: Duration = Duration::from_secs(15);
/// Between checks of an open connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The other side of a connection.
pub(crate) struct Remote {
    peer: Arc<dyn LinkPeer>,
    /// The first introduction that was admitted. Only a node that dials sends one.
    hello: OnceLock<Hello>,
}

impl Remote {
    pub fn new(peer: Arc<dyn LinkPeer>) -> Arc<Self> {
        let hello = OnceLock::new();
        Arc::new(Self { peer, hello })
    }
}

impl Node {
    /// Takes connections of other members until the process stops.
    pub async fn accept(self: Arc<Self>, listener: TcpListener, index: usize) {
        while let Some(accepted) = self.stop.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((stream, address)) => {
                    self.peers.connection_accepted();
                    self.listening
                        .spawn(self.clone().take(stream, address, index));
                }
                Err(error) => {
                    tracing::warn!(%error, "a quorum connection was not accepted");
                    self.stop.run_until_cancelled(sleep(ACCEPT_PAUSE)).await;
                }
            }
        }
    }

    async fn take(self: Arc<Self>, stream: TcpStream, address: SocketAddr, index: usize) {
        let _ = stream.set_nodelay(true);
        let securing = self.guard.accept(stream, index, self.current_image());
        let securing = timeout(GREETING_TIMEOUT, securing);
        match self.stop.run_until_cancelled(securing).await {
            Some(Ok(Ok(secured))) => {
                let remote = Remote::new(secured.peer);
                let (handler, refused) = (
                    self.accepted_handler(remote.clone()),
                    self.refused_links.clone(),
                );
                let link =
                    Link::start_after_preface(secured.stream, Some(address), handler, refused);
                tokio::spawn(async move {
                    self.watch(&link, &remote).await;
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

    /// Returns when the connection has ended; closes it if its peer loses its access.
    pub async fn watch(&self, link: &Link, remote: &Remote) {
        while timeout(CHECK_INTERVAL, link.closed()).await.is_err() {
            let access = remote.peer.access(&self.current_image());
            if access == LinkAccess::Expired {
                link.close();
            } else if let Err(reason) = self.authorize(access, remote.hello.get()) {
                self.refused_links.note(link.peer(), &reason);
                link.close();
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
        if let Some(reason) = self.refuses(hello) {
            return Response::Refused(reason);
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
