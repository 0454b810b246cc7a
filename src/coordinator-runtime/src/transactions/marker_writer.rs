//! Appends transaction markers on the leader of a partition, and responds when they are committed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use strandline_coordinator::{GroupCoordinator, ProducerMarker, Reply};
use strandline_node::runtime::clock::now_ms;
use strandline_node::runtime::stop::patience;
use strandline_replica::partition::{Acks, Partition};
use strandline_types::{OFFSETS_TOPIC, TopicPartition};
use strandline_wire::ErrorCode;
use tokio::time::Instant;

use super::TransactionService;
use super::remote_end_offset;

/// After this time the coordinator sends the markers again.
const TIMEOUT: Duration = Duration::from_secs(4);

/// A marker and a partition that gets it.
#[derive(Clone, Debug)]
pub struct Destination {
    pub marker: ProducerMarker,
    pub partition: TopicPartition,
}

/// A partition, and its markers with their indexes in the response.
type Markers = (Arc<Partition>, Vec<(usize, ProducerMarker)>);

/// Appends each marker to its partition. One code for each, in their order.
pub async fn write_markers(
    service: &TransactionService,
    destinations: Vec<Destination>,
) -> Vec<ErrorCode> {
    let mut codes = vec![ErrorCode::RequestTimedOut; destinations.len()];
    let mut appends: HashMap<u64, Markers> = HashMap::new();
    let mut of_groups = Vec::new();
    let mut results = Vec::new();
    for (at, Destination { marker, partition }) in destinations.into_iter().enumerate() {
        // The log checks the epoch only of a producer that it knows.
        if marker.producer.epoch < 0 {
            results.push((at, ErrorCode::InvalidProducerEpoch));
            continue;
        }
        if is_held(service, &partition, &marker) {
            results.push((at, ErrorCode::NotEnoughReplicas));
            continue;
        }
        if &*partition.topic == OFFSETS_TOPIC {
            of_groups.push((at, partition.partition, marker));
            continue;
        }
        match led(service, &partition) {
            // A mirror has rejected the batches of this transaction.
            Ok(found) if found.mirror().is_some() => results.push((at, ErrorCode::None)),
            Ok(found) => {
                let markers = appends.entry(found.key()).or_insert((found, Vec::new()));
                markers.1.push((at, marker));
            }
            Err(code) => results.push((at, code)),
        }
    }
    let deadline = Instant::now() + TIMEOUT;
    let appends = appends.into_values();
    let written = join_all(appends.map(|(partition, markers)| async move {
        let indexes: Vec<usize> = markers.iter().map(|(at, _)| *at).collect();
        let codes = append(service, &partition, &markers, deadline).await;
        indexes.into_iter().zip(codes).collect::<Vec<_>>()
    }));
    let marked = join_all(
        of_groups
            .into_iter()
            .map(|(at, number, marker)| async move {
                let code = mark_group_partition(service, number, marker, deadline).await;
                (at, code)
            }),
    );
    let (written, marked) = tokio::join!(written, marked);
    results.extend(written.into_iter().flatten().chain(marked));
    for (at, code) in results {
        if let Some(slot) = codes.get_mut(at) {
            *slot = code;
        }
    }
    codes
}

/// Appends the marker with which a leader ends a hanging transaction.
pub(super) async fn write_own_marker(
    service: &TransactionService,
    partition: &Partition,
    marker: ProducerMarker,
) -> ErrorCode {
    let tp = &partition.topic_partition;
    let deadline = Instant::now() + TIMEOUT;
    if &*tp.topic == OFFSETS_TOPIC {
        return mark_group_partition(service, tp.partition, marker, deadline).await;
    }
    let mut codes = append(service, partition, &[(0, marker)], deadline).await;
    codes.pop().unwrap_or(ErrorCode::UnknownServerError)
}

/// Whether the marker must wait, because it might end an earlier transaction of its producer.
fn is_held(service: &TransactionService, tp: &TopicPartition, marker: &ProducerMarker) -> bool {
    let found = service.partitions.get(&tp.topic, tp.partition);
    found.is_some_and(|partition| {
        let remote_end = || remote_end_offset(&service.node, partition.id());
        partition.is_leader() && partition.transactions.holds_marker(marker, remote_end)
    })
}

fn led(service: &TransactionService, tp: &TopicPartition) -> Result<Arc<Partition>, ErrorCode> {
    let image = service.node.quorum.image();
    let topic = image.topic(&tp.topic);
    if !topic.is_some_and(|t| t.partitions.contains_key(&tp.partition)) {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    let found = service.partitions.get(&tp.topic, tp.partition);
    let found = found.filter(|partition| partition.is_leader());
    found.ok_or(ErrorCode::NotLeaderOrFollower)
}

async fn append(
    service: &TransactionService,
    partition: &Partition,
    markers: &[(usize, ProducerMarker)],
    deadline: Instant,
) -> Vec<ErrorCode> {
    let all = |code| vec![code; markers.len()];
    let now = now_ms();
    let batches = markers.iter().map(|(_, marker)| marker.batch(now));
    let reply = match partition.append(batches.collect(), Acks::All).await {
        Ok(reply) => reply,
        Err(error) => return all(error.code()),
    };
    let reply = tokio::select! {
        biased;
        reply = reply => reply,
        () = patience(&service.node.stopping, deadline) => return all(ErrorCode::RequestTimedOut),
    };
    let Ok(reply) = reply else {
        return all(ErrorCode::NotLeaderOrFollower);
    };
    let results = reply.results.iter();
    let codes = results.map(|result| match result {
        Ok(_) => ErrorCode::None,
        Err(error) => error.code(),
    });
    codes.collect()
}

/// The group coordinator of the partition appends the marker, because it holds the offsets that the
/// transaction commits.
async fn mark_group_partition(
    service: &TransactionService,
    partition: i32,
    marker: ProducerMarker,
    deadline: Instant,
) -> ErrorCode {
    let appending = service.groups.ask(partition, move |_, token, _| {
        GroupCoordinator::append_marker(token, marker)
    });
    let reply = tokio::select! {
        biased;
        reply = appending => reply,
        () = patience(&service.node.stopping, deadline) => return ErrorCode::RequestTimedOut,
    };
    match reply {
        Ok(Reply::Marker(code)) | Err(code) => match code {
            ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator => ErrorCode::NotLeaderOrFollower,
            other => other,
        },
        Ok(_) => ErrorCode::UnknownServerError,
    }
}
