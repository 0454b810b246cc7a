//! Chooses the next turn of a reader, and its size.
//!
//! A reader that takes whatever arrives gets few large turns, and its streams rotate. An aligned
//! reader would leave such a turn unread until all its other partitions have caught up, so each of
//! its streams gets an equal part of the memory.

use std::collections::BTreeMap;

use super::{MAX_TURN_BYTES, Reader, ReaderId, SHORT_TURN_BYTES, Stream, StreamId};

/// Neither credit nor alignment makes a turn of read-ahead smaller: its GET would not pay.
const MIN_AHEAD_TURN_BYTES: u64 = 1 << 20;
/// The turn of an aligned reader that is short of memory: a chunk of the default size, and the
/// rest of the chunk before it.
const SCARCE_TURN_BYTES: u64 = 384 << 10;

/// The next turn of a reader.
pub(super) struct Candidate {
    pub reader: ReaderId,
    pub stream: StreamId,
    pub ticket: u64,
    pub stalled_ms: Option<u64>,
    pub min_bytes: u64,
    pub bytes: u64,
    /// Without the paused streams, and with them.
    pub is_within_share: bool,
    pub is_entitled: bool,
    pub is_crowding: bool,
}

/// The memory as one reader sees it.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub budget_bytes: u64,
    pub free_bytes: u64,
    pub share_bytes: u64,
    pub advance_bytes: u64,
    pub is_crowding: bool,
}

/// The part of a share that paused streams may fill. The rest is for the streams that a fetch waits for.
pub(super) fn pausable_bytes(share_bytes: u64) -> u64 {
    share_bytes / 4 * 3
}

impl Candidate {
    /// `None` if no stream wants a turn, or if the reader has no credit for it.
    pub fn of(
        id: ReaderId,
        reader: &mut Reader,
        streams: &BTreeMap<StreamId, Stream>,
        mut limits: Limits,
        now_ms: u64,
    ) -> Option<Self> {
        reader.exceeded_ms = reader
            .exceeded_ms
            .or(Some(now_ms))
            .filter(|_| reader.held_bytes > limits.share_bytes);
        if reader.is_waiting()
            && reader.paused_bytes > reader.abandoned_bytes.max(limits.share_bytes / 2)
        {
            reader.note_aligned(now_ms);
        }
        // Records that lie through a pause must leave memory to the readers that wait.
        if reader.is_slow(now_ms) {
            limits.share_bytes /= 2;
        }
        // A stream holds three quarters of its part on average, and `allowed_bytes` limits the sum.
        let part_bytes = limits
            .share_bytes
            .checked_div(reader.streams)
            .filter(|_| reader.is_aligned(now_ms));
        let (stream_id, stream) = next_stream(reader, streams, part_bytes, now_ms)?;

        let active_bytes = reader.held_bytes - reader.paused_bytes;
        // A pause between two fetches does not end the wait.
        reader.stalled_ms = reader
            .stalled_ms
            .or(Some(now_ms))
            .filter(|_| is_missed(reader, stream) && reader.is_waiting() && active_bytes == 0);
        let min_bytes = min_turn_bytes(reader, stream, limits, part_bytes)?;
        let wanted_bytes = wanted_bytes(reader, stream, limits, part_bytes, now_ms).max(min_bytes);
        let allowed_bytes = allowed_bytes(reader, stream, limits, part_bytes);
        // While the reader has records to fetch, their delivery earns the credit for a whole turn.
        let is_urgent = is_missed(reader, stream)
            && (wanted_bytes == min_bytes
                || part_bytes.is_some()
                || reader.paused_bytes > 0
                || reader.is_waiting() && active_bytes <= reader.late_bytes);
        if wanted_bytes > allowed_bytes && !is_urgent {
            return None;
        }
        let bytes = wanted_bytes.min(allowed_bytes).max(min_bytes);
        Some(Self {
            reader: id,
            stream: stream_id,
            ticket: stream.ticket,
            stalled_ms: reader.stalled_ms,
            min_bytes,
            bytes,
            is_within_share: active_bytes + bytes <= limits.share_bytes,
            is_entitled: reader.held_bytes + bytes <= limits.share_bytes,
            is_crowding: limits.is_crowding,
        })
    }
}

/// Whether the reader asks for the stream, which has no records and no download.
fn is_missed(reader: &Reader, stream: &Stream) -> bool {
    stream.is_blocked() && !reader.has_paused(stream)
}

/// Streams take turns in the order of their requests, but missed streams never wait for paused ones.
/// `part_bytes` is the memory for each stream of an aligned reader.
fn next_stream<'a>(
    reader: &mut Reader,
    streams: &'a BTreeMap<StreamId, Stream>,
    part_bytes: Option<u64>,
    now_ms: u64,
) -> Option<(StreamId, &'a Stream)> {
    let passes = reader.passes;
    let is_missed = |stream: &Stream| stream.is_blocked() && stream.pass >= passes;
    let has_space = |stream: &Stream| {
        part_bytes
            .is_none_or(|part| stream.held_bytes + (part / 2).max(MIN_AHEAD_TURN_BYTES) <= part)
    };
    let (id, first) = first_of(&mut reader.queue, streams, |stream| {
        stream.wants_turn(now_ms) && (is_missed(stream) || has_space(stream))
    })?;
    if part_bytes.is_none() && reader.paused_bytes == 0 && !reader.has_paused(first) {
        return Some((id, first));
    }
    first_of(&mut reader.blocked, streams, |stream| {
        stream.wants_turn(now_ms) && is_missed(stream)
    })
    .or(Some((id, first)))
}

/// Removes the streams before the first wanted one. They return with their next change.
fn first_of<'a>(
    queue: &mut BTreeMap<u64, StreamId>,
    streams: &'a BTreeMap<StreamId, Stream>,
    is_wanted: impl Fn(&Stream) -> bool,
) -> Option<(StreamId, &'a Stream)> {
    loop {
        let first = queue.first_entry()?;
        match streams.get(first.get()).filter(|stream| is_wanted(stream)) {
            Some(stream) => return Some((*first.get(), stream)),
            None => first.remove(),
        };
    }
}

/// The bytes that the fetch would take. Kafka Streams and Flink often pause a partition while its
/// turn is downloaded, so the turns shrink when such records pile up.
fn min_turn_bytes(
    reader: &Reader,
    stream: &Stream,
    limits: Limits,
    part_bytes: Option<u64>,
) -> Option<u64> {
    let mut bytes = stream.demand.missing_bytes.min(limits.budget_bytes / 8);
    if part_bytes.is_some() && reader.paused_bytes > limits.share_bytes / 4 {
        bytes = bytes.min(free_for_each(reader, limits).max(SCARCE_TURN_BYTES));
    }
    Some(stream.min_bytes?.max(bytes))
}

/// With half of each limit, one turn is downloaded while another is delivered.
fn wanted_bytes(
    reader: &Reader,
    stream: &Stream,
    limits: Limits,
    part_bytes: Option<u64>,
    now_ms: u64,
) -> u64 {
    let first_bytes = if now_ms < reader.sequential_until_ms {
        SHORT_TURN_BYTES
    } else {
        0
    };
    let of_share_bytes = if let Some(part) = part_bytes {
        (part / 2).max(part.min(MIN_AHEAD_TURN_BYTES))
    } else {
        let rotating_bytes = limits
            .share_bytes
            .saturating_mul(8)
            .checked_div(reader.streams)
            .unwrap_or(0);
        (limits.share_bytes / 2).min(rotating_bytes.max(SHORT_TURN_BYTES))
    };
    let of_credit_bytes = (credit_bytes(reader, limits) / 2).max(MIN_AHEAD_TURN_BYTES);
    stream
        .demand
        .ahead_bytes
        .max(first_bytes)
        .min(of_share_bytes)
        .min(of_credit_bytes)
        .min(MAX_TURN_BYTES)
}

/// The bytes that the reader may download beyond those that it holds, unless a fetch needs more.
fn allowed_bytes(reader: &Reader, stream: &Stream, limits: Limits, part_bytes: Option<u64>) -> u64 {
    // An object that hangs must not use up the credit of the reader's other partitions.
    let held_bytes = reader
        .held_bytes
        .saturating_sub(reader.abandoned_bytes + reader.late_bytes);
    let of_credit_bytes = credit_bytes(reader, limits).saturating_sub(held_bytes);
    if part_bytes.is_none() {
        return of_credit_bytes;
    }
    let mut of_share_bytes = pausable_bytes(limits.share_bytes).saturating_sub(held_bytes);
    if is_missed(reader, stream) {
        of_share_bytes = of_share_bytes.max(free_for_each(reader, limits));
    }
    of_credit_bytes.min(of_share_bytes)
}

fn credit_bytes(reader: &Reader, limits: Limits) -> u64 {
    reader.credit.bytes().saturating_add(limits.advance_bytes)
}

fn free_for_each(reader: &Reader, limits: Limits) -> u64 {
    limits.free_bytes.checked_div(reader.streams).unwrap_or(0)
}
