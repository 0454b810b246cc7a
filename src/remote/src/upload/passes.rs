//! Passes over the tiered partitions of this broker: which partitions have work due, and the back-off of steps that failed.
//! Read next: `executor`, which runs the state machine of a partition, and `garbage_collection`.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use strandline_metadata::ClusterImage;
use strandline_metadata::config::keys;
use strandline_net::Backoff;
use strandline_node::Node;
use strandline_node::runtime::clock::{monotonic, now_ms};
use strandline_node::runtime::stop;
use strandline_node::tasks::{Incomplete, on_own_thread};
use strandline_node::telemetry::log_limit::LogLimit;
use strandline_replica::BrokerConnections;
use strandline_replica::cleaner::LogCleaner;
use strandline_replica::partition::{Partition, PartitionManager};
use strandline_replica::retention::retention_is_due;
use strandline_tiering::machine::{Step, is_urgent};
use strandline_types::sync::Mutex;
use strandline_types::{MonotonicMs, TopicPartition};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::back_off::BackOff;
use super::bundling::BundleQueue;
use super::encoding::ValueDecoders;
use super::executor::Inbox;
use super::idle::{Idle, IdleReplicas};
use crate::Tier;
use crate::compaction::Rewriting;

/// Steps that failed, and changes of the metadata, are gathered for this long, so that many make one pass.
const GATHER: Duration = Duration::from_millis(100);
/// However long the back-off, one partition tries a step again within this; when it succeeds, so do the others.
const SCOUT_MS: i64 = 5_000;
/// At a stop, the uploads in flight have this long to abort themselves in the store. Shorter than
/// the deadline of the task that waits for them, so that a slow store does not fail the stop.
const STOP_PATIENCE: Duration = stop::TASKS.saturating_sub(Duration::from_secs(1));

/// Runs the uploads, the retention and the eviction of this broker's tiered partitions.
pub struct RemoteLogManager {
    pub(crate) node: Arc<Node>,
    pub(crate) partitions: Arc<PartitionManager>,
    pub(crate) cleaner: Arc<LogCleaner>,
    pub(crate) tier: Arc<Tier>,
    /// Without these, nothing is evicted during an outage of the store.
    pub(crate) peers: Option<Arc<BrokerConnections>>,
    /// Without these, `value_json` is null.
    pub(crate) value_decoders: Option<ValueDecoders>,
    pub(crate) bundles: BundleQueue,
    pub(crate) rewriting: Rewriting,
    state: Mutex<State>,
    wake: Arc<Notify>,
}

#[derive(Default)]
struct State {
    /// Steps whose last attempt failed.
    back_off: BackOff<(TopicPartition, Step)>,
    lines: LogLimit<(TopicPartition, Step)>,
    /// Of the replicas whose machines are running, by their keys.
    inboxes: HashMap<u64, Inbox>,
    idle: IdleReplicas,
}

/// Which partitions a pass works on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    All,
    /// Partitions with a step that failed and is due again.
    Failed,
    /// Leaders for which a change of the metadata has made work urgent.
    Urgent,
}

impl RemoteLogManager {
    /// The name of [`Self::run`], which counts a pass as a success while no step waits for a retry.
    pub const TASK: &str = "uploads";

    pub fn new(
        node: Arc<Node>,
        partitions: Arc<PartitionManager>,
        cleaner: Arc<LogCleaner>,
        tier: Arc<Tier>,
    ) -> Self {
        Self {
            bundles: BundleQueue::new(&node.config()),
            rewriting: Rewriting::default(),
            node,
            partitions,
            cleaner,
            tier,
            peers: None,
            value_decoders: None,
            state: Mutex::default(),
            wake: Arc::new(Notify::new()),
        }
    }

    #[doc(hidden)]
    pub fn with_peers(mut self, peers: Arc<BrokerConnections>) -> Self {
        self.peers = Some(peers);
        self
    }

    #[doc(hidden)]
    pub fn with_value_decoders(mut self, decoders: ValueDecoders) -> Self {
        self.value_decoders = Some(decoders);
        self
    }

    /// Works until `stop`, and then aborts the uploads in flight, in the store too.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        // When the set is dropped at the end, it aborts running work.
        let mut work = JoinSet::new();
        let manager = self.clone();
        work.spawn(on_own_thread(Box::pin(async move {
            manager.upload_bundles().await;
        })));
        let manager = self.clone();
        work.spawn(async move { manager.evict_segments().await });
        let mut images = self.node.quorum.subscribe();
        let counters = self.node.metrics.task(Self::TASK);
        let mut pass = Pass::All;
        let mut began = monotonic();
        let mut checked = self.node.quorum.image();
        let mut has_requests = false;
        let mut all_are_due = Box::pin(retention_is_due(&self.node, &self.partitions, true));
        loop {
            if pass != Pass::Urgent {
                began = monotonic();
            }
            let partitions = if pass == Pass::Urgent && !has_requests {
                self.changed_between(&checked, &self.node.quorum.image())
            } else {
                self.partitions.all()
            };
            if pass == Pass::All {
                let image = self.node.quorum.image();
                let changed = self.changed_between(&checked, &image);
                let needs_all = !self.tier.is_owned() || !self.tier.lost_pages().is_empty();
                let idle = &mut self.state.lock().idle;
                idle.update(image.clone(), changed.iter().map(|p| p.key()), now_ms());
                if needs_all {
                    idle.clear();
                }
                checked = image;
            }
            has_requests = self.pass(&mut work, pass, partitions);
            if pass == Pass::All {
                let failed = self.state.lock().back_off.count(|_| true);
                counters.note(&Incomplete::check(failed, "step(s) wait for a retry"));
            }
            pass = tokio::select! {
                () = stop.cancelled() => break,
                () = &mut all_are_due => Pass::All,
                () = self.tier.page_is_wanted.notified() => Pass::All,
                () = self.failed_is_due(began) => Pass::Failed,
                () = has_changed(&mut images) => Pass::Urgent,
                // A segment that was just sealed may wait for the high watermark.
                () = tokio::time::sleep(GATHER * 3), if has_requests => Pass::Urgent,
            };
            if pass == Pass::All {
                all_are_due = Box::pin(retention_is_due(&self.node, &self.partitions, true));
            }
            while work.try_join_next().is_some() {}
        }
        self.tier.uploader.stop.cancel();
        let _ = tokio::time::timeout(STOP_PATIENCE, async {
            while !self.state.lock().inboxes.is_empty() && work.join_next().await.is_some() {}
        })
        .await;
    }

    /// Returns when a step that failed, and was not due yet when the last pass began, may be tried again.
    async fn failed_is_due(&self, last_pass: MonotonicMs) {
        loop {
            let next = self.state.lock().back_off.next_due(last_pass);
            let wait = next.map(|at| at.plus_ms(GATHER.as_millis() as i64).ms_since(monotonic()));
            let due = async {
                match wait {
                    Some(ms) => tokio::time::sleep(Duration::from_millis(ms.max(0) as u64)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = due => return,
                // There is another one.
                () = self.wake.notified() => {}
            }
        }
    }

    /// The replicas whose metadata differ between two images.
    fn changed_between(&self, before: &ClusterImage, image: &ClusterImage) -> Vec<Arc<Partition>> {
        let table = self.partitions.table();
        let topics = image.changed_topics(before);
        let others = image.changed_remote_states(before).filter_map(|id| {
            let name = &*image.topic_by_id(id.topic_id)?.name;
            table
                .get(name, id.partition)
                .filter(|_| !topics.contains(name))
        });
        let of_topics = topics.iter().flat_map(|name| table.of_topic(name));
        of_topics.chain(others).cloned().collect()
    }

    /// Tells the machines of the partitions which steps are due. Each runs in a task of its own, so that a slow partition
    /// delays no other. Returns whether an eviction waits for an upload of this broker.
    fn pass(
        self: &Arc<Self>,
        work: &mut JoinSet<()>,
        pass: Pass,
        mut partitions: Vec<Arc<Partition>>,
    ) -> bool {
        let image = self.node.quorum.image();
        let is_requested = |partition: &Partition| {
            partition.is_leader() && image.requested_upload(partition.id()).is_some()
        };
        let is_urgent = |partition: &Partition| {
            let view = partition.view();
            let start = view.log_start_offset;
            let local_start = view.local_log_start_offset;
            partition.is_leader() && is_urgent(&image, partition.id(), start, local_start)
        };
        let is_tiered = |partition: &Partition| {
            partition.config().remote_storage_enable || image.remote_log(partition.id()).is_some()
        };
        partitions.retain(|p| {
            !p.is_offline()
                && (pass != Pass::Urgent && is_tiered(p) || is_urgent(p) || is_requested(p))
        });
        let has_requests = partitions.iter().any(|p| is_requested(p));
        if has_requests {
            self.bundles.hasten(is_requested);
        }
        if pass == Pass::All {
            let known: HashSet<_> = partitions.iter().map(|p| &p.topic_partition).collect();
            self.bundles.count_leaders(&image, &partitions);
            let meter = &self.tier.store.meter;
            meter.retain_topics(|id| image.topic_by_id(id).is_some());
            self.tier.status.retain(|tp| known.contains(tp));
            self.state
                .lock()
                .back_off
                .retain(|(tp, _)| known.contains(tp));
        }
        for partition in partitions {
            let mut state = self.state.lock();
            if pass == Pass::All
                && state.idle.contains(partition.key(), partition.revision())
                && !(has_requests && is_requested(&partition))
            {
                continue;
            }
            let now = monotonic();
            let is_due = |step: &Step| {
                let key = (partition.topic_partition.clone(), *step);
                match pass {
                    Pass::All => state.back_off.is_due(&key, now),
                    Pass::Failed => state.back_off.is_waited_for(&key, now),
                    Pass::Urgent => {
                        (matches!(step, Step::DeleteEverything | Step::FinishDeletions)
                            || *step == Step::Copy && is_requested(&partition))
                            && state.back_off.is_due(&key, now)
                    }
                }
            };
            let due: Vec<_> = Step::ALL.into_iter().filter(is_due).collect();
            if due.is_empty() {
                continue;
            }
            let is_running = state.inboxes.contains_key(&partition.key());
            let inbox = state.inboxes.entry(partition.key()).or_default();
            inbox.due.extend(due);
            if is_running {
                inbox.wake.notify_one();
            } else {
                let manager = self.clone();
                let wake = inbox.wake.clone();
                work.spawn(async move { manager.run_machine(&partition, &wake).await });
            }
        }
        has_requests
    }

    /// Empties a partition's inbox. `None`: neither the inbox nor the machine has work, and the inbox is closed.
    pub(crate) fn take_due(&self, partition: &Partition, is_idle: bool) -> Option<BTreeSet<Step>> {
        let mut state = self.state.lock();
        let due = std::mem::take(&mut state.inboxes.get_mut(&partition.key())?.due);
        if is_idle && due.is_empty() {
            state.inboxes.remove(&partition.key());
            return None;
        }
        Some(due)
    }

    /// A replica whose step has failed is not idle, because that step must run to clear its error.
    pub(super) fn note_idle(&self, partition: &Partition, idle: Option<Idle>) {
        let mut state = self.state.lock();
        let has_failed = |step| {
            state
                .back_off
                .contains(&(partition.topic_partition.clone(), step))
        };
        let idle = idle.filter(|_| !Step::ALL.into_iter().any(has_failed));
        state.idle.note(partition.key(), idle);
    }

    pub(crate) fn close_inbox(&self, partition: &Partition) {
        let mut state = self.state.lock();
        state.inboxes.remove(&partition.key());
        state.idle.note(partition.key(), None);
    }

    pub(crate) fn step_ended(
        &self,
        partition: &Partition,
        step: Step,
        result: Result<(), impl Display>,
    ) {
        let tp = &partition.topic_partition;
        let key = (tp.clone(), step);
        if let Err(error) = result {
            if let Some(inbox) = self.state.lock().inboxes.get_mut(&partition.key()) {
                inbox.due.remove(&step);
            }
            return self.note_failure(key, &error.to_string());
        }
        let mut state = self.state.lock();
        if state.back_off.forget(&key) {
            // The store may be well again: the others need not wait any longer.
            let same = |key: &(TopicPartition, Step)| key.1 == step;
            state.back_off.hasten(same, monotonic().plus_ms(1));
            self.wake.notify_one();
        }
        drop(state);
        self.tier.status.update(tp, |s| s.step_succeeded(step));
    }

    /// The pauses of a step, up to `factor` times the configured limit, and their jitter.
    pub(crate) fn retry_policy(&self, factor: u32) -> (Backoff, f64) {
        let pause = |key| Duration::from_millis(self.node.config().number_of(key).max(1) as u64);
        let base = pause(keys::REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MS);
        let longest = pause(keys::REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MAX_MS);
        let longest = longest.saturating_mul(factor).max(base);
        let backoff = Backoff::new(base.saturating_mul(2), longest);
        (backoff, rand::rng().random_range(0.8..1.2))
    }

    fn note_failure(&self, key: (TopicPartition, Step), error: &str) {
        let policy = self.retry_policy(1);
        let now = monotonic();
        let (delay_ms, suppressed) = {
            let mut state = self.state.lock();
            let mut delay_ms = state.back_off.failed(&key, policy, now);
            let scouted_by = now.plus_ms(SCOUT_MS);
            let same = |other: &(TopicPartition, Step)| other.1 == key.1;
            if !state.back_off.is_any_due(same, scouted_by) {
                state.back_off.hasten(|other| *other == key, scouted_by);
                delay_ms = delay_ms.min(SCOUT_MS);
            }
            (delay_ms, state.lines.line(key.clone(), now))
        };
        self.tier.count_failed_step();
        let (tp, step) = key;
        if let Some(suppressed) = suppressed {
            let step = step.name();
            tracing::warn!(partition = %tp, step, %error, delay_ms, suppressed, "a tiered storage step failed and is retried");
        }
        self.tier
            .status
            .update(&tp, |s| s.step_failed(step, error, now_ms(), delay_ms));
        self.wake.notify_one();
    }
}

/// Returns a moment after the metadata have changed. Cancel safe: the change counts as seen only at the return.
async fn has_changed(images: &mut watch::Receiver<Arc<ClusterImage>>) {
    if images.clone().changed().await.is_err() {
        std::future::pending::<()>().await;
    }
    tokio::time::sleep(GATHER).await;
    images.mark_unchanged();
}
