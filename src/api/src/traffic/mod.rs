//! The last hour of this broker's traffic, for the console's charts. A task samples the counters
//! of the metrics into `history`. A restart loses the history.

mod history;

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use strandline_node::Node;
use strandline_node::runtime::clock::now_ms;
use strandline_node::tasks::Task;
use strandline_remote::Tier;
use strandline_types::TopicId;
use strandline_types::sync::Mutex;

use self::history::{Amounts, History};
pub use self::history::{Rates, STEP_MS, STEPS};

pub struct Traffic {
    history: Mutex<History>,
    /// Since the last sample.
    remote_bytes: Mutex<HashMap<TopicId, u64>>,
    /// The wall clock is read once, so that the steps of all brokers begin together.
    started_ms: u64,
    started: Instant,
}

impl Default for Traffic {
    fn default() -> Self {
        let started_ms = now_ms().unsigned_abs();
        Self {
            history: Mutex::new(History::new(started_ms)),
            remote_bytes: Mutex::default(),
            started_ms,
            started: Instant::now(),
        }
    }
}

impl Traffic {
    pub(crate) fn count_remote_read(&self, topic: TopicId, bytes: usize) {
        *self.remote_bytes.lock().entry(topic).or_default() += bytes as u64;
    }

    pub(crate) fn report(&self, topic: Option<TopicId>) -> Vec<Option<Rates>> {
        self.history.lock().report(self.time_ms(), topic)
    }

    fn time_ms(&self) -> u64 {
        self.started_ms + self.started.elapsed().as_millis() as u64
    }
}

pub struct TrafficSampler {
    traffic: Arc<Traffic>,
    tier: Option<Arc<Tier>>,
    /// The bytes in and out of each topic at the last sample.
    totals: HashMap<Arc<str>, [u64; 2]>,
    /// The remote bytes of responses that were not yet among the bytes out at the last sample.
    unsent_bytes: HashMap<TopicId, u64>,
}

impl TrafficSampler {
    pub fn new(traffic: Arc<Traffic>, tier: Option<Arc<Tier>>) -> Self {
        Self {
            traffic,
            tier,
            totals: HashMap::new(),
            unsent_bytes: HashMap::new(),
        }
    }
}

impl Task for TrafficSampler {
    const NAME: &str = "traffic-history";
    const INTERVAL: Duration = Duration::from_secs(5);
    type Error = Infallible;

    async fn run(&mut self, node: &Node) -> Result<(), Infallible> {
        let image = node.quorum.image();
        let mut amounts = HashMap::<_, Amounts>::new();
        let topics = node.metrics.topics.read();
        let topics = topics.unwrap_or_else(PoisonError::into_inner).clone();
        self.totals.retain(|name, _| topics.contains_key(name));
        for (name, counters) in topics {
            let totals =
                [&counters.bytes_in, &counters.bytes_out].map(|c| c.load(Ordering::Relaxed));
            let before = std::mem::replace(self.totals.entry(name.clone()).or_default(), totals);
            if let Some(topic) = image.topic(&name).filter(|_| before != totals) {
                // The counters of a topic that was created again start anew.
                let growth = |now: u64, before| now.checked_sub(before).unwrap_or(now);
                let ([bytes_in, bytes_out], [in_before, out_before]) = (totals, before);
                let amounts = amounts.entry(topic.id).or_default();
                amounts.bytes_in = growth(bytes_in, in_before);
                amounts.bytes_out = growth(bytes_out, out_before);
            }
        }
        // A fetch counts its remote bytes first. They belong in the sample that has its bytes out.
        let read_bytes = std::mem::take(&mut *self.traffic.remote_bytes.lock());
        let mut unsent_bytes = std::mem::replace(&mut self.unsent_bytes, read_bytes);
        for (topic, bytes) in unsent_bytes.iter_mut().chain(&mut self.unsent_bytes) {
            let amounts = amounts.entry(*topic).or_default();
            let sent = (*bytes).min(amounts.bytes_out - amounts.remote_bytes);
            amounts.remote_bytes += sent;
            *bytes -= sent;
        }
        self.unsent_bytes.retain(|_, bytes| *bytes > 0);
        for (name, bytes) in self.tier.iter().flat_map(|tier| tier.status.copy_lags()) {
            if let Some(topic) = image.topic(&name) {
                amounts.entry(topic.id).or_default().copy_lag_bytes += bytes;
            }
        }
        let mut history = self.traffic.history.lock();
        history.record(self.traffic.time_ms(), amounts);
        history.retain_topics(|id| image.topic_by_id(id).is_some());
        Ok(())
    }
}
