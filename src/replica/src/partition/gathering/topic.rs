//! The waiting flushes of one topic, and whether their wait pays.
//!
//! A producer has only a few requests in flight, and sends no more before a response. So the flushes
//! also begin when the appends stop. If most are then too small to bypass the journal, the wait has only
//! added latency, and the topic returns to the journal for a growing time.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::{BYPASS_BYTES, GRACE, Unflushed};

/// A little less than the five batches that Java has in flight by default.
const GOAL_BYTES: u64 = 72 << 10;
/// After this time without an append, the topic's producers count as waiting for responses.
const SILENCE: Duration = Duration::from_millis(12);
/// Producers that stop before the goal get a lower one for this long, which spares them the silence.
const LOW_GOAL_TIME: Duration = Duration::from_secs(10);
/// The wait must pay in one of the first two windows.
const TRIAL: Duration = Duration::from_millis(625);
/// After so many waits in a row without an append, a partition's flushes pause for [`FIRST_PAUSE`].
const MAX_FUTILE_WAITS: u32 = 3;
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// The time in which a topic's flushes do not wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    began: Instant,
    length: Duration,
}

impl Pause {
    pub fn is_over(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.began) >= self.length
    }

    /// Whether a further pause would be twice as long as this one.
    pub fn is_remembered(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.began) < self.length.saturating_add(MAX_PAUSE)
    }
}

struct Waiting<Request> {
    request: Request,
    since: Instant,
    first_bytes: u64,
    bytes: u64,
}

/// A partition's latest waits, which have lasted at least for a silence and added nothing. Its
/// producer waits for each response, while other producers make the topic's gathering pay.
struct FutileWaits {
    count: u32,
    last: Instant,
}

/// The bytes of a window's flushes.
#[derive(Default)]
struct Released {
    all: u64,
    /// In flushes that are worth their wait.
    large: u64,
    largest: u64,
}

pub(super) struct GatheredTopic<Request> {
    waiting: Vec<Waiting<Request>>,
    futile: HashMap<i32, FutileWaits>,
    /// The last append to a partition that waits.
    appended_at: Instant,
    released: Released,
    /// A goal below [`GOAL_BYTES`], with its end.
    low_goal: Option<(u64, Instant)>,
    has_paid: bool,
    until: Instant,
}

impl<Request: Unflushed> GatheredTopic<Request> {
    pub fn new(now: Instant) -> Self {
        Self {
            waiting: Vec::new(),
            futile: HashMap::new(),
            appended_at: now,
            released: Released::default(),
            low_goal: None,
            has_paid: false,
            until: now + TRIAL,
        }
    }

    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn pauses(&self, partition: i32, now: Instant) -> bool {
        self.futile.get(&partition).is_some_and(|waits| {
            waits.count >= MAX_FUTILE_WAITS
                && now.saturating_duration_since(waits.last) < FIRST_PAUSE
        })
    }

    pub fn hold(&mut self, request: Request, now: Instant) {
        self.waiting.push(Waiting {
            first_bytes: request.bytes().unwrap_or(0),
            request,
            since: now,
            bytes: 0,
        });
    }

    /// Moves the requests that have waited enough to `due`.
    pub fn release(&mut self, max_wait: Duration, now: Instant, due: &mut Vec<Request>) {
        for waiting in &mut self.waiting {
            let bytes = waiting.request.bytes().unwrap_or(0);
            if std::mem::replace(&mut waiting.bytes, bytes) != bytes {
                self.appended_at = now;
            }
        }
        let is_silent = now.saturating_duration_since(self.appended_at) >= SILENCE;
        let goal = self.low_goal.map_or(GOAL_BYTES, |(bytes, _)| bytes);
        let is_due = |waiting: &mut Waiting<Request>| {
            // Without bytes, the segment was truncated.
            is_silent
                || !(1..goal).contains(&waiting.bytes)
                || now.saturating_duration_since(waiting.since) >= max_wait
        };
        for waiting in self.waiting.extract_if(.., is_due) {
            let Waiting { request, bytes, .. } = waiting;
            let (_, partition) = request.partition();
            if bytes > waiting.first_bytes {
                self.futile.remove(&partition);
            } else if now.saturating_duration_since(waiting.since) >= max_wait.min(SILENCE) {
                let before = self.futile.get(&partition).map_or(0, |waits| waits.count);
                let count = before.saturating_add(1);
                self.futile
                    .insert(partition, FutileWaits { count, last: now });
            }
            self.released.all += bytes;
            self.released.large += if bytes >= BYPASS_BYTES { bytes } else { 0 };
            self.released.largest = self.released.largest.max(bytes);
            due.push(request);
        }
    }

    pub fn end_window(&mut self, now: Instant) {
        let released = std::mem::take(&mut self.released);
        if released.large <= released.all / 3 * 2 {
            return;
        }
        self.has_paid = true;
        self.until = now + GRACE;
        self.low_goal = match self.low_goal {
            Some(low_goal) => (now < low_goal.1).then_some(low_goal),
            None if released.largest >= GOAL_BYTES => None,
            None => Some((
                BYPASS_BYTES.max(released.largest / 8 * 7),
                now + LOW_GOAL_TIME,
            )),
        };
    }

    pub fn is_over(&self, now: Instant) -> bool {
        now >= self.until
    }

    /// The pause that follows if the gathering ends now.
    pub fn pause_after(&self, earlier: Option<Pause>, now: Instant) -> Option<Pause> {
        let length = earlier.map_or(FIRST_PAUSE, |pause| {
            MAX_PAUSE.min(pause.length.saturating_mul(2))
        });
        (!self.has_paid).then_some(Pause { began: now, length })
    }

    pub fn into_waiting(self) -> impl Iterator<Item = Request> {
        self.waiting.into_iter().map(|waiting| waiting.request)
    }
}
