//! Authentication and authorization of the quorum's connections. A [`ConnectionGuard`] secures each
//! connection and names its peer; `admission.rs` enforces the result for as long as it is open.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use strandline_metadata::ClusterImage;
use strandline_security::{LinkSecurity, Stream};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::connection::{PREFACE, wrong_preface};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The metadata of this node; `None` until it has applied the log that it found at its start,
/// because an older image may hold credentials and ACLs that were revoked.
pub type CurrentImage = Option<Arc<ClusterImage>>;

/// The nodes that a peer may act as. Each reason is logged and sent to a peer that is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerAccess {
    AnyNode,
    /// A member, or a configured voter that has not joined yet.
    KnownNode(String),
    Voter(String),
    Denied(String),
    /// The SASL session has ended, and the peer has opened another connection by now.
    Expired,
}

/// The authenticated side of a connection. Its access is checked at the handshake, and then every
/// second.
pub trait AuthenticatedPeer: Send + Sync {
    fn access(&self, image: &CurrentImage) -> PeerAccess;
}

/// A connection after TLS and SASL.
pub struct SecuredConnection {
    pub stream: Stream,
    pub peer: Arc<dyn AuthenticatedPeer>,
    /// When the connecting side replaces the connection, because its session will expire.
    pub renew_at: Option<Instant>,
}

#[async_trait]
pub trait ConnectionGuard: Send + Sync {
    /// Secures a connection to the controller listener with this index, and reads its [`PREFACE`].
    async fn accept(
        &self,
        stream: TcpStream,
        listener: usize,
        image: CurrentImage,
    ) -> io::Result<SecuredConnection>;

    /// Secures a connection to a controller. The error kind `InvalidData` means refused
    /// credentials.
    async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<SecuredConnection>;
}

struct Trusted;

impl AuthenticatedPeer for Trusted {
    fn access(&self, _: &CurrentImage) -> PeerAccess {
        PeerAccess::AnyNode
    }
}

fn trusted(stream: Stream) -> SecuredConnection {
    SecuredConnection {
        stream,
        peer: Arc::new(Trusted),
        renew_at: None,
    }
}

/// Mutual TLS or nothing, checked once.
#[async_trait]
impl ConnectionGuard for LinkSecurity {
    async fn accept(
        &self,
        stream: TcpStream,
        _: usize,
        _: CurrentImage,
    ) -> io::Result<SecuredConnection> {
        let mut stream = LinkSecurity::accept(self, stream).await?;
        let mut preface = [0; PREFACE.len()];
        stream.read_exact(&mut preface).await?;
        if preface != *PREFACE {
            return Err(wrong_preface());
        }
        Ok(trusted(stream))
    }

    async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<SecuredConnection> {
        let connecting = LinkSecurity::connect(self, stream, host);
        Ok(trusted(timeout(HANDSHAKE_TIMEOUT, connecting).await??))
    }
}
