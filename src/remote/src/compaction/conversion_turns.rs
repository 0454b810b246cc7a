//! Gives the topics their turns at conversions.
//!
//! A few topics work at the same time, each on one partition after the other. So a topic whose objects
//! hang, or whose history is long, delays no other. A turn ends after some task intervals, so that
//! compaction and manifest pages get the partitions in between.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::tasks::{Incomplete, Task};
use strandline_replica::partition::Partition;
use strandline_replica::retention::retention_is_due;
use strandline_types::sync::Mutex;
use strandline_types::{PartitionId, TopicId, TopicIdPartition};

use super::conversion::Progress;
use super::{Failures, Rewriter};
use crate::{RemoteLogManager, ScratchUse};

/// A turn begins no conversion after so many task intervals, or after one if other topics wait.
const TURN_INTERVALS: u32 = 10;

#[doc(hidden)]
pub struct FormatConversion {
    manager: Arc<RemoteLogManager>,
    failures: Arc<Mutex<Failures>>,
    /// `None` while the topic waits for its turn, or has it.
    topics: HashMap<TopicId, Option<TopicProgress>>,
    waiting: VecDeque<Turn>,
    running: FuturesUnordered<BoxFuture<'static, Turn>>,
}

#[derive(Default)]
struct TopicProgress {
    partitions: HashMap<PartitionId, Progress>,
    /// The partition that has converted last.
    last: Option<PartitionId>,
}

struct Turn {
    topic: TopicId,
    partitions: Vec<Arc<Partition>>,
    progress: TopicProgress,
}

impl FormatConversion {
    pub fn new(manager: Arc<RemoteLogManager>) -> Self {
        ScratchUse::Conversion.clean_up(&manager.partitions);
        Self {
            manager,
            failures: Arc::new(Mutex::new(Failures::new("format conversion"))),
            topics: HashMap::new(),
            waiting: VecDeque::new(),
            running: FuturesUnordered::new(),
        }
    }

    /// Runs the turns, and never returns. Cancel safe.
    async fn work(&mut self, node: &Node) {
        loop {
            let lanes = ScratchUse::Conversion.file_names().len();
            while self.running.len() < lanes
                && let Some(mut turn) = self.waiting.pop_front()
            {
                let interval_ms = node
                    .config()
                    .number_of(keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS);
                let interval = Duration::from_millis(interval_ms.max(1) as u64);
                let is_crowded = self.running.len() + self.waiting.len() >= lanes;
                let time = interval.saturating_mul(if is_crowded { 1 } else { TURN_INTERVALS });
                let (manager, failures) = (self.manager.clone(), self.failures.clone());
                self.running.push(Box::pin(async move {
                    turn.run(&manager, &failures, time).await;
                    turn
                }));
            }
            match self.running.next().await {
                Some(turn) => self.topics.insert(turn.topic, Some(turn.progress)),
                None => std::future::pending().await,
            };
        }
    }
}

impl Task for FormatConversion {
    const NAME: &str = "format-conversion";
    const HAS_OWN_THREAD: bool = true;
    const QUIET_FAILURES: u32 = u32::MAX;
    type Error = Incomplete;

    /// A run only queues turns, so that no run waits for a turn of the run before.
    async fn wait(&mut self, node: &Node) {
        let partitions = self.manager.partitions.clone();
        tokio::select! {
            () = retention_is_due(node, &partitions, true) => {}
            () = self.work(node) => {}
        }
    }

    async fn run(&mut self, node: &Node) -> Result<(), Incomplete> {
        let mut failures = self.failures.lock();
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for partition in failures.due_partitions(&self.manager) {
            match Rewriter::of(&self.manager, partition.clone()) {
                Some(rewriter) if rewriter.has_parquet_work() => {
                    let own = by_topic.entry(partition.id().topic_id).or_default();
                    own.push(partition);
                }
                Some(rewriter) => failures.note(&rewriter, Ok(())),
                None => {}
            }
        }
        let image = node.quorum.image();
        self.topics.retain(|topic_id, progress| {
            let Some(progress) = progress else {
                return true;
            };
            progress.partitions.retain(|partition, _| {
                let state = image.partition(TopicIdPartition {
                    topic_id: *topic_id,
                    partition: *partition,
                });
                state.is_some_and(|state| state.leader.is_some_and(|id| id.0 == node.id()))
            });
            !progress.partitions.is_empty()
        });
        for (topic, partitions) in by_topic {
            let known = self.topics.insert(topic, None);
            if let Some(progress) = known.unwrap_or(Some(TopicProgress::default())) {
                self.waiting.push_back(Turn {
                    topic,
                    partitions,
                    progress,
                });
            }
        }
        failures.result(node)
    }
}

impl Turn {
    /// Does the small work of all partitions, and then converts them one after the other.
    async fn run(
        &mut self,
        manager: &RemoteLogManager,
        failures: &Mutex<Failures>,
        time: Duration,
    ) {
        let TopicProgress { partitions, last } = &mut self.progress;
        let mut waiting = Vec::new();
        for partition in std::mem::take(&mut self.partitions) {
            let progress = partitions.entry(partition.id().partition).or_default();
            if let Some(rewriter) = Rewriter::of(manager, partition.clone()) {
                match Box::pin(rewriter.maintain(progress)).await {
                    Ok(()) => waiting.push(partition),
                    failed => failures.lock().note(&rewriter, failed),
                }
            }
        }
        let began = Instant::now();
        let has_time = || began.elapsed() < time;
        waiting.sort_by_key(|one| (Some(one.id().partition) <= *last, one.id().partition));
        for partition in waiting {
            let progress = partitions.entry(partition.id().partition).or_default();
            *last = Some(partition.id().partition);
            if let Some(rewriter) = Rewriter::of(manager, partition) {
                let converted = Box::pin(rewriter.convert(progress, has_time)).await;
                let converted = converted.and(progress.check_none_skipped());
                failures.lock().note(&rewriter, converted);
            }
            if !has_time() {
                break;
            }
        }
    }
}
