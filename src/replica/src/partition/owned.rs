//! A replica's log and state machine. One thread at a time has them (`mailbox.rs`).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use strandline_log::{LogDir, LogError, PartitionLog, Relocation, SequenceError};
use strandline_node::runtime::clock::monotonic;
use strandline_replication::Leadership;
use strandline_replication::machine::{Event, Rejection, ReplicaMachine};
use strandline_types::{BrokerId, Offset, is_internal_topic};
use strandline_wire::batch::BatchHeader;
use tokio::sync::mpsc;

use super::due_checkpoint::DueCheckpoint;
use super::effects::Waiter;
use super::flusher::FlushQueue;
use super::handle::Partition;
use super::leadership::IsrRequest;
use super::probation::Probation;
use super::producer_pool::ProducerAccount;
use super::shard::Shard;

/// The part of a replica that is not shared.
pub struct OwnedPartition {
    pub(super) log: PartitionLog,
    pub(super) producer_account: ProducerAccount,
    /// The log end offset at the last expiry of producers.
    pub(super) end_at_expiry: Offset,
    pub handle: Arc<Partition>,
    pub(super) node_id: BrokerId,
    pub(crate) machine: ReplicaMachine<Waiter>,
    pub(super) min_insync_replicas: usize,
    /// As in the image of the last assignment.
    pub(super) has_eligible_replicas: bool,
    /// When this broker began to lead.
    pub(super) led_since: Instant,
    /// A leadership that begins when the local and the remote log are reconciled: see
    /// [`OwnedPartition::take_over`].
    pub(super) takeover: Option<Leadership>,
    pub(super) probation: Option<Probation>,
    /// The replica has had no message since its last check.
    pub(super) is_idle: bool,
    /// The next check removes bytes of deleted segments.
    pub(super) has_expired_bytes: bool,
    /// Each partition has at most one AlterPartition request in flight.
    pub(super) isr_requests: mpsc::UnboundedSender<IsrRequest>,
    pub(super) flusher: FlushQueue,
    pub(super) shard: Arc<Shard>,
    /// Set while the checkpoints may not show a change that the next append relies on.
    pub(super) due_checkpoint: Option<DueCheckpoint>,
    /// The log cleaner waits until the records below this offset are flushed.
    pub flush_until: Offset,
    /// Has no parent, because a replica may work on the thread of any connection. Has the highest
    /// level, because a span that begins disabled stays so when the log level is raised.
    pub(super) span: tracing::Span,
}

impl OwnedPartition {
    pub(super) fn new(
        log: PartitionLog,
        producer_account: ProducerAccount,
        handle: Arc<Partition>,
        node_id: BrokerId,
        isr_requests: mpsc::UnboundedSender<IsrRequest>,
        flusher: FlushQueue,
        shard: Arc<Shard>,
    ) -> Self {
        let is_internal = is_internal_topic(&handle.topic_partition.topic);
        let checkpoint = log.epoch_checkpoint();
        handle.epoch_checkpoint.get_or_init(|| checkpoint.clone());
        Self {
            span: tracing::error_span!(parent: None, "replica", partition = %handle.topic_partition),
            log,
            producer_account,
            end_at_expiry: 0,
            min_insync_replicas: handle.min_insync_replicas(),
            has_eligible_replicas: false,
            handle,
            node_id,
            machine: ReplicaMachine::new(node_id, is_internal, monotonic()),
            led_since: Instant::now(),
            takeover: None,
            probation: None,
            is_idle: true,
            has_expired_bytes: false,
            isr_requests,
            flusher,
            shard,
            due_checkpoint: None,
            flush_until: 0,
        }
    }

    /// Begins the verification of a transactional batch: see [`PartitionLog::begin_verification`].
    pub fn begin_verification(
        &mut self,
        header: &BatchHeader,
        adds: bool,
    ) -> Result<Option<u64>, SequenceError> {
        self.log.begin_verification(header, adds)
    }

    /// The log, for reading.
    pub fn log(&self) -> &PartitionLog {
        &self.log
    }

    /// Changes the log. An I/O error takes its log directory offline.
    pub fn change_log<T>(
        &mut self,
        change: impl FnOnce(&mut PartitionLog) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let end_offset = self.log.log_end_offset();
        let result = change(&mut self.log);
        if self.log.log_end_offset() > end_offset {
            self.handle.rejected_batches().drop_all();
        }
        result.inspect_err(|error| self.report(error))
    }

    pub(super) fn report(&mut self, error: &LogError) {
        if self.is_fatal(error) {
            self.go_offline();
        }
    }

    /// Reports an error of the owner's own work; returns whether the replica is offline because of
    /// it. The owner holds the current segments, so a file that it does not find is really missing.
    pub(super) fn is_fatal(&self, error: &LogError) -> bool {
        if error.is_not_found() {
            self.handle.fail_replica(error);
            return true;
        }
        self.handle.report(error)
    }

    /// Takes this replica alone offline until the next start. Its files stay as they are, and
    /// another replica leads.
    pub(super) fn fail_replica(&mut self, reason: &dyn std::fmt::Display) {
        self.handle.fail_replica(reason);
        self.go_offline();
    }

    /// Takes the replica offline: its log directory has failed.
    pub(super) fn go_offline(&mut self) {
        self.handle.set_offline();
        self.step(Event::RejectWaiters(Rejection::Offline));
    }

    /// Ends a move to another directory. Returns the relocation if the copy must begin again, and
    /// otherwise the old directory. The old directory is renamed here, because another partition
    /// may take its name as soon as this one is removed.
    pub(super) fn relocate(
        &mut self,
        relocation: Relocation,
        to: &Path,
        log_dir: usize,
        flusher: FlushQueue,
        shard: Arc<Shard>,
    ) -> Result<Result<std::io::Result<PathBuf>, Relocation>, LogError> {
        self.log.keep_open()?;
        // The caller reports an error: which of the two directories has failed is in its path.
        let old = match self.log.relocate(relocation, to)? {
            Ok(old) => old,
            Err(again) => return Ok(Err(again)),
        };
        self.flusher = flusher;
        self.shard = shard;
        self.step(Event::Moved);
        self.handle.set_log_dir(log_dir);
        Ok(Ok(LogDir::retire(&old)))
    }
}
