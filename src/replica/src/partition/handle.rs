//! The handle by which the rest of the broker uses a partition: its published view, role and state.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use bytes::Bytes;
use strandline_coordinator::Producer;
use strandline_log::{AppendError, AppendInfo, EpochCheckpoint, LogError, LogView};
use strandline_metadata::config::TopicConfig;
use strandline_replication::end_is_known;
use strandline_replication::fetch::LogRange;
use strandline_types::sync::{Mutex, RwLock};
use strandline_types::{
    BrokerEpoch, BrokerId, EpochStart, LeaderEpoch, MonotonicMs, Offset, TopicId, TopicIdPartition,
    TopicPartition,
};
use strandline_wire::ErrorCode;
use strandline_wire::batch::BatchHeader;
use thiserror::Error;

use super::cleaned::{CleanedOffsets, CleaningScope};
use super::deadlines::Deadlines;
use super::gaps::Gaps;
use super::gate::AppendGate;
use super::health::Health;
use super::idle::Idleness;
use super::lost_records::LostRecords;
use super::mailbox::Mailbox;
use super::message::Message;
use super::open_transactions::OpenTransactions;
use super::read_threads::ReadThreads;
use super::rejected_batches::RejectedBatches;
use super::relocate::Move;
use super::shard::ShardPool;
use super::watch::{WaitingFollower, Watch, Watchers};

/// The moment at which a producer gets its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// Never (`acks` 0): the request is over after the leader's append.
    None,
    /// After the leader's append, and where the leader is the only replica in sync, when the high
    /// watermark has passed the batch (`acks` 1). In Kafka both are the same moment there; a client
    /// that reads its own write relies on it (ADR 36).
    Leader,
    /// When the high watermark has passed the batch (`acks` −1).
    All,
}

/// Why an append or another request to a partition's owner failed.
#[derive(Clone, Debug, Error)]
pub enum PartitionError {
    #[error("{message}")]
    Refused { code: ErrorCode, message: String },
    /// The partition was removed, or the broker is stopping.
    #[error("the partition is not on this broker")]
    Gone,
}

impl PartitionError {
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Refused { code, .. } => *code,
            Self::Gone => ErrorCode::NotLeaderOrFollower,
        }
    }
}

impl From<AppendError> for PartitionError {
    fn from(error: AppendError) -> Self {
        let code = match &error {
            AppendError::Sequence(sequence) => sequence.code(),
            AppendError::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
            AppendError::Log(_) => ErrorCode::KafkaStorageError,
        };
        Self::Refused {
            code,
            message: error.to_string(),
        }
    }
}

/// One result per batch, and the log start at that time.
#[derive(Clone, Debug)]
pub struct AppendReply {
    pub results: Vec<Result<AppendInfo, PartitionError>>,
    pub log_start_offset: i64,
}

/// This broker's role for a partition, as far as the replica has applied it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Role {
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
    pub is_leader: bool,
    /// For a leader: as many replicas are in sync as `min.insync.replicas` asks for.
    pub enough_in_sync: bool,
}

/// The fields of a follower's fetch that its leader tracks.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaFetch {
    pub replica: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub leader_epoch: LeaderEpoch,
    /// All records below are on the follower's disk, if the topic asks for that.
    pub offset: Offset,
    /// The follower has deleted all records below, durably.
    pub log_start_offset: Offset,
}

impl ReplicaFetch {
    fn repeats(&self, earlier: &Self) -> bool {
        self.offset == earlier.offset
            && self.log_start_offset == earlier.log_start_offset
            && self.leader_epoch == earlier.leader_epoch
            && self.broker_epoch == earlier.broker_epoch
    }
}

/// An unchanged fetch offset is passed to the replica again after this long, so that the follower
/// counts as caught up.
const REPEATED_FETCH_INTERVAL_MS: i64 = 500;

/// The records and offsets that a leader sent in a fetch response.
#[derive(Clone, Debug)]
pub struct FetchedRecords {
    pub leader_epoch: LeaderEpoch,
    pub records: Bytes,
    /// The leader's epochs of these offsets, where the batches do not show them.
    pub leader_epochs: Vec<EpochStart>,
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
}

/// A partition of which this broker has a replica. Shared; the log itself has one owner elsewhere.
pub struct Partition {
    pub topic_partition: TopicPartition,
    pub topic_id: TopicId,
    /// Index of its directory in `log.dirs`.
    log_dir: AtomicUsize,
    /// A move to another directory that is in flight.
    pub(super) moving: Mutex<Option<Arc<Move>>>,
    /// The target of that move, while the replica waits for it to switch directories.
    pub(super) switching_to: Mutex<Option<usize>>,
    key: u64,
    revision: AtomicU64,
    /// Locked only to clone or replace the pointer. Each store to an `ArcSwap` would visit every
    /// thread.
    view: RwLock<Arc<LogView>>,
    config: ArcSwap<TopicConfig>,
    role: ArcSwap<Role>,
    /// A role of an earlier epoch is void. The lock orders the changes of `role`.
    fence: Mutex<LeaderEpoch>,
    offline: AtomicBool,
    pub(super) taking_over: AtomicBool,
    pub(super) mailbox: Mailbox,
    pub(super) gate: Arc<AppendGate>,
    pub(super) deadlines: Arc<Deadlines>,
    /// Of all log directories.
    pub(super) health: Arc<Health>,
    pub(super) read_threads: Arc<ReadThreads>,
    /// Fetches that wait for new records or a new high watermark.
    watchers: Watchers,
    /// Rejected batches that their producers may retry.
    pub refusals: RejectedBatches,
    /// This follower may have many producers that its leader has forgotten.
    pub(crate) has_surplus_producers: AtomicBool,
    pub cleaned: CleanedOffsets,
    pub gaps: Gaps,
    pub(super) idleness: Idleness,
    pub(super) lost_records: LostRecords,
    pub transactions: OpenTransactions,
    /// The last fetch of each follower, and the time at which it was noted.
    last_fetches: Mutex<Vec<(ReplicaFetch, MonotonicMs)>>,
    /// The offset from which each follower last got records.
    pub(super) sent: Mutex<Vec<(BrokerId, Offset)>>,
    /// Set when the log gets its owner.
    pub(super) epoch_checkpoint: OnceLock<Arc<EpochCheckpoint>>,
    /// A reader did not find a file; the owner has not checked its files yet.
    pub(super) misses_file: AtomicBool,
    old_bytes: AtomicU64,
}

impl std::fmt::Debug for Partition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.topic_partition.fmt(f)
    }
}

impl Partition {
    #[allow(clippy::too_many_arguments)]
    pub(super) fn new(
        topic_partition: TopicPartition,
        topic_id: TopicId,
        log_dir: usize,
        key: u64,
        view: LogView,
        config: TopicConfig,
        shards: &ShardPool,
        health: Arc<Health>,
        read_threads: Arc<ReadThreads>,
    ) -> Self {
        Self {
            topic_partition,
            topic_id,
            log_dir: AtomicUsize::new(log_dir),
            moving: Mutex::default(),
            switching_to: Mutex::default(),
            key,
            revision: AtomicU64::new(0),
            epoch_checkpoint: OnceLock::new(),
            misses_file: AtomicBool::new(false),
            old_bytes: AtomicU64::new(0),
            view: RwLock::new(Arc::new(view)),
            config: ArcSwap::from_pointee(config),
            role: ArcSwap::from_pointee(Role {
                leader: None,
                leader_epoch: LeaderEpoch(-1),
                is_leader: false,
                enough_in_sync: false,
            }),
            fence: LeaderEpoch(-1).into(),
            offline: AtomicBool::new(false),
            taking_over: AtomicBool::new(false),
            mailbox: Mailbox::new(),
            gate: shards.gate_of(key),
            deadlines: shards.deadlines.clone(),
            health,
            read_threads,
            watchers: Watchers::default(),
            refusals: RejectedBatches::default(),
            has_surplus_producers: AtomicBool::new(false),
            cleaned: CleanedOffsets::default(),
            gaps: Gaps::default(),
            idleness: Idleness::default(),
            lost_records: LostRecords::default(),
            transactions: OpenTransactions::default(),
            last_fetches: Mutex::default(),
            sent: Mutex::default(),
        }
    }

    pub fn id(&self) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.topic_id,
            partition: self.topic_partition.partition,
        }
    }

    /// Index of its directory in `log.dirs`.
    pub fn log_dir(&self) -> usize {
        self.log_dir.load(Ordering::Acquire)
    }

    pub(super) fn set_log_dir(&self, index: usize) {
        self.log_dir.store(index, Ordering::Release);
    }

    /// The move to another directory that is in flight.
    pub fn moving(&self) -> Option<Arc<Move>> {
        self.moving.lock().clone()
    }

    /// Unique in this process: a partition that was deleted and created again has another one, and
    /// messages to the first go nowhere.
    pub fn key(&self) -> u64 {
        self.key
    }

    /// Rises after each change of the view, the role or the configuration. Periodic work reads it
    /// before it looks at these, and may skip the replica while it stays the same.
    #[doc(hidden)]
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    fn raise_revision(&self) {
        self.revision.fetch_add(1, Ordering::AcqRel);
    }

    /// The view of the log that was published last.
    pub fn view(&self) -> Arc<LogView> {
        Arc::clone(&self.view.read())
    }

    /// The space that the files of deleted segments take until they are written over.
    #[doc(hidden)]
    pub fn old_bytes(&self) -> u64 {
        self.old_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn set_old_bytes(&self, bytes: u64) {
        self.old_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The batches of idempotent producers that this replica has rejected recently.
    #[doc(hidden)]
    pub fn rejected_batches(&self) -> &RejectedBatches {
        &self.refusals
    }

    pub fn config(&self) -> Arc<TopicConfig> {
        self.config.load_full()
    }

    pub(crate) fn min_insync_replicas(&self) -> usize {
        self.config.load().min_insync_replicas.max(1) as usize
    }

    pub(super) fn set_config(&self, config: TopicConfig) {
        self.config.store(Arc::new(config));
        self.raise_revision();
    }

    pub fn role(&self) -> Arc<Role> {
        self.role.load_full()
    }

    pub fn is_leader(&self) -> bool {
        self.role.load().is_leader
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.role.load().leader_epoch
    }

    pub(super) fn set_role(&self, role: Role) {
        let fence = self.fence.lock();
        self.store_role(role, *fence);
    }

    /// Ends the published role of a replica that is too busy to take that of `epoch`.
    pub(crate) fn fence_below(&self, epoch: LeaderEpoch) {
        let mut fence = self.fence.lock();
        if *fence < epoch {
            *fence = epoch;
            self.store_role(*self.role(), epoch);
        }
    }

    /// Whether the metadata have ended this replica's role while it waits for its disk.
    #[doc(hidden)]
    pub fn is_fenced(&self) -> bool {
        self.leader_epoch() < *self.fence.lock()
    }

    fn store_role(&self, mut role: Role, fence: LeaderEpoch) {
        if role.leader_epoch < fence {
            role.leader = None;
            role.is_leader = false;
            role.enough_in_sync = false;
        }
        self.role.store(Arc::new(role));
        self.raise_revision();
        // Waiting fetches must check the role again, because most likely another broker leads now.
        self.wake_all();
    }

    /// Whether this leader knows the end of its log. Until then clients get `OFFSET_NOT_AVAILABLE`.
    pub fn knows_its_end(&self, view: &LogView) -> bool {
        let last = view.epochs.entries().last();
        let last = last.map(|e| (e.epoch, e.start_offset));
        end_is_known(self.leader_epoch(), last, view.high_watermark)
    }

    /// The replica or its log directory has failed; reads and writes are rejected until the broker
    /// restarts.
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Acquire)
    }

    pub(super) fn set_offline(&self) {
        self.offline.store(true, Ordering::Release);
        self.wake_all();
    }

    /// Whether the replica's next messages wait for a roll or other work on its files.
    pub(crate) fn waits_for_disk(&self) -> bool {
        self.mailbox.waits_for_disk()
    }

    /// Reports an error of this partition's log; an I/O error takes the log directory offline.
    /// Returns whether it has.
    ///
    /// A reader's view may be older than a move or a removal of the directory, so only the owner
    /// can tell that a file is missing.
    pub fn report(&self, error: &LogError) -> bool {
        if error.is_not_found() {
            self.misses_file.store(true, Ordering::Release);
            self.deadlines.schedule_now(self.key);
        }
        match error {
            LogError::Corrupt { path, .. } => self.report_corrupt(path),
            LogError::Io { path, source } if source.kind() == std::io::ErrorKind::UnexpectedEof => {
                self.report_corrupt(path);
            }
            _ => {}
        }
        self.health.report(error)
    }

    /// Reports the error of a client's read, and returns the client's error code. `None` for a
    /// missing file: the next attempt has a newer view, or finds the replica offline.
    pub fn report_read(&self, request: &str, error: &LogError) -> Option<ErrorCode> {
        self.report(error);
        let code = super::read::error_code(error)?;
        // The monitor has logged the hang, and each retry of each client would repeat that.
        if !super::read::is_abandoned(error) {
            tracing::error!(partition = %self.topic_partition, %error, "{request} failed");
        }
        Some(code)
    }

    /// Whether a reader has missed a file since the last call.
    pub(super) fn take_missed_file(&self) -> bool {
        self.misses_file.swap(false, Ordering::AcqRel)
    }

    /// Takes this replica offline, but not its log directory.
    pub(super) fn fail_replica(&self, reason: &dyn std::fmt::Display) {
        if !self.is_offline() {
            tracing::error!(partition = %self.topic_partition, %reason, "the replica is offline until the next start");
            self.set_offline();
            self.health.note_replica_failed();
        }
    }

    /// Whether the log directory has failed.
    pub fn is_on_failed_directory(&self) -> bool {
        self.health.is_failed(self.log_dir())
    }

    /// Whether records may be appended without touching the reserve of the disk.
    pub(crate) fn has_space(&self) -> bool {
        !self.health.is_full(self.log_dir()) && !self.is_full_elsewhere()
    }

    /// Whether `bytes` may be appended without touching the reserve of the disk; counts them as
    /// used.
    #[doc(hidden)]
    pub fn try_take_space(&self, bytes: u64) -> bool {
        let is_taken = !self.is_full_elsewhere() && self.health.take(self.log_dir(), bytes);
        if is_taken && self.config.load().remote_storage_enable {
            self.health.count_tiered_append(self.log_dir(), bytes);
        }
        is_taken
    }

    /// The message for a client after [`Partition::try_take_space`] has failed.
    #[doc(hidden)]
    pub fn no_space_message(&self) -> &'static str {
        if self.is_full_elsewhere() {
            "the disk from which the partition is linked or mounted is full"
        } else {
            "the log directory is full: strandline.log.dir.reserved.bytes stay free"
        }
    }

    fn is_full_elsewhere(&self) -> bool {
        self.health
            .is_full_elsewhere(self.log_dir(), &self.topic_partition)
    }

    /// Whether the log cleaner may write to the disk.
    pub(crate) fn has_space_to_clean(&self) -> bool {
        self.health.has_space_to_clean(self.log_dir())
    }

    /// The partition's entry in `cleaner-offset-checkpoint`; −1 for a log with open gaps, which is
    /// cleaned from its beginning after a restart.
    pub(super) fn cleaner_checkpoint(&self) -> Option<Offset> {
        if self.gaps.are_open() {
            Some(-1)
        } else {
            self.cleaned.get(CleaningScope::Whole)
        }
    }

    /// Applies the value of [`Partition::cleaner_checkpoint`] from before a restart.
    pub(super) fn restore_cleaner_checkpoint(&self, offset: Offset) {
        if offset < 0 {
            self.gaps.open();
        }
        self.cleaned
            .set(CleaningScope::Whole, offset.min(self.view().log_end_offset));
    }

    /// Whether the producer has an open transaction here, so that its next batches need no
    /// verification.
    pub fn has_open_transaction(&self, producer_id: i64, epoch: i16) -> bool {
        let id = producer_id;
        self.transactions.contains(Producer { id, epoch })
    }

    /// Whether a transaction has been open under this leader for more than `longest_ms`, which
    /// means that its coordinator does not end it.
    pub fn has_late_transaction(&self, longest_ms: i64) -> bool {
        self.transactions.has_older_than(longest_ms)
    }

    /// Tracks the transaction of a batch that was appended.
    pub(super) fn note_transaction(&self, header: &BatchHeader) {
        if header.is_transactional() {
            self.transactions.note(header);
        }
    }

    pub(super) fn publish(&self, view: LogView) {
        self.cleaned.truncate(view.log_end_offset);
        let now = Arc::new(view);
        // The old view may close files, so it is dropped after the lock is released.
        let before = std::mem::replace(&mut *self.view.write(), now.clone());
        if !now.is_same(&before) {
            self.raise_revision();
        }
        let committed = now.high_watermark > before.high_watermark
            || now.log_start_offset > before.log_start_offset;
        let appended = now.log_end_offset > before.log_end_offset;
        if committed || appended {
            self.watchers.notify(committed, appended);
        }
    }

    /// Wakes all waiting fetches, so that they read the view and the role again.
    pub(super) fn wake_all(&self) {
        self.watchers.notify(true, true);
    }

    /// Notifies `watch` of each change from now on, under `number`. The caller reads the view after
    /// this call, so that it misses no change.
    pub fn watch(&self, watch: &Arc<Watch>, number: u32) {
        self.watchers.add(watch, number);
    }

    /// Ends the notifications of [`Partition::watch`].
    pub fn unwatch(&self, watch: &Arc<Watch>, number: u32) {
        self.watchers.remove(watch, number);
    }

    /// The followers that fetch this partition and wait for new records.
    pub(super) fn waiting_followers(&self) -> Vec<WaitingFollower> {
        self.watchers.waiting()
    }

    /// Makes the fetch sessions of followers report their unchanged positions again.
    pub(super) fn request_fetch_offsets(&self) {
        self.last_fetches.lock().clear();
        self.watchers.notify(false, true);
    }

    /// Tells the owner a follower's position, unless the owner got the same position a moment ago.
    #[expect(clippy::unused_async, reason = "the signature is released")]
    pub async fn note_replica_fetch(&self, fetch: ReplicaFetch, now: MonotonicMs) {
        {
            let mut last_fetches = self.last_fetches.lock();
            match last_fetches
                .iter_mut()
                .find(|(f, _)| f.replica == fetch.replica)
            {
                Some((f, at))
                    if fetch.repeats(f) && now.ms_since(*at) < REPEATED_FETCH_INTERVAL_MS =>
                {
                    return;
                }
                Some(known) => *known = (fetch, now),
                None => last_fetches.push((fetch, now)),
            }
        }
        self.mailbox.deliver(Message::ReplicaFetched(fetch));
    }
}

#[doc(hidden)]
pub fn log_range(view: &LogView) -> LogRange {
    LogRange {
        log_start_offset: view.log_start_offset,
        local_log_start_offset: view.local_log_start_offset,
        log_end_offset: view.log_end_offset,
    }
}
