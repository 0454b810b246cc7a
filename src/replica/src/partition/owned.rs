//! A partition in the hands of its owner: the log, its role, its flushes, and the appends that wait.
//!
//! After each change the owner requests a flush, advances the high watermark, publishes the view, and only then
//! answers: readers must see a batch before its producer gets the acknowledgement.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use strandline_log::{
    AppendError, AppendInfo, FetchedError, LogDir, LogError, PartitionLog, Relocation,
    SequenceError,
};
use strandline_node::runtime::clock::{monotonic, now_ms};
use strandline_replication::Leadership;
use strandline_types::{BrokerId, MonotonicMs, Mutant, Offset, is_mutant};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, ValidatedBatch};
use tokio::sync::{mpsc, oneshot};

use super::acks::WaitingAppends;
use super::deletions::WaitingDeletions;
use super::flusher::{FlushFailed, FlushQueue, FlushRequest};
use super::gathered::{AppendRequest, Gathered};
use super::handle::{Acks, AppendReply, FetchedRecords, Partition, PartitionError};
use super::leadership::{Followed, IsrRequest, ReplicaState};
use super::owner::WeakOwner;
use super::probation::Probation;
use super::producer_admission::GAP;
use super::producer_pool::ProducerAccount;

/// A partition in the hands of its owner.
pub struct OwnedPartition {
    pub(super) log: PartitionLog,
    pub(super) producer_account: ProducerAccount,
    /// The log end offset at the last expiry of producers.
    pub(super) end_at_expiry: Offset,
    pub handle: Arc<Partition>,
    pub(super) node_id: BrokerId,
    pub(super) state: ReplicaState,
    /// When this broker began to lead.
    pub(super) led_since: Instant,
    /// This broker should lead but does not serve: see [`OwnedPartition::step_aside`].
    pub(super) aside: bool,
    /// A leadership that begins when log and cold tier are one log: see [`OwnedPartition::take_over`].
    pub(super) takeover: Option<Leadership>,
    pub(super) probation: Option<Probation>,
    /// The queue of wishes about the ISR; each partition has at most one under way.
    pub(super) isr_requests: mpsc::UnboundedSender<IsrRequest>,
    flusher: FlushQueue,
    /// Counts the directories that the log was in.
    pub(super) generation: u64,
    /// A flush is under way; the next one is asked for when it ends.
    flushing: bool,
    last_flush: MonotonicMs,
    /// The log cleaner waits until the records below this offset are flushed.
    pub flush_until: Offset,
    pub(super) waiting: WaitingAppends,
    pub(super) deletions: WaitingDeletions,
    /// Has no parent, because a shard may run on the thread of any connection. Has the highest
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
    ) -> Self {
        let high_watermark = log.high_watermark();
        let checkpoint = log.epoch_checkpoint();
        handle.epoch_checkpoint.get_or_init(|| checkpoint.clone());
        Self {
            span: tracing::error_span!(parent: None, "replica", partition = %handle.topic_partition),
            log,
            producer_account,
            end_at_expiry: 0,
            handle,
            node_id,
            state: ReplicaState::Follower(Followed::nothing(high_watermark)),
            led_since: Instant::now(),
            aside: false,
            takeover: None,
            probation: None,
            isr_requests,
            flusher,
            generation: 0,
            flushing: false,
            last_flush: monotonic(),
            flush_until: 0,
            waiting: WaitingAppends::default(),
            deletions: WaitingDeletions::default(),
        }
    }

    pub(super) fn append_fetched(
        &mut self,
        fetched: &FetchedRecords,
        reply: oneshot::Sender<Result<(), PartitionError>>,
    ) {
        let current = *self.handle.role();
        let ReplicaState::Follower(followed) = &mut self.state else {
            let _ = reply.send(Err(not_leader()));
            return;
        };
        if current.leader_epoch != fetched.leader_epoch {
            let _ = reply.send(Err(not_leader()));
            return;
        }
        if self.handle.is_offline() {
            let _ = reply.send(Err(offline()));
            return;
        }
        *followed = Followed {
            high_watermark: fetched.high_watermark,
            log_start_offset: fetched.log_start_offset,
            leader_epoch: fetched.leader_epoch,
        };
        let appended = if fetched.records.is_empty() {
            Ok(())
        } else if !self.handle.take_room(fetched.records.len() as u64) {
            let _ = reply.send(Err(PartitionError::Refused {
                code: ErrorCode::KafkaStorageError,
                message: self.handle.lack_of_room().into(),
            }));
            return;
        } else {
            self.append_with_epochs(fetched)
        };
        self.log
            .advance_high_watermark(fetched.high_watermark.min(self.vouched()));
        let result = appended
            .and_then(|()| Ok(self.follow_log_start()?))
            .map_err(|error| {
                if let FetchedError::Log(error) = &error {
                    self.report(error);
                }
                fetched_error(error)
            });
        if result.is_ok() {
            // Answered when the view shows the append: the fetcher reads its next position from the view.
            self.waiting.fetched(self.log.log_end_offset(), reply);
        } else {
            let _ = reply.send(result);
        }
    }

    fn append_with_epochs(&mut self, fetched: &FetchedRecords) -> Result<(), FetchedError> {
        if !fetched.leader_epochs.is_empty() {
            self.log.learn_epochs(&fetched.leader_epochs)?;
        }
        self.log.append_fetched(&fetched.records, now_ms())?;
        self.handle.refusals.forget_fetched(&fetched.records);
        Ok(())
    }

    /// Follows the leader's log start as far as this replica's high watermark allows. A leader without news does not send
    /// its log start again, so a follower looks again whenever its high watermark has risen.
    fn follow_log_start(&mut self) -> Result<(), LogError> {
        let ReplicaState::Follower(followed) = &self.state else {
            return Ok(());
        };
        let to = followed.log_start_offset;
        let is_current = followed.leader_epoch == self.handle.leader_epoch();
        if !is_current || self.handle.is_offline() || to <= self.log.log_start_offset() {
            return Ok(());
        }
        if self.handle.config().remote_storage_enable {
            self.log.advance_log_start(to)
        } else {
            self.log.retain_from(to)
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

    /// The log, for looking at it.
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
            self.handle.refusals.drop_all();
        }
        result.inspect_err(|error| self.report(error))
    }

    pub(super) fn report(&mut self, error: &LogError) {
        if self.is_fatal(error) {
            self.go_offline();
        }
    }

    /// Reports an error of the owner's own work; returns whether the replica is offline because of it. The owner holds the
    /// current segments, so a file that it does not find is really missing.
    fn is_fatal(&self, error: &LogError) -> bool {
        if error.is_not_found() {
            self.handle.fail_replica(error);
            return true;
        }
        self.handle.report(error)
    }

    /// Takes this replica alone offline until the next start. Its files stay as they are, and another replica leads.
    pub(super) fn fail_replica(&mut self, reason: &dyn std::fmt::Display) {
        self.handle.fail_replica(reason);
        self.go_offline();
    }

    /// Takes the replica offline: its log directory has failed.
    pub(super) fn go_offline(&mut self) {
        self.handle.set_offline();
        self.fail_waiting(&offline());
    }

    pub(super) fn append(&mut self, appends: Gathered) {
        if self.handle.is_offline() {
            return self.refuse(appends, &offline());
        }
        let (epoch, enough, alone) = match &self.state {
            ReplicaState::Leader(state) if !self.aside => {
                let alone = state.isr().len() == 1;
                (state.leader_epoch(), state.has_enough_replicas(), alone)
            }
            _ => return self.refuse(appends, &not_leader()),
        };
        let mut appends = if enough {
            appends
        } else {
            let (refused, others) = appends.split_by_acks();
            self.refuse(refused, &not_enough_replicas(ErrorCode::NotEnoughReplicas));
            others
        };
        let rejected = self.admit_producers(&mut appends);
        let is_early = |request: &AppendRequest| request.acks == Acks::Leader && !alone;
        let results = if appends.requests.iter().any(is_early) {
            self.log
                .append_unbuffered(&appends.batches, epoch, now_ms())
        } else {
            self.log.append(&appends.batches, epoch, now_ms())
        };
        let is_fatal = |result: &Result<AppendInfo, AppendError>| matches!(result, Err(AppendError::Log(error)) if self.is_fatal(error));
        if results.iter().any(is_fatal) {
            // Appends that wait are answered after this change.
            self.handle.set_offline();
        }
        let mut results: Vec<_> = results
            .into_iter()
            .zip(&appends.batches)
            .map(|(result, batch)| self.note_result(result, batch))
            .collect();
        for (position, error) in rejected {
            results.insert(position, Err(error));
        }
        let mut results = results.into_iter();
        let log_start_offset = self.log.log_start_offset();
        for AppendRequest {
            count, acks, reply, ..
        } in appends.requests
        {
            let results: Vec<_> = results.by_ref().take(count).collect();
            let end_offset = results
                .iter()
                .flatten()
                .map(|info: &AppendInfo| info.end_offset)
                .max();
            let answer = AppendReply {
                results,
                log_start_offset,
            };
            match end_offset {
                Some(end_offset)
                    if (acks == Acks::All || acks == Acks::Leader && alone)
                        && end_offset > self.log.high_watermark()
                        && !is_mutant(Mutant::AcknowledgeBeforeIsr) =>
                {
                    self.waiting.produced(end_offset, acks, answer, reply);
                }
                _ => {
                    let _ = reply.send(answer);
                }
            }
        }
    }

    /// Remembers the refusal of an idempotent producer's batch, and explains why its next batch is ahead of the
    /// sequence.
    fn note_result(
        &self,
        result: Result<AppendInfo, AppendError>,
        batch: &ValidatedBatch,
    ) -> Result<AppendInfo, PartitionError> {
        let header = &batch.header;
        let error = match result {
            Ok(info) => {
                self.handle.refusals.forget(header);
                if !info.duplicate {
                    self.handle.note_transaction(header);
                }
                return Ok(info);
            }
            Err(error) => error,
        };
        let partition = &self.handle.topic_partition;
        tracing::debug!(%partition, %error, "a batch was refused");
        let refusals = &self.handle.refusals;
        if matches!(
            error,
            AppendError::Sequence(SequenceError::TransactionState { .. })
        ) && self.log.is_verification_outdated(batch.origin)
        {
            refusals.note(header, ErrorCode::NotLeaderOrFollower);
            return Err(not_leader());
        }
        if let AppendError::Sequence(SequenceError::OutOfOrder { expected, .. }) = error
            && let Some(code) = refusals.explain(header, expected, self.led_since)
        {
            let message = GAP.into();
            return Err(PartitionError::Refused { code, message });
        }
        let error = PartitionError::from(error);
        if error.code() == ErrorCode::KafkaStorageError {
            refusals.note(header, error.code());
        }
        Err(error)
    }

    fn refuse(&self, appends: Gathered, error: &PartitionError) {
        for batch in &appends.batches {
            self.handle.refusals.note(&batch.header, error.code());
        }
        appends.fail(error);
    }

    /// After anything that may have moved an offset: ask for a flush, advance the high watermark, publish, answer.
    pub(super) fn after_change(&mut self, itself: &WeakOwner) {
        self.settle_producers();
        self.request_flush(itself);
        self.advance();
    }

    fn request_flush(&mut self, itself: &WeakOwner) {
        if self.handle.is_offline() {
            return self.fail_waiting(&offline());
        }
        let unflushed = self.log.log_end_offset() - self.log.flushed_offset();
        let overdue = unflushed > 0
            && (self.log.flushed_offset() < self.flush_until
                || monotonic().ms_since(self.last_flush) >= self.log.config.flush_ms);
        if self.flushing
            || !(unflushed >= self.log.config.flush_messages && unflushed > 0 || overdue)
        {
            return;
        }
        let (segments, offset) = self.log.to_flush();
        self.flushing = true;
        let request = FlushRequest {
            key: self.handle.key(),
            generation: self.generation,
            cuts: self.log.cuts(),
            segments,
            offset,
            owner: itself.clone(),
        };
        self.flusher.send(request);
    }

    /// A flush that was requested after so many `cuts` of the log has ended.
    pub(super) fn flushed(
        &mut self,
        cuts: u64,
        result: Result<Offset, FlushFailed>,
        itself: &WeakOwner,
    ) {
        self.flushing = false;
        match result {
            Ok(offset) => {
                // Other records may have these offsets since the log was truncated.
                if cuts == self.log.cuts() {
                    self.log.mark_flushed(offset);
                }
                self.last_flush = monotonic();
                self.after_change(itself);
            }
            Err(FlushFailed) => self.go_offline(),
        }
    }

    /// Ends a move to another directory. Gives the relocation back if it must begin again, else the old directory, which
    /// has left its name: another partition may take that as soon as this one is removed.
    pub(super) fn relocate(
        &mut self,
        relocation: Relocation,
        to: &Path,
        log_dir: usize,
        flusher: FlushQueue,
    ) -> Result<Result<std::io::Result<PathBuf>, Relocation>, LogError> {
        self.log.keep_open()?;
        // The caller reports an error: which of the two directories has failed is in its path.
        let old = match self.log.relocate(relocation, to)? {
            Ok(old) => old,
            Err(again) => return Ok(Err(again)),
        };
        self.flusher = flusher;
        self.generation += 1;
        self.flushing = false;
        self.handle.set_log_dir(log_dir);
        Ok(Ok(LogDir::retire(&old)))
    }

    /// The end up to which this replica vouches for its log: the flushed end where the topic flushes before it
    /// acknowledges.
    fn vouched(&self) -> Offset {
        if self.log.config.flushes_every_append() {
            self.log.flushed_offset()
        } else {
            self.log.log_end_offset()
        }
    }

    pub(super) fn advance(&mut self) {
        let vouched = self.vouched();
        let (high_watermark, acknowledges) = match &mut self.state {
            ReplicaState::Leader(state) => (
                state.local_reached(vouched),
                state.has_enough_acknowledgements(),
            ),
            ReplicaState::Follower(followed) => (followed.high_watermark.min(vouched), true),
        };
        self.log.advance_high_watermark(high_watermark);
        if let Err(error) = self.follow_log_start() {
            self.report(&error);
        }
        // Readers must see a batch before its producer gets the acknowledgement.
        self.handle.publish(self.log.view());
        self.publish_leadership();
        self.waiting.vouched(vouched);
        self.waiting.committed(high_watermark, acknowledges);
        self.answer_deletions();
    }

    pub(super) fn fail_waiting(&mut self, error: &PartitionError) {
        self.waiting.fail(error);
        self.deletions.fail();
    }
}

fn offline() -> PartitionError {
    PartitionError::Refused {
        code: ErrorCode::KafkaStorageError,
        message: "the log directory of this partition has failed".into(),
    }
}

pub(super) fn not_leader() -> PartitionError {
    PartitionError::Refused {
        code: ErrorCode::NotLeaderOrFollower,
        message: "this broker does not lead the partition".into(),
    }
}

pub(super) fn not_enough_replicas(code: ErrorCode) -> PartitionError {
    PartitionError::Refused {
        code,
        message: "fewer replicas are in sync than min.insync.replicas requires".into(),
    }
}

pub(super) fn fetched_error(error: FetchedError) -> PartitionError {
    let code = match &error {
        FetchedError::Corrupt(_) | FetchedError::Overlaps { .. } => ErrorCode::CorruptMessage,
        FetchedError::Log(_) => ErrorCode::KafkaStorageError,
    };
    PartitionError::Refused {
        code,
        message: error.to_string(),
    }
}
