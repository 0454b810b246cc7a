//! Appends that follow each other in a mailbox share one write and one flush.

use strandline_wire::batch::ValidatedBatch;
use tokio::sync::oneshot;

use super::handle::{Acks, AppendReply, PartitionError};
use super::rejected_batches::ConnectionId;

#[derive(Default)]
pub(super) struct AppendGroup {
    pub batches: Vec<ValidatedBatch>,
    pub requests: Vec<AppendRequest>,
}

pub(super) struct AppendRequest {
    /// How many of the batches belong to this request.
    pub count: usize,
    pub acks: Acks,
    pub connection: ConnectionId,
    pub reply: oneshot::Sender<AppendReply>,
}

impl AppendGroup {
    pub fn with_connections(&self) -> impl Iterator<Item = (&ValidatedBatch, ConnectionId)> {
        let connections = self
            .requests
            .iter()
            .flat_map(|request| std::iter::repeat_n(request.connection, request.count));
        self.batches.iter().zip(connections)
    }

    /// Splits the appends into requests with `acks=all` and the others.
    pub fn split_by_acks(self) -> (Self, Self) {
        let (mut all, mut others) = (Self::default(), Self::default());
        let mut batches = self.batches.into_iter();
        for request in self.requests {
            let to = if request.acks == Acks::All {
                &mut all
            } else {
                &mut others
            };
            to.batches.extend(batches.by_ref().take(request.count));
            to.requests.push(request);
        }
        (all, others)
    }

    /// Fails every request with `error`.
    pub fn fail(self, error: &PartitionError) {
        for AppendRequest { count, reply, .. } in self.requests {
            let results = (0..count).map(|_| Err(error.clone())).collect();
            let _ = reply.send(AppendReply {
                results,
                log_start_offset: -1,
            });
        }
    }
}
