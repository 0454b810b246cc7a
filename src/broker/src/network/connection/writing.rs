//! Answers onto a socket, in the order of their requests.

use std::collections::VecDeque;
use std::fs::File;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::os::unix::fs::MetadataExt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Buf;
use futures::FutureExt;
use strandline_node::limits::memory::Holder;
use strandline_node::telemetry::disconnects::{Cause, RequestedApi};
use strandline_platform::send_before_file;
use strandline_remote::Tier;
use strandline_security::WriteHalf;
use strandline_tiering::governor::{Governor, Way};
use strandline_types::Piece;
use strandline_wire::ApiKey;
use strandline_wire::frame::ResponseFrame;
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::end::{End, close};
use super::pace::{STOPPED, poll_in_time, write_in_time};
use super::sending::{poll_send, send_range};
use crate::network::table::InFlight;
use strandline_api::response::{Answer, PendingResponse};
use strandline_api::{RequestHandler, Services};

/// Bytes that one write hands to the socket before other connections of the thread get their turn.
const TURN_BYTES: usize = 256 << 10;
/// Buffers of one write.
const MAX_BUFFERS: usize = 64;
/// How often a write that makes no progress is looked at.
const LOOK: Duration = Duration::from_secs(5);

/// A request whose answer has its place behind those before it.
pub(super) struct Queued {
    pub answer: PendingResponse,
    pub kind: Kind,
    /// The connection is not idle until the response is written.
    pub _in_flight: Option<InFlight>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The request is under way already. Others begin when their answer is waited for.
    Produce,
    /// The client chooses for how long the request may wait.
    LongPoll,
    Other,
}

impl Kind {
    pub fn of(api: Option<RequestedApi>) -> Self {
        match api.and_then(|api| ApiKey::try_from(api.key).ok()) {
            Some(ApiKey::Produce) => Self::Produce,
            Some(ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup | ApiKey::SyncGroup) => {
                Self::LongPoll
            }
            _ => Self::Other,
        }
    }
}

/// The connection whose responses are written.
#[derive(Clone, Copy)]
pub(super) struct Recipient<'a> {
    pub shared: &'a Services,
    pub holder: &'a Holder,
}

pub(super) async fn write_answers(
    handler: &RequestHandler,
    holder: &Arc<Holder>,
    mut writer: WriteHalf,
    mut answers: mpsc::Receiver<Queued>,
) -> Result<(), End> {
    while let Some(first) = answers.recv().await {
        // Boxed, so that an idle connection has no memory for a write.
        writer = Box::pin(write_from(first, handler, holder, writer, &mut answers)).await?;
    }
    Ok(())
}

/// Writes the first response, and those that [`add_ready`] takes from the queue.
async fn write_from(
    first: Queued,
    handler: &RequestHandler,
    holder: &Arc<Holder>,
    mut writer: WriteHalf,
    answers: &mut mpsc::Receiver<Queued>,
) -> Result<WriteHalf, End> {
    let shared = handler.services();
    let to = Recipient { shared, holder };
    let mut next = Some(first);
    while let Some(queued) = next.take() {
        let answer = if queued.kind == Kind::LongPoll {
            poll_in_time(&shared.memory, holder, queued.answer).await?
        } else {
            queued.answer.await
        };
        let (mut frame, tier) = match answer {
            Answer::Nothing => continue,
            Answer::Close(disconnect) => return Err(End::ByBroker(disconnect)),
            Answer::Frame(frame) => (frame, None),
            Answer::ColdFrame(frame) => (frame, shared.tier.as_ref()),
        };
        let Some(tier) = tier else {
            next = add_ready(&mut frame, answers).await;
            write_frame(to, &mut writer, frame, None).await?;
            continue;
        };
        // The threads of the tier send the responses with remote records.
        let handler = handler.clone();
        let holder = holder.clone();
        let writing = async move {
            let shared = handler.services();
            let governor = shared.tier.as_ref().map(|tier| &*tier.governor);
            let to = Recipient {
                shared,
                holder: &holder,
            };
            let written = write_frame(to, &mut writer, frame, governor).await;
            (writer, written)
        };
        // When the connection drops the handle, the write ends.
        let ended = tier.spawn(writing).await;
        let (back, written) = ended.map_err(|e| close(Cause::Internal, None, e))?;
        writer = back;
        written?;
    }
    Ok(writer)
}

/// Adds the answers that are ready, too, so that one write sends them all. Returns the first that is not.
async fn add_ready(
    frame: &mut ResponseFrame,
    answers: &mut mpsc::Receiver<Queued>,
) -> Option<Queued> {
    while frame.parts.len() < MAX_BUFFERS {
        let mut queued = answers.try_recv().ok()?;
        if queued.kind != Kind::Produce {
            return Some(queued);
        }
        match futures::poll!(&mut queued.answer) {
            Poll::Ready(Answer::Frame(ready)) => frame.parts.extend(ready.parts),
            Poll::Ready(Answer::Nothing) => {}
            Poll::Ready(other) => {
                let answer = std::future::ready(other).boxed();
                return Some(Queued { answer, ..queued });
            }
            Poll::Pending => return Some(queued),
        }
    }
    None
}

async fn write_frame(
    to: Recipient<'_>,
    writer: &mut WriteHalf,
    frame: ResponseFrame,
    governor: Option<&Governor>,
) -> Result<(), End> {
    // Pinned here, because a future that another one takes has its place twice.
    let writing = pin!(write_parts(to, writer, frame, governor));
    write_in_time(&to.shared.memory, to.holder, writing).await
}

/// Writes all parts in turns of [`TURN_BYTES`]: bytes with vectored writes, parts of files by the kernel, or through TLS. Each turn
/// waits for the `governor`, if there is one.
async fn write_parts(
    to: Recipient<'_>,
    writer: &mut WriteHalf,
    frame: ResponseFrame,
    governor: Option<&Governor>,
) -> Result<(), End> {
    let shared = to.shared;
    let files = frame.parts.iter().filter_map(|part| match part {
        Piece::File(range) => shared.tier.as_ref().map(|_| range.file.clone()),
        Piece::Bytes(_) => None,
    });
    let files: Vec<_> = files.collect();
    let mut parts = VecDeque::from(frame.parts);
    if let Some(governor) = governor {
        governor.pass(Way::ToReader, TURN_BYTES).await;
    }
    loop {
        while parts.front().is_some_and(Piece::is_empty) {
            parts.pop_front();
        }
        if parts.is_empty() {
            return flush(to, writer).await;
        }
        let turn = async {
            match parts.front_mut() {
                Some(Piece::File(range)) => send_range(to, writer, range).await,
                _ => write_bytes(to, writer, &mut parts).await,
            }
        };
        let is_turn_over = tokio::select! {
            biased;
            written = turn => written?,
            end = holds_evicted(shared, &files), if !files.is_empty() => return Err(end),
        };
        match governor {
            Some(governor) if is_turn_over => governor.pass(Way::ToReader, TURN_BYTES).await,
            None if is_turn_over => tokio::task::yield_now().await,
            _ => (),
        }
    }
}

/// Returns once a stalled response keeps a deleted segment on the disk of a broker that evicts.
async fn holds_evicted(shared: &Services, files: &[Arc<File>]) -> End {
    tokio::time::sleep(STOPPED).await;
    let evicts = |tier: &Arc<Tier>| tier.eviction.evicted_bytes.load(Ordering::Relaxed) > 0;
    let is_deleted = |file: &Arc<File>| file.metadata().is_ok_and(|file| file.nlink() == 0);
    while !(shared.tier.as_ref().is_some_and(evicts) && files.iter().any(is_deleted)) {
        tokio::time::sleep(LOOK).await;
    }
    let reason = "the client does not read a response that keeps an evicted segment on the disk";
    close(Cause::SlowReader, None, reason)
}

/// Writes the bytes at the front, up to the first part of a file. Returns whether others get their turn.
async fn write_bytes(
    to: Recipient<'_>,
    writer: &mut WriteHalf,
    parts: &mut VecDeque<Piece>,
) -> Result<bool, End> {
    let mut room = TURN_BYTES;
    let bytes = parts.iter().map_while(|part| match part {
        Piece::Bytes(bytes) => Some(bytes),
        Piece::File(_) => None,
    });
    let slices = bytes.take(MAX_BUFFERS).map_while(|part| {
        let taken = part.get(..room).unwrap_or(part);
        room -= taken.len();
        (!taken.is_empty()).then(|| IoSlice::new(taken))
    });
    let slices: Vec<IoSlice<'_>> = slices.collect();
    let next = parts.get(slices.len());
    let precedes_file = matches!(next, Some(Piece::File(range)) if range.length > 0);
    let write = |cx: &mut Context<'_>| match &mut *writer {
        WriteHalf::Plain(writer) if precedes_file => {
            let socket: &TcpStream = writer.as_ref();
            poll_send(socket, cx, || send_before_file(socket, &slices))
        }
        writer => Pin::new(writer).poll_write_vectored(cx, &slices),
    };
    let mut written = make_progress(to, write).await?;
    while let Some(Piece::Bytes(part)) = parts.front_mut() {
        let taken = written.min(part.len());
        part.advance(taken);
        written -= taken;
        if !part.is_empty() || written == 0 {
            break;
        }
        parts.pop_front();
    }
    Ok(room == 0)
}

/// Hands the rest of a frame from TLS to the socket, which has no rest of its own.
async fn flush(to: Recipient<'_>, writer: &mut WriteHalf) -> Result<(), End> {
    if let WriteHalf::Tls(writer) = writer {
        let flush = |cx: &mut Context<'_>| Pin::new(&mut *writer).poll_flush(cx).map_ok(|()| 1);
        make_progress(to, flush).await?;
    }
    Ok(())
}

/// Lets the socket take a part of an answer. A client that takes nothing is closed after `connections.max.idle.ms`, and after
/// [`STOPPED`] if others wait for the memory that its answer, or the requests behind it, hold.
pub(super) async fn make_progress(
    Recipient { shared, holder }: Recipient<'_>,
    mut write: impl FnMut(&mut Context<'_>) -> Poll<io::Result<usize>>,
) -> Result<usize, End> {
    let mut stalled = Duration::ZERO;
    loop {
        let writing = poll_fn(&mut write);
        match tokio::time::timeout(LOOK, writing).await {
            Ok(Ok(0)) => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
            Ok(written) => return Ok(written.inspect(|bytes| holder.note_written(*bytes))?),
            Err(_) => stalled += LOOK,
        }
        let contended = shared.memory.is_awaited(holder);
        if has_stalled(stalled, contended, shared.node.connections_max_idle()) {
            let reason = format!("the client has not read a byte of its response for {stalled:?}");
            return Err(close(Cause::SlowReader, None, reason));
        }
    }
}

fn has_stalled(stalled: Duration, contended: bool, max_idle: Duration) -> bool {
    stalled >= max_idle || contended && stalled >= STOPPED
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_takes_nothing_is_closed_sooner_when_others_wait() {
        let idle = Duration::from_secs(600);
        let cases = [
            (5, false, false),
            (5, true, false),
            (10, true, true),
            (599, false, false),
            (600, false, true),
        ];
        for (seconds, contended, wanted) in cases {
            let stalled = Duration::from_secs(seconds);
            assert_eq!(has_stalled(stalled, contended, idle), wanted, "{seconds} s");
        }
    }
}
