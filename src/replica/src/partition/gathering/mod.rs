//! Chooses between the flush journal and a flush of the segment by the directory's load (ADR 46). Pure.
//!
//! The journal writes each byte twice, which halves the throughput of a busy disk. A flush of the
//! segment writes each byte once, but also 8 to 14 kB of partial pages and metadata, so it must cover
//! several batches. In a loaded directory, the flushes of a busy topic therefore wait for its next
//! appends ([`topic`]), and then bypass the journal.

#[cfg(test)]
mod tests;
mod topic;

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use strandline_types::TopicId;

use topic::{GatheredTopic, Pause};

/// The load is measured over this time.
const WINDOW: Duration = Duration::from_millis(250);
/// A state outlasts the last window that has justified it by this time, because producers pause.
const GRACE: Duration = Duration::from_secs(1);
/// A flush of fewer bytes does not begin to wait, and is no load.
const MIN_BYTES: u64 = 8 << 10;
/// In a loaded directory, so many bytes are flushed in their segment at once. With fewer, a cloud
/// volume would reach its limit of requests before the journal reaches the limit of bytes.
const BYPASS_BYTES: u64 = 40 << 10;
/// The same for a flush that has waited. Few of those are so small, or their topic stops waiting.
const GATHERED_BYPASS_BYTES: u64 = 24 << 10;
/// A topic is busy if its average partition gets this share of [`GatheringLimits::min_bytes_per_second`].
const PARTITION_SHARE: u64 = 64;

/// The broker's settings.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GatheringLimits {
    /// With zero, no directory counts as loaded.
    pub max_wait: Duration,
    /// With 0, every directory counts as loaded.
    pub min_bytes_per_second: u64,
}

impl GatheringLimits {
    fn min_bytes_in(self, time: Duration) -> u64 {
        (self.min_bytes_per_second as f64 * time.as_secs_f64()) as u64
    }
}

/// A request to flush one partition.
pub(super) trait Unflushed {
    fn partition(&self) -> (TopicId, i32);
    /// Grows while the request waits. `None` if only the journal's commit can tell how to flush.
    fn bytes(&self) -> Option<u64>;
    /// Whether further appends can arrive before the flush, and may delay it.
    fn may_wait(&self) -> bool;
}

/// The requests that wait no longer.
pub(super) struct Routes<Request> {
    pub journal: Vec<Request>,
    pub segments: Vec<Request>,
    /// How many of them have waited.
    pub gathered: u64,
}

impl<Request> Routes<Request> {
    fn add(&mut self, request: Request, bypasses_journal: bool) {
        if bypasses_journal {
            self.segments.push(request);
        } else {
            self.journal.push(request);
        }
    }
}

/// The load since a point in time.
struct Window {
    began: Instant,
    /// The time of the journal's commits.
    committing: Duration,
    bytes: u64,
    topics: HashMap<TopicId, TopicLoad>,
}

/// The requests of a topic that could have waited.
#[derive(Default)]
struct TopicLoad {
    bytes: u64,
    partitions: HashSet<i32>,
    /// An append has arrived during a commit of its partition.
    is_pipelined: bool,
}

impl Window {
    fn new(began: Instant) -> Self {
        Self {
            began,
            committing: Duration::ZERO,
            bytes: 0,
            topics: HashMap::new(),
        }
    }
}

/// Belongs to the thread that commits the journal of a log directory.
pub(super) struct Gathering<Request> {
    window: Window,
    loaded_until: Instant,
    /// Each partition has at most one request in all of them.
    topics: HashMap<TopicId, GatheredTopic<Request>>,
    /// The topics whose flushes have waited in vain.
    pauses: HashMap<TopicId, Pause>,
}

impl<Request: Unflushed> Gathering<Request> {
    pub fn new(now: Instant) -> Self {
        Self {
            window: Window::new(now),
            loaded_until: now,
            topics: HashMap::new(),
            pauses: HashMap::new(),
        }
    }

    /// While this is true, [`Gathering::route`] must be called about every millisecond.
    pub fn has_waiting(&self) -> bool {
        self.topics.values().any(GatheredTopic::has_waiting)
    }

    pub fn note_commit(&mut self, duration: Duration) {
        self.window.committing = self.window.committing.saturating_add(duration);
    }

    /// Follows the commit of a request, and precedes its acknowledgement.
    pub fn note_committed(&mut self, request: &Request) {
        if let Some(load) = self.window.topics.get_mut(&request.partition().0) {
            load.is_pipelined = load.is_pipelined || request.bytes() > Some(0);
        }
    }

    /// Takes new requests, and returns those among all requests whose flush is due.
    pub fn route(
        &mut self,
        requests: Vec<Request>,
        limits: GatheringLimits,
        now: Instant,
    ) -> Routes<Request> {
        if limits.max_wait.is_zero() {
            self.loaded_until = now;
            self.window = Window::new(now);
        } else if self.is_window_over(limits, now) {
            self.end_window(limits, now);
        }
        let is_loaded = now < self.loaded_until;
        let mut routes = Routes {
            journal: Vec::with_capacity(requests.len()),
            segments: Vec::new(),
            gathered: 0,
        };
        let mut gathered = self.end_topics(is_loaded, now);
        for request in requests {
            let bytes = request.bytes().filter(|bytes| *bytes >= MIN_BYTES);
            if let Some(bytes) = bytes.filter(|bytes| *bytes < BYPASS_BYTES && request.may_wait()) {
                let (id, partition) = request.partition();
                let topic = self.topics.get_mut(&id);
                if let Some(topic) = topic.filter(|topic| !topic.pauses(partition, now)) {
                    topic.hold(request, now);
                    continue;
                }
                let load = self.window.topics.entry(id).or_default();
                load.bytes += bytes;
                load.partitions.insert(partition);
            }
            let bytes = bytes.unwrap_or(0);
            self.window.bytes += bytes;
            routes.add(request, is_loaded && bytes >= BYPASS_BYTES);
        }
        for topic in self.topics.values_mut() {
            topic.release(limits.max_wait, now, &mut gathered);
        }
        for request in gathered {
            let bytes = request.bytes().unwrap_or(0);
            self.window.bytes += bytes;
            routes.gathered += 1;
            routes.add(request, bytes >= GATHERED_BYPASS_BYTES);
        }
        routes
    }

    /// A heavy load need not prove itself for a whole window.
    fn is_window_over(&self, limits: GatheringLimits, now: Instant) -> bool {
        let heavy_bytes = limits.min_bytes_in(WINDOW).saturating_mul(2);
        now.saturating_duration_since(self.window.began) >= WINDOW
            || now >= self.loaded_until && self.window.bytes > heavy_bytes
    }

    fn end_window(&mut self, limits: GatheringLimits, now: Instant) {
        let window = std::mem::replace(&mut self.window, Window::new(now));
        let elapsed = now.saturating_duration_since(window.began);
        let min_bytes = limits.min_bytes_in(elapsed);
        let is_loaded = if now < self.loaded_until {
            window.bytes >= min_bytes / 2
        } else {
            // A disk that commits so many bytes in little time has bandwidth to spare.
            window.bytes >= min_bytes && (min_bytes == 0 || window.committing >= elapsed / 3)
        };
        if !is_loaded {
            return;
        }
        self.loaded_until = now + GRACE;
        for topic in self.topics.values_mut() {
            topic.end_window(now);
        }
        self.pauses.retain(|_, pause| pause.is_remembered(now));
        for (id, load) in window.topics {
            let average = load.bytes.checked_div(load.partitions.len() as u64);
            // A producer that waits for each response would send nothing during the wait.
            let is_busy = load.is_pipelined && average >= Some(min_bytes / PARTITION_SHARE);
            if is_busy && self.pauses.get(&id).is_none_or(|pause| pause.is_over(now)) {
                let trial = || GatheredTopic::new(now);
                self.topics.entry(id).or_insert_with(trial);
            }
        }
    }

    /// Ends the gathering of the topics for which it no longer pays, and returns their requests.
    fn end_topics(&mut self, is_loaded: bool, now: Instant) -> Vec<Request> {
        let is_over = |_: &TopicId, topic: &mut GatheredTopic<_>| !is_loaded || topic.is_over(now);
        let mut requests = Vec::new();
        for (id, topic) in self.topics.extract_if(is_over) {
            if let Some(pause) = topic.pause_after(self.pauses.remove(&id), now) {
                self.pauses.insert(id, pause);
            }
            requests.extend(topic.into_waiting());
        }
        requests
    }
}
