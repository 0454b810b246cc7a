//! Accepts connections, and closes those whose peer is silent, of another cluster, or not
//! authorized.
//!
//! An accepted connection serves no request before its peer has sent a `Hello` and was admitted.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use thiserror::Error;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::connection::{Connection, Handler};
use crate::guard::{AuthenticatedPeer, CurrentImage, PeerAccess};
use crate::identity::{ANY_NODE, Mismatch};
use crate::node::Node;
use crate::pending_connections::{PendingConnection, PendingConnections};
use crate::rpc::{Hello, Request, Response};
use crate::runtime::spawn;

/// For TLS, SASL and the preface together.
pub(crate) const SETUP_TIMEOUT: Duration = Duration::from_secs(15);
/// The time between checks of an open connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is closed after this many checks without a frame from an admitted peer. Peers send
/// several a second. Checks are counted, not seconds, so a pause of this process closes nothing.
const MAX_SILENT_CHECKS: u32 = 15;
/// An unidentified caller has this many checks to become a member.
const MAX_UNIDENTIFIED_CHECKS: u32 = 3;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Why a peer may not use its connection.
#[derive(Debug, Error)]
enum AccessError {
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    #[error("the SASL session has expired")]
    SessionExpired,
    /// The reason comes from the guard.
    #[error("{0}")]
    Denied(String),
}

/// The other side of a connection.
pub(crate) struct RemotePeer {
    peer: Arc<dyn AuthenticatedPeer>,
    /// The first `Hello` that was admitted.
    hello: OnceLock<Hello>,
    /// `None` for an outbound connection.
    pending: Option<Arc<PendingConnection>>,
}

impl RemotePeer {
    fn inbound(peer: Arc<dyn AuthenticatedPeer>, pending: Arc<PendingConnection>) -> Arc<Self> {
        Arc::new(Self {
            peer,
            hello: OnceLock::new(),
            pending: Some(pending),
        })
    }

    pub fn outbound(peer: Arc<dyn AuthenticatedPeer>, hello: Hello) -> Self {
        Self {
            peer,
            hello: hello.into(),
            pending: None,
        }
    }

    fn is_outbound(&self) -> bool {
        self.pending.is_none()
    }
}

impl Node {
    /// Accepts connections of other members until the process stops. `index` is below `listeners`.
    pub async fn accept(self: Arc<Self>, listener: TcpListener, index: usize, listeners: usize) {
        let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        let mut pending_connections = PendingConnections::new(descriptors.current, listeners);
        while let Some(accepted) = self.stop.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((stream, address)) => {
                    self.peers.connection_accepted();
                    let pending = pending_connections.add(address.ip());
                    self.listening
                        .spawn(self.clone().serve_inbound(stream, address, index, pending));
                }
                Err(error) => {
                    tracing::warn!(%error, "a quorum connection was not accepted");
                    self.stop.run_until_cancelled(sleep(ACCEPT_PAUSE)).await;
                }
            }
        }
    }

    async fn serve_inbound(
        self: Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        index: usize,
        pending: Arc<PendingConnection>,
    ) {
        let _ = stream.set_nodelay(true);
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let securing = self.guard.accept(stream, index, self.current_image());
        let securing = timeout(SETUP_TIMEOUT, securing);
        let securing = pending.evicted.run_until_cancelled(securing);
        let secured = self.stop.run_until_cancelled(securing).await;
        match secured.flatten() {
            Some(Ok(Ok(secured))) => {
                let remote = RemotePeer::inbound(secured.peer, pending.clone());
                let (handler, refused) = (
                    self.inbound_handler(remote.clone()),
                    self.closed_connection_log.clone(),
                );
                let connection = Connection::start_after_preface(
                    secured.stream,
                    Some(address),
                    handler,
                    refused,
                    self.counters.clone(),
                );
                spawn(async move {
                    let watching = self.watch(&connection, &remote);
                    if pending
                        .evicted
                        .run_until_cancelled(watching)
                        .await
                        .is_none()
                    {
                        connection.close();
                    }
                    if let Some(hello) = remote.hello.get() {
                        self.peers.connection_closed(hello);
                    }
                });
            }
            Some(Ok(Err(error))) if error.kind() == io::ErrorKind::InvalidData => {
                self.closed_connection_log.note(Some(address), &error);
            }
            _ => {}
        }
    }

    /// Returns when the connection is closed. Closes it if its peer falls silent or loses its
    /// access.
    pub async fn watch(&self, connection: &Connection, remote: &RemotePeer) {
        let (mut frames, mut silent_checks, mut unidentified_checks) = (0, 0, 0);
        while timeout(CHECK_INTERVAL, connection.closed()).await.is_err() {
            let hello = remote.hello.get();
            let before = std::mem::replace(&mut frames, connection.frames_received());
            let has_received = hello.is_some() && frames != before;
            silent_checks = if has_received { 0 } else { silent_checks + 1 };
            let access = remote.peer.access(&self.current_image());
            if access == PeerAccess::Expired || silent_checks >= MAX_SILENT_CHECKS {
                return connection.close();
            }
            let is_unidentified =
                !remote.is_outbound() && hello.is_some_and(|h| self.is_unidentified(h));
            unidentified_checks = if is_unidentified {
                unidentified_checks + 1
            } else {
                0
            };
            // This node may have learnt its cluster id since the handshake.
            let same_cluster = match hello {
                _ if unidentified_checks >= MAX_UNIDENTIFIED_CHECKS => Err(Mismatch::Outsider),
                Some(hello) => self.check_cluster(hello),
                None => Ok(()),
            };
            let authorized = self.authorize(access, hello.filter(|_| !remote.is_outbound()));
            if let Err(reason) = same_cluster.map_err(AccessError::from).and(authorized) {
                self.closed_connection_log.note(connection.peer(), &reason);
                return connection.close();
            }
        }
    }

    fn inbound_handler(self: &Arc<Self>, remote: Arc<RemotePeer>) -> Handler {
        let node = self.clone();
        Arc::new(move |connection: &Connection, request: Request| {
            let (node, connection, remote) = (node.clone(), connection.clone(), remote.clone());
            Box::pin(async move {
                match request {
                    Request::Hello(hello) => node.handle_hello(&connection, &remote, &hello),
                    other if remote.hello.get().is_some() => node.handle_request(other).await,
                    _ => Response::Refused("the peer has not introduced itself".into()),
                }
            })
        })
    }

    fn handle_hello(
        &self,
        connection: &Connection,
        remote: &RemotePeer,
        hello: &Hello,
    ) -> Response {
        let access = remote.peer.access(&self.current_image());
        if let Err(reason) = self.authorize(access, Some(hello)) {
            self.closed_connection_log.note(connection.peer(), &reason);
            return Response::Unauthorized(reason.to_string());
        }
        let wanted = hello.destination.as_ref().map_or(ANY_NODE, |(id, _)| *id);
        if let Err(mismatch) = self.check_peer(hello, wanted, self.member.node_id) {
            self.peers.connection_misdirected();
            self.note_older_cluster(hello, &mismatch);
            if mismatch != Mismatch::Loop {
                self.closed_connection_log
                    .note(connection.peer(), &mismatch);
            }
            return Response::Rejected(self.hello(), mismatch.to_string());
        }
        if let Some(reason) = self.rejection_reason(hello) {
            return match hello.destination {
                Some(_) => Response::Rejected(self.hello(), reason),
                None => Response::Refused(reason),
            };
        }
        if let Some(pending) = &remote.pending {
            pending.note_handshake();
        }
        if remote.hello.set(hello.clone()).is_ok() {
            self.peers.add_inbound(hello.id, connection.clone());
        }
        self.peers.record_hello(hello, connection);
        // `serve_inbound` may have missed the handshake of a connection that has just closed.
        if connection.is_closed() {
            self.peers.connection_closed(hello);
        }
        Response::Hello(self.hello())
    }

    fn authorize(&self, access: PeerAccess, hello: Option<&Hello>) -> Result<(), AccessError> {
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
            PeerAccess::Expired => Err(AccessError::SessionExpired),
            PeerAccess::AnyNode => Ok(()),
            PeerAccess::KnownNode(_) if hello.is_some_and(is_known) => Ok(()),
            PeerAccess::Voter(_) if hello.is_some_and(is_voter) => Ok(()),
            PeerAccess::KnownNode(reason)
            | PeerAccess::Voter(reason)
            | PeerAccess::Denied(reason) => Err(AccessError::Denied(reason)),
        }
    }

    fn current_image(&self) -> CurrentImage {
        let image = self.image.borrow().clone();
        let log_end = self.raft.metrics().borrow().last_log_index;
        // A leader may have truncated the end of the recovered log.
        let recovered = self.recovered_end.map_or(0, |id| id.index);
        let recovered = log_end.map_or(recovered, |end| end.min(recovered));
        (image.applied_index >= recovered).then_some(image)
    }
}
