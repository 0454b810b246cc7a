//! A connection between two members. Either side sends requests, and many can be in flight.
//!
//! Each side sends a preface of eight bytes that names the protocol, and then frames. A frame has a
//! length (u32, little endian) and two CBOR values: a [`FrameHeader`], and the request or response.
//! A request that this release does not know gets an error, an unknown response counts as an error,
//! and the connection stays open. A frame's announced length allocates nothing ahead of its bytes.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use minicbor::{Decode, Decoder, Encode};
use strandline_security::{ReadHalf, Stream, WriteHalf};
use strandline_types::sync::Mutex;
use strandline_types::{AdmittedLine, SharedLogWindow};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::limits::MAX_FRAME_BYTES;
use crate::rpc::{Request, Response};
use crate::runtime::spawn;
use crate::statistics::{QuorumCounters, add};

/// The first bytes of each side, after TLS and SASL.
pub const PREFACE: &[u8; 8] = b"STRLINE2";

/// The frames that wait to be written. Callers wait while the queue is full.
const MAX_QUEUED_FRAMES: usize = 256;
/// The requests of one peer that are handled at a time.
const MAX_IN_FLIGHT_REQUESTS: usize = 64;
/// The part of those requests that may wait for a decision or a commit. The rest is left to votes,
/// appends and heartbeats, which must never wait behind them.
const MAX_CONTROLLER_REQUESTS: usize = 48;
/// The buffer that is allocated before a frame's bytes arrive.
const INITIAL_READ_BYTES: usize = 64 << 10;

#[derive(Encode, Decode)]
struct FrameHeader {
    /// The correlation id, which the sender of the request chooses.
    #[n(0)]
    number: u64,
    #[n(1)]
    is_response: bool,
}

enum Frame {
    Request(u64, Request),
    /// A request of a newer release.
    Unknown(u64),
    Response(u64, Response),
}

/// Why a call has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The request never left this process.
    NotSent,
    /// The request does not fit a frame, and was not sent.
    TooLarge,
    /// The request may have arrived.
    NoResponse,
}

/// Logs the connections that this process closes because of their peers, a few in each window.
pub(crate) struct ClosedConnectionLog(SharedLogWindow);

impl ClosedConnectionLog {
    const LINES: u32 = 10;
    const WINDOW: Duration = Duration::from_secs(60);

    pub fn new() -> Self {
        Self(SharedLogWindow::new(Self::LINES, Self::WINDOW))
    }

    pub fn note(&self, peer: Option<SocketAddr>, error: &dyn std::fmt::Display) {
        let Some(AdmittedLine { left_out, last }) = self.0.admit() else {
            return;
        };
        let peer = peer.map(tracing::field::display);
        let left_out = (left_out > 0).then_some(left_out);
        let quiet_seconds = last.then_some(Self::WINDOW.as_secs());
        tracing::warn!(peer, %error, left_out, quiet_seconds, "this node closes a quorum connection");
    }
}

/// Handles the requests of a peer.
pub(crate) type Handler = Arc<
    dyn Fn(&Connection, Request) -> Pin<Box<dyn Future<Output = Response> + Send>> + Send + Sync,
>;

/// One side of a connection, which clones share. The connection ends when the peer closes it or
/// [`Connection::close`] is called.
#[derive(Clone)]
pub(crate) struct Connection {
    outgoing: mpsc::Sender<Vec<u8>>,
    waiting: Arc<Mutex<HashMap<u64, oneshot::Sender<Response>>>>,
    next: Arc<AtomicU64>,
    peer: Option<SocketAddr>,
    closed: CancellationToken,
    /// Limits the requests that wait for the controller's decision.
    controller_permits: Arc<Semaphore>,
    /// The round trip of the last request to which the peer responds without waiting.
    round_trip_us: Arc<AtomicU64>,
    frames_received: Arc<AtomicU64>,
    counters: Arc<QuorumCounters>,
}

/// Forgets a call when it ends, also when its caller is cancelled.
struct PendingCall<'a> {
    connection: &'a Connection,
    id: u64,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.connection.waiting.lock().remove(&self.id);
    }
}

impl Connection {
    /// Starts the tasks that read and write `stream`. Both sides send the preface.
    pub fn start(
        stream: Stream,
        peer: Option<SocketAddr>,
        handler: Handler,
        closed_log: Arc<ClosedConnectionLog>,
        counters: Arc<QuorumCounters>,
    ) -> Self {
        Self::start_expecting(PREFACE, stream, peer, handler, closed_log, counters)
    }

    /// The same on a connection whose peer's preface has been read.
    pub fn start_after_preface(
        stream: Stream,
        peer: Option<SocketAddr>,
        handler: Handler,
        closed_log: Arc<ClosedConnectionLog>,
        counters: Arc<QuorumCounters>,
    ) -> Self {
        Self::start_expecting(&[], stream, peer, handler, closed_log, counters)
    }

    fn start_expecting(
        preface: &'static [u8],
        stream: Stream,
        peer: Option<SocketAddr>,
        handler: Handler,
        closed_log: Arc<ClosedConnectionLog>,
        counters: Arc<QuorumCounters>,
    ) -> Self {
        let (reader, writer) = stream.into_split();
        let (outgoing, queue) = mpsc::channel(MAX_QUEUED_FRAMES);
        let connection = Self {
            outgoing,
            waiting: Arc::default(),
            next: Arc::default(),
            peer,
            closed: CancellationToken::new(),
            controller_permits: Arc::new(Semaphore::new(MAX_CONTROLLER_REQUESTS)),
            round_trip_us: Arc::default(),
            frames_received: Arc::default(),
            counters: counters.clone(),
        };
        let log_end = move |result: io::Result<()>| match result {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                closed_log.note(peer, &error);
            }
            Err(error) => {
                tracing::debug!(peer = peer.map(tracing::field::display), %error, "a quorum connection was closed");
            }
        };
        let log_write_end = log_end.clone();
        let closed = connection.closed.clone();
        spawn(async move {
            log_write_end(
                closed
                    .run_until_cancelled(write(writer, queue, &counters))
                    .await
                    .unwrap_or(Ok(())),
            );
            closed.cancel();
        });
        let reading = connection.clone();
        spawn(async move {
            let closed = reading.closed.clone();
            let read = reading.read(preface, reader, handler);
            log_end(closed.run_until_cancelled(read).await.unwrap_or(Ok(())));
            closed.cancel();
            // Callers that wait for a response learn that none will come.
            reading.waiting.lock().clear();
        });
        connection
    }

    pub fn close(&self) {
        self.closed.cancel();
    }

    pub fn close_on_drop(&self) -> DropGuard {
        self.closed.clone().drop_guard()
    }

    pub fn frames_received(&self) -> u64 {
        self.frames_received.load(Ordering::Relaxed)
    }

    /// The peer's address; `None` if the connection had ended already.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.peer
    }

    pub fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Whether both are handles of one connection.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.next, &other.next)
    }

    /// Zero until the peer has responded to a `Hello` or a heartbeat.
    pub fn round_trip(&self) -> Duration {
        Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed))
    }

    /// Sends a request and waits for its response. Cancel safe, but the peer may still act on the
    /// request.
    pub async fn call(&self, request: Request, limit: Duration) -> Result<Response, CallError> {
        let _permit = if request.waits_for_controller() {
            let permit = tokio::time::timeout(limit, self.controller_permits.acquire()).await;
            Some(permit.ok().and_then(Result::ok).ok_or(CallError::NotSent)?)
        } else {
            None
        };
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let frame = encode(id, false, &request);
        if frame.len() > MAX_FRAME_BYTES {
            return Err(CallError::TooLarge);
        }
        let (sender, receiver) = oneshot::channel();
        self.waiting.lock().insert(id, sender);
        let _pending = PendingCall {
            connection: self,
            id,
        };
        let sent_at = Instant::now();
        let sent = self
            .closed
            .run_until_cancelled(self.outgoing.send(frame))
            .await;
        let result = if matches!(sent, Some(Ok(()))) {
            add(&self.counters.sent_requests, 1);
            match self
                .closed
                .run_until_cancelled(tokio::time::timeout(limit, receiver))
                .await
            {
                Some(Ok(Ok(response))) => Ok(response),
                _ => Err(CallError::NoResponse),
            }
        } else {
            Err(CallError::NotSent)
        };
        if matches!(result, Ok(Response::Hello(_) | Response::Heartbeat { .. })) {
            let micros = sent_at.elapsed().as_micros() as u64;
            self.round_trip_us.store(micros, Ordering::Relaxed);
        }
        result
    }

    async fn read(&self, expected: &[u8], reader: ReadHalf, handler: Handler) -> io::Result<()> {
        let mut reader = BufReader::new(reader);
        let mut preface = vec![0; expected.len()];
        reader.read_exact(&mut preface).await?;
        if preface != expected {
            return Err(wrong_preface());
        }
        let permits = Arc::new(Semaphore::new(MAX_IN_FLIGHT_REQUESTS));
        loop {
            let frame = read_frame(&mut reader, &self.counters).await?;
            self.frames_received.fetch_add(1, Ordering::Relaxed);
            match frame {
                Frame::Response(id, response) => {
                    add(&self.counters.received_responses, 1);
                    let waiting = self.waiting.lock().remove(&id);
                    if let Some(waiting) = waiting {
                        let _ = waiting.send(response);
                    }
                }
                Frame::Unknown(id) => {
                    let reason = "this release does not know the request".to_owned();
                    let response = encode(id, true, &Response::Refused(reason));
                    let _ = self.outgoing.send(response).await;
                }
                Frame::Request(id, request) => {
                    let permit = permits
                        .clone()
                        .acquire_owned()
                        .await
                        .map_err(io::Error::other)?;
                    let handling = handler(self, request);
                    let outgoing = self.outgoing.clone();
                    let closed = self.closed.clone();
                    spawn(async move {
                        let responding = async {
                            let mut response = encode(id, true, &handling.await);
                            if response.len() > MAX_FRAME_BYTES {
                                response = encode(
                                    id,
                                    true,
                                    &Response::Refused("the response is too large".into()),
                                );
                            }
                            let _ = outgoing.send(response).await;
                        };
                        closed.run_until_cancelled(responding).await;
                        drop(permit);
                    });
                }
            }
        }
    }
}

pub(crate) fn wrong_preface() -> io::Error {
    invalid("the peer does not speak the quorum's protocol")
}

fn invalid(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

fn encode(number: u64, is_response: bool, body: &impl Encode<()>) -> Vec<u8> {
    let header = FrameHeader {
        number,
        is_response,
    };
    let mut out = vec![0; 4];
    minicbor::encode(header, &mut out)
        .and_then(|()| minicbor::encode(body, &mut out))
        .expect("frames encode to memory");
    let length = (out.len() - 4) as u32;
    out[..4].copy_from_slice(&length.to_le_bytes());
    out
}

fn decode(bytes: &[u8]) -> Result<Frame, minicbor::decode::Error> {
    let mut decoder = Decoder::new(bytes);
    let header: FrameHeader = decoder.decode()?;
    if header.is_response {
        let response = match decoder.decode() {
            Err(error) if error.is_unknown_variant() => {
                Response::Refused("this release does not know the response".to_owned())
            }
            response => response?,
        };
        return Ok(Frame::Response(header.number, response));
    }
    match decoder.decode() {
        Ok(request) => Ok(Frame::Request(header.number, request)),
        Err(error) if error.is_unknown_variant() => Ok(Frame::Unknown(header.number)),
        Err(error) => Err(error),
    }
}

async fn write(
    mut writer: WriteHalf,
    mut queue: mpsc::Receiver<Vec<u8>>,
    counters: &QuorumCounters,
) -> io::Result<()> {
    writer.write_all(PREFACE).await?;
    writer.flush().await?;
    while let Some(frame) = queue.recv().await {
        writer.write_all(&frame).await?;
        add(&counters.sent_bytes, frame.len());
        writer.flush().await?;
    }
    Ok(())
}

async fn read_frame(
    reader: &mut (impl AsyncRead + Unpin),
    counters: &QuorumCounters,
) -> io::Result<Frame> {
    let length = reader.read_u32_le().await? as usize;
    if length > MAX_FRAME_BYTES {
        return Err(invalid("a frame is too large"));
    }
    let mut bytes = Vec::with_capacity(length.min(INITIAL_READ_BYTES));
    let read = reader.take(length as u64).read_to_end(&mut bytes).await?;
    if read < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    add(&counters.received_bytes, length.saturating_add(4));
    decode(&bytes).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_a_newer_release_are_told_from_corruption() {
        #[derive(Encode)]
        enum Newer {
            #[n(999)]
            Unknown(#[n(0)] u8),
            /// A command that is not known, in a request that is.
            #[n(6)]
            Submit(#[n(0)] Unknown),
        }
        #[derive(Encode)]
        enum Unknown {
            #[n(999)]
            Of(#[n(0)] u8),
        }
        for request in [Newer::Unknown(1), Newer::Submit(Unknown::Of(1))] {
            let bytes = encode(7, false, &request);
            assert!(matches!(decode(&bytes[4..]), Ok(Frame::Unknown(7))));
            let response = encode(7, true, &request);
            let read = decode(&response[4..]);
            assert!(matches!(read, Ok(Frame::Response(7, Response::Refused(_)))));
            for length in 4..bytes.len() - 3 {
                assert!(decode(&bytes[4..length]).is_err(), "{length} bytes");
            }
        }
        let known = encode(7, false, &Request::Describe);
        let read = decode(&known[4..]);
        assert!(matches!(read, Ok(Frame::Request(7, Request::Describe))));
    }
}
