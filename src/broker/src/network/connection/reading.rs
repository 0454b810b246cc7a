//! Frames off a socket. A connection that waits for a request has no buffer; a frame that has begun is read when there is
//! memory for all of it (`memory::RequestMemory`), and its bytes count there until the last slice of them is dropped.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use strandline_node::limits::memory::{Allowance, READ_BYTES, RequestMemory};
use strandline_node::telemetry::disconnects::Cause;
use strandline_security::ReadHalf;
use strandline_security::tls::Wake;
use strandline_wire::frame::frame_length;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;

use super::end::{End, close};

/// The first four bytes of HTTP requests.
const HTTP_METHODS: [&[u8; 4]; 7] = [
    b"GET ", b"POST", b"PUT ", b"HEAD", b"DELE", b"OPTI", b"PRI ",
];

/// A frame that has begun must arrive at this rate on average, after [`FRAME_GRACE`].
const MIN_FRAME_BYTES_PER_SECOND: u64 = 16 << 10;
const FRAME_GRACE: Duration = Duration::from_secs(10);
/// How often a large frame's rate is looked at.
const LOOK: Duration = Duration::from_secs(1);
/// The first piece of a large frame's buffer: an announced size alone allocates no more. A batch of ordinary size fits,
/// and is neither moved while it arrives nor read in small pieces.
const FIRST_PIECE_BYTES: usize = 1 << 20;

/// Reads a connection's frames.
pub(super) struct FrameReader<'a> {
    pub socket: &'a mut ReadHalf,
    pub memory: &'a RequestMemory,
    pub allowance: Allowance,
    /// Bytes behind the last frame.
    pub buffer: BytesMut,
}

impl FrameReader<'_> {
    /// The next frame without its size prefix; `None` when the client has closed.
    pub async fn next(
        &mut self,
        (setting, max_bytes): (&str, usize),
        idle: Duration,
    ) -> Result<Option<Bytes>, End> {
        let prefixed = tokio::time::timeout(idle, self.prefix()).await;
        let prefix = prefixed.map_err(|_| {
            let reason = format!("no request for {idle:?} (connections.max.idle.ms)");
            close(Cause::Idle, None, reason)
        })??;
        let Some(prefix) = prefix else {
            return Ok(None);
        };
        let length = frame_length(prefix, max_bytes).map_err(|_| {
            let announced = i32::from_be_bytes(prefix);
            let reason = match prefix {
                // The record of a TLS handshake.
                [22, 3, ..] => "the client speaks TLS, and this listener does not".into(),
                _ if HTTP_METHODS.contains(&&prefix) => {
                    "the client speaks HTTP, and this listener is for Kafka clients; HTTP is served on strandline.http.listener".into()
                }
                _ => format!("a frame cannot have {announced} bytes ({setting} = {max_bytes})"),
            };
            close(Cause::FrameSize, None, reason)
        })?;
        let taking = self.memory.take(&self.allowance, length);
        let held = tokio::time::timeout(idle, taking).await.map_err(|_| {
            let reason = format!(
                "no memory for a request of {length} bytes for {idle:?} (queued.max.request.bytes)"
            );
            close(Cause::NoMemory, None, reason)
        })?;
        let frame = if length <= READ_BYTES {
            self.small(length).await?
        } else {
            self.large(length).await?
        };
        Ok(Some(held.until_dropped(frame)))
    }

    /// Reads until the size of a frame is there, and takes it out of the buffer; `None` at the end of the stream.
    async fn prefix(&mut self) -> io::Result<Option<[u8; 4]>> {
        loop {
            if let Some(prefix) = self.buffer.first_chunk() {
                let prefix = *prefix;
                self.buffer.advance(prefix.len());
                return Ok(Some(prefix));
            }
            match fill(self.socket, &mut self.buffer).await? {
                0 if self.buffer.is_empty() => return Ok(None),
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                _ => {}
            }
        }
    }

    /// A frame that shares the buffer with its neighbours.
    async fn small(&mut self, length: usize) -> Result<Bytes, End> {
        if self.buffer.len() < length {
            let missing = length - self.buffer.len();
            self.buffer.reserve(missing);
            let body = read_to(self.socket, &mut self.buffer, length);
            in_time(length, body).await?;
        }
        Ok(self.buffer.split_to(length).freeze())
    }

    /// A frame with a buffer of its own, which grows with the bytes that arrive.
    async fn large(&mut self, length: usize) -> Result<Bytes, End> {
        let mut body = BytesMut::with_capacity(length.min(FIRST_PIECE_BYTES));
        let here = self.buffer.len().min(length);
        body.extend_from_slice(&self.buffer.split_to(here));
        self.buffer = BytesMut::from(&self.buffer[..]);
        let began = Instant::now();
        let memory = self.memory;
        self.socket.set_wake(Wake::ForFullBuffer);
        let reading = async {
            loop {
                let piece = read_to(self.socket, &mut body, length);
                if let Ok(done) = tokio::time::timeout(LOOK, piece).await {
                    return done.map_err(End::from);
                }
                // The rate of a slow frame is judged by all bytes that have arrived.
                self.socket.set_wake(Wake::ForAnyByte);
                let ms = began.elapsed().saturating_sub(FRAME_GRACE).as_millis() as u64;
                if memory.is_too_slow(length, body.len(), ms) {
                    let arrived = body.len();
                    let reason = format!(
                        "{arrived} of a frame's {length} bytes came within {:?}, and others wait for its memory \
                         (queued.max.request.bytes)",
                        began.elapsed()
                    );
                    return Err(close(Cause::SlowFrame, None, reason));
                }
            }
        };
        let read = in_time(length, async { Ok(reading.await) }).await?;
        read?;
        self.socket.set_wake(Wake::ForAnyByte);
        Ok(body.freeze())
    }
}

/// Reads what has come. The buffer of the last request is given back before the client is waited for.
async fn fill(socket: &mut ReadHalf, buffer: &mut BytesMut) -> io::Result<usize> {
    if buffer.is_empty() {
        *buffer = BytesMut::new();
    }
    match socket {
        ReadHalf::Plain(socket) => {
            if buffer.is_empty() {
                socket.readable().await?;
            }
            buffer.reserve(READ_BYTES);
            // Unlike `try_read_buf`, this clears the readiness after a short read, which saves a system call.
            socket.read_buf(buffer).await
        }
        ReadHalf::Tls(socket) => {
            let mut first = [0; 4];
            let read = socket.read(&mut first).await?;
            buffer.extend_from_slice(first.get(..read).unwrap_or_default());
            Ok(read)
        }
    }
}

/// Gives a frame of `length` bytes the time that it may take.
async fn in_time<T>(length: usize, body: impl Future<Output = io::Result<T>>) -> Result<T, End> {
    let allowed = FRAME_GRACE + Duration::from_secs(length as u64 / MIN_FRAME_BYTES_PER_SECOND);
    let read = tokio::time::timeout(allowed, body).await;
    let read = read.map_err(|_| {
        let reason = format!("of a frame of {length} bytes, not all came within {allowed:?}");
        close(Cause::SlowFrame, None, reason)
    })?;
    Ok(read?)
}

/// Reads until `buffer` holds `length` bytes, and not a byte more where it holds none of the next frame. A caller that
/// stops waiting loses no byte.
async fn read_to(socket: &mut ReadHalf, buffer: &mut BytesMut, length: usize) -> io::Result<()> {
    while buffer.len() < length {
        let missing = length - buffer.len();
        if buffer.capacity() == buffer.len() {
            buffer.reserve(missing.min(buffer.len().max(FIRST_PIECE_BYTES)));
        }
        let mut piece = socket.take(missing as u64);
        if piece.read_buf(buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}
