//! A connection whose TLS handshake is complete.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use strandline_types::sync::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

use super::socket::Socket;

/// When a reader that waits is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    ForAnyByte,
    /// Only for buffers that the peer has promised to fill: fewer bytes may stay unread.
    ForFullBuffer,
}

/// The whole connection, or one of its two halves.
#[derive(Debug)]
pub struct TlsConnection {
    stream: Arc<Mutex<TlsStream<Socket>>>,
    pub(crate) wake: Wake,
}

impl TlsConnection {
    pub(super) fn new(stream: impl Into<TlsStream<Socket>>) -> Self {
        Self {
            stream: Arc::new(Mutex::new(stream.into())),
            wake: Wake::ForAnyByte,
        }
    }

    /// One half to read from, and one to write to.
    pub(crate) fn into_split(self) -> (Self, Self) {
        let (stream, wake) = (self.stream.clone(), self.wake);
        (self, Self { stream, wake })
    }

    fn stream(&self) -> MutexGuard<'_, TlsStream<Socket>> {
        self.stream.lock()
    }
}

impl AsyncRead for TlsConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut stream = self.stream();
        stream.get_mut().0.room = buffer.remaining();
        let read = Pin::new(&mut *stream).poll_read(cx, buffer);
        if read.is_pending() {
            // A read may queue an alert: a client that asks for a renegotiation waits for the refusal.
            if let TlsStream::Server(server) = &mut *stream
                && let (socket, session) = server.get_mut()
                && session.wants_write()
            {
                // If the socket is full or broken, the next write finds that.
                let _ = session.write_tls(socket);
            }
            stream.get_mut().0.wake_at(match self.wake {
                Wake::ForAnyByte => 1,
                Wake::ForFullBuffer => buffer.remaining(),
            })?;
        }
        read
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream()).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream()).poll_shutdown(cx)
    }
}
