//! One client connection: frames in, answers out, in order.
//!
//! A reader task takes frames off the socket and begins each request; a writer task awaits the answers in that order and
//! writes them. Beginning a Produce hands its batches to their partitions, so pipelined produces share flushes; every
//! other request runs only when its turn to be answered comes. The queue between the two is short: a client that does
//! not read its answers is not read from either. When the broker stops, nothing more is read; what has begun is answered,
//! if the client takes the answer in time. Once a request waits for the relay, all later ones pass through `held.rs`.

mod end;
mod frame_buffer;
mod held;
mod login;
mod pace;
mod reading;
mod requests;
mod sending;
mod session;
mod writing;

use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt;
use strandline_security::ReadHalf;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::admission::Admission;
use end::{End, close};
use login::Login;
use requests::read_requests;
use strandline_api::RequestHandler;
use strandline_node::runtime::stop;
use strandline_node::security::ListenerSecurity;
use strandline_node::security::peer::Peer;
use strandline_node::telemetry::disconnects::Cause;
use writing::write_answers;

/// Requests of one connection whose answers are outstanding.
const PIPELINE: usize = 16;

/// Serves a connection until either side ends it. Each poll locks `stop`, so connections must not share one.
pub async fn serve(
    handler: RequestHandler,
    stream: TcpStream,
    address: SocketAddr,
    listener: Arc<ListenerSecurity>,
    admission: Arc<Admission>,
    stop: CancellationToken,
) {
    let shared = handler.services();
    let _ = stream.set_nodelay(true);
    let mut peer = Peer::new(format!("/{}", address.ip()).into(), listener.name.clone());
    peer.port = address.port();
    let note = |end: End| match end {
        End::ByClient(error) => {
            tracing::debug!(peer = %address, %error, "a client closed its connection");
        }
        End::ByBroker(disconnect) => {
            (shared.node.metrics.disconnects).note(address, &listener.name, &disconnect);
            (shared.audit).note_disconnect(address, &listener.name, &disconnect);
        }
    };
    // Boxed, as all large parts here: an idle connection has memory for what it waits for, and for nothing else.
    let accepting = Box::pin(listener.accept(stream));
    let accepted = match stop.run_until_cancelled(accepting).await {
        Some(Ok(accepted)) => accepted,
        Some(Err(error)) => return note(error.into()),
        None => return,
    };
    let Some(principal) = accepted.principal else {
        let reason = "no rule has a user for the certificate (ssl.principal.mapping.rules)";
        return note(close(Cause::Tls, None, reason));
    };
    peer.principal = principal;
    let (mut reader, writer) = accepted.stream.into_split();
    let (queue, answers) = mpsc::channel(PIPELINE);
    let closed = stop.child_token();
    let writing = Box::pin(async {
        let written = tokio::select! {
            written = write_answers(&handler, peer.holder(), writer, answers) => written,
            () = stop::after(&stop, stop::ANSWERS) => Ok(()),
        };
        if let Err(end) = written {
            note(end);
            closed.cancel();
        }
    });
    let login = Box::new(Login::new(
        listener.clone(),
        accepted.certificate,
        admission,
    ));
    let reading = Box::pin(async {
        let reading = read_requests(&handler, peer.clone(), login, &mut reader, queue, &closed);
        let result = tokio::select! {
            result = reading => result,
            () = closed.cancelled() => Ok(None),
        };
        let result = match result {
            Ok(Some(held)) => held.await,
            other => other.map(drop),
        };
        peer.ended().cancel();
        if let Err(end) = result {
            note(end);
        }
    });
    // The writer outlives the reader by the answers that are under way.
    tokio::join!(reading, writing);
    handler.connection_closed(&peer);
    drop_unread(&mut reader);
}

/// Reads and drops requests that will not be answered: a connection that is closed with unread bytes ends with a reset,
/// which would overtake the last answers.
fn drop_unread(reader: &mut ReadHalf) {
    const MOST_READS: usize = 64;
    let mut unread = [0; 16 << 10];
    for _ in 0..MOST_READS {
        if !matches!(reader.read(&mut unread).now_or_never(), Some(Ok(read)) if read > 0) {
            return;
        }
    }
}
