//! Ends the transactions that are open in a partition although no coordinator will send a marker.
//!
//! A log that loses its end (a lost disk, an unclean election) may lose a marker, and a coordinator
//! may lose a transaction in the same way. So a leader checks the transactions that were open when
//! its leadership began or a coordinator moved.
//!
//! | evidence, in this order | marker |
//! |---|---|
//! | the transaction begins in a remote segment | the result that the side object shows |
//! | a coordinator will send a marker, or one does not respond | none; the check is repeated |
//! | a coordinator's state proves the result | that result |
//! | no coordinator knows the transaction or its result | abort |
//!
//! The coordinators are asked a second time while the producer's batches are held back. Otherwise
//! the marker could end a transaction that began in the same epoch after the first response.
//!
//! Crash consistency: nothing but the marker is durable. The next leader repeats the check.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use strandline_coordinator::ProducerMarker;
use strandline_coordinator::transaction::TransactionStatus;
use strandline_metadata::ClusterImage;
use strandline_node::Node;
use strandline_node::tasks::{Incomplete, Task};
use strandline_replica::RemoteStateError;
use strandline_replica::partition::{OpenTransaction, Partition, TransactionTrust};
use strandline_types::{BrokerId, LeaderEpoch, TRANSACTIONS_TOPIC, TopicPartition};
use strandline_wire::ErrorCode;
use strandline_wire::batch::TransactionResult;
use thiserror::Error;
use tokio::time::error::Elapsed;

use super::TransactionService;
use super::check_schedule::CheckSchedule;
use super::marker_writer::write_own_marker;
use super::remote_result::{remote_end_offset, remote_result};
use super::status::query_all_coordinators;

/// A transaction that was found active is checked again in one of so many rounds.
const WATCH_ROUNDS: usize = 10;
/// Transactions in one request to the coordinators.
const REQUEST_TRANSACTIONS: usize = 500;
/// Reads of side objects, or markers, in flight.
const CONCURRENCY: usize = 32;
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the result of a transaction was not read from its remote segments.
#[derive(Debug, Error)]
enum RemoteResultError {
    #[error(transparent)]
    TimedOut(#[from] Elapsed),
    #[error(transparent)]
    Read(#[from] RemoteStateError),
}

/// An open transaction that may hang.
struct Suspect {
    partition: Arc<Partition>,
    transaction: OpenTransaction,
}

impl Suspect {
    /// Returns whether the transaction is still open.
    fn set_trust(&mut self, trust: TransactionTrust) -> bool {
        self.transaction.trust = trust;
        let open = &self.partition.transactions;
        open.set_trust(&self.transaction, trust)
    }
}

pub struct HangingTransactions {
    service: Arc<TransactionService>,
    /// The coordinators' leader epochs at the last run.
    epochs: Vec<i32>,
    round: usize,
    schedule: CheckSchedule,
}

impl HangingTransactions {
    pub fn new(service: Arc<TransactionService>) -> Self {
        Self {
            epochs: coordinator_epochs(&service.node.quorum.image()),
            schedule: CheckSchedule::default(),
            service,
            round: 0,
        }
    }
}

impl Task for HangingTransactions {
    const NAME: &str = "hanging-transactions";
    const QUIET_FAILURES: u32 = u32::MAX;
    type Error = Incomplete;

    async fn run(&mut self, _: &Node) -> Result<(), Incomplete> {
        let service = &self.service;
        let round = self.round;
        self.round = (round + 1) % WATCH_ROUNDS;
        let image = service.node.quorum.image();
        let before = std::mem::replace(&mut self.epochs, coordinator_epochs(&image));
        let has_moved = before.iter().zip(&self.epochs).any(|(old, new)| old != new);
        if has_moved {
            for partition in service.partitions.all().iter().filter(|p| is_checked(p)) {
                partition.transactions.watch_all();
            }
        }
        let local = |tp: &TopicPartition| service.partitions.get(&tp.topic, tp.partition);
        let own = BrokerId(service.node.id());
        let candidates = self
            .schedule
            .candidates(&image, own, Instant::now(), |tp, epoch| {
                local(tp).is_some_and(|partition| is_settled(&partition, epoch))
            });
        let leaders: Vec<_> = candidates
            .filter_map(local)
            .filter(|p| is_checked(p))
            .collect();
        let mut suspects = Vec::new();
        for partition in &leaders {
            let is_due = |t: &OpenTransaction| t.trust != TransactionTrust::Watched || round == 0;
            let untrusted = partition.transactions.untrusted().into_iter();
            let due = untrusted.filter(|t| has_moved || is_due(t));
            suspects.extend(due.map(|transaction| Suspect {
                partition: partition.clone(),
                transaction,
            }));
        }
        check(service, suspects).await;
        let open = leaders.iter().filter(|p| is_checked(p));
        let open = open.flat_map(|p| p.transactions.untrusted());
        let undecided = open.filter(|transaction| transaction.trust != TransactionTrust::Watched);
        Incomplete::check(undecided.count(), "transaction(s) may still hang")
    }
}

/// The markers of a mirror come from its source.
fn is_checked(partition: &Partition) -> bool {
    partition.is_leader() && partition.mirror().is_none()
}

/// Whether the replica leads in `epoch`, and none of its transactions needs a check. A replica
/// lists its inherited transactions before it publishes its role, so the role is read first.
fn is_settled(partition: &Partition, epoch: LeaderEpoch) -> bool {
    partition.leader_epoch() == epoch
        && partition.is_leader()
        && partition.transactions.untrusted().is_empty()
}

fn coordinator_epochs(image: &ClusterImage) -> Vec<i32> {
    let topic = image.topic(TRANSACTIONS_TOPIC);
    let partitions = topic.iter().flat_map(|topic| topic.partitions.values());
    partitions.map(|p| p.leader_epoch.0).collect()
}

async fn check(service: &TransactionService, suspects: Vec<Suspect>) {
    let (remote, local): (Vec<_>, Vec<_>) = suspects.into_iter().partition(|suspect| {
        let end_offset = remote_end_offset(&service.node, suspect.partition.id());
        suspect.transaction.trust != TransactionTrust::Watched
            && suspect.transaction.begins_below(end_offset)
    });
    let with_remote_log = async {
        let checks = stream::iter(remote).map(|suspect| check_with_remote_log(service, suspect));
        let undecided: Vec<_> = checks.buffer_unordered(CONCURRENCY).collect().await;
        check_with_coordinators(service, undecided.into_iter().flatten().collect()).await;
    };
    tokio::join!(with_remote_log, check_with_coordinators(service, local));
}

/// Returns the suspect if its remote segments cannot tell the result.
async fn check_with_remote_log(
    service: &TransactionService,
    mut suspect: Suspect,
) -> Option<Suspect> {
    let image = service.node.quorum.image();
    let log = image.remote_log(suspect.partition.id());
    let OpenTransaction {
        producer,
        first_offset,
        ..
    } = suspect.transaction;
    let found = match (&service.tier, log, first_offset) {
        (Some(tier), Some(log), Some(first_offset)) => {
            let reading = remote_result(tier, &suspect.partition, log, producer.id, first_offset);
            let read = tokio::time::timeout(STORE_TIMEOUT, reading).await;
            read.map_err(RemoteResultError::from)
                .and_then(|read| Ok(read?))
        }
        _ => Ok(None),
    };
    match found {
        Ok(Some(result)) => end(service, suspect, result, "its remote segments").await,
        Ok(None) => {
            return suspect
                .set_trust(TransactionTrust::Watched)
                .then_some(suspect);
        }
        Err(error) => {
            let partition = &suspect.partition.topic_partition;
            tracing::warn!(%partition, producer_id = producer.id, %error, "a transaction hangs until its result can be read from the object store");
        }
    }
    None
}

async fn check_with_coordinators(service: &TransactionService, mut suspects: Vec<Suspect>) {
    while !suspects.is_empty() {
        let asked = std::iter::from_fn(|| suspects.pop());
        let asked: Vec<_> = asked.take(REQUEST_TRANSACTIONS).collect();
        let open = asked.iter().map(|suspect| {
            let partition = suspect.partition.topic_partition.clone();
            (suspect.transaction.producer, partition)
        });
        let statuses = query_all_coordinators(service, &open.collect::<Vec<_>>()).await;
        let mut endings = Vec::new();
        for (mut suspect, status) in asked.into_iter().zip(statuses) {
            let (result, source) = match status {
                None => continue,
                Some(TransactionStatus::Active) => {
                    suspect.set_trust(TransactionTrust::Watched);
                    continue;
                }
                Some(TransactionStatus::Ended(Some(result))) => (result, "its coordinator"),
                Some(TransactionStatus::Ended(None) | TransactionStatus::UnknownProducer) => (
                    TransactionResult::Abort,
                    "nowhere; the true result is unknown",
                ),
            };
            if suspect.transaction.trust == TransactionTrust::Hanging {
                endings.push(end(service, suspect, result, source));
            } else if suspect.set_trust(TransactionTrust::Hanging) {
                suspects.push(suspect);
            }
        }
        let endings = stream::iter(endings).buffer_unordered(CONCURRENCY);
        endings.collect::<()>().await;
    }
}

/// Writes the marker, in the epochs that the log has for the producer, so that it fences nobody.
async fn end(
    service: &TransactionService,
    mut suspect: Suspect,
    result: TransactionResult,
    result_from: &'static str,
) {
    let partition = suspect.partition.clone();
    let producer = suspect.transaction.producer;
    let active = partition.run(move |owned| {
        let mut active = owned.log().producers().active();
        active.find(|active| active.producer_id == producer.id)
    });
    let Ok(Some(active)) = active.await else {
        return;
    };
    if !suspect.set_trust(TransactionTrust::Hanging) {
        return;
    }
    let marker = ProducerMarker {
        producer,
        result,
        coordinator_epoch: active.coordinator_epoch,
        transaction_version: 0,
    };
    let code = write_own_marker(service, &partition, marker).await;
    let partition = &partition.topic_partition;
    let producer_id = producer.id;
    // After the last two errors the marker is in the log, and waits for the followers.
    if let ErrorCode::None | ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend =
        code
    {
        let ended = &service.node.metrics.hanging_transactions_ended;
        ended.fetch_add(1, Ordering::Relaxed);
        let first_offset = active.current_transaction_first_offset;
        tracing::warn!(%partition, producer_id, first_offset, ?result, result_from, "completed a hanging transaction: no coordinator was going to send its marker");
    } else {
        tracing::debug!(%partition, producer_id, ?code, "the marker of a hanging transaction was not written");
    }
}
