//! The sockets of the HTTP listener. Handshakes of TLS run side by side, so a client that is slow holds up no other.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use strandline_security::tls::ClientCertificate;
use strandline_security::{Principal, Stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::Pages;
use crate::disconnects::{Cause, Disconnect, Disconnects};

/// Handshakes at the same time. More clients wait in the socket's backlog.
const MOST_HANDSHAKES: usize = 1024;
/// After an accept that failed: out of descriptors, most likely.
const PAUSE: Duration = Duration::from_millis(100);

/// The client at the other end of a connection.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub address: SocketAddr,
    /// By its certificate; `None`: no rule has a user for that.
    pub principal: Option<Principal>,
    pub certificate: Option<Arc<ClientCertificate>>,
    /// Whether the listener had its dynamic settings before the handshake.
    pub is_settled: bool,
}

pub(super) struct HttpListener {
    pub listener: TcpListener,
    pub pages: Arc<Pages>,
    pub disconnects: Arc<Disconnects>,
    pub handshakes: JoinSet<Option<(Stream, Caller)>>,
}

impl axum::serve::Listener for HttpListener {
    type Io = Stream;
    type Addr = Caller;

    async fn accept(&mut self) -> (Stream, Caller) {
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if self.handshakes.len() < MOST_HANDSHAKES => match accepted {
                    Ok((stream, from)) => {
                        let address = SocketAddr::new(from.ip().to_canonical(), from.port());
                        let (pages, disconnects) = (self.pages.clone(), self.disconnects.clone());
                        self.handshakes.spawn(secure(pages, disconnects, stream, address));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "a connection to the HTTP listener was not accepted");
                        tokio::time::sleep(PAUSE).await;
                    }
                },
                Some(done) = self.handshakes.join_next(), if !self.handshakes.is_empty() => {
                    if let Ok(Some(ready)) = done {
                        return ready;
                    }
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Caller> {
        Ok(Caller {
            address: self.listener.local_addr()?,
            principal: None,
            certificate: None,
            is_settled: false,
        })
    }
}

impl Connected<IncomingStream<'_, HttpListener>> for Caller {
    fn connect_info(stream: IncomingStream<'_, HttpListener>) -> Self {
        stream.remote_addr().clone()
    }
}

/// Begins TLS, where the listener has it.
async fn secure(
    pages: Arc<Pages>,
    disconnects: Arc<Disconnects>,
    stream: TcpStream,
    address: SocketAddr,
) -> Option<(Stream, Caller)> {
    let (security, is_settled) = (&pages.security, pages.is_settled.load(Ordering::Acquire));
    let reason = match security.accept(stream).await {
        Ok(accepted) => {
            let caller = Caller {
                address,
                principal: accepted.principal,
                certificate: accepted.certificate,
                is_settled,
            };
            return Some((accepted.stream, caller));
        }
        Err(error) => error.to_string(),
    };
    let disconnect = Disconnect {
        cause: Cause::Tls,
        api: None,
        reason,
    };
    disconnects.note(address, &security.name, &disconnect);
    None
}
