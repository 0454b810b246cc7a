//! The counters of the relay, and its notes for the cost report. [`Tier`](crate::Tier) owns them, so
//! that the metrics and the garbage collector need not import the relay.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, LogWindow, TopicId};

const MAX_CLIENT_NOTES: usize = 16;
const MAX_NOTE_CHARACTERS: usize = 300;
/// A note stays for this time after it last held, and is logged once in this time.
const NOTE_LIFETIME: Duration = Duration::from_mins(30);
/// The changes of one follower's failure that are logged in that time.
const LOGGED_REASONS: u32 = 5;

/// The reason why a batch of a relayed topic is replicated directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fallback {
    NoOtherRack,
    Recompressed,
    SmallBatch,
    LowRate,
    SlowClient,
    Throttled,
    Memory,
    Store,
    Trial,
}

impl Fallback {
    pub const ALL: [(Self, &str); 9] = [
        (Self::NoOtherRack, "no_other_rack"),
        (Self::Recompressed, "recompressed"),
        (Self::SmallBatch, "small_batch"),
        (Self::LowRate, "low_rate"),
        (Self::SlowClient, "slow_client"),
        (Self::Throttled, "throttled"),
        (Self::Memory, "memory"),
        (Self::Store, "store"),
        (Self::Trial, "trial"),
    ];
}

/// The bytes for followers in other racks, by their path.
#[derive(Clone, Copy, Default)]
#[non_exhaustive]
pub struct TopicBytes {
    pub(crate) is_enabled: bool,
    pub relayed: u64,
    pub direct: u64,
}

/// Each has one note, the latest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Versions,
    Follower(BrokerId),
    Client(String),
}

/// The last logged reason why objects do not reach a follower.
pub(crate) struct LoggedFailure {
    /// Without digits, because the times and the ids in a reason differ at each probe.
    words: String,
    window: LogWindow,
}

impl Default for LoggedFailure {
    fn default() -> Self {
        Self {
            words: String::new(),
            window: LogWindow::new(LOGGED_REASONS, NOTE_LIFETIME),
        }
    }
}

impl LoggedFailure {
    /// Whether the caller must log the reason.
    pub fn is_news(&mut self, reason: &str, now: Instant) -> bool {
        let words = reason.replace(|c: char| c.is_ascii_hexdigit(), "");
        let is_news = words != self.words && self.window.admit(now).is_some();
        if is_news {
            self.words = words;
        }
        is_news
    }
}

#[derive(Default)]
pub struct RelayStats {
    /// The topics that have had the setting since the start.
    pub(crate) topics: Mutex<BTreeMap<TopicId, TopicBytes>>,
    fallbacks: [AtomicU64; Fallback::ALL.len()],
    pub(crate) puts: AtomicU64,
    pub(crate) gets: AtomicU64,
    /// Set while a topic has the setting. The garbage collector clears it.
    pub(crate) may_have_objects: AtomicBool,
    notes: Mutex<BTreeMap<Subject, (String, Instant)>>,
}

impl RelayStats {
    pub fn topics(&self) -> BTreeMap<TopicId, TopicBytes> {
        self.topics.lock().clone()
    }

    /// In batches.
    pub fn fallbacks(&self, reason: Fallback) -> u64 {
        self.fallbacks
            .get(reason as usize)
            .map_or(0, |count| count.load(Ordering::Relaxed))
    }

    pub(crate) fn fall_back(&self, reason: Fallback, batches: usize) {
        if let Some(count) = self.fallbacks.get(reason as usize) {
            count.fetch_add(batches as u64, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_enabled(&self, topic: TopicId) -> bool {
        self.topics
            .lock()
            .get(&topic)
            .is_some_and(|topic| topic.is_enabled)
    }

    /// Returns whether the subject is new. Only a few clients get a note, so they cannot flood the log.
    pub(crate) fn note(&self, subject: Subject, text: &str) -> bool {
        let text: String = text.chars().take(MAX_NOTE_CHARACTERS).collect();
        let mut notes = self.notes.lock();
        notes.retain(|_, (_, at)| at.elapsed() < NOTE_LIFETIME);
        let is_client = |subject: &Subject| matches!(subject, Subject::Client(_));
        let is_full = notes.keys().filter(|known| is_client(known)).count() >= MAX_CLIENT_NOTES;
        let has_space = !is_full || !is_client(&subject) || notes.contains_key(&subject);
        has_space && notes.insert(subject, (text, Instant::now())).is_none()
    }

    pub(crate) fn notes(&self) -> Vec<String> {
        let notes = self.notes.lock();
        let recent = notes
            .values()
            .filter(|(_, at)| at.elapsed() < NOTE_LIFETIME);
        recent.map(|(text, _)| text.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_clients_displace_no_other_note() {
        let stats = RelayStats::default();
        let logged =
            (0..100).filter(|number| stats.note(Subject::Client(number.to_string()), "slow"));
        assert_eq!(logged.count(), MAX_CLIENT_NOTES);
        let logged =
            ["late", "denied"].map(|text| stats.note(Subject::Follower(BrokerId(2)), text));
        assert_eq!((logged, &*stats.notes()[0]), ([true, false], "denied"));
    }
}
