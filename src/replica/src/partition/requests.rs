//! The requests that the rest of the broker sends to a replica's mailbox: appends and tasks.

use strandline_types::LeaderEpoch;
use strandline_wire::batch::ValidatedBatch;
use tokio::sync::oneshot;

use super::append_group::{AppendGroup, AppendRequest};
use super::handle::{Acks, AppendReply, FetchedRecords, Partition, PartitionError};
use super::message::{Message, Task};
use super::owned::OwnedPartition;
use super::rejected_batches::{ConnectionId, NO_CONNECTION};

impl Partition {
    /// Appends records that the leader sent. Returns when they are in the log, and on disk where
    /// the topic flushes before it acknowledges.
    pub async fn append_fetched(&self, fetched: FetchedRecords) -> Result<(), PartitionError> {
        let (reply, receiver) = oneshot::channel();
        self.mailbox
            .send(Message::AppendFetched { fetched, reply })
            .await?;
        receiver.await.map_err(|_| PartitionError::Gone)?
    }

    /// Queues batches for the replica. When this returns, the batches are ordered behind those of
    /// earlier calls, and the receiver gets the response. Waits while the mailbox is full.
    pub async fn append(
        &self,
        batches: Vec<ValidatedBatch>,
        acks: Acks,
    ) -> Result<oneshot::Receiver<AppendReply>, PartitionError> {
        self.append_from(NO_CONNECTION, batches, acks).await
    }

    /// As [`Partition::append`], for the batches of a client.
    #[doc(hidden)]
    pub async fn append_from(
        &self,
        connection: ConnectionId,
        batches: Vec<ValidatedBatch>,
        acks: Acks,
    ) -> Result<oneshot::Receiver<AppendReply>, PartitionError> {
        self.send_append(connection, None, batches, acks).await
    }

    /// As [`Partition::append`], for batches that derive from state of one leader epoch. They are
    /// rejected in a later epoch, even if this broker still leads.
    pub async fn append_in_epoch(
        &self,
        leader_epoch: LeaderEpoch,
        batches: Vec<ValidatedBatch>,
        acks: Acks,
    ) -> Result<oneshot::Receiver<AppendReply>, PartitionError> {
        self.send_append(NO_CONNECTION, Some(leader_epoch), batches, acks)
            .await
    }

    async fn send_append(
        &self,
        connection: ConnectionId,
        leader_epoch: Option<LeaderEpoch>,
        batches: Vec<ValidatedBatch>,
        acks: Acks,
    ) -> Result<oneshot::Receiver<AppendReply>, PartitionError> {
        let admission = self.admit(&batches).await?;
        let (reply, receiver) = oneshot::channel();
        let requests = vec![AppendRequest {
            count: batches.len(),
            acks,
            connection,
            reply,
        }];
        let message = Message::Append {
            leader_epoch,
            appends: AppendGroup { batches, requests },
        };
        admission.mailbox_place.forget();
        self.mailbox.deliver(message);
        drop(admission.gate);
        Ok(receiver)
    }

    /// Runs `task` with the replica, on a thread that may flush. When this returns, the published
    /// view shows the effects of the task.
    pub async fn run<T: Send + 'static>(
        &self,
        task: impl FnOnce(&mut OwnedPartition) -> T + Send + 'static,
    ) -> Result<T, PartitionError> {
        let result = self.submit(Message::Run, task).await?;
        result.await.map_err(|_| PartitionError::Gone)
    }

    /// As [`Partition::run`], for a short task that touches no file. The task waits for no disk
    /// thread.
    #[doc(hidden)]
    pub async fn run_in_memory<T: Send + 'static>(
        &self,
        task: impl FnOnce(&mut OwnedPartition) -> T + Send + 'static,
    ) -> Result<T, PartitionError> {
        let result = self.submit(Message::RunInMemory, task).await?;
        result.await.map_err(|_| PartitionError::Gone)
    }

    pub(super) async fn submit<T: Send + 'static>(
        &self,
        message: fn(Task) -> Message,
        task: impl FnOnce(&mut OwnedPartition) -> T + Send + 'static,
    ) -> Result<oneshot::Receiver<T>, PartitionError> {
        let (reply, receiver) = oneshot::channel();
        let task = Box::new(move |owned: &mut OwnedPartition| {
            let result = task(owned);
            owned.after_change();
            // The caller may have gone away, so a failed send is ignored.
            let _ = reply.send(result);
        });
        self.mailbox.send(message(task)).await?;
        Ok(receiver)
    }
}
