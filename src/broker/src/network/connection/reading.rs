//! Frames off a socket. A connection that waits for a request has no buffer. The head of a frame is read into the connection's
//! own buffer, and the rest when there is memory for it (`memory::FrameMemory`). The frame's bytes count there until the last
//! slice of them is dropped.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use strandline_node::limits::memory::{
    Allowance, FrameMemory, Holder, Memory, READ_BYTES, Slowness,
};
use strandline_node::telemetry::disconnects::Cause;
use strandline_security::ReadHalf;
use strandline_security::tls::Wake;
use strandline_wire::frame::frame_length;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout};

use super::end::{End, close};
use super::frame_buffer::FrameBuffer;
use super::pace::{Arrival, LOOK, PATIENCE, yield_unread_frame};

/// The first four bytes of HTTP requests.
const HTTP_METHODS: [&[u8; 4]; 7] = [
    b"GET ", b"POST", b"PUT ", b"HEAD", b"DELE", b"OPTI", b"PRI ",
];

/// The bytes of a large frame that must arrive before it gets memory. The read of the size prefix usually brings them.
const HEAD_BYTES: usize = READ_BYTES / 2;

/// Reads a connection's frames.
pub(super) struct FrameReader<'a> {
    socket: &'a mut ReadHalf,
    memory: &'a Memory,
    holder: Arc<Holder>,
    /// `connections.max.idle.ms`
    idle: Duration,
    allowance: Allowance,
    /// Bytes behind the last frame.
    buffer: BytesMut,
    /// How the current frame has arrived.
    arrival: Arrival,
}

impl<'a> FrameReader<'a> {
    pub fn new(
        socket: &'a mut ReadHalf,
        memory: &'a Memory,
        holder: Arc<Holder>,
        idle: Duration,
    ) -> Self {
        Self {
            socket,
            memory,
            holder,
            idle,
            allowance: Allowance::default(),
            buffer: BytesMut::new(),
            arrival: Arrival::default(),
        }
    }

    /// Counts the memory of the next frames for this holder.
    pub fn count_for(&mut self, holder: &Arc<Holder>) {
        if !Arc::ptr_eq(&self.holder, holder) {
            self.holder = holder.clone();
        }
    }

    /// Reads the next frame if it is small, else its head. Returns the frame's length, or `None` when the client has closed.
    pub async fn read_head(
        &mut self,
        (setting, max_bytes): (&str, usize),
    ) -> Result<Option<usize>, End> {
        let idle = self.idle;
        let prefixed = timeout(idle, self.prefix()).await;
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
        self.arrival = Arrival::default();
        let head_bytes = if length <= READ_BYTES {
            length
        } else {
            HEAD_BYTES
        };
        let mut look = PATIENCE;
        while self.buffer.len() < head_bytes {
            self.buffer.reserve(head_bytes - self.buffer.len());
            let missing = head_bytes - self.buffer.len();
            let began = Instant::now();
            let read = timeout(look, read_more(self.socket, &mut self.buffer, missing)).await;
            self.arrival.note_wait(began.elapsed());
            match read {
                Ok(read) => read?,
                Err(_) => self.arrival.check_rate(self.buffer.len(), length)?,
            }
            look = LOOK;
        }
        if length > READ_BYTES && self.arrival.is_slow() {
            self.memory.note_slow(&self.holder, Slowness::Sending);
        }
        Ok(Some(length))
    }

    /// The bytes that [`Self::read_head`] has read.
    pub fn head(&self, length: usize) -> &[u8] {
        self.buffer.get(..length).unwrap_or(&self.buffer)
    }

    /// Reads the rest of the frame. Returns it without its size prefix, and the time that it has waited for memory.
    pub async fn read_frame(&mut self, length: usize) -> Result<(Bytes, Duration), End> {
        let mut waited = Duration::ZERO;
        let requests = &self.memory.requests;
        let mut claim = if let Some(claim) = self.allowance.try_take(length) {
            claim
        } else {
            let taking = requests.take_frame(&self.holder, &self.allowance, length);
            wait_for_memory(taking, length, self.idle, &mut waited)
                .boxed()
                .await?
        };
        let frame = if length <= READ_BYTES {
            self.buffer.split_to(length).freeze()
        } else {
            self.read_large(length, &mut claim, &mut waited)
                .boxed()
                .await?
        };
        Ok((claim.until_dropped(frame), waited))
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

    /// Reads a frame into a buffer of its own, which grows with the bytes that arrive.
    async fn read_large(
        &mut self,
        length: usize,
        claim: &mut FrameMemory,
        waited: &mut Duration,
    ) -> Result<Bytes, End> {
        let here = self.buffer.len().min(length);
        let is_slow = self.holder.sends_slowly();
        let mut body = FrameBuffer::new(&self.buffer.split_to(here), length, is_slow);
        self.buffer = BytesMut::from(&self.buffer[..]);
        self.socket.set_wake(Wake::ForFullBuffer);
        let was_brisk = self.holder.is_brisk();
        let mut look = PATIENCE;
        self.read_arrived(&mut body, claim)?;
        self.arrival.note_backlog(body.len());
        while body.len() < length {
            if body.len() >= claim.covered_bytes() {
                // Only outside the large lane can a frame that waits be in the way of prompt ones.
                let may_yield = !claim.is_in_large_lane();
                let extending = claim.extend(&self.memory.requests, &self.holder);
                tokio::select! {
                    biased;
                    extended = wait_for_memory(extending, length, self.idle, waited) => extended?,
                    end = yield_unread_frame(self.memory, &self.holder), if may_yield => return Err(end),
                }
                look = PATIENCE;
                let backlog_bytes = self.read_arrived(&mut body, claim)?;
                self.arrival.note_backlog(backlog_bytes);
            }
            let began = Instant::now();
            let read = timeout(look, body.read_to(self.socket, claim.covered_bytes())).await;
            self.arrival.note_wait(began.elapsed());
            if let Ok(read) = read {
                read?;
                continue;
            }
            // The rate of a slow frame is judged by all bytes that have arrived.
            self.socket.set_wake(Wake::ForAnyByte);
            self.read_arrived(&mut body, claim)?;
            self.holder.set_brisk(
                was_brisk && self.arrival.is_young() || self.arrival.is_brisk(body.len()),
            );
            self.memory.note_slow(&self.holder, Slowness::Sending);
            claim.trim(&self.memory.requests, &self.holder, body.len());
            body.trim(claim.covered_bytes(), length);
            self.arrival.check_rate(body.len(), length)?;
            self.arrival
                .check_neighbours(self.memory, &self.holder, body.len(), length)?;
            look = LOOK;
        }
        self.socket.set_wake(Wake::ForAnyByte);
        if !self.arrival.is_slow() {
            self.memory.note_prompt(&self.holder, Slowness::Sending);
        }
        self.holder
            .set_brisk(self.arrival.is_young() || self.arrival.is_brisk(length));
        Ok(body.freeze())
    }

    /// Reads without waiting, and returns the number of new bytes.
    fn read_arrived(&mut self, body: &mut FrameBuffer, claim: &FrameMemory) -> io::Result<usize> {
        let before = body.len();
        let reading = body.read_to(self.socket, claim.covered_bytes());
        reading.now_or_never().transpose()?;
        Ok(body.len() - before)
    }
}

/// Adds the time of the wait to `waited`.
async fn wait_for_memory<T>(
    taking: impl Future<Output = T>,
    length: usize,
    idle: Duration,
    waited: &mut Duration,
) -> Result<T, End> {
    let began = Instant::now();
    let taken = timeout(idle, taking).await;
    *waited += began.elapsed();
    taken.map_err(|_| {
        let reason = format!(
            "no memory for a request of {length} bytes for {idle:?} (queued.max.request.bytes)"
        );
        close(Cause::NoMemory, None, reason)
    })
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

/// Reads exactly so many bytes, for which `buffer` has room.
async fn read_more(
    socket: &mut ReadHalf,
    buffer: &mut impl BufMut,
    bytes: usize,
) -> io::Result<()> {
    let mut piece = socket.take(bytes as u64);
    while piece.limit() > 0 {
        if piece.read_buf(buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}
