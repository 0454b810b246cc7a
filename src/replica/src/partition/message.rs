//! The messages of a replica: how they share a mailbox, which of them may flush, and their
//! handlers.

use std::collections::VecDeque;
use std::path::PathBuf;

use strandline_replication::machine::{Event, Flush, FlushResult, Rejection};
use strandline_types::LeaderEpoch;
use strandline_wire::batch::split_batches;
use tokio::sync::oneshot;

use super::append_group::AppendGroup;
use super::gate::LeaderLog;
use super::handle::{FetchedRecords, PartitionError, ReplicaFetch};
use super::housekeeping::PeriodicCheck;
use super::owned::OwnedPartition;
use super::updates::Update;

pub(super) type Task = Box<dyn FnOnce(&mut OwnedPartition) + Send>;

pub(super) enum Message {
    Append {
        /// `None` accepts any epoch.
        leader_epoch: Option<LeaderEpoch>,
        appends: AppendGroup,
    },
    Flushed(Flush, FlushResult),
    /// Records from the leader, for a follower.
    AppendFetched {
        fetched: FetchedRecords,
        reply: oneshot::Sender<Result<(), PartitionError>>,
    },
    /// A follower's fetch, for a leader.
    ReplicaFetched(ReplicaFetch),
    Run(Task),
    /// A task that touches no file.
    RunInMemory(Task),
    Update(Box<Update>),
    /// The controller has rejected the AlterPartition request of this partition epoch.
    AlterPartitionRejected(i32),
    /// The request may or may not have been committed.
    AlterPartitionLost(i32),
    PeriodicCheck(PeriodicCheck),
    LeaderLog(oneshot::Sender<Option<LeaderLog>>),
    /// The log directory has failed.
    Offline,
    /// Closes the log of a removed replica, and returns its directory.
    Remove {
        /// Otherwise the directory is set aside, and must have only Kafka's files.
        is_deleted: bool,
        reply: oneshot::Sender<PathBuf>,
    },
    /// Closes the log because the broker stops.
    Stop(oneshot::Sender<()>),
}

impl Message {
    /// Adds the message to a queue. Successive appends share one write.
    pub fn join(mut self, queue: &mut VecDeque<Self>) {
        // The new message keeps the position of the old one. Otherwise steady appends would starve
        // a follower's fetch.
        if let Some(earlier) = queue.iter_mut().rfind(|earlier| self.replaces(earlier)) {
            if let (Self::Update(update), Self::Update(earlier)) = (&mut self, &mut *earlier) {
                update.absorb(earlier);
            }
            *earlier = self;
            return;
        }
        queue.retain(|earlier| !matches!(earlier, Self::LeaderLog(reply) if reply.is_closed()));
        match (self, queue.back_mut()) {
            (
                Self::Append {
                    leader_epoch,
                    appends,
                },
                Some(Self::Append {
                    leader_epoch: earlier_epoch,
                    appends: earlier,
                }),
            ) if leader_epoch == *earlier_epoch => {
                earlier.batches.extend(appends.batches);
                earlier.requests.extend(appends.requests);
            }
            (message, _) => queue.push_back(message),
        }
    }

    fn replaces(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (Self::PeriodicCheck(_), Self::PeriodicCheck(_))
            | (Self::Update(_), Self::Update(_)) => true,
            (Self::ReplicaFetched(new), Self::ReplicaFetched(old)) => new.replica == old.replica,
            _ => false,
        }
    }
}

impl OwnedPartition {
    /// Whether the handler may flush, open or remove files, beyond a write to the active segment.
    pub(super) fn may_flush(&mut self, message: &Message) -> bool {
        let by_itself = match message {
            Message::Run(_) | Message::Remove { .. } | Message::Stop(_) => return true,
            Message::Append { .. } | Message::AppendFetched { .. }
                if self.due_checkpoint.is_some() =>
            {
                true
            }
            Message::LeaderLog(_) | Message::Offline => return false,
            Message::Flushed(..)
            | Message::ReplicaFetched(_)
            | Message::RunInMemory(_)
            | Message::AlterPartitionRejected(_)
            | Message::AlterPartitionLost(_) => false,
            Message::Update(update) => self.update_may_flush(update),
            Message::PeriodicCheck(check) => self.check_may_flush(check),
            Message::Append { appends, .. } => self
                .log
                .may_roll(appends.batches.iter().map(|batch| batch.header)),
            Message::AppendFetched { fetched, .. } => self.fetched_may_flush(fetched),
        };
        by_itself
            || self
                .machine
                .log_start_to_follow(&self.log_state())
                .is_some()
    }

    /// Whether the handler of a message that does not flush may write to a file.
    pub(super) fn may_write(&self, message: &Message) -> bool {
        match message {
            Message::Append { appends, .. } => {
                let headers = appends.batches.iter().map(|batch| batch.header);
                self.bypasses_buffer(appends) || !self.log.appends_in_memory(headers)
            }
            Message::AppendFetched { fetched, .. } => {
                let batches = split_batches(&fetched.records).map_while(Result::ok);
                !fetched.records.is_empty()
                    && !self
                        .log
                        .appends_in_memory(batches.map(|(_, header)| header))
            }
            Message::Update(_) => true,
            _ => false,
        }
    }

    fn fetched_may_flush(&self, fetched: &FetchedRecords) -> bool {
        let batches = split_batches(&fetched.records).map_while(Result::ok);
        let mut headers = batches.map(|(_, header)| header).peekable();
        // An empty log starts again at a batch that contains its end.
        let overlaps = headers
            .peek()
            .is_some_and(|first| first.base_offset < self.log.log_end_offset());
        overlaps
            || !fetched.leader_epochs.is_empty()
            || fetched.log_start_offset > self.log.log_start_offset()
            || self.log.may_roll(headers)
    }

    /// Handles a message. Returns the replica, unless the message has closed it.
    pub(super) fn receive(mut self: Box<Self>, message: Message) -> Option<Box<Self>> {
        let _span = self.span.clone().entered();
        if !matches!(
            message,
            Message::PeriodicCheck(_) | Message::LeaderLog(_) | Message::ReplicaFetched(_)
        ) {
            self.wake();
            // The level or a setting may have changed since the last check.
            if self.recycling_age().is_none() {
                self.log.forbid_recycling();
            }
        }
        match message {
            Message::Append {
                leader_epoch: Some(epoch),
                appends,
            } if epoch != self.handle.leader_epoch() => appends.fail(&PartitionError::Gone),
            Message::Append { appends, .. } => {
                self.append(appends);
                tracing::trace!(log_end_offset = self.log.log_end_offset(), "appended");
                self.after_change();
            }
            Message::Flushed(flush, result) => self.step(Event::Flushed(flush, result)),
            Message::AppendFetched { fetched, reply } => {
                self.append_fetched(&fetched, reply);
                self.after_change();
            }
            Message::ReplicaFetched(fetch) => self.replica_fetched(&fetch),
            Message::Run(task) | Message::RunInMemory(task) => task(&mut self),
            Message::Update(update) => self.update(*update),
            Message::AlterPartitionRejected(epoch) => {
                self.step(Event::AlterPartitionRejected(epoch));
            }
            Message::AlterPartitionLost(epoch) => self.step(Event::AlterPartitionLost(epoch)),
            Message::PeriodicCheck(check) => self.check(&check),
            Message::LeaderLog(reply) => drop(reply.send(self.leader_log())),
            Message::Offline => self.go_offline(),
            Message::Remove { is_deleted, reply } => {
                self.step(Event::RejectWaiters(Rejection::Closed));
                self.handle.set_offline();
                // A flush that needs a missing file reports that itself.
                let _ = self.log.keep_open();
                if !is_deleted {
                    // An error is logged when the directory is set aside.
                    let _ = self.log.end_recycling();
                }
                let directory = self.log.directory().to_path_buf();
                drop(self);
                let _ = reply.send(directory);
                return None;
            }
            Message::Stop(reply) => {
                self.step(Event::RejectWaiters(Rejection::Closed));
                drop(self);
                let _ = reply.send(());
                return None;
            }
        }
        Some(self)
    }
}
