//! Passes events to a replica's state machine, and executes its effects.

use strandline_log::{FetchedError, LogError};
use strandline_node::runtime::clock::monotonic;
use strandline_replication::machine::{Effect, Event, LogState, Rejection};
use strandline_types::Offset;
use strandline_wire::ErrorCode;
use tokio::sync::oneshot;

use super::flusher::FlushRequest;
use super::handle::{AppendReply, PartitionError};
use super::leadership::IsrRequest;
use super::owned::OwnedPartition;

/// A request that waits in the state machine.
pub(crate) enum Waiter {
    Producer(AppendReply, oneshot::Sender<AppendReply>),
    Fetcher(oneshot::Sender<Result<(), PartitionError>>),
    /// Gets the low watermark. An error closes the channel.
    Deletion(oneshot::Sender<Offset>),
}

impl Waiter {
    /// The receiver may be gone.
    fn complete(self, result: Result<Offset, PartitionError>) {
        match (self, result) {
            (Self::Producer(mut response, reply), result) => {
                if let Err(error) = result {
                    response.results.fill(Err(error));
                }
                drop(reply.send(response));
            }
            (Self::Fetcher(reply), result) => drop(reply.send(result.map(drop))),
            (Self::Deletion(reply), Ok(offset)) => _ = reply.send(offset),
            (Self::Deletion(_), Err(_)) => {}
        }
    }
}

pub(super) fn error_of(rejection: Rejection) -> PartitionError {
    const TOO_FEW: &str = "fewer replicas are in sync than min.insync.replicas requires";
    let (code, message) = match rejection {
        Rejection::NotLeader => (
            ErrorCode::NotLeaderOrFollower,
            "this broker does not lead the partition",
        ),
        Rejection::NotEnoughReplicas => (ErrorCode::NotEnoughReplicas, TOO_FEW),
        Rejection::NotEnoughReplicasAfterAppend => {
            (ErrorCode::NotEnoughReplicasAfterAppend, TOO_FEW)
        }
        Rejection::Offline => (
            ErrorCode::KafkaStorageError,
            "the log directory of this partition has failed",
        ),
        Rejection::Closed => return PartitionError::Gone,
    };
    let message = message.into();
    PartitionError::Refused { code, message }
}

impl OwnedPartition {
    pub(super) fn log_state(&self) -> LogState {
        LogState {
            start_offset: self.log.log_start_offset(),
            end_offset: self.log.log_end_offset(),
            flushed_offset: self.log.flushed_offset(),
            high_watermark: self.log.high_watermark(),
            truncations: self.log.cuts(),
            is_offline: self.handle.is_offline(),
            min_insync_replicas: self.min_insync_replicas,
            has_eligible_replicas: self.has_eligible_replicas,
            flush_messages: self.log.config.flush_messages,
            flush_ms: self.log.config.flush_ms,
            flush_until: self.flush_until,
        }
    }

    /// Follows anything that may have moved an offset.
    pub(super) fn after_change(&mut self) {
        self.settle_producers();
        self.step(Event::Changed);
    }

    pub(crate) fn step(&mut self, event: Event<Waiter>) {
        let log = self.log_state();
        // The fetcher logs a failure to follow the leader's log start offset.
        let mut followed = Ok(());
        for effect in self.machine.handle(event, &log, monotonic()) {
            match effect {
                Effect::Flush(flush) => self.flusher.send(FlushRequest {
                    partition: self.handle.clone(),
                    segments: self.log.to_flush().0,
                    flush,
                }),
                Effect::MarkFlushed(offset) => self.log.mark_flushed(offset),
                Effect::AdvanceHighWatermark(offset) => _ = self.log.advance_high_watermark(offset),
                Effect::AdvanceLogStart(offset) => {
                    followed = self
                        .follow_log_start(offset)
                        .map_err(|error| self.report_fetched(FetchedError::Log(error)));
                }
                Effect::Truncate(offset) => drop(self.change_log(|log| log.truncate(offset))),
                Effect::GoOffline => self.handle.set_offline(),
                Effect::Publish => {
                    self.handle.set_old_bytes(self.log.old_bytes());
                    self.handle.publish(self.log.view());
                    self.publish_leadership();
                }
                Effect::Complete(waiter, result) => {
                    waiter.complete(followed.clone().and(result.map_err(error_of)));
                }
                Effect::AlterPartition(request) => {
                    let partition = self.handle.clone();
                    // The receiver ends with the broker.
                    drop(self.isr_requests.send(IsrRequest::new(partition, request)));
                }
            }
        }
    }

    fn follow_log_start(&mut self, offset: Offset) -> Result<(), LogError> {
        if self.handle.config().remote_storage_enable {
            self.log.advance_log_start(offset)
        } else {
            self.log.retain_from(offset)
        }
    }
}
