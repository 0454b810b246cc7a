//! One reader and its streams: which of them its fetches still ask for, and which want a turn.
//!
//! A *pass* is one look of a fetch at all its partitions. A stream is *paused* if the reader's last
//! pass has left it out, which is all that a broker sees of a client's `pause()`. A reader is
//! *aligned* while it waits for some partitions although it has paused others.

use std::collections::BTreeMap;

use super::credit::Credit;
use super::{Demand, PAUSED_MS, ReaderId, SHORT_TURN_BYTES, StreamId, TenantId};

/// A reader counts as aligned for so long after it has resumed a stream.
const ALIGNED_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Stream {
    pub reader: ReaderId,
    pub demand: Demand,
    pub asked_ms: u64,
    /// The time of the last turn, unless a fetch still waited for an earlier one.
    pub granted_ms: u64,
    /// The number of the last pass that has asked for the stream.
    pub pass: u64,
    pub held_bytes: u64,
    /// Records were delivered since the stream last held no memory.
    pub has_delivered: bool,
    /// The reader was stalled at the last turn, and may come for its records only after a pause.
    pub is_awaited: bool,
    /// The smallest useful turn, if the stream has requested one.
    pub min_bytes: Option<u64>,
    /// The place of the request in the order of all requests.
    pub ticket: u64,
}

impl Stream {
    pub fn wants_turn(&self, now_ms: u64) -> bool {
        let is_short =
            self.is_blocked() || self.held_bytes < self.demand.ahead_bytes / 2 && !self.is_late();
        self.min_bytes.is_some() && is_short && now_ms < self.asked_ms + PAUSED_MS
    }

    pub fn is_blocked(&self) -> bool {
        self.held_bytes == 0 && self.demand.missing_bytes > 0
    }

    /// Whether a fetch has found no records long after their turn began. Further turns would only wait behind it.
    pub fn is_late(&self) -> bool {
        self.demand.missing_bytes > 0 && self.asked_ms >= self.granted_ms + PAUSED_MS
    }
}

#[derive(Debug, Default)]
pub(super) struct Reader {
    pub tenant: TenantId,
    pub streams: u64,
    pub held_bytes: u64,
    /// The part of `held_bytes` in paused streams.
    pub paused_bytes: u64,
    /// The part of `paused_bytes` that is unlikely to be read, as of the last count.
    pub abandoned_bytes: u64,
    /// The part of `held_bytes` in downloads that are late, as of the last count.
    pub late_bytes: u64,
    pub credit: Credit,
    /// The time of the last fetch.
    pub fetched_ms: u64,
    /// Until then, new streams of the reader count as sequential too.
    pub sequential_until_ms: u64,
    /// Since when the reader holds more than its share.
    pub exceeded_ms: Option<u64>,
    /// Since when the reader can get no records without a new turn.
    pub stalled_ms: Option<u64>,
    /// The streams that want a turn, by ticket.
    pub queue: BTreeMap<u64, StreamId>,
    /// The streams of `queue` that are blocked.
    pub blocked: BTreeMap<u64, StreamId>,
    /// The number of passes that have ended.
    pub passes: u64,
    current_pass: Option<Pass>,
    /// The part of `held_bytes` in the streams that the current pass has asked for.
    asked_bytes: u64,
    /// The number of the last pass that found no records.
    empty_pass: u64,
    aligned_until_ms: u64,
    slow_until_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    Empty,
    HasRecords,
}

impl Reader {
    pub fn next_pass(&self) -> u64 {
        self.passes + 1
    }

    pub fn has_paused(&self, stream: &Stream) -> bool {
        stream.pass < self.passes
    }

    /// Whether the last pass found no records, so that its fetch waits.
    pub fn is_waiting(&self) -> bool {
        self.empty_pass == self.passes
    }

    pub fn is_aligned(&self, now_ms: u64) -> bool {
        now_ms < self.aligned_until_ms
    }

    /// Whether the reader has just returned from a pause, and so will probably pause again.
    pub fn is_slow(&self, now_ms: u64) -> bool {
        now_ms < self.slow_until_ms
    }

    pub fn note_aligned(&mut self, now_ms: u64) {
        self.aligned_until_ms = now_ms + ALIGNED_MS;
    }

    /// Call this within [`Self::change`].
    pub fn ask(&mut self, stream: &mut Stream, demand: Demand, now_ms: u64) {
        // Only a stream that returns is a sign: the others may have moved to another consumer.
        if stream.pass < self.empty_pass || self.has_paused(stream) && self.is_aligned(now_ms) {
            self.note_aligned(now_ms);
        }
        stream.demand = demand;
        stream.asked_ms = now_ms;
        stream.pass = self.next_pass();
        if self.passes > 0 && now_ms >= self.fetched_ms + PAUSED_MS {
            self.slow_until_ms = now_ms + PAUSED_MS;
        }
        self.fetched_ms = now_ms;
        if demand.ahead_bytes >= SHORT_TURN_BYTES {
            self.sequential_until_ms = now_ms + PAUSED_MS;
        }
        if demand.missing_bytes == 0 {
            self.current_pass = Some(Pass::HasRecords);
        }
        self.current_pass.get_or_insert(Pass::Empty);
    }

    /// Returns whether the reader's claims have changed. A pass without any stream does not count.
    pub fn end_pass(&mut self) -> bool {
        let Some(pass) = self.current_pass.take() else {
            return false;
        };
        let before = (self.paused_bytes, self.is_waiting());
        self.passes += 1;
        self.paused_bytes = self.held_bytes - std::mem::take(&mut self.asked_bytes);
        if pass == Pass::Empty {
            self.empty_pass = self.passes;
        }
        before != (self.paused_bytes, self.is_waiting())
    }

    /// Changes a stream, and keeps the reader's sums and queues true.
    pub fn change(
        &mut self,
        id: StreamId,
        stream: &mut Stream,
        change: impl FnOnce(&mut Stream, &mut Self),
    ) {
        self.held_bytes -= stream.held_bytes;
        if let Some(sum) = self.sum_of(stream) {
            *sum -= stream.held_bytes;
        }
        self.queue.remove(&stream.ticket);
        self.blocked.remove(&stream.ticket);

        change(stream, self);

        self.held_bytes += stream.held_bytes;
        if let Some(sum) = self.sum_of(stream) {
            *sum += stream.held_bytes;
        }
        if stream.wants_turn(stream.asked_ms) {
            self.queue.insert(stream.ticket, id);
            if stream.is_blocked() {
                self.blocked.insert(stream.ticket, id);
            }
        }
    }

    fn sum_of(&mut self, stream: &Stream) -> Option<&mut u64> {
        if self.has_paused(stream) {
            Some(&mut self.paused_bytes)
        } else {
            (stream.pass == self.next_pass()).then_some(&mut self.asked_bytes)
        }
    }
}
