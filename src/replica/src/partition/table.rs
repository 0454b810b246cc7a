//! Which partitions live here: follows the cluster image, opens and removes logs, gives each
//! replica its role.
//!
//! An image is applied in this order: partitions that are gone are closed and their names become
//! free, the directories that were found at start are claimed, logs are opened or created, roles
//! are given, and the new table is published.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use arc_swap::ArcSwap;
use strandline_metadata::config::keys;
use strandline_metadata::config::{BrokerConfig, TopicConfig};
use strandline_metadata::{ClusterImage, PartitionImage};
use strandline_node::limits::throttle::Throttle;
use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, TopicIdPartition, TopicPartition};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::by_name::ByName;
use super::checkpoints::{CheckpointWriter, DirectoryCheckpoints};
use super::deadlines::LastVisit;
use super::directories::{Claimed, Located, Unclaimed};
use super::directory_jobs::DirectoryJobs;
use super::failed::FailedReplica;
use super::flusher::Flusher;
use super::handle::Partition;
use super::housekeeping::PeriodicCheck;
use super::idle::Activations;
use super::late_jobs::LateJobs;
use super::leadership::{Assignment, IsrRequest, leadership_of};
use super::log_dirs::LogDirs;
use super::membership::disposal;
use super::message::Message;
use super::opening::{log_config, segment_jitter_ms};
use super::producer_pool::ProducerPool;
use super::read_threads::ReadThreads;
use super::relocate::MoveQueue;
use super::removal::Disposal;
use super::shard::ShardPool;
use super::unlinker::Unlinker;
use super::unsaved::{UnsavedLog, takes_restore_points};
use super::updates::{PendingUpdates, Update};
use crate::retention::ShortestRetention;

/// The partitions that live here.
pub type Table = ByName<Arc<Partition>>;

pub struct PartitionManager {
    pub(super) node_id: BrokerId,
    pub log_dirs: LogDirs,
    pub(super) shards: ShardPool,
    pub(super) isr_requests: mpsc::UnboundedSender<IsrRequest>,
    pub(super) table: ArcSwap<Table>,
    /// The directories that were found on disk at start, until the first image comes.
    pub(super) unclaimed: Mutex<Unclaimed>,
    pub(super) claimed: Mutex<Claimed>,
    /// Replicas that failed to open.
    pub(super) failed: Mutex<HashMap<TopicIdPartition, FailedReplica>>,
    /// New replicas that could not be created yet.
    pub(super) postponed: Mutex<HashSet<TopicIdPartition>>,
    /// The replicas that began a takeover since [`Self::new_takeovers`], by their keys.
    takeovers: Mutex<HashMap<u64, Arc<Partition>>>,
    takeover_began: Notify,
    pub(super) unlinker: Unlinker,
    pub(super) read_threads: Arc<ReadThreads>,
    pub(super) unsaved: Mutex<HashMap<TopicIdPartition, UnsavedLog>>,
    pub(super) activations: Arc<Activations>,
    pub(super) producer_pool: Arc<ProducerPool>,
    /// Where replicas that are not here yet were asked to be.
    pub(super) preferred: Mutex<HashMap<TopicPartition, usize>>,
    pub(super) moves: MoveQueue,
    pub(super) stop_moves: CancellationToken,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub(super) move_throttle: Throttle,
    pub(super) next_key: AtomicU64,
    pub(super) next_directory: AtomicUsize,
    /// Index of the image that the table reflects.
    pub(super) applied: watch::Sender<u64>,
    pub(super) last: Mutex<Option<(Arc<ClusterImage>, BrokerConfig)>>,
    /// The checkpoints of each directory as they were at start.
    pub(super) checkpoints: Vec<DirectoryCheckpoints>,
    pub(super) checkpoint_writers: Vec<CheckpointWriter>,
    pub(super) updates: PendingUpdates,
    pub(super) late_jobs: LateJobs<HashSet<TopicPartition>>,
    pub(super) directory_jobs: DirectoryJobs,
    /// The last periodic write of all checkpoints that has succeeded.
    pub(crate) last_checkpoints: Mutex<LastVisit>,
    pub(crate) shortest_retention: Mutex<Option<ShortestRetention>>,
}

impl PartitionManager {
    /// `isr_requests` takes the leaders' AlterPartition requests. Each log directory gets `shards`
    /// append threads.
    pub fn new(
        node_id: BrokerId,
        mut log_dirs: LogDirs,
        shards: usize,
        isr_requests: mpsc::UnboundedSender<IsrRequest>,
    ) -> std::io::Result<Self> {
        let unlinker = Unlinker::start(log_dirs.dirs.len())?;
        let mut unclaimed = Unclaimed::new();
        let mut checkpoints = Vec::new();
        let found = std::mem::take(&mut log_dirs.found);
        for (log_dir, (dir, found)) in log_dirs.dirs.iter().zip(found).enumerate() {
            for directory in found.partitions {
                let name = directory.topic_partition.clone();
                let located = Located { log_dir, directory };
                unclaimed.entry(name).or_default().push(located);
            }
            found
                .deleted
                .into_iter()
                .for_each(|path| unlinker.push(log_dir, path));
            checkpoints.push(DirectoryCheckpoints::read(dir));
        }
        let missing = checkpoints.iter().flat_map(|c| c.high_watermarks.clone());
        let claimed = Claimed {
            missing: missing
                .filter(|(tp, _)| !unclaimed.contains_key(tp))
                .collect(),
            ..Claimed::default()
        };
        Ok(Self {
            node_id,
            shards: ShardPool::start(log_dirs.dirs.len(), shards)?,
            read_threads: Arc::new(ReadThreads::start(log_dirs.dirs.len())?),
            log_dirs,
            isr_requests,
            table: ArcSwap::default(),
            unclaimed: Mutex::new(unclaimed),
            claimed: Mutex::new(claimed),
            failed: Mutex::default(),
            postponed: Mutex::default(),
            takeovers: Mutex::default(),
            takeover_began: Notify::new(),
            unlinker,
            unsaved: Mutex::default(),
            activations: Arc::default(),
            producer_pool: Arc::default(),
            preferred: Mutex::default(),
            moves: MoveQueue::new(),
            stop_moves: CancellationToken::new(),
            move_throttle: Throttle::default(),
            next_key: AtomicU64::new(0),
            next_directory: AtomicUsize::new(0),
            applied: watch::Sender::new(0),
            last: Mutex::new(None),
            checkpoint_writers: checkpoints
                .iter()
                .cloned()
                .map(CheckpointWriter::new)
                .collect(),
            updates: PendingUpdates::default(),
            last_checkpoints: Mutex::default(),
            shortest_retention: Mutex::default(),
            late_jobs: LateJobs::default(),
            directory_jobs: DirectoryJobs::default(),
            checkpoints,
        })
    }

    pub fn get(&self, topic: &str, partition: i32) -> Option<Arc<Partition>> {
        self.table.load().get(topic, partition).cloned()
    }

    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.table.load().values().cloned().collect()
    }

    pub(crate) fn in_log_dir(&self, log_dir: usize) -> Vec<Arc<Partition>> {
        let table = self.table.load();
        table
            .values()
            .filter(|partition| partition.log_dir() == log_dir)
            .cloned()
            .collect()
    }

    pub fn of_topic(&self, topic: &str) -> Vec<Arc<Partition>> {
        self.table.load().of_topic(topic).cloned().collect()
    }

    pub fn table(&self) -> Arc<Table> {
        self.table.load_full()
    }

    /// A counter that stays the same while the metadata and all replicas do.
    pub(crate) fn changes(&self) -> u64 {
        self.shards.deadlines.changes()
    }

    /// Index of the quorum's log up to which partitions reflect the metadata.
    pub fn applied_index(&self) -> u64 {
        *self.applied.borrow()
    }

    /// Waits until everything up to `index` of the quorum's log is reflected here. A replica that
    /// waits for its disk may have no role yet.
    pub async fn wait_until_applied(&self, index: u64) {
        // The sender lives as long as `self`, so this cannot fail.
        let _ = self
            .applied
            .subscribe()
            .wait_for(|applied| *applied >= index)
            .await;
    }

    /// Brings the table in line with an image. Called by one task, image after image.
    pub async fn apply(self: &Arc<Self>, image: Arc<ClusterImage>, broker: BrokerConfig) {
        self.update_gates(&image);
        let mut late_logs = self.take_late_logs(&image).await;
        self.producer_pool.configure(&broker);
        self.move_throttle
            .set_rate(broker.number_of(keys::REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND));
        let before = self.last.lock().replace((image.clone(), broker.clone()));
        let before = before.as_ref();
        let old = before.map(|(image, _)| image);
        let brokers_changed = old.is_none_or(|old| old.brokers != image.brokers);
        let defaults_changed = before.is_none_or(|(_, old)| {
            old.dynamic != broker.dynamic || old.dynamic_default != broker.dynamic_default
        });
        let empty = ClusterImage::default();
        let mut changed = image.changed_topics(old.map_or(&empty, |old| old));
        let mut table = self.table.load_full();
        let gone = self.gone(&table, &changed, old.map(|old| &**old), &image, &broker);
        if !gone.is_empty() {
            for (partition, _) in &gone {
                Arc::make_mut(&mut table).remove(&partition.topic_partition);
                // A replica that was added again is created below, even if `offline_replicas` names
                // it because of its old log.
                self.postponed.lock().insert(partition.id());
            }
            self.table.store(table.clone());
            // A topic of the same name may be opened below: nothing of the old one may have its
            // name by then.
            self.close_by_directory(gone).await;
        }
        self.free_names(&image, &broker, old.is_none()).await;
        let topic_of = |id: &TopicIdPartition| Some(&*image.topic_by_id(id.topic_id)?.name);
        changed.extend(self.postponed.lock().iter().filter_map(topic_of));
        changed.extend(late_logs.keys().filter_map(topic_of));
        if brokers_changed || defaults_changed {
            changed.extend(image.topics().map(|topic| &*topic.name));
        }
        let mut to_open = Vec::new();
        let mut opened = Vec::new();
        let mut to_assign = Vec::new();
        for topic in changed.into_iter().filter_map(|name| image.topic(name)) {
            let old_topic = old.and_then(|old| old.topic(&topic.name));
            let old_configs = old.map(|old| old.topic_configs(&topic.name));
            let reconfigured =
                defaults_changed || old_configs != Some(image.topic_configs(&topic.name));
            let mut config = None;
            for (number, state) in &topic.partitions {
                if !state.replicas.contains(&self.node_id) {
                    continue;
                }
                let mut config = || {
                    config
                        .get_or_insert_with(|| {
                            TopicConfig::resolve(image.topic_configs(&topic.name), &broker)
                        })
                        .clone()
                };
                let id = TopicIdPartition {
                    topic_id: topic.id,
                    partition: *number,
                };
                if let Some(late) = late_logs.remove(&id) {
                    self.reconfigure(&late, config(), &image, &broker);
                    opened.push((late, state.clone()));
                    continue;
                }
                let Some(known) = table.get(&topic.name, *number) else {
                    let tp = TopicPartition::new(topic.name.clone(), *number);
                    to_open.extend(self.plan_open(tp, topic, state, config(), &image, &broker));
                    continue;
                };
                if reconfigured {
                    self.reconfigure(known, config(), &image, &broker);
                }
                let old_state = old_topic.and_then(|t| t.partitions.get(number));
                if brokers_changed || old_state.is_none_or(|old| !Arc::ptr_eq(old, state)) {
                    self.note_isr(known, state);
                    to_assign.push((known.clone(), self.role_update(&image, known, state)));
                }
            }
        }
        self.claimed.lock().missing.clear();
        opened.extend(self.open_by_directory(to_open, &broker).await);
        let new: Vec<_> = opened.iter().map(|(p, _)| p.clone()).collect();
        for (partition, state) in opened {
            to_assign.push((
                partition.clone(),
                self.role_update(&image, &partition, &state),
            ));
            Arc::make_mut(&mut table).insert(partition.topic_partition.clone(), partition);
        }
        for (partition, _) in &to_assign {
            if image.idle_end(partition.id()).is_some() {
                self.note_idle_mark(partition);
            }
        }
        for (partition, update) in to_assign {
            self.updates.send(&partition, update);
        }
        let ended = self.updates.wait(old.is_none()).await;
        if ended.any_was_late {
            // A new table makes the fetchers read the roles again.
            table = Arc::new(Table::clone(&table));
        }
        self.table.store(table);
        // In this order, so that the report of log directories misses no replica.
        for partition in &new {
            self.postponed.lock().remove(&partition.id());
        }
        self.note_late_jobs();
        self.resume_moves(&new);
        for partition in ended
            .partitions
            .into_iter()
            .filter(|partition| partition.is_taking_over())
        {
            self.takeovers.lock().insert(partition.key(), partition);
            self.takeover_began.notify_one();
        }
        *self.shortest_retention.lock() = None;
        self.shards.deadlines.note_change();
        self.applied.send_replace(image.applied_index);
    }

    fn reconfigure(
        &self,
        partition: &Arc<Partition>,
        config: TopicConfig,
        image: &ClusterImage,
        broker: &BrokerConfig,
    ) {
        let jitter_ms = segment_jitter_ms(image, &partition.topic_partition.topic, broker);
        let update = Update::of_config(log_config(&config, broker), jitter_ms);
        partition.set_config(config);
        self.updates.send(partition, update);
    }

    /// Returns when [`Self::new_takeovers`] may have some. For one task.
    #[doc(hidden)]
    pub async fn takeover_began(&self) {
        self.takeover_began.notified().await;
    }

    /// The replicas that have begun a takeover since the last call.
    pub fn new_takeovers(&self) -> Vec<Arc<Partition>> {
        std::mem::take(&mut *self.takeovers.lock())
            .into_values()
            .collect()
    }

    /// Renames directories that the image does not want: those found at start, and those of failed
    /// replicas.
    async fn free_names(
        self: &Arc<Self>,
        image: &Arc<ClusterImage>,
        broker: &BrokerConfig,
        is_first: bool,
    ) {
        if is_first {
            let manager = self.clone();
            let image = image.clone();
            let broker = broker.clone();
            let renaming = tokio::task::spawn_blocking(move || {
                manager.claim_found(&image, &broker);
                manager.find_unsaved(&image);
            });
            if let Err(error) = renaming.await {
                tracing::error!(%error, "directories of other topics could not be renamed");
            }
        }
        self.release_failed(image).await;
    }

    /// Partitions whose replica on this broker the metadata has removed, also where it has added
    /// the replica again.
    fn gone(
        &self,
        table: &Table,
        changed: &BTreeSet<&str>,
        old: Option<&ClusterImage>,
        image: &ClusterImage,
        broker: &BrokerConfig,
    ) -> Vec<(Arc<Partition>, Disposal)> {
        let with_disposal = |p: &Arc<Partition>| {
            if image.unsaved_topic(p.topic_id).is_some()
                && takes_restore_points(broker)
                && p.has_space()
                && !p.is_offline()
            {
                return Some((p.clone(), Disposal::KeepUnsaved));
            }
            let before = old.and_then(|old| old.partition(p.id())).map(Arc::as_ref);
            let now = image.partition(p.id()).map(Arc::as_ref);
            let disposal = disposal(self.node_id, before, now, || p.is_or_was_compacted())?;
            Some((p.clone(), disposal))
        };
        let partitions = changed.iter().flat_map(|name| table.of_topic(name));
        partitions.filter_map(with_disposal).collect()
    }

    /// The role that the metadata assigns to this broker's replica.
    fn role_update(
        &self,
        image: &ClusterImage,
        partition: &Partition,
        state: &Arc<PartitionImage>,
    ) -> Update {
        let assignment = if state.leader == Some(self.node_id) {
            partition.lost_records.note_election(state);
            let leadership = leadership_of(image, state);
            Assignment::Lead(leadership, image.remote_state(partition.id()).cloned())
        } else {
            Assignment::Follow {
                leader: state.leader,
                leader_epoch: state.leader_epoch,
            }
        };
        Update::of_role(assignment, !state.eligible_leader_replicas.is_empty())
    }

    /// Takes the replicas of directories that have failed offline; returns whether there were any.
    /// Does not wait for the owner of a log that hangs on its disk.
    pub async fn take_failed_offline(&self) -> bool {
        let mut any = false;
        if self.log_dirs.usable().count() == self.log_dirs.dirs.len() {
            return any;
        }
        for partition in self.all() {
            if partition.is_on_failed_directory() && !partition.is_offline() {
                partition.set_offline();
                partition.mailbox.deliver(Message::Offline);
                tokio::task::consume_budget().await;
                any = true;
            }
        }
        any
    }

    /// Begins the checks of the replicas that are due.
    pub(crate) async fn begin_housekeeping(&self, check: PeriodicCheck) {
        self.shards.begin_check(check).await;
    }

    /// Makes renames of partition directories durable, in the chosen log directories that have not
    /// failed. Blocks.
    pub(super) fn sync_names(&self, is_chosen: impl Fn(usize) -> bool) -> std::io::Result<()> {
        for (_, dir) in self
            .log_dirs
            .usable()
            .filter(|(index, _)| is_chosen(*index))
        {
            dir.sync_names().inspect_err(|error| {
                self.log_dirs.health.report_io(&dir.path, error);
            })?;
        }
        Ok(())
    }

    /// Closes every log, and ends the threads of the log directories. Blocks.
    #[doc(hidden)]
    pub fn stop_threads(&self) {
        self.unlinker.stop();
        self.shards.stop();
        self.read_threads.stop();
        self.log_dirs.flushers.iter().for_each(Flusher::stop);
    }

    /// Closes every log, flushes, writes checkpoints and the clean-shutdown markers. Nothing may
    /// append any more.
    pub async fn shutdown(self: &Arc<Self>) {
        self.stop_moves.cancel();
        self.late_jobs.join().await;
        let _turn = self.moves.join().await;
        let mut closed: HashSet<usize> = (0..self.log_dirs.dirs.len()).collect();
        // A replica that failed to open has not been closed: its log is checked again at the next
        // start.
        for (index, _) in self.failed_directories() {
            closed.remove(&index);
        }
        for index in self.complete_all().await {
            closed.remove(&index);
        }
        let manager = self.clone();
        let finish = tokio::task::spawn_blocking(move || {
            manager.unlinker.stop();
            manager.write_checkpoints();
            manager.stop_threads();
            for (index, dir) in manager.log_dirs.usable() {
                if closed.contains(&index)
                    && let Err(error) = dir.mark_clean()
                {
                    tracing::error!(directory = %dir.path.display(), %error, "the clean-shutdown marker was not written");
                }
            }
            for dir in &manager.log_dirs.dirs {
                if let Err(error) = dir.release() {
                    tracing::error!(directory = %dir.path.display(), %error, "the directory stays locked");
                }
            }
        });
        let _ = finish.await;
    }
}
