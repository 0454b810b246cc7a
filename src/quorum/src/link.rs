//! A connection between two members: either side sends requests, and the other side answers, many at once.
//!
//! After a preface of eight bytes that names the protocol, frames of length (u32, little endian) and two CBOR values: a
//! [`Head`], and the request or response. A request that this release does not know is refused, an answer that it does not
//! know counts as a refusal, and the link goes on. A frame's announced length allocates nothing ahead of its bytes.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use minicbor::{Decode, Decoder, Encode};
use strandline_security::{ReadHalf, Stream, WriteHalf};
use strandline_types::{AdmittedLine, SharedLogWindow};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::limits::MAX_FRAME_BYTES;
use crate::rpc::{Request, Response};
use crate::runtime::spawn;

/// The first bytes of each side, after TLS and SASL.
pub const PREFACE: &[u8; 8] = b"STRLINE2";

/// Frames that wait to be written; above it callers wait.
const QUEUE: usize = 256;
/// Requests of one peer that are answered at once.
const CONCURRENT: usize = 64;
/// Requests that wait for a decision or a commit, of those: the rest is left to votes, appends and signs of life, which
/// must never wait behind them.
const DECIDED: usize = 48;
/// Room that is made before a frame's bytes have come.
const INITIAL_READ_BYTES: usize = 64 << 10;

#[derive(Encode, Decode)]
struct Head {
    /// Chosen by the one who asks.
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

/// Why a call has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The request never left this process.
    NotSent,
    /// The request does not fit a frame, and was not sent.
    TooLarge,
    /// The request may have arrived.
    NoAnswer,
}

/// Links that this process ends because of what the peer sent. A few of them in each window are in the log.
pub(crate) struct RefusedLinks(SharedLogWindow);

impl RefusedLinks {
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

/// Answers the requests of a peer over a link.
pub(crate) type Handler =
    Arc<dyn Fn(&Link, Request) -> Pin<Box<dyn Future<Output = Response> + Send>> + Send + Sync>;

/// One side of a connection. Clones share it; it ends when the peer goes away or [`Link::close`] is called.
#[derive(Clone)]
pub(crate) struct Link {
    outgoing: mpsc::Sender<Vec<u8>>,
    waiting: Arc<Mutex<HashMap<u64, oneshot::Sender<Response>>>>,
    next: Arc<AtomicU64>,
    peer: Option<SocketAddr>,
    closed: CancellationToken,
    /// Turns of requests that wait for a decision.
    decided: Arc<Semaphore>,
    /// Of the last request that the peer answers without waiting for anything.
    round_trip_us: Arc<AtomicU64>,
    frames_received: Arc<AtomicU64>,
}

/// Forgets a call when it ends, also when its caller is cancelled.
struct PendingCall<'a> {
    link: &'a Link,
    id: u64,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let waiting = self.link.waiting.lock();
        let mut waiting = waiting.unwrap_or_else(PoisonError::into_inner);
        waiting.remove(&self.id);
    }
}

impl Link {
    /// Starts to speak on a connection; both sides send the preface.
    pub fn start(
        stream: Stream,
        peer: Option<SocketAddr>,
        handler: Handler,
        refused: Arc<RefusedLinks>,
    ) -> Self {
        Self::start_expecting(PREFACE, stream, peer, handler, refused)
    }

    /// The same on a connection whose peer's preface has been read.
    pub fn start_after_preface(
        stream: Stream,
        peer: Option<SocketAddr>,
        handler: Handler,
        refused: Arc<RefusedLinks>,
    ) -> Self {
        Self::start_expecting(&[], stream, peer, handler, refused)
    }

    fn start_expecting(
        preface: &'static [u8],
        stream: Stream,
        peer: Option<SocketAddr>,
        handler: Handler,
        refused: Arc<RefusedLinks>,
    ) -> Self {
        let (reader, writer) = stream.into_split();
        let (outgoing, queue) = mpsc::channel(QUEUE);
        let link = Self {
            outgoing,
            waiting: Arc::default(),
            next: Arc::default(),
            peer,
            closed: CancellationToken::new(),
            decided: Arc::new(Semaphore::new(DECIDED)),
            round_trip_us: Arc::default(),
            frames_received: Arc::default(),
        };
        let ends = move |result: io::Result<()>| match result {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::InvalidData => refused.note(peer, &error),
            Err(error) => {
                tracing::debug!(peer = peer.map(tracing::field::display), %error, "a quorum connection was closed");
            }
        };
        let writing_ends = ends.clone();
        let closed = link.closed.clone();
        spawn(async move {
            writing_ends(
                closed
                    .run_until_cancelled(write(writer, queue))
                    .await
                    .unwrap_or(Ok(())),
            );
            closed.cancel();
        });
        let reading = link.clone();
        spawn(async move {
            let closed = reading.closed.clone();
            let read = reading.read(preface, reader, handler);
            ends(closed.run_until_cancelled(read).await.unwrap_or(Ok(())));
            closed.cancel();
            // Callers that wait for an answer learn that none will come.
            reading.waiting.lock().expect("no holder panics").clear();
        });
        link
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

    /// Zero until the peer has answered an introduction or a sign of life.
    pub fn round_trip(&self) -> Duration {
        Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed))
    }

    /// Asks and waits for the answer. Cancel safe: the peer may still act on the request.
    pub async fn call(&self, request: Request, limit: Duration) -> Result<Response, CallError> {
        let _turn = if request.waits_for_a_decision() {
            let turn = tokio::time::timeout(limit, self.decided.acquire()).await;
            Some(turn.ok().and_then(Result::ok).ok_or(CallError::NotSent)?)
        } else {
            None
        };
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let frame = encode(id, false, &request);
        if frame.len() > MAX_FRAME_BYTES {
            return Err(CallError::TooLarge);
        }
        let (sender, answer) = oneshot::channel();
        self.waiting
            .lock()
            .expect("no holder panics")
            .insert(id, sender);
        let _pending = PendingCall { link: self, id };
        let sent_at = Instant::now();
        let sent = self
            .closed
            .run_until_cancelled(self.outgoing.send(frame))
            .await;
        let result = if matches!(sent, Some(Ok(()))) {
            match self
                .closed
                .run_until_cancelled(tokio::time::timeout(limit, answer))
                .await
            {
                Some(Ok(Ok(response))) => Ok(response),
                _ => Err(CallError::NoAnswer),
            }
        } else {
            Err(CallError::NotSent)
        };
        if matches!(result, Ok(Response::Hello(_) | Response::Alive { .. })) {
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
        let turns = Arc::new(Semaphore::new(CONCURRENT));
        loop {
            let frame = read_frame(&mut reader).await?;
            self.frames_received.fetch_add(1, Ordering::Relaxed);
            match frame {
                Frame::Response(id, response) => {
                    let waiting = self.waiting.lock().expect("no holder panics").remove(&id);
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
                    let turn = turns
                        .clone()
                        .acquire_owned()
                        .await
                        .map_err(io::Error::other)?;
                    let (answer, outgoing) = (handler(self, request), self.outgoing.clone());
                    let closed = self.closed.clone();
                    spawn(async move {
                        let answering = async {
                            let mut response = encode(id, true, &answer.await);
                            if response.len() > MAX_FRAME_BYTES {
                                response = encode(
                                    id,
                                    true,
                                    &Response::Refused("the response is too large".into()),
                                );
                            }
                            let _ = outgoing.send(response).await;
                        };
                        closed.run_until_cancelled(answering).await;
                        drop(turn);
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
    let head = Head {
        number,
        is_response,
    };
    let mut out = vec![0; 4];
    minicbor::encode(head, &mut out)
        .and_then(|()| minicbor::encode(body, &mut out))
        .expect("frames encode to memory");
    let length = (out.len() - 4) as u32;
    out[..4].copy_from_slice(&length.to_le_bytes());
    out
}

fn decode(bytes: &[u8]) -> Result<Frame, minicbor::decode::Error> {
    let mut decoder = Decoder::new(bytes);
    let head: Head = decoder.decode()?;
    if head.is_response {
        let response = match decoder.decode() {
            Err(error) if error.is_unknown_variant() => {
                Response::Refused("this release does not know the response".to_owned())
            }
            response => response?,
        };
        return Ok(Frame::Response(head.number, response));
    }
    match decoder.decode() {
        Ok(request) => Ok(Frame::Request(head.number, request)),
        Err(error) if error.is_unknown_variant() => Ok(Frame::Unknown(head.number)),
        Err(error) => Err(error),
    }
}

async fn write(mut writer: WriteHalf, mut queue: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    writer.write_all(PREFACE).await?;
    writer.flush().await?;
    while let Some(frame) = queue.recv().await {
        writer.write_all(&frame).await?;
        writer.flush().await?;
    }
    Ok(())
}

async fn read_frame(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
    let length = reader.read_u32_le().await? as usize;
    if length > MAX_FRAME_BYTES {
        return Err(invalid("a frame is too large"));
    }
    let mut bytes = Vec::with_capacity(length.min(INITIAL_READ_BYTES));
    let read = reader.take(length as u64).read_to_end(&mut bytes).await?;
    if read < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    decode(&bytes).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_answers_of_a_newer_release_are_told_from_damage() {
        #[derive(Encode)]
        enum Newer {
            #[n(999)]
            Unheard(#[n(0)] u8),
            /// A command that is not known, in a request that is.
            #[n(6)]
            Submit(#[n(0)] Unheard),
        }
        #[derive(Encode)]
        enum Unheard {
            #[n(999)]
            Of(#[n(0)] u8),
        }
        for request in [Newer::Unheard(1), Newer::Submit(Unheard::Of(1))] {
            let bytes = encode(7, false, &request);
            assert!(matches!(decode(&bytes[4..]), Ok(Frame::Unknown(7))));
            let answer = encode(7, true, &request);
            let read = decode(&answer[4..]);
            assert!(matches!(read, Ok(Frame::Response(7, Response::Refused(_)))));
            for cut in 4..bytes.len() - 3 {
                assert!(decode(&bytes[4..cut]).is_err(), "cut at {cut}");
            }
        }
        let known = encode(7, false, &Request::Describe);
        let read = decode(&known[4..]);
        assert!(matches!(read, Ok(Frame::Request(7, Request::Describe))));
    }
}
