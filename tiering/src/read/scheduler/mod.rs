//! Plans the remote reads of a whole broker. Pure; [`crate::streams`] executes the plans (ADR 73).
//!
//! A *reader* is a connection or a share group. A *stream* is one reader's position in one partition.
//! A *tenant* is an application, with any number of readers.
//! A stream downloads in *turns*, and holds a turn's memory until the records are delivered.
//!
//! * All streams hold no more than the budget, unless a single turn needs more.
//! * The tenants have equal shares, and so have the readers of a tenant. A reader exceeds its share
//!   only to get its next records.
//! * A tenant whose readers have used up its share is *crowding*. Such a tenant waits behind the
//!   others, leaves them a reserve, and takes no downloaded records from them.
//! * The streams of a reader take turns in the order of their requests.
//! * Downloaded records are dropped only for a reader that has waited, or if no fetch asks for them.

mod hedging;
mod ranges;
mod revocation;
mod shares;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

pub(crate) use hedging::HedgeBudget;
pub(crate) use ranges::join_ranges;
use shares::Shares;

pub(crate) type ReaderId = u64;
pub(crate) type StreamId = u64;
pub(crate) type TenantId = u64;

/// The largest turn, and so the largest GET.
const MAX_TURN_BYTES: u64 = 32 << 20;
/// The turns of many streams shrink to this, so that a rotation takes less time.
const SHORT_TURN_BYTES: u64 = 8 << 20;
/// A stream that no fetch has asked for during this time gets no turn. librdkafka pauses for a
/// second when its queue is full.
const PAUSED_MS: u64 = 1_500;
/// A reader without memory waits this long before other streams lose theirs.
const PATIENCE_MS: u64 = 2_000;
/// So many streams of a reader load their index before their turn, which then holds its memory
/// for one round trip less.
const UPCOMING_STREAMS: usize = 16;
/// Between searches of all streams for memory to revoke.
const SEARCH_INTERVAL_MS: u64 = 100;

/// The state of a stream at a fetch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Demand {
    /// The fetch has found no records, and would have taken so many bytes; else 0.
    pub missing_bytes: u64,
    /// How far the stream may read ahead.
    pub ahead_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Grant {
        stream: StreamId,
        bytes: u64,
    },
    /// The stream is closed, and must drop its records.
    Revoke(StreamId),
}

#[derive(Debug, Default)]
struct Stream {
    reader: ReaderId,
    demand: Demand,
    asked_ms: u64,
    held_bytes: u64,
    /// Records were delivered since the stream last held no memory.
    has_delivered: bool,
    /// The reader was stalled at the last turn, and may come for its records only after a pause.
    is_awaited: bool,
    /// The smallest useful turn, if the stream has requested one.
    min_bytes: Option<u64>,
    /// The place of the request in the order of all requests.
    ticket: u64,
}

impl Stream {
    fn wants_turn(&self, now_ms: u64) -> bool {
        let is_short = self.is_blocked() || self.held_bytes < self.demand.ahead_bytes / 2;
        self.min_bytes.is_some() && is_short && now_ms < self.asked_ms + PAUSED_MS
    }

    fn is_blocked(&self) -> bool {
        self.held_bytes == 0 && self.demand.missing_bytes > 0
    }
}

#[derive(Debug, Default)]
struct Reader {
    tenant: TenantId,
    streams: u64,
    held_bytes: u64,
    /// The part of `held_bytes` that the reader's fetches no longer ask for, as of the last count.
    paused_bytes: u64,
    /// The reader's fetches since its last pause.
    fetching_ms: Range<u64>,
    /// Until then, new streams of the reader count as sequential too.
    sequential_until_ms: u64,
    /// Since when the reader holds more than its share.
    exceeded_ms: Option<u64>,
    /// Since when the reader can get no records without a new turn.
    stalled_ms: Option<u64>,
    /// By ticket.
    queue: BTreeMap<u64, StreamId>,
}

/// The next turn of a reader.
struct Candidate {
    stream: StreamId,
    ticket: u64,
    stalled_ms: Option<u64>,
    min_bytes: u64,
    bytes: u64,
    /// Without the paused streams, and with them.
    is_within_share: bool,
    is_entitled: bool,
    is_crowding: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    budget_bytes: u64,
    max_share_bytes: u64,
    held_bytes: u64,
    readers: BTreeMap<ReaderId, Reader>,
    streams: BTreeMap<StreamId, Stream>,
    tickets: u64,
    next_search_ms: u64,
    next_count_ms: u64,
    /// Only time has passed since the last search for a decision. A search visits every reader, and
    /// each waiting fetch repeats its demand several times a second.
    is_settled: bool,
}

impl Scheduler {
    pub fn new(budget_bytes: u64) -> Self {
        Self {
            budget_bytes,
            max_share_bytes: u64::MAX,
            ..Self::default()
        }
    }

    pub fn limit_shares(&mut self, max_bytes: u64) {
        self.max_share_bytes = max_bytes;
    }

    pub fn held_bytes(&self) -> u64 {
        self.held_bytes
    }

    /// The tenant with the most memory, and its bytes.
    pub fn largest_tenant(&self) -> Option<(TenantId, u64)> {
        self.shares().largest()
    }

    /// For each reader that fetches and has no memory: the time that it has waited.
    pub fn waits_ms(&self, now_ms: u64) -> impl Iterator<Item = u64> {
        self.readers
            .values()
            .filter(move |reader| {
                !reader.queue.is_empty() && now_ms < reader.fetching_ms.end + PAUSED_MS
            })
            .filter_map(move |reader| Some(now_ms.saturating_sub(reader.stalled_ms?)))
    }

    /// The new stream has requested its first turn.
    pub fn open(&mut self, reader: ReaderId, tenant: TenantId) -> StreamId {
        let id = self.tickets;
        let owner = self.readers.entry(reader).or_default();
        owner.tenant = tenant;
        owner.streams += 1;
        self.streams.insert(
            id,
            Stream {
                reader,
                ..Stream::default()
            },
        );
        self.request(id);
        id
    }

    pub fn close(&mut self, id: StreamId) {
        self.release(id, u64::MAX);
        let Some(stream) = self.streams.remove(&id) else {
            return;
        };
        if let Some(reader) = self.readers.get_mut(&stream.reader) {
            reader.queue.remove(&stream.ticket);
            reader.streams -= 1;
            if reader.streams == 0 {
                self.readers.remove(&stream.reader);
            }
        }
    }

    /// A fetch has asked for the stream.
    pub fn ask(&mut self, id: StreamId, demand: Demand, now_ms: u64) {
        let is_repeated =
            |stream: &Stream| stream.demand == demand && now_ms < stream.asked_ms + PAUSED_MS;
        let stays_settled = self.is_settled && self.streams.get(&id).is_some_and(is_repeated);
        self.change(id, |stream, reader| {
            stream.demand = demand;
            stream.asked_ms = now_ms;
            if now_ms >= reader.fetching_ms.end + PAUSED_MS {
                reader.fetching_ms.start = now_ms;
            }
            reader.fetching_ms.end = now_ms;
            if demand.ahead_bytes >= SHORT_TURN_BYTES {
                reader.sequential_until_ms = now_ms + PAUSED_MS;
            }
        });
        self.is_settled = stays_settled;
    }

    /// The stream knows where its next turn begins.
    pub fn request(&mut self, id: StreamId) {
        let ticket = self.tickets;
        self.tickets += 1;
        self.change(id, |stream, _| {
            stream.ticket = ticket;
            stream.min_bytes = Some(1);
        });
    }

    /// The last turn was too small for a batch. The stream keeps its place in the order.
    pub fn request_again(&mut self, id: StreamId, min_bytes: u64) {
        self.change(id, |stream, _| stream.min_bytes = Some(min_bytes));
    }

    /// Records were delivered, which frees so many bytes.
    pub fn deliver(&mut self, id: StreamId, bytes: u64) {
        self.change(id, |stream, _| stream.has_delivered = true);
        self.release(id, bytes);
    }

    pub fn release(&mut self, id: StreamId, bytes: u64) {
        let mut released = 0;
        self.change(id, |stream, reader| {
            released = bytes.min(stream.held_bytes);
            stream.held_bytes -= released;
            stream.has_delivered &= stream.held_bytes > 0;
            reader.held_bytes -= released;
            if stream.asked_ms + PAUSED_MS <= reader.fetching_ms.end {
                reader.paused_bytes = reader.paused_bytes.saturating_sub(released);
            }
        });
        self.held_bytes -= released;
    }

    /// Call this until it returns `None`, after every change and while a fetch waits.
    pub fn decide(&mut self, now_ms: u64) -> Option<Decision> {
        let free_bytes = self.budget_bytes.saturating_sub(self.held_bytes);
        if now_ms >= self.next_count_ms {
            self.next_count_ms = now_ms + SEARCH_INTERVAL_MS;
            self.count_paused();
        } else if self.is_settled {
            return None;
        }
        self.is_settled = true;
        let shares = self.shares();
        let candidates = self.candidates(&shares, now_ms);
        // Crowding tenants get only the memory to which no other tenant has a claim.
        let is_spare = !candidates
            .iter()
            .any(|one| !one.is_crowding && (one.stalled_ms.is_some() || one.is_entitled));
        let space_bytes = |one: &Candidate| {
            if one.is_crowding {
                free_bytes.saturating_sub(shares.reserve_bytes())
            } else {
                free_bytes
            }
        };
        let eligible = candidates.iter().filter(|one| is_spare || !one.is_crowding);
        let stalled = eligible
            .clone()
            .filter(|one| one.stalled_ms.is_some())
            .min_by_key(|one| (one.stalled_ms, one.ticket));
        let next = match stalled {
            Some(first) => {
                (first.min_bytes <= space_bytes(first) || self.held_bytes == 0).then_some(first)
            }
            None => eligible
                .filter(|one| one.is_within_share && one.bytes <= space_bytes(one))
                .min_by_key(|one| one.ticket),
        };
        if let Some(next) = next {
            return Some(self.grant(
                next.stream,
                next.bytes.min(space_bytes(next)).max(next.min_bytes),
            ));
        }
        if candidates.is_empty() || now_ms < self.next_search_ms {
            return None;
        }
        let Some(victim) = self.victim(&candidates, &shares, now_ms) else {
            self.next_search_ms = now_ms + SEARCH_INTERVAL_MS;
            return None;
        };
        self.close(victim);
        Some(Decision::Revoke(victim))
    }

    /// The streams that get the next turns of a sequential reader, of which `id` is one stream.
    pub fn upcoming(&self, id: StreamId, now_ms: u64) -> impl Iterator<Item = StreamId> {
        let reader = self.streams.get(&id).map(|stream| stream.reader);
        reader
            .and_then(|reader| self.readers.get(&reader))
            .filter(|reader| now_ms < reader.sequential_until_ms)
            .into_iter()
            .flat_map(|reader| reader.queue.values().copied().take(UPCOMING_STREAMS))
    }

    fn change(&mut self, id: StreamId, change: impl FnOnce(&mut Stream, &mut Reader)) {
        if let Some(stream) = self.streams.get_mut(&id)
            && let Some(reader) = self.readers.get_mut(&stream.reader)
        {
            self.is_settled = false;
            change(stream, reader);
            if stream.wants_turn(stream.asked_ms) {
                reader.queue.insert(stream.ticket, id);
            } else {
                reader.queue.remove(&stream.ticket);
            }
        }
    }

    fn count_paused(&mut self) {
        self.readers
            .values_mut()
            .for_each(|reader| reader.paused_bytes = 0);
        for stream in self.streams.values().filter(|stream| stream.held_bytes > 0) {
            if let Some(reader) = self.readers.get_mut(&stream.reader)
                && stream.asked_ms.max(reader.fetching_ms.start) + PAUSED_MS
                    <= reader.fetching_ms.end
            {
                reader.paused_bytes += stream.held_bytes;
            }
        }
    }

    fn shares(&self) -> Shares {
        let active = self
            .readers
            .values()
            .filter(|reader| reader.held_bytes > 0 || !reader.queue.is_empty())
            .map(|reader| (reader.tenant, reader.held_bytes));
        Shares::new(self.budget_bytes, active)
    }

    fn candidates(&mut self, shares: &Shares, now_ms: u64) -> Vec<Candidate> {
        let streams = &self.streams;
        let candidate = |reader: &mut Reader| {
            let share_bytes = shares.reader_bytes(reader.tenant).min(self.max_share_bytes);
            let active_bytes = reader.held_bytes.saturating_sub(reader.paused_bytes);
            reader.exceeded_ms = reader
                .exceeded_ms
                .or(Some(now_ms))
                .filter(|_| reader.held_bytes > share_bytes);
            let (id, stream) = loop {
                let first = reader.queue.first_entry()?;
                match streams
                    .get(first.get())
                    .filter(|stream| stream.wants_turn(now_ms))
                {
                    Some(stream) => break (*first.get(), stream),
                    None => first.remove(),
                };
            };
            // A pause between two fetches does not end the wait.
            reader.stalled_ms = reader
                .stalled_ms
                .or(Some(now_ms))
                .filter(|_| stream.is_blocked() && active_bytes == 0);
            let rotating_bytes = share_bytes
                .saturating_mul(8)
                .checked_div(reader.streams)?
                .max(SHORT_TURN_BYTES);
            let min_bytes = stream
                .min_bytes?
                .max(stream.demand.missing_bytes.min(self.budget_bytes / 8));
            let first_bytes = if now_ms < reader.sequential_until_ms {
                SHORT_TURN_BYTES
            } else {
                0
            };
            // With half a share, one turn is downloaded while another is delivered.
            let bytes = stream
                .demand
                .ahead_bytes
                .max(first_bytes)
                .min(share_bytes / 2)
                .min(rotating_bytes)
                .min(MAX_TURN_BYTES)
                .max(min_bytes);
            Some(Candidate {
                stream: id,
                ticket: stream.ticket,
                stalled_ms: reader.stalled_ms,
                min_bytes,
                bytes,
                is_within_share: active_bytes + bytes <= share_bytes,
                is_entitled: reader.held_bytes + bytes <= share_bytes,
                is_crowding: shares.is_crowding(reader.tenant),
            })
        };
        self.readers.values_mut().filter_map(candidate).collect()
    }

    fn grant(&mut self, id: StreamId, bytes: u64) -> Decision {
        self.held_bytes += bytes;
        self.change(id, |stream, reader| {
            stream.min_bytes = None;
            stream.held_bytes += bytes;
            reader.held_bytes += bytes;
            stream.is_awaited = reader.stalled_ms.take().is_some();
        });
        Decision::Grant { stream: id, bytes }
    }
}
