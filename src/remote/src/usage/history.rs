//! Adds the broker's counters to its history of rates, and keeps the history in a log directory.
//! The file is not flushed: without it, the rates only begin anew.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_node::Node;
use strandline_node::tasks::Task;
use strandline_replica::partition::PartitionManager;
use strandline_tiering::cost::{Counter, RateHistory};

use super::broker_usage::BrokerUsage;
use crate::Recovery;

const FILE: &str = ".usage-history";
/// A restart loses at most this much of the history.
const SAVE_INTERVAL: Duration = Duration::from_mins(10);

pub(crate) struct UsageSamples {
    history: RateHistory,
    sampled: Instant,
    totals: BTreeMap<Counter, f64>,
}

impl UsageSamples {
    /// Reads the file.
    pub fn load(partitions: &PartitionManager) -> Self {
        let files = partitions
            .log_dirs
            .usable()
            .map(|(_, dir)| dir.path.join(FILE));
        let found = files.filter_map(|path| RateHistory::decode(&std::fs::read(path).ok()?));
        Self {
            history: found
                .max_by(|a, b| a.seconds().total_cmp(&b.seconds()))
                .unwrap_or_default(),
            sampled: Instant::now(),
            totals: BTreeMap::new(),
        }
    }
}

impl Recovery {
    /// Also brings the history up to date.
    pub(crate) fn own_usage(&self) -> BrokerUsage {
        let mut guard = self.usage_samples.lock();
        let samples = &mut *guard;
        let mut usage = BrokerUsage::measure(&self.node, &self.partitions, &self.tier);
        let totals = usage.totals(&self.tier.store.meter.accounts_without_checks());
        let before = std::mem::replace(&mut samples.totals, totals);
        let rises = samples
            .totals
            .iter()
            .map(|(counter, total)| (*counter, total - before.get(counter).unwrap_or(&0.0)));
        let elapsed = std::mem::replace(&mut samples.sampled, Instant::now()).elapsed();
        samples.history.add(elapsed.as_secs_f64(), rises);
        let image = self.node.quorum.image();
        samples
            .history
            .retain_topics(|id| image.topic_by_id(id).is_some());
        usage.history = Some(samples.history.clone());
        usage
    }
}

pub struct UsageHistory {
    recovery: Arc<Recovery>,
    saved: Instant,
}

impl UsageHistory {
    pub fn new(recovery: Arc<Recovery>) -> Self {
        Self {
            recovery,
            saved: Instant::now(),
        }
    }
}

impl Task for UsageHistory {
    const NAME: &str = "usage-history";
    /// A full or failed directory has its own warning.
    const QUIET_FAILURES: u32 = u32::MAX;
    type Error = io::Error;

    fn is_due(&mut self, _: &Node) -> bool {
        let samples = self.recovery.usage_samples.lock();
        samples.sampled.elapsed().as_secs_f64() >= samples.history.seconds_left()
            || self.saved.elapsed() >= SAVE_INTERVAL
    }

    async fn run(&mut self, node: &Node) -> io::Result<()> {
        self.recovery.own_usage();
        self.saved = Instant::now();
        let partitions = &self.recovery.partitions;
        let has_format = node.quorum.image().feature_level(STRANDLINE_VERSION) >= LEVEL_4;
        let first = partitions.log_dirs.usable().next().filter(|_| has_format);
        let Some(path) = first.map(|(_, dir)| dir.path.join(FILE)) else {
            return Ok(());
        };
        let bytes = self.recovery.usage_samples.lock().history.encode();
        let writing = tokio::task::spawn_blocking(move || {
            let temporary = path.with_extension("tmp");
            std::fs::write(&temporary, bytes)?;
            std::fs::rename(temporary, path)
        });
        writing.await?
    }
}
