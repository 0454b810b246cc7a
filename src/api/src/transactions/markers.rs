//! `WriteTxnMarkers`: a coordinator, or an administrator who ends a hanging transaction.

use kafka_protocol::messages as m;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use strandline_coordinator::{Producer, ProducerMarker};
use strandline_types::TopicPartition;
use strandline_wire::ErrorCode;
use strandline_wire::batch::TransactionResult;
use strandline_wire::txn_markers::transaction_version;

use crate::Call;
use strandline_coordinator_runtime::transactions::{Destination, write_markers};

pub async fn write_txn_markers(
    call: &Call,
    request: m::WriteTxnMarkersRequest,
) -> m::WriteTxnMarkersResponse {
    // No coordinator sends such a marker. Kafka fails the whole request with this code.
    let mut markers = request.markers.iter();
    if markers.any(|marker| marker.producer_id.0 < 0 || transaction_version(marker) < 0) {
        return marker_results(&request, || ErrorCode::UnknownServerError);
    }
    let mut destinations = Vec::new();
    for marker in &request.markers {
        let written = ProducerMarker {
            producer: Producer {
                id: marker.producer_id.0,
                epoch: marker.producer_epoch,
            },
            result: if marker.transaction_result {
                TransactionResult::Commit
            } else {
                TransactionResult::Abort
            },
            coordinator_epoch: marker.coordinator_epoch,
            transaction_version: transaction_version(marker),
        };
        for topic in &marker.topics {
            let partitions = topic.partition_indexes.iter();
            destinations.extend(partitions.map(|index| Destination {
                marker: written,
                partition: TopicPartition::new(topic.name.as_str(), *index),
            }));
        }
    }
    let written = write_markers(&call.services.transactions, destinations);
    let mut codes = written.await.into_iter();
    marker_results(&request, || {
        codes.next().unwrap_or(ErrorCode::UnknownServerError)
    })
}

/// `code` gives the error of each partition, in the order of the request. As in Kafka, topics and
/// markers without partitions are left out.
pub fn marker_results(
    request: &m::WriteTxnMarkersRequest,
    mut code: impl FnMut() -> ErrorCode,
) -> m::WriteTxnMarkersResponse {
    let markers = request.markers.iter().map(|marker| {
        let topics = marker
            .topics
            .iter()
            .filter(|topic| !topic.partition_indexes.is_empty());
        let topics = topics.map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|index| {
                WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(code().code())
            });
            WritableTxnMarkerTopicResult::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        WritableTxnMarkerResult::default()
            .with_producer_id(marker.producer_id)
            .with_topics(topics.collect())
    });
    let markers = markers.filter(|marker| !marker.topics.is_empty());
    m::WriteTxnMarkersResponse::default().with_markers(markers.collect())
}
