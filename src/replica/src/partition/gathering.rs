//! Chooses between the flush journal and a flush of the segment, by the load (ADR 46).
//!
//! The journal writes each byte twice. That is free while the disk has bandwidth to spare, and
//! halves the throughput once it has not. A flush of the segment writes each byte once, but costs
//! up to 14 kB of metadata and partial pages, so it must cover several batches. If its topic has a
//! heavy load, a partition whose producers keep several requests in flight therefore waits for them.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use strandline_replication::machine::{Flush, FlushResult};
use strandline_types::TopicId;

/// The longest wait for further requests.
pub(super) const MAX_WAIT: Duration = Duration::from_millis(20);

/// Written twice, this takes 0.4 of the 125 MB/s that small cloud volumes allow.
const HEAVY_BYTES_PER_SECOND: u64 = 24_000_000;
const WINDOW: Duration = Duration::from_millis(100);
/// A partition that waits has several requests in flight for that reason alone. So all partitions
/// of a directory return to the journal together after this time, and must show their backlog again.
const PERIOD: Duration = Duration::from_secs(5);

/// Smaller flushes are no part of the load: their partitions have no alternative to the journal.
const COUNTED_BYTES: u64 = 8 << 10;
/// A wait pays if so much is in flight.
const DEEP: Appends = Appends {
    requests: 3,
    bytes: 40 << 10,
};
/// After a wait, so many bytes cost less in the segment than in the journal.
const GATHERED_BYTES: u64 = 24 << 10;
/// More bytes gain too little to wait for them.
const ENOUGH_BYTES: u64 = 64 << 10;
/// The score from which a partition waits. One stall of the disk makes two flushes deep.
const WAITING_SCORE: u8 = 3;
const MAX_SCORE: u8 = 8;

/// The bytes that each topic flushes in a log directory. A topic never waits for another one's load.
pub(super) struct DirectoryLoad {
    began: Instant,
    window_began: Instant,
    window_bytes: HashMap<TopicId, u64>,
    /// The topics with a heavy load in the last window.
    heavy: HashSet<TopicId>,
}

impl DirectoryLoad {
    pub fn new(now: Instant) -> Self {
        Self {
            began: now,
            window_began: now,
            window_bytes: HashMap::new(),
            heavy: HashSet::new(),
        }
    }

    /// Counts a flush, and returns the period if the topic's load is heavy.
    pub fn add(&mut self, topic: TopicId, bytes: u64, now: Instant) -> Option<Period> {
        let counted = self.window_bytes.entry(topic).or_default();
        *counted = counted.saturating_add(bytes);
        let elapsed = now.saturating_duration_since(self.window_began);
        if elapsed >= WINDOW {
            let heavy_bytes = u128::from(HEAVY_BYTES_PER_SECOND) * elapsed.as_millis() / 1000;
            let topics = self.window_bytes.drain();
            let heavy = topics.filter(|(_, bytes)| u128::from(*bytes) >= heavy_bytes);
            self.heavy = heavy.map(|(topic, _)| topic).collect();
            self.window_began = now;
        }
        let age = now.saturating_duration_since(self.began);
        let number = age.as_secs() / PERIOD.as_secs();
        self.heavy.contains(&topic).then_some(Period(number))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Period(u64);

/// Produce requests, or fetch responses at a follower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Appends {
    pub requests: usize,
    pub bytes: u64,
}

impl Appends {
    fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

/// What to do with a flush that the state machine requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// The journal takes the append, unless it is large.
    BySize,
    Segment,
    /// The flush ends as postponed, after [`MAX_WAIT`] or by [`Gathering::complete`]. The machine
    /// then requests one that covers the new appends.
    Wait,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    Waiting(Flush),
    HasWaited(Waited),
    Flushing(Flush, Appends, Option<Waited>),
}

#[derive(Clone, Copy, Debug)]
struct Waited {
    /// The expected requests arrived before the deadline.
    is_complete: bool,
}

/// The appends in flight of one replica.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    phase: Phase,
    /// Since the last flush began.
    unflushed: Appends,
    /// The period of the last flush, if the load was heavy.
    period: Option<Period>,
    /// Rises with each flush that ends with a [`DEEP`] backlog, and falls with any other, faster
    /// after a wait in vain.
    score: u8,
    expected_requests: usize,
}

impl Gathering {
    pub fn add(&mut self, appends: Appends) {
        self.unflushed = self.unflushed.plus(appends);
    }

    /// The waiting flush, once it has its appends.
    pub fn complete(&self) -> Option<Flush> {
        match self.phase {
            Phase::Waiting(flush) if self.has_enough() => Some(flush),
            _ => None,
        }
    }

    /// `count` is [`DirectoryLoad::add`]. A follower fetches nothing before its flush has ended.
    pub fn route(
        &mut self,
        flush: Flush,
        is_follower: bool,
        mut count: impl FnMut(u64) -> Option<Period>,
    ) -> Route {
        let waited = match self.phase {
            Phase::HasWaited(waited) => Some(waited),
            _ => None,
        };
        let is_counted = self.unflushed.bytes >= COUNTED_BYTES;
        if waited.is_none() {
            if is_counted || self.period.is_some() {
                self.enter(count(0));
            }
            if self.score >= WAITING_SCORE && !is_follower && !self.has_enough() {
                self.phase = Phase::Waiting(flush);
                return Route::Wait;
            }
        }
        let covered = std::mem::take(&mut self.unflushed);
        self.phase = Phase::Flushing(flush, covered, waited);
        if is_counted {
            count(covered.bytes);
        }
        let is_gathered = self.score >= WAITING_SCORE && covered.bytes >= GATHERED_BYTES;
        if is_gathered || is_follower && self.period.is_some() && covered.bytes >= DEEP.bytes {
            Route::Segment
        } else {
            Route::BySize
        }
    }

    pub fn ended(&mut self, flush: Flush, result: FlushResult) {
        match self.phase {
            Phase::Waiting(own) if own == flush => {
                let is_complete = self.has_enough();
                self.phase = Phase::HasWaited(Waited { is_complete });
            }
            Phase::Flushing(own, covered, waited) if own == flush => {
                self.phase = Phase::Idle;
                let in_flight = covered.plus(self.unflushed);
                let is_deep = result == FlushResult::Durable
                    && self.period.is_some()
                    && in_flight.requests >= DEEP.requests
                    && in_flight.bytes >= DEEP.bytes;
                if is_deep {
                    self.expected_requests = in_flight.requests;
                }
                self.score = match waited {
                    Some(Waited { is_complete: false }) => self.score.saturating_sub(WAITING_SCORE),
                    _ if is_deep => MAX_SCORE.min(self.score + 1),
                    _ => self.score.saturating_sub(1),
                };
            }
            // The deadline of a wait that has ended early.
            _ => {}
        }
    }

    /// The first flush of a period goes through the journal.
    fn enter(&mut self, period: Option<Period>) {
        if std::mem::replace(&mut self.period, period) != period {
            self.score = self.score.min(WAITING_SCORE - 1);
        }
    }

    fn has_enough(&self) -> bool {
        self.unflushed.requests >= self.expected_requests || self.unflushed.bytes > ENOUGH_BYTES
    }
}
