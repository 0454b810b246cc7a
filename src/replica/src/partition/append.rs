//! Appends to a replica's log: the batches of producers at a leader, and fetched records at a
//! follower.

use strandline_log::{AppendError, AppendInfo, FetchedError, SequenceError};
use strandline_node::runtime::clock::now_ms;
use strandline_replication::machine::{Event, LeaderOffsets, Rejection, RequiredAcks};
use strandline_wire::ErrorCode;
use strandline_wire::batch::ValidatedBatch;
use tokio::sync::oneshot;

use super::append_group::{AppendGroup, AppendRequest};
use super::effects::{Waiter, error_of};
use super::handle::{Acks, AppendReply, FetchedRecords, PartitionError};
use super::owned::OwnedPartition;
use super::producer_admission::GAP;

fn required(acks: Acks) -> RequiredAcks {
    match acks {
        Acks::None => RequiredAcks::None,
        Acks::Leader => RequiredAcks::Leader,
        Acks::All => RequiredAcks::All,
    }
}

impl OwnedPartition {
    pub(super) fn append(&mut self, mut appends: AppendGroup) {
        let log = self.log_state();
        if let Err(rejection) = self.machine.admit(RequiredAcks::Leader, &log) {
            return self.reject(appends, &error_of(rejection));
        }
        if let Err(error) = self.write_due_checkpoint() {
            return self.reject(appends, &error);
        }
        if let Err(rejection) = self.machine.admit(RequiredAcks::All, &log) {
            let (with_acks_all, others) = appends.split_by_acks();
            self.reject(with_acks_all, &error_of(rejection));
            appends = others;
        }
        let rejected = self.admit_producers(&mut appends);
        let mut results = self.write(&appends);
        for (position, error) in rejected {
            results.insert(position, Err(error));
        }
        let mut results = results.into_iter();
        for AppendRequest {
            count, acks, reply, ..
        } in appends.requests
        {
            let response = AppendReply {
                results: results.by_ref().take(count).collect(),
                log_start_offset: log.start_offset,
            };
            let ends = response
                .results
                .iter()
                .flatten()
                .map(|info| info.end_offset);
            self.step(Event::Appended {
                end_offset: ends.max().unwrap_or(0),
                acks: required(acks),
                waiter: Waiter::Producer(response, reply),
            });
        }
    }

    /// A batch that is acknowledged before its flush must survive a crash of the process.
    pub(super) fn bypasses_buffer(&self, appends: &AppendGroup) -> bool {
        !self.machine.awaits_commit(RequiredAcks::Leader)
            && appends
                .requests
                .iter()
                .any(|request| request.acks == Acks::Leader)
    }

    fn write(&mut self, appends: &AppendGroup) -> Vec<Result<AppendInfo, PartitionError>> {
        let epoch = self.machine.leader_epoch();
        let results = if self.bypasses_buffer(appends) {
            self.log
                .append_unbuffered(&appends.batches, epoch, now_ms())
        } else {
            self.log.append(&appends.batches, epoch, now_ms())
        };
        if results
            .iter()
            .any(|result| matches!(result, Err(AppendError::Log(error)) if self.is_fatal(error)))
        {
            self.handle.set_offline();
        }
        let results = results.into_iter().zip(&appends.batches);
        results
            .map(|(result, batch)| self.note_result(result, batch))
            .collect()
    }

    /// Remembers the rejection of an idempotent producer's batch, and explains why its next batch
    /// is ahead of the sequence.
    fn note_result(
        &self,
        result: Result<AppendInfo, AppendError>,
        batch: &ValidatedBatch,
    ) -> Result<AppendInfo, PartitionError> {
        let header = &batch.header;
        let error = match result {
            Ok(info) => {
                self.handle.rejected_batches().forget(header);
                if !info.duplicate {
                    self.handle.note_transaction(header);
                }
                return Ok(info);
            }
            Err(error) => error,
        };
        let partition = &self.handle.topic_partition;
        tracing::debug!(%partition, %error, "a batch was refused");
        let rejected_batches = self.handle.rejected_batches();
        if matches!(
            error,
            AppendError::Sequence(SequenceError::TransactionState { .. })
        ) && self.log.is_verification_outdated(batch.origin)
        {
            rejected_batches.note(header, ErrorCode::NotLeaderOrFollower);
            return Err(error_of(Rejection::NotLeader));
        }
        if let AppendError::Sequence(SequenceError::OutOfOrder { expected, .. }) = error
            && let Some(code) = rejected_batches.explain(header, expected, self.led_since)
        {
            let message = GAP.into();
            return Err(PartitionError::Refused { code, message });
        }
        let error = PartitionError::from(error);
        if error.code() == ErrorCode::KafkaStorageError {
            rejected_batches.note(header, error.code());
        }
        Err(error)
    }

    fn reject(&self, appends: AppendGroup, error: &PartitionError) {
        for batch in &appends.batches {
            self.handle
                .rejected_batches()
                .note(&batch.header, error.code());
        }
        appends.fail(error);
    }

    pub(super) fn append_fetched(
        &mut self,
        fetched: &FetchedRecords,
        reply: oneshot::Sender<Result<(), PartitionError>>,
    ) {
        match self.try_append_fetched(fetched) {
            Ok(()) => self.step(Event::Replicated(Waiter::Fetcher(reply))),
            Err(error) => drop(reply.send(Err(error))),
        }
    }

    fn try_append_fetched(&mut self, fetched: &FetchedRecords) -> Result<(), PartitionError> {
        self.machine
            .admit_fetched(fetched.leader_epoch, &self.log_state())
            .map_err(error_of)?;
        self.write_due_checkpoint()?;
        self.step(Event::LeaderResponded(LeaderOffsets {
            high_watermark: fetched.high_watermark,
            log_start_offset: fetched.log_start_offset,
        }));
        if fetched.records.is_empty() {
            return Ok(());
        }
        self.take_space(fetched.records.len())?;
        self.append_with_epochs(fetched)
            .map_err(|error| self.report_fetched(error))
    }

    fn append_with_epochs(&mut self, fetched: &FetchedRecords) -> Result<(), FetchedError> {
        if !fetched.leader_epochs.is_empty() {
            self.log.learn_epochs(&fetched.leader_epochs)?;
        }
        self.log.append_fetched(&fetched.records, now_ms())?;
        self.handle
            .rejected_batches()
            .forget_fetched(&fetched.records);
        Ok(())
    }

    pub(super) fn take_space(&self, bytes: usize) -> Result<(), PartitionError> {
        let error = || PartitionError::Refused {
            code: ErrorCode::KafkaStorageError,
            message: self.handle.no_space_message().into(),
        };
        self.handle
            .try_take_space(bytes as u64)
            .then_some(())
            .ok_or_else(error)
    }

    pub(super) fn report_fetched(&mut self, error: FetchedError) -> PartitionError {
        let code = match &error {
            FetchedError::Corrupt(_) | FetchedError::Overlaps { .. } => ErrorCode::CorruptMessage,
            FetchedError::Log(error) => {
                self.report(error);
                ErrorCode::KafkaStorageError
            }
        };
        let message = error.to_string();
        PartitionError::Refused { code, message }
    }
}
