//! Parts of files onto a socket: the kernel sends what is in the page cache, and the thread copies nothing and never waits for
//! a disk. With TLS the bytes have to pass through this process, in pieces.

use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::io::Errno;
use strandline_node::telemetry::disconnects::Cause;
use strandline_security::WriteHalf;
use strandline_types::FileRange;
use tokio::io::{AsyncWrite, Interest};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot};

use super::end::{End, close};
use super::writing::{Recipient, make_progress};

/// Pages that were in the page cache so long ago are taken to be there.
const STAYS_CACHED: Duration = Duration::from_millis(20);
/// Bytes that one call sends before other connections of the thread get their turn. None of them is copied.
const TURN_BYTES: usize = 1 << 20;
/// Bytes of a file that are encrypted at once.
const TLS_PIECE_BYTES: usize = 128 << 10;
/// The threads that may read evicted pages at once.
static WARMING: Semaphore = Semaphore::const_new(32);
/// A connection that gets no such thread is closed. Its next fetch uses the threads of its own log directory.
const WARMING_WAIT: Duration = Duration::from_secs(2);

/// Sends the first part of a range, and shortens the range by it. Returns whether others get their turn.
///
/// The file may have become shorter since, on a replica that follows another leader now: the client, which was promised
/// more, is closed and asks again.
pub(super) async fn send_range(
    to: Recipient<'_>,
    writer: &mut WriteHalf,
    range: &mut FileRange,
) -> Result<bool, End> {
    let most = match writer {
        WriteHalf::Plain(_) => TURN_BYTES,
        WriteHalf::Tls(_) => TLS_PIECE_BYTES,
    };
    let turn = range.length.min(most);
    if range.cached_at.elapsed() > STAYS_CACHED
        && !strandline_log::is_cached(&range.file, range.position, turn as u64)
    {
        range.came_back.store(true, Ordering::Release);
        warm(range, turn).await?;
    }
    let sending = match writer {
        WriteHalf::Plain(writer) => {
            let socket: &TcpStream = writer.as_ref();
            make_progress(to, |cx| poll_send(socket, cx, || send(socket, range, turn))).await
        }
        WriteHalf::Tls(_) => write_all(to, writer, range, turn).await,
    };
    let sent = sending.map_err(|end| match end {
        End::ByClient(error) if is_of_the_file(&error) => lost(&error),
        end => end,
    })?;
    range.position = range.position.saturating_add(sent as u64);
    range.length = range.length.saturating_sub(sent);
    Ok(sent == turn)
}

/// Calls `send` when the socket has room.
pub(super) fn poll_send(
    socket: &TcpStream,
    cx: &mut Context<'_>,
    send: impl Fn() -> io::Result<usize>,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(socket.poll_write_ready(cx))?;
        match socket.try_io(Interest::WRITABLE, &send) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return Poll::Ready(sent),
        }
    }
}

/// Reads a piece, which is in the page cache, and hands all of it to TLS.
async fn write_all(
    to: Recipient<'_>,
    writer: &mut WriteHalf,
    range: &FileRange,
    length: usize,
) -> Result<usize, End> {
    let mut bytes = vec![0; length];
    let read = rustix::io::pread(&range.file, &mut bytes, range.position);
    let read = read.map_err(|e| lost(&e.into()))?;
    let mut left = bytes.get(..read).unwrap_or_default();
    if left.is_empty() {
        return Err(lost(&io::ErrorKind::UnexpectedEof.into()));
    }
    while !left.is_empty() {
        let write = |cx: &mut Context<'_>| Pin::new(&mut *writer).poll_write(cx, left);
        let written = make_progress(to, write).await?;
        left = left.get(written..).unwrap_or_default();
    }
    Ok(read)
}

fn send(socket: impl AsFd, range: &FileRange, most: usize) -> io::Result<usize> {
    match strandline_platform::send_file(socket, &range.file, range.position, most) {
        Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
        sent => sent,
    }
}

/// Brings bytes back into the page cache that were there when the response was built.
///
/// A range does not name its log directory. So the read gets a thread of its own, and a disk that
/// hangs takes none from a pool that other work needs.
async fn warm(range: &FileRange, length: usize) -> Result<(), End> {
    let permit = tokio::time::timeout(WARMING_WAIT, WARMING.acquire()).await;
    let permit = permit.map_err(|_| lost(&io::ErrorKind::TimedOut.into()))?;
    let range = range.clone();
    let (reply, result) = oneshot::channel();
    let read = move || {
        let mut scratch = vec![0; length];
        let _ = reply.send(rustix::io::pread(&range.file, &mut scratch, range.position));
        drop((scratch, permit));
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "the thread only reads, and a stop must not wait for it"
    )]
    let started = std::thread::Builder::new()
        .name("warming".into())
        .spawn(read);
    started.map_err(|e| lost(&e))?;
    let read = result.await.map_err(|e| lost(&io::Error::other(e)))?;
    read.map(drop).map_err(|e| lost(&e.into()))
}

fn is_of_the_file(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof
        || error.raw_os_error() == Some(Errno::IO.raw_os_error())
}

fn lost(error: &io::Error) -> End {
    let reason = format!("the records of a response cannot be read any more: {error}");
    close(Cause::Internal, None, reason)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn a_connection_does_not_wait_for_the_hung_reads_of_others() {
        let range = FileRange {
            file: Arc::new(tempfile::tempfile().unwrap()),
            position: 0,
            length: 1,
            cached_at: std::time::Instant::now(),
            came_back: Arc::default(),
        };
        let hung = WARMING.acquire_many(32).await.unwrap();
        assert!(matches!(warm(&range, 1).await, Err(End::ByBroker(_))));
        drop(hung);
        assert!(warm(&range, 1).await.is_ok());
    }

    #[test]
    fn a_range_is_sent_as_it_is_and_one_that_the_file_does_not_have_is_an_error() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (socket, _) = listener.accept().unwrap();
        let mut file = tempfile::tempfile().unwrap();
        let written: Vec<u8> = (0..20_000u32).map(|n| n as u8).collect();
        file.write_all(&written).unwrap();
        let mut range = FileRange {
            file: Arc::new(file),
            position: 100,
            length: 30_000,
            cached_at: std::time::Instant::now(),
            came_back: Arc::default(),
        };
        let mut sent = 0;
        let error = loop {
            match send(&socket, &range, range.length) {
                Ok(bytes) => {
                    sent += bytes;
                    range.position += bytes as u64;
                    range.length -= bytes;
                }
                Err(error) => break error,
            }
        };
        assert!(is_of_the_file(&error), "{error}");
        let mut received = vec![0; sent];
        client.read_exact(&mut received).unwrap();
        assert_eq!(received, &written[100..]);
    }
}
