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
//! * A reader reads ahead only as far as its deliveries have earned (`credit.rs`).
//! * The streams of a reader take turns in the order of their requests, unless the reader has
//!   paused some of them (`reader.rs`, `candidate.rs`).
//! * Downloaded records are dropped only for a reader that has waited, or if no fetch asks for them.

mod candidate;
mod credit;
mod ranges;
mod reader;
mod revocation;
mod shares;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use candidate::{Candidate, Limits};
use credit::Advance;
pub(crate) use ranges::join_ranges;
use reader::{Reader, Stream};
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
/// After this time, a paused stream no longer uses its reader's credit, and loses its memory to any request.
const ABANDONED_MS: u64 = 30_000;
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
pub(crate) struct Scheduler {
    budget_bytes: u64,
    max_share_bytes: u64,
    held_bytes: u64,
    readers: BTreeMap<ReaderId, Reader>,
    streams: BTreeMap<StreamId, Stream>,
    tickets: u64,
    advance: Advance,
    /// Closed streams whose revocation is not reported yet.
    revoked: Vec<StreamId>,
    next_search_ms: u64,
    counted_ms: u64,
    /// Only time has passed since the last search for a decision. A search visits every reader, and
    /// each waiting fetch repeats its demand several times a second.
    is_settled: bool,
    /// The last search has left a stalled reader without memory, so later demands wait behind it.
    has_backlog: bool,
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
                !reader.queue.is_empty() && now_ms < reader.fetched_ms + PAUSED_MS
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
                pass: owner.next_pass(),
                ticket: id,
                ..Stream::default()
            },
        );
        self.request(id);
        id
    }

    pub fn close(&mut self, id: StreamId) {
        self.discard(id, u64::MAX);
        let Some(stream) = self.streams.remove(&id) else {
            return;
        };
        if let Some(reader) = self.readers.get_mut(&stream.reader) {
            reader.queue.remove(&stream.ticket);
            reader.blocked.remove(&stream.ticket);
            reader.streams -= 1;
            if reader.streams == 0 {
                self.readers.remove(&stream.reader);
            }
        }
    }

    /// A fetch has asked for the stream.
    pub fn ask(&mut self, id: StreamId, demand: Demand, now_ms: u64) {
        let (was_settled, has_backlog) = (self.is_settled, self.has_backlog);
        let mut is_repeated = true;
        self.change(id, |stream, reader| {
            // A stall makes every waiting fetch late. A search for each would make the next
            // repetitions late too, and the broker would never catch up.
            is_repeated = stream.demand == demand
                && (has_backlog || now_ms < stream.asked_ms + PAUSED_MS)
                && !reader.has_paused(stream);
            reader.ask(stream, demand, now_ms);
        });
        self.is_settled = was_settled && is_repeated;
    }

    /// A fetch has asked for all its streams. The reader's other streams are paused.
    pub fn end_pass(&mut self, reader: ReaderId) {
        if self.readers.get_mut(&reader).is_some_and(Reader::end_pass) {
            self.is_settled = false;
        }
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
        self.change(id, |stream, reader| {
            stream.has_delivered = true;
            reader.credit.note_delivered(bytes);
        });
        self.advance.note_delivered(bytes);
        self.release(id, bytes);
    }

    /// Downloaded records were dropped without a delivery.
    pub fn discard(&mut self, id: StreamId, bytes: u64) {
        let mut wasted = 0;
        self.change(id, |stream, reader| {
            wasted = bytes.min(stream.held_bytes);
            reader.credit.note_wasted(wasted);
        });
        self.advance.note_wasted(wasted);
        self.release(id, wasted);
    }

    pub fn release(&mut self, id: StreamId, bytes: u64) {
        let mut released = 0;
        self.change(id, |stream, _| {
            released = bytes.min(stream.held_bytes);
            stream.held_bytes -= released;
            stream.has_delivered &= stream.held_bytes > 0;
        });
        self.held_bytes -= released;
    }

    /// Call this until it returns `None`, after every change and while a fetch waits.
    pub fn decide(&mut self, now_ms: u64) -> Option<Decision> {
        if let Some(stream) = self.revoked.pop() {
            return Some(Decision::Revoke(stream));
        }
        let free_bytes = self.budget_bytes.saturating_sub(self.held_bytes);
        if now_ms >= self.counted_ms + SEARCH_INTERVAL_MS {
            self.count(now_ms);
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
        self.has_backlog = stalled.is_some() && next.is_none();
        if let Some(next) = next {
            return Some(self.grant(
                next.stream,
                next.bytes.min(space_bytes(next)).max(next.min_bytes),
                now_ms,
            ));
        }
        if candidates.is_empty() || now_ms < self.next_search_ms {
            return None;
        }
        let victims = self.victims(&candidates, &shares, now_ms);
        if victims.is_empty() {
            self.next_search_ms = now_ms + SEARCH_INTERVAL_MS;
        }
        victims.iter().for_each(|victim| self.close(*victim));
        self.revoked = victims;
        self.revoked.pop().map(Decision::Revoke)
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
            reader.change(id, stream, change);
        }
    }

    /// Applies the time that has passed since the last count.
    fn count(&mut self, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(self.counted_ms);
        self.counted_ms = now_ms;
        for reader in self.readers.values_mut() {
            reader.abandoned_bytes = 0;
            reader.late_bytes = 0;
            reader.credit.fade(elapsed_ms);
        }
        for stream in self.streams.values().filter(|stream| stream.held_bytes > 0) {
            let Some(reader) = self.readers.get_mut(&stream.reader) else {
                continue;
            };
            if reader.has_paused(stream) && now_ms >= stream.asked_ms + ABANDONED_MS {
                reader.abandoned_bytes += stream.held_bytes;
            } else if !reader.has_paused(stream) && stream.is_late() {
                reader.late_bytes += stream.held_bytes;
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
        let advance_bytes = self.advance.bytes_for_each(shares.readers());
        let candidate = |(id, reader): (&ReaderId, &mut Reader)| {
            let limits = Limits {
                budget_bytes: self.budget_bytes,
                free_bytes: self.budget_bytes.saturating_sub(self.held_bytes),
                share_bytes: shares.reader_bytes(reader.tenant).min(self.max_share_bytes),
                advance_bytes,
                is_crowding: shares.is_crowding(reader.tenant),
            };
            Candidate::of(*id, reader, &self.streams, limits, now_ms)
        };
        self.readers.iter_mut().filter_map(candidate).collect()
    }

    fn grant(&mut self, id: StreamId, bytes: u64, now_ms: u64) -> Decision {
        self.held_bytes += bytes;
        self.change(id, |stream, reader| {
            stream.min_bytes = None;
            if stream.held_bytes == 0 || stream.demand.missing_bytes == 0 {
                stream.granted_ms = now_ms;
            }
            stream.held_bytes += bytes;
            stream.is_awaited = reader.stalled_ms.take().is_some();
        });
        Decision::Grant { stream: id, bytes }
    }
}
