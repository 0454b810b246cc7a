//! Sends transaction markers from the coordinators to the leaders of partitions.
//!
//! `marker_queue.rs` decides which markers share a request to a broker. A marker is sent until its
//! partition has it, until the partition is deleted, or until the coordinator is replaced. Every
//! completed partition is reported to the coordinator. Crash consistency: nothing here is durable;
//! the next coordinator sends the markers of every transaction that is prepared.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use kafka_protocol::messages as m;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use strandline_coordinator::ProducerMarker;
use strandline_coordinator::transaction::{Effect, Outcome};
use strandline_types::{BrokerId, TRANSACTIONS_TOPIC, TopicPartition};
use strandline_wire::batch::TransactionResult;
use strandline_wire::txn_markers::with_transaction_version;
use strandline_wire::{ApiKey, ErrorCode, text};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::TransactionService;
use super::coordinator::Origin;
use super::marker_queue::{MarkerBatch, MarkerQueue, PendingMarker};
use super::{Destination, write_markers};
use crate::runtime::sleep_until;

/// The version in which brokers send markers to each other; the transaction's version is a tagged
/// field.
const VERSION: i16 = 1;
const TIMEOUT: Duration = Duration::from_secs(6);
/// The pause before a rejected marker is sent again.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// One of the markers of a transaction, and the partitions that have its marker.
type MarkedPartitions = (PendingMarker, Vec<TopicPartition>);

type Delivery = (BrokerId, MarkerBatch, Vec<ErrorCode>);

#[derive(Default)]
struct TransactionMarkerSender {
    /// Markers that coordinators have just asked for.
    fresh: Vec<PendingMarker>,
    /// Markers without a leader yet, or that wait for their retry.
    waiting: Vec<PendingMarker>,
    retry_at: Option<Instant>,
    queues: HashMap<BrokerId, MarkerQueue>,
    in_flight: FuturesUnordered<BoxFuture<'static, Delivery>>,
    /// Events for coordinators. Markers wait neither for the quorum nor for a full mailbox.
    reports: FuturesUnordered<BoxFuture<'static, ()>>,
}

/// Executes the coordinators' effects until `stop`: sends markers, and reserves producer ids.
pub async fn send_markers(
    service: Arc<TransactionService>,
    mut effects: mpsc::UnboundedReceiver<(Origin, Effect)>,
    stop: CancellationToken,
) {
    let mut sender = TransactionMarkerSender::default();
    loop {
        let retry_at = sender.retry_at;
        let overdue_at = sender
            .queues
            .values()
            .filter_map(MarkerQueue::wake_at)
            .min();
        tokio::select! {
            () = stop.cancelled() => return,
            effect = effects.recv() => {
                let Some((from, effect)) = effect else { return };
                sender.handle_effect(&service, from, effect);
                while let Ok((from, effect)) = effects.try_recv() {
                    sender.handle_effect(&service, from, effect);
                }
                let fresh = std::mem::take(&mut sender.fresh);
                sender.route(&service, fresh);
            }
            Some((broker, batch, codes)) = sender.in_flight.next() => {
                let queue = sender.queues.entry(broker).or_default();
                queue.end(&batch, &codes, Instant::now());
                let results = batch.iter().cloned().zip(codes).collect();
                for marked in sender.delivered(results) {
                    sender.reports.push(Box::pin(report(service.clone(), marked)));
                }
            }
            Some(()) = sender.reports.next() => {}
            () = sleep_until(retry_at) => {
                sender.retry_at = None;
                let waiting = std::mem::take(&mut sender.waiting);
                sender.route(&service, waiting);
            }
            () = sleep_until(overdue_at) => {}
        }
        sender.send_due(&service);
    }
}

/// Fetches a producer id for a coordinator, which asks again if it gets none.
async fn supply_producer_id(service: Arc<TransactionService>, coordinator: Origin) {
    match service.producer_ids.next(&service.node.quorum).await {
        Ok(id) => {
            let supplied = service.tell(coordinator, move |state, _| {
                state.supply(id);
                Outcome::default()
            });
            supplied.await;
        }
        Err(error) => {
            tracing::warn!(%error, "no producer id could be reserved for a transaction");
        }
    }
}

/// Reports to a coordinator the partitions that need no marker any more.
async fn report(service: Arc<TransactionService>, (pending, partitions): MarkedPartitions) {
    let id = pending.transactional_id;
    let marker = pending.destination.marker;
    let epoch = marker.coordinator_epoch;
    let reporting = service.tell(pending.from, move |state, now| {
        state.partitions_marked(&id, marker.producer.id, epoch, &partitions, now)
    });
    reporting.await;
}

impl TransactionMarkerSender {
    fn handle_effect(&mut self, service: &Arc<TransactionService>, from: Origin, effect: Effect) {
        match effect {
            Effect::SendMarkers(markers) => {
                let marker = ProducerMarker {
                    producer: markers.producer,
                    result: markers.result,
                    coordinator_epoch: markers.coordinator_epoch,
                    transaction_version: markers.version,
                };
                let id: Arc<str> = markers.transactional_id.into();
                for partition in markers.partitions {
                    self.fresh.push(PendingMarker {
                        transactional_id: id.clone(),
                        from: from.clone(),
                        destination: Destination { marker, partition },
                        is_retry: false,
                    });
                }
            }
            Effect::NeedProducerId => {
                self.reports
                    .push(Box::pin(supply_producer_id(service.clone(), from)));
            }
        }
    }

    /// Queues markers for the leaders of their partitions.
    fn route(&mut self, service: &Arc<TransactionService>, markers: Vec<PendingMarker>) {
        let image = service.node.quorum.image();
        let coordinators = image.topic(TRANSACTIONS_TOPIC);
        for pending in markers {
            // Another coordinator sends its own markers.
            let epoch = pending.destination.marker.coordinator_epoch;
            let state =
                coordinators.and_then(|topic| topic.partitions.get(&*pending.from.upgrade()?));
            if state.is_none_or(|p| p.leader_epoch.0 != epoch) {
                continue;
            }
            let tp = &pending.destination.partition;
            let topic = image.topic(&tp.topic);
            match topic.and_then(|topic| topic.partitions.get(&tp.partition)) {
                None => {
                    let deleted = vec![tp.clone()];
                    self.reports
                        .push(Box::pin(report(service.clone(), (pending, deleted))));
                }
                Some(partition) => match partition.leader {
                    Some(leader) => self.queues.entry(leader).or_default().push(pending),
                    None => self.wait(pending),
                },
            }
        }
    }

    fn wait(&mut self, mut pending: PendingMarker) {
        pending.is_retry = true;
        self.waiting.push(pending);
        self.retry_at.get_or_insert(Instant::now() + RETRY_BACKOFF);
    }

    /// Begins the requests that are due.
    fn send_due(&mut self, service: &Arc<TransactionService>) {
        let now = Instant::now();
        for (broker, queue) in &mut self.queues {
            for batch in queue.begin(now) {
                let service = service.clone();
                let broker = *broker;
                self.in_flight.push(Box::pin(async move {
                    let codes = deliver(&service, broker, &batch).await;
                    (broker, batch, codes)
                }));
            }
        }
        self.queues.retain(|_, queue| !queue.is_empty());
    }

    /// Returns the markers that are written, by transaction; the others are sent again, where that
    /// helps.
    fn delivered(&mut self, results: Vec<(PendingMarker, ErrorCode)>) -> Vec<MarkedPartitions> {
        let mut done = BTreeMap::<_, MarkedPartitions>::new();
        let results = results.into_iter();
        for (pending, code) in results.filter(|(pending, _)| pending.is_wanted()) {
            let tp = &pending.destination.partition;
            match code {
                // A broker that cannot take markers has no transactions.
                ErrorCode::None
                | ErrorCode::UnsupportedForMessageFormat
                | ErrorCode::UnsupportedVersion => {
                    let transaction = (pending.from.as_ptr(), pending.transactional_id.clone());
                    let marked = done
                        .entry(transaction)
                        .or_insert_with(|| (pending.clone(), Vec::new()));
                    marked.1.push(tp.clone());
                }
                ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced => {
                    let id = &pending.transactional_id;
                    tracing::info!(transactional_id = %id, partition = %tp, ?code, "a transaction marker is rejected: a newer coordinator, or a newer producer, has written");
                }
                _ => self.wait(pending),
            }
        }
        done.into_values().collect()
    }
}

/// Sends the markers to one broker; one code for each.
async fn deliver(
    service: &TransactionService,
    broker: BrokerId,
    pending_markers: &[PendingMarker],
) -> Vec<ErrorCode> {
    if broker.0 == service.node.id() {
        let destinations = pending_markers
            .iter()
            .map(|pending| pending.destination.clone());
        return write_markers(service, destinations.collect()).await;
    }
    // Each pending marker is one entry of the request, and the response has the same order.
    let markers = pending_markers.iter().map(|pending| {
        let Destination { marker, partition } = &pending.destination;
        let topic = WritableTxnMarkerTopic::default()
            .with_name(m::TopicName(text(&*partition.topic)))
            .with_partition_indexes(vec![partition.partition]);
        let written = WritableTxnMarker::default()
            .with_producer_id(m::ProducerId(marker.producer.id))
            .with_producer_epoch(marker.producer.epoch)
            .with_transaction_result(marker.result == TransactionResult::Commit)
            .with_coordinator_epoch(marker.coordinator_epoch)
            .with_topics(vec![topic]);
        with_transaction_version(written, marker.transaction_version)
    });
    let request = m::WriteTxnMarkersRequest::default().with_markers(markers.collect());
    let api = (ApiKey::WriteTxnMarkers, VERSION);
    let sending = service.connections.call(broker, api, &request, TIMEOUT);
    let response: m::WriteTxnMarkersResponse = match sending.await {
        Ok(response) => response,
        Err(error) => {
            tracing::debug!(%broker, %error, "markers could not be sent");
            return vec![ErrorCode::NetworkException; pending_markers.len()];
        }
    };
    let mut codes = response.markers.iter().map(|marker| {
        let topic = marker.topics.first();
        let partition = topic.and_then(|topic| topic.partitions.first());
        partition.and_then(|p| ErrorCode::from_code(p.error_code))
    });
    let each = pending_markers.iter().map(|_| codes.next().flatten());
    each.map(|code| code.unwrap_or(ErrorCode::UnknownServerError))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::marker_queue::tests::pending;
    use super::*;

    #[test]
    fn the_markers_of_a_coordinator_that_is_gone_are_neither_sent_again_nor_reported() {
        let (gone, reloaded) = (Arc::new(0), Arc::new(0));
        let results = vec![
            (pending(&gone, 0), ErrorCode::NetworkException),
            (pending(&gone, 1), ErrorCode::None),
            (pending(&reloaded, 0), ErrorCode::None),
            (pending(&reloaded, 1), ErrorCode::NetworkException),
        ];
        drop(gone);
        let mut sender = TransactionMarkerSender::default();
        let marked = sender
            .delivered(results)
            .into_iter()
            .flat_map(|(_, partitions)| partitions);
        assert!(marked.map(|tp| tp.partition).eq([0]));
        assert!(
            sender
                .waiting
                .iter()
                .map(|pending| pending.destination.partition.partition)
                .eq([1])
        );
    }
}
