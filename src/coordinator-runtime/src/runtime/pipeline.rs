//! The appends of one coordinator that are in flight, in the order of the log.
//!
//! Appends are sent to the partition in groups. While [`MAX_IN_FLIGHT`] groups are in flight, new
//! appends wait and share the next group. Neither a full mailbox of the partition nor a slow commit
//! blocks the coordinator, which waits for the pipeline together with its other inputs.

use std::collections::VecDeque;

use futures::future::BoxFuture;
use strandline_coordinator::BatchKind;
use strandline_node::runtime::clock::now_ms;
use strandline_replica::partition::{AppendReply, PartitionError};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchBuilder, BatchOrigin, RecordToWrite, ValidatedBatch};
use strandline_wire::compression::Compression;
use tokio::sync::oneshot;

use super::machine::Machine;

/// The groups of one coordinator that wait for their commit.
const MAX_IN_FLIGHT: usize = 16;
/// The appends that may share a group.
const MAX_GROUP_APPENDS: usize = 128;
/// While this many appends wait, the coordinator takes no more requests.
const MAX_WAITING: usize = 1024;

type Committing = oneshot::Receiver<AppendReply>;
type Sending = BoxFuture<'static, Result<Committing, PartitionError>>;

/// Appends batches to the coordinator's partition; the results come when they are committed.
pub(super) type Append = Box<dyn Fn(Vec<ValidatedBatch>) -> Sending + Send>;

/// Appends, each with its result.
pub(super) type CompletedAppends<M> = Vec<(<M as Machine>::Append, Result<(), ErrorCode>)>;

/// The appends that are sent together, by batch.
type AppendGroup<M> = Vec<Vec<<M as Machine>::Append>>;

pub(super) struct Pipeline<M: Machine> {
    append: Append,
    waiting: VecDeque<M::Append>,
    /// The group that waits for space in the partition's mailbox.
    sending: Option<(AppendGroup<M>, Sending)>,
    committing: VecDeque<(AppendGroup<M>, Committing)>,
}

impl<M: Machine> Pipeline<M> {
    pub fn new(append: Append) -> Self {
        Self {
            append,
            waiting: VecDeque::new(),
            sending: None,
            committing: VecDeque::new(),
        }
    }

    pub fn push(&mut self, appends: Vec<M::Append>) {
        self.waiting.extend(appends);
        self.begin();
    }

    /// Whether so many appends wait that no more requests should be taken.
    pub fn is_full(&self) -> bool {
        self.waiting.len() >= MAX_WAITING
    }

    /// Whether no append is in flight.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.sending.is_none() && self.committing.is_empty()
    }

    fn begin(&mut self) {
        if self.sending.is_some()
            || self.waiting.is_empty()
            || self.committing.len() >= MAX_IN_FLIGHT
        {
            return;
        }
        let taken = self.waiting.len().min(MAX_GROUP_APPENDS);
        let (group, batches) = build_batches::<M>(self.waiting.drain(..taken));
        self.sending = Some((group, (self.append)(batches)));
    }

    /// The next completed appends, in their order. Waits while there are none. Cancel safe.
    pub async fn completed(&mut self) -> CompletedAppends<M> {
        loop {
            tokio::select! {
                sent = sent(&mut self.sending) => {
                    let Some((group, _)) = self.sending.take() else { continue };
                    match sent {
                        Ok(reply) => self.committing.push_back((group, reply)),
                        Err(error) if self.committing.is_empty() => {
                            self.begin();
                            return results_of::<M>(group, &failed_reply(error));
                        }
                        Err(error) => {
                            // The error is reported after the results of the earlier groups.
                            let (sender, reply) = oneshot::channel();
                            let _ = sender.send(failed_reply(error));
                            self.committing.push_back((group, reply));
                        }
                    }
                    self.begin();
                }
                reply = first(&mut self.committing) => {
                    let Some((group, _)) = self.committing.pop_front() else { continue };
                    self.begin();
                    return results_of::<M>(group, &reply.unwrap_or_else(|| failed_reply(PartitionError::Gone)));
                }
            }
        }
    }
}

fn failed_reply(error: PartitionError) -> AppendReply {
    AppendReply {
        results: vec![Err(error)],
        log_start_offset: -1,
    }
}

/// Gives each append the result of its batch. A single error applies to all batches.
fn results_of<M: Machine>(group: AppendGroup<M>, reply: &AppendReply) -> CompletedAppends<M> {
    let all = reply.results.first().filter(|r| r.is_err());
    let mut completed = Vec::new();
    for (at, appends) in group.into_iter().enumerate() {
        let result = match reply.results.get(at).or(all) {
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) => Err(coordinator_error(error.code())),
            None => Err(ErrorCode::UnknownServerError),
        };
        completed.extend(appends.into_iter().map(|append| (append, result)));
    }
    completed
}

async fn sent<A>(sending: &mut Option<(A, Sending)>) -> Result<Committing, PartitionError> {
    match sending {
        Some((_, future)) => future.await,
        None => std::future::pending().await,
    }
}

async fn first<A>(committing: &mut VecDeque<(A, Committing)>) -> Option<AppendReply> {
    match committing.front_mut() {
        Some((_, reply)) => reply.await.ok(),
        None => std::future::pending().await,
    }
}

/// Builds the batches. Consecutive appends of one kind share a batch.
fn build_batches<M: Machine>(
    appends: impl Iterator<Item = M::Append>,
) -> (AppendGroup<M>, Vec<ValidatedBatch>) {
    let now = now_ms();
    let (mut group, mut batches): (AppendGroup<M>, _) = (Vec::new(), Vec::new());
    let mut open: Option<(BatchKind, BatchBuilder)> = None;
    for append in appends {
        let kind = M::kind(&append);
        if let BatchKind::Marker(marker) = kind {
            batches.extend(open.take().map(close));
            batches.push(marker.batch(now));
            group.push(vec![append]);
            continue;
        }
        let joins = open.as_ref().is_some_and(|(of, _)| *of == kind);
        if !joins {
            batches.extend(open.take().map(close));
            group.push(Vec::new());
        }
        let (_, builder) = open.get_or_insert_with(|| (kind, begin(kind)));
        for record in M::records(&append) {
            builder.push(&RecordToWrite {
                timestamp: now,
                ..record
            });
        }
        if let Some(last) = group.last_mut() {
            last.push(append);
        }
    }
    batches.extend(open.map(close));
    (group, batches)
}

fn begin(kind: BatchKind) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None);
    if let BatchKind::Transaction { producer, .. } = kind {
        builder.producer_id = producer.id;
        builder.producer_epoch = producer.epoch;
        builder.is_transactional = true;
    }
    builder
}

fn close((kind, builder): (BatchKind, BatchBuilder)) -> ValidatedBatch {
    let (bytes, header) = builder.build_with_header();
    let origin = match kind {
        BatchKind::Transaction {
            verification: Some(number),
            ..
        } => BatchOrigin::Verified(number),
        _ => BatchOrigin::Plain,
    };
    ValidatedBatch {
        bytes,
        header,
        origin,
    }
}

/// The error that a client of the coordinator receives when the coordinator's own append fails.
fn coordinator_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        other => other,
    }
}
