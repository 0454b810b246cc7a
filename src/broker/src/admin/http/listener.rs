//! The connections of the HTTP listener. Each has a task of its own, so a slow client holds up no other.
//!
//! The listener always accepts, because probes and scrapes must work while a client leaks connections. At its
//! limit, it closes a connection of the address that has the most.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::extract::ConnectInfo;
use axum::{Extension, Router};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use strandline_node::runtime::descriptors;
use strandline_node::runtime::stop::ANSWERS;
use strandline_node::telemetry::disconnects::{Cause, Disconnect, Disconnects};
use strandline_security::tls::ClientCertificate;
use strandline_security::{Principal, Stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::Pages;
use super::unread::UnreadResponses;
use crate::network::Place;

/// Connections above the limit that have been told to close, and still have a file descriptor.
const MAX_CLOSING: usize = 16;
/// A connection is closed if the head of its first or next request takes longer.
const HEADER_TIMEOUT: Duration = Duration::from_secs(20);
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

pub(crate) struct HttpSockets {
    pub(super) admin: Option<TcpListener>,
    pub(super) registry: Option<TcpListener>,
}

impl HttpSockets {
    pub fn new(
        admin: Option<std::net::TcpListener>,
        registry: Option<std::net::TcpListener>,
    ) -> std::io::Result<Self> {
        Ok(Self {
            admin: admin.map(TcpListener::from_std).transpose()?,
            registry: registry.map(TcpListener::from_std).transpose()?,
        })
    }

    /// Of the HTTP listener, and of the schema registry.
    pub fn addresses(&self) -> std::io::Result<[Option<SocketAddr>; 2]> {
        let address =
            |socket: &Option<TcpListener>| socket.as_ref().map(TcpListener::local_addr).transpose();
        Ok([address(&self.admin)?, address(&self.registry)?])
    }
}

pub(super) struct HttpListener {
    pub listener: TcpListener,
    pub pages: Arc<Pages>,
    pub disconnects: Arc<Disconnects>,
}

impl HttpListener {
    /// Serves until `stop`, and then gives the requests that have begun [`ANSWERS`] to complete.
    pub async fn serve(self, router: Router, stop: CancellationToken) {
        let mut connections = JoinSet::new();
        loop {
            let limit = descriptors::http_connections();
            let accepted = tokio::select! {
                () = stop.cancelled() => break,
                Some(_) = connections.join_next() => continue,
                accepted = self.listener.accept(), if connections.len() < limit + MAX_CLOSING => accepted,
            };
            match accepted {
                Ok((stream, from)) => {
                    let _ = stream.set_nodelay(true);
                    let address = SocketAddr::new(from.ip().to_canonical(), from.port());
                    let securing = secure(
                        self.pages.clone(),
                        self.disconnects.clone(),
                        stream,
                        address,
                    );
                    let closing = CancellationToken::new();
                    let name = self.pages.security.name.clone();
                    let table = &self.pages.connections;
                    let place = Arc::new(table.place(address.ip(), name, closing.clone()));
                    place.admit_by_displacing(limit, || displaced(limit));
                    let router = router.clone();
                    let stop = stop.clone();
                    let unread = self.pages.unread.clone();
                    let disconnects = self.disconnects.clone();
                    connections.spawn(async move {
                        let serving =
                            Box::pin(serve_connection(securing, router, &place, unread, stop));
                        closing.run_until_cancelled(serving).await;
                        if let Some(eviction) = place.eviction() {
                            disconnects.note(address, place.listener(), eviction);
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection to the HTTP listener was not accepted");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        drop(self.listener);
        while connections.join_next().await.is_some() {}
    }
}

fn displaced(limit: usize) -> Disconnect {
    Disconnect {
        cause: Cause::TooMany,
        api: None,
        reason: format!("{limit} connections are open, and this address has the most"),
    }
}

async fn serve_connection(
    securing: impl Future<Output = Option<(Stream, Caller)>>,
    router: Router,
    place: &Arc<Place>,
    unread: Arc<UnreadResponses>,
    stop: CancellationToken,
) {
    let Some((stream, caller)) = stop.run_until_cancelled(securing).await.flatten() else {
        return;
    };
    let routes = TowerToHyperService::new(router.layer(Extension(ConnectInfo(caller))));
    let service = service_fn(|request: hyper::Request<hyper::body::Incoming>| {
        let in_flight = place.begin_request();
        let responding = routes.call(request);
        let place = place.clone();
        let unread = unread.clone();
        async move {
            let Ok(response) = responding.await;
            drop(in_flight);
            unread.count(place, response).await
        }
    });
    let mut builder = http1::Builder::new();
    // Without `writev`, hyper may copy a body into its own buffer, which no bound counts.
    builder
        .writev(true)
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    // An error ends only this connection.
    if stop
        .run_until_cancelled(connection.as_mut())
        .await
        .is_none()
    {
        connection.as_mut().graceful_shutdown();
        let _ = tokio::time::timeout(ANSWERS, connection).await;
    }
}

/// Begins TLS, where the listener has it.
async fn secure(
    pages: Arc<Pages>,
    disconnects: Arc<Disconnects>,
    stream: TcpStream,
    address: SocketAddr,
) -> Option<(Stream, Caller)> {
    let security = &pages.security;
    let is_settled = pages.is_settled.load(Ordering::Acquire);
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
