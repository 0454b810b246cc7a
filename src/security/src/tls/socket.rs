//! The socket below a TLS connection saves system calls and wake-ups, which cost more than the cipher (ADR 60).
//!
//! The TLS library reads 4 KiB at a time, so this socket reads ahead as far as the reader's buffer reaches. Clients write each
//! record of 16 KiB separately, so this socket can ask the kernel for one wake-up when all of them are there (`SO_RCVLOWAT`).

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use nix::libc;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::SetUsize;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The most bytes that are read ahead, and the highest low watermark. So many bytes stay in the processor's cache.
const READ_AHEAD_BYTES: usize = 256 << 10;
/// The plaintext of a full record (RFC 8446, 5.1).
const RECORD_BYTES: usize = 16 << 10;
/// Type, version and length of a record.
const HEADER_BYTES: usize = 5;

#[derive(Clone, Copy)]
struct ReceiveLowWatermark;

nix::setsockopt_impl!(
    ReceiveLowWatermark,
    libc::SOL_SOCKET,
    libc::SO_RCVLOWAT,
    usize,
    SetUsize
);

#[derive(Debug)]
pub(super) struct Socket {
    stream: TcpStream,
    /// Bytes that the library has not taken yet. An empty buffer has no memory.
    ahead: BytesMut,
    record: PartialRecord,
    low_watermark: usize,
    /// Bytes of plaintext that the reader has room for.
    pub room: usize,
}

impl Socket {
    pub fn new(stream: TcpStream) -> Self {
        Self {
            stream,
            ahead: BytesMut::new(),
            record: PartialRecord::default(),
            low_watermark: 1,
            room: 0,
        }
    }

    /// Asks for no wake-up before `plaintext` more bytes can have arrived. The end of the connection always wakes the reader.
    ///
    /// A record is longer than its plaintext, so a peer that sends these bytes always reaches the watermark.
    pub fn wake_at(&mut self, plaintext: usize) -> io::Result<()> {
        let missing = plaintext.saturating_sub(self.record.taken + self.ahead.len());
        let wanted = if missing > RECORD_BYTES {
            missing.min(READ_AHEAD_BYTES)
        } else {
            1
        };
        if wanted != self.low_watermark {
            setsockopt(&self.stream, ReceiveLowWatermark, &wanted)?;
            self.low_watermark = wanted;
        }
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ahead.is_empty() {
            ready!(this.stream.poll_read_ready(cx))?;
            let bytes = this.room.min(READ_AHEAD_BYTES) + this.record.missing();
            let mut ahead = BytesMut::with_capacity(bytes + buffer.remaining());
            ready!(pin!(this.stream.read_buf(&mut ahead)).poll(cx))?;
            this.ahead = ahead;
        }
        let taken = this.ahead.get(..buffer.remaining()).unwrap_or(&this.ahead);
        buffer.put_slice(taken);
        this.record.pass(taken);
        if taken.len() == this.ahead.len() {
            this.ahead = BytesMut::new();
        } else {
            this.ahead.advance(taken.len());
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Writes that never wait, and leave the waker of the connection's writer in place.
impl io::Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The record of which the library has only a part, and so has decrypted nothing.
#[derive(Debug, Default)]
struct PartialRecord {
    /// Bytes of the record that the library has, its header included.
    taken: usize,
    /// The last two bytes of the header so far. In a whole header they are the length of the body.
    length: u16,
}

impl PartialRecord {
    /// Bytes of the body that the library lacks; 0 before the header is whole.
    fn missing(&self) -> usize {
        let body = self.taken.checked_sub(HEADER_BYTES);
        body.map_or(0, |body| usize::from(self.length).saturating_sub(body))
    }

    fn pass(&mut self, mut bytes: &[u8]) {
        while let Some(first) = bytes.first() {
            let step = if self.taken < HEADER_BYTES {
                self.length = self.length << 8 | u16::from(*first);
                1
            } else {
                self.missing().min(bytes.len())
            };
            self.taken += step;
            bytes = bytes.get(step..).unwrap_or_default();
            if self.taken >= HEADER_BYTES && self.missing() == 0 {
                self.taken = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn borders_of_records_are_found_in_pieces_of_any_size() {
        let (mut bytes, mut borders) = (Vec::new(), vec![0]);
        for length in [300_u16, 0, 1, 16_401, u16::MAX, 7] {
            bytes.extend([23, 3, 3].into_iter().chain(length.to_be_bytes()));
            bytes.resize(bytes.len() + usize::from(length), 0xff);
            borders.push(bytes.len());
        }
        for size in [1, 2, 3, 5, 7, 4096, 1 << 20] {
            let (mut record, mut position) = (PartialRecord::default(), 0);
            for piece in bytes.chunks(size) {
                record.pass(piece);
                position += piece.len();
                let border = borders.iter().rfind(|border| **border <= position);
                assert_eq!(record.taken, position - border.unwrap(), "{size}");
            }
        }
    }
}
