//! The counters of a broker.

#![expect(
    clippy::disallowed_types,
    reason = "released signatures have the standard locks"
)]

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use strandline_types::sync;
use strandline_wire::produce::TopicKey;
use strandline_wire::{ApiId, ErrorCode};

use super::disconnects::Disconnects;
use super::latencies::Latencies;
use super::topic_requests::TopicRequests;
use crate::runtime::clock::now_ms;

/// The counters of a broker.
#[derive(Default)]
pub struct Metrics {
    pub topics: RwLock<HashMap<Arc<str>, Arc<TopicCounters>>>,
    names: sync::Mutex<HashMap<uuid::Uuid, Arc<str>>>,
    pub requests: RwLock<HashMap<i16, Arc<Latencies>>>,
    pub errors: RequestErrors,
    #[doc(hidden)]
    pub topic_requests: TopicRequests,
    /// Connections of clients, by listener.
    pub connections: OpenConnections,
    pub disconnects: Disconnects,
    /// Times that a leader here has taken a replica out of its ISR, or into it.
    pub isr_shrinks: AtomicU64,
    pub isr_expands: AtomicU64,
    /// Bytes that replicas here have fetched from leaders, and that leaders here have sent to replicas elsewhere.
    pub replication_bytes_in: AtomicU64,
    pub replication_bytes_out: AtomicU64,
    pub hanging_transactions_ended: AtomicU64,
    /// Orphans at this broker's last listing of the bucket.
    pub orphan_objects: AtomicU64,
    pub orphan_bytes: AtomicU64,
    tasks: sync::Mutex<BTreeMap<&'static str, Arc<TaskCounters>>>,
}

/// The results of one background task.
#[derive(Default)]
#[non_exhaustive]
pub struct TaskCounters {
    /// 0 before the first success.
    pub last_success_ms: AtomicI64,
    pub failures: AtomicU64,
}

impl TaskCounters {
    pub fn note<E>(&self, result: &Result<(), E>) {
        match result {
            Ok(()) => self.last_success_ms.store(now_ms(), Ordering::Relaxed),
            Err(_) => drop(self.failures.fetch_add(1, Ordering::Relaxed)),
        }
    }
}

/// Bytes and records of one topic.
#[derive(Default)]
pub struct TopicCounters {
    pub bytes_in: AtomicU64,
    pub bytes_out: AtomicU64,
    pub messages_in: AtomicU64,
    /// The parts of `bytes_out` for consumers with `client.rack`.
    pub bytes_to_own_rack: AtomicU64,
    pub bytes_to_other_racks: AtomicU64,
}

impl Metrics {
    pub fn task(&self, name: &'static str) -> Arc<TaskCounters> {
        self.tasks.lock().entry(name).or_default().clone()
    }

    pub fn tasks(&self) -> BTreeMap<&'static str, Arc<TaskCounters>> {
        self.tasks.lock().clone()
    }

    fn topic(&self, name: &str) -> Arc<TopicCounters> {
        if let Some(counters) = self.topics.read().expect("no holder panics").get(name) {
            return counters.clone();
        }
        let mut topics = self.topics.write().expect("no holder panics");
        topics.entry(name.into()).or_default().clone()
    }

    pub fn produced(&self, topic: &str, bytes: u64, records: u64) {
        let counters = self.topic(topic);
        counters.bytes_in.fetch_add(bytes, Ordering::Relaxed);
        counters.messages_in.fetch_add(records, Ordering::Relaxed);
    }

    pub fn fetched(&self, topic: &TopicKey, bytes: u64) {
        self.fetched_between(topic, bytes, None);
    }

    /// `racks` are those of the consumer and of this broker, if both are known.
    pub fn fetched_between(&self, topic: &TopicKey, bytes: u64, racks: Option<(&str, &str)>) {
        let name = match topic {
            TopicKey::Name(_) => topic.name().map(Into::into),
            TopicKey::Id(id) => self.names.lock().get(id).cloned(),
        };
        if let Some(name) = name {
            let name: Arc<str> = name;
            let counters = self.topic(&name);
            counters.bytes_out.fetch_add(bytes, Ordering::Relaxed);
            if let Some((consumer, own)) = racks {
                let counter = if consumer == own {
                    &counters.bytes_to_own_rack
                } else {
                    &counters.bytes_to_other_racks
                };
                counter.fetch_add(bytes, Ordering::Relaxed);
            }
        }
    }

    /// Learns the names behind topic ids, and forgets deleted topics.
    pub fn follow(&self, topics: impl Iterator<Item = (uuid::Uuid, Arc<str>)>) {
        let names: HashMap<_, _> = topics.collect();
        let kept: HashSet<_> = names.values().cloned().collect();
        self.topics
            .write()
            .expect("no holder panics")
            .retain(|name, _| kept.contains(name));
        self.topic_requests.follow(&names);
        *self.names.lock() = names;
    }
}

impl Metrics {
    pub fn request_done(&self, key: ApiId, elapsed: Duration) {
        let known = self
            .requests
            .read()
            .expect("no holder panics")
            .get(&key.code())
            .cloned();
        let latencies = known.unwrap_or_else(|| {
            let mut requests = self.requests.write().expect("no holder panics");
            requests.entry(key.code()).or_default().clone()
        });
        latencies.record(elapsed);
    }
}

/// Key of the API and code of the error; no more pairs than APIs and codes make.
#[derive(Default)]
pub struct RequestErrors(pub Mutex<BTreeMap<(i16, i16), u64>>);

impl Metrics {
    /// Counts the error code of a response; 0 is no error.
    #[doc(hidden)]
    pub fn count_error(&self, key: ApiId, code: i16) {
        if code != ErrorCode::None.code() {
            let mut counts = self.errors.0.lock().expect("no holder panics");
            *counts.entry((key.code(), code)).or_default() += 1;
        }
    }
}

/// The listeners, of which there are as many as the settings name.
#[derive(Default)]
pub struct OpenConnections(pub Mutex<BTreeMap<Arc<str>, Arc<AtomicUsize>>>);

/// Counts as one open connection as long as it lives.
pub struct OpenConnection(Arc<AtomicUsize>);

impl OpenConnection {
    /// The open connections of the same listener, this one included.
    pub fn of_listener(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl OpenConnections {
    pub fn opened(&self, listener: &Arc<str>) -> OpenConnection {
        let mut listeners = self.0.lock().expect("no holder panics");
        let count = listeners.entry(listener.clone()).or_default().clone();
        count.fetch_add(1, Ordering::Relaxed);
        OpenConnection(count)
    }
}
