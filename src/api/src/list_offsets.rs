//! `ListOffsets` with every special timestamp, and `OffsetForLeaderEpoch`, over both tiers.
//!
//! A request first resolves every partition that needs no store. The other partitions then search
//! remote storage side by side, until the request's timeout (KIP-1075) or until the client leaves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use futures::{FutureExt, StreamExt};
use kafka_protocol::messages as m;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use strandline_log::LogView;
use strandline_metadata::ClusterImage;
use strandline_node::lanes::REMOTE_LOOKUPS;
use strandline_replica::cleaner::CleaningRequest;
use strandline_replica::partition::Partition;
use strandline_replica::{Freshness, LeaderClaim};
use strandline_replica::{last_copied_offset, local_log};
use strandline_tiering::machine::start_after_disabling;
use strandline_types::acl::AclOperation;
use strandline_types::{LeaderEpoch, TopicIdPartition};
use strandline_wire::ErrorCode;
use strandline_wire::produce::TopicKey;
use strandline_wire::special_timestamp::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, FIRST_DIRTY, LATEST, LATEST_TIERED,
    MAX_TIMESTAMP,
};

use super::Call;
use super::by_timestamp::{
    LookupError, NOTHING, OffsetAndTimestamp, Reach, find_max_timestamp, find_timestamp,
    within_timeout,
};
use super::fetch::check_epoch;
use super::look_up::{find_led, topic_key};

const READ_COMMITTED: i8 = 1;

/// Partitions that another broker may lead by now.
type Stale = BTreeSet<TopicIdPartition>;

/// This broker's claim to lead a requested partition. A follower that names its leader epoch needs
/// none, because the epoch is checked.
fn claim(
    call: &Call,
    replica: m::BrokerId,
    topic: &m::TopicName,
    (index, named_epoch): (i32, i32),
) -> Option<LeaderClaim> {
    if replica.0 >= 0 && named_epoch >= 0 {
        return None;
    }
    let partition = find_led(call, &topic_key(topic), index).ok()?;
    Some(LeaderClaim {
        leader_epoch: partition.leader_epoch(),
        partition,
    })
}

fn find_confirmed(
    call: &Call,
    topic: &TopicKey,
    index: i32,
    stale: &Stale,
) -> Result<Arc<Partition>, ErrorCode> {
    let partition = find_led(call, topic, index)?;
    if stale.contains(&partition.id()) {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    Ok(partition)
}

pub async fn list_offsets(call: &Call, request: m::ListOffsetsRequest) -> m::ListOffsetsResponse {
    let began = Instant::now();
    let mut claims = Vec::new();
    for topic in &request.topics {
        let asked = topic
            .partitions
            .iter()
            .filter(|p| p.timestamp != FIRST_DIRTY);
        let asked = asked.map(|p| (p.partition_index, p.current_leader_epoch));
        claims.extend(asked.filter_map(|p| claim(call, request.replica_id, &topic.name, p)));
    }
    let stale = call
        .services
        .leadership
        .unconfirmed(claims, Freshness::Leased)
        .await;
    let isolation = request.isolation_level;
    let mut results = Vec::new();
    let mut remote = Vec::new();
    for topic in &request.topics {
        let key = topic_key(&topic.name);
        for asked in &topic.partitions {
            let found = if asked.timestamp == FIRST_DIRTY && request.replica_id.0 >= 0 {
                find_first_dirty(call, &topic.name, asked).map_err(LookupError::from)
            } else {
                find_offset(call, &key, asked, isolation, &stale, Reach::Broker).await
            };
            if found == Err(LookupError::NeedsStore) {
                remote.push((results.len(), &topic.name, asked));
            }
            results.push(found);
        }
    }
    if !remote.is_empty() {
        let searching = search_store(call, &remote, isolation, &stale, &mut results).boxed();
        // The partitions that are left keep `NeedsStore`.
        within_timeout(call, request.timeout_ms, began, searching).await;
    }
    let mut results = results.into_iter();
    // Kafka's answer has no place for a topic without partitions.
    let topics = request.topics.into_iter();
    let topics = topics.filter(|t| !t.partitions.is_empty()).map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut results);
        let partitions = partitions.map(|(asked, found)| response_of(call, asked, found));
        ListOffsetsTopicResponse::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    m::ListOffsetsResponse::default().with_topics(topics.collect())
}

/// Each requested partition comes with its place in `results`.
async fn search_store(
    call: &Call,
    requested: &[(usize, &m::TopicName, &ListOffsetsPartition)],
    isolation: i8,
    stale: &Stale,
    results: &mut [Result<OffsetAndTimestamp, LookupError>],
) {
    let mut waiting = requested.iter();
    let mut running = futures::stream::FuturesUnordered::new();
    loop {
        // Further lookups would only take memory while they wait for the client's turns.
        while running.len() < REMOTE_LOOKUPS
            && let Some(&(place, topic, asked)) = waiting.next()
        {
            running.push(async move {
                let key = topic_key(topic);
                let finding = find_offset(call, &key, asked, isolation, stale, Reach::Store);
                (place, finding.await)
            });
        }
        let Some((place, found)) = running.next().await else {
            return;
        };
        if let Some(result) = results.get_mut(place) {
            *result = found;
        }
    }
}

fn response_of(
    call: &Call,
    asked: &ListOffsetsPartition,
    found: Result<OffsetAndTimestamp, LookupError>,
) -> ListOffsetsPartitionResponse {
    let (code, (offset, timestamp, epoch)) = match found {
        Ok(found) => (ErrorCode::None, found),
        Err(error) => (error.code(), NOTHING),
    };
    ListOffsetsPartitionResponse::default()
        .with_partition_index(asked.partition_index)
        .with_error_code(code.code())
        .with_offset(offset)
        .with_timestamp(timestamp)
        .with_leader_epoch(if call.version >= 4 { epoch } else { -1 })
}

/// Answers the log cleaner of another replica.
fn find_first_dirty(
    call: &Call,
    topic: &m::TopicName,
    asked: &ListOffsetsPartition,
) -> Result<OffsetAndTimestamp, ErrorCode> {
    let partition = call
        .services
        .partitions
        .get(topic, asked.partition_index)
        .filter(|p| !p.is_offline());
    let partition = partition.ok_or(ErrorCode::NotLeaderOrFollower)?;
    if let Some(request) = CleaningRequest::of(asked)
        && call
            .authorize(AclOperation::ClusterAction, &topic_key(topic))
            .is_ok()
    {
        request.receive(&partition);
    }
    Ok((partition.cleaned_offset_for(asked), -1, -1))
}

async fn find_offset(
    call: &Call,
    topic: &TopicKey,
    asked: &ListOffsetsPartition,
    isolation: i8,
    stale: &Stale,
    reach: Reach,
) -> Result<OffsetAndTimestamp, LookupError> {
    if asked.timestamp < 0 && !is_known(asked.timestamp, call.version) {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    let partition = find_confirmed(call, topic, asked.partition_index, stale)?;
    check_epoch(asked.current_leader_epoch, partition.leader_epoch().0)?;
    lookup(call, &partition, asked.timestamp, isolation, reach).await
}

/// Whether a version of the request has a special timestamp.
fn is_known(special: i64, version: i16) -> bool {
    let since = match special {
        LATEST | EARLIEST => 1,
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => return false,
    };
    version >= since
}

/// Whether disabling tiered storage has released records that the log lacks. The leader raises its
/// log start with its next commit; until then a consumer could not fetch the earliest offset.
fn is_start_released(image: &ClusterImage, partition: TopicIdPartition, view: &LogView) -> bool {
    let is_tiered = image.is_tiered(partition.topic_id);
    let remote = image.remote_state(partition);
    remote.is_some_and(|log| {
        let released_end = log.tiering().map_or(0, |state| state.released_end_offset);
        view.log_start_offset < released_end
            && start_after_disabling(log, &local_log(view), is_tiered).is_some()
    })
}

async fn lookup(
    call: &Call,
    partition: &Arc<Partition>,
    timestamp: i64,
    isolation: i8,
    reach: Reach,
) -> Result<OffsetAndTimestamp, LookupError> {
    let view = partition.view();
    let epoch_of = |offset: i64| view.epochs.epoch_of(offset).map_or(-1, |e| e.0);
    let limit = if isolation == READ_COMMITTED {
        view.last_stable_offset
    } else {
        view.high_watermark
    };
    let image = call.image();
    let remote = image.remote_log(partition.id());
    let tiered = partition.config().remote_storage_enable || remote.is_some();
    let highest_remote = remote.map_or(-1, |log| last_copied_offset(log, &view));
    let needs_end = !matches!(
        timestamp,
        EARLIEST | EARLIEST_LOCAL | LATEST_TIERED | EARLIEST_PENDING_UPLOAD
    );
    if needs_end && !partition.knows_its_end(&view) {
        return Err(ErrorCode::OffsetNotAvailable.into());
    }
    match timestamp {
        LATEST => Ok((limit, -1, partition.leader_epoch().0)),
        EARLIEST if is_start_released(&image, partition.id(), &view) => {
            Err(ErrorCode::OffsetNotAvailable.into())
        }
        EARLIEST => Ok((view.log_start_offset, -1, epoch_of(view.log_start_offset))),
        EARLIEST_LOCAL => {
            let offset = view.local_log_start_offset;
            Ok((offset, -1, epoch_of(offset)))
        }
        LATEST_TIERED if tiered && highest_remote >= 0 => {
            Ok((highest_remote, -1, epoch_of(highest_remote)))
        }
        EARLIEST_PENDING_UPLOAD if tiered => {
            let offset = (highest_remote + 1).max(view.log_start_offset);
            Ok((offset, -1, epoch_of(offset)))
        }
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Ok(NOTHING),
        MAX_TIMESTAMP => find_max_timestamp(call, partition, &view, limit, reach).await,
        at if at >= 0 => find_timestamp(call, partition, &view, at, limit, reach).await,
        _ => Err(ErrorCode::InvalidRequest.into()),
    }
}

pub async fn offset_for_leader_epoch(
    call: &Call,
    request: m::OffsetForLeaderEpochRequest,
) -> m::OffsetForLeaderEpochResponse {
    let mut claims = Vec::new();
    for topic in &request.topics {
        let asked = topic
            .partitions
            .iter()
            .map(|p| (p.partition, p.current_leader_epoch));
        claims.extend(asked.filter_map(|p| claim(call, request.replica_id, &topic.topic, p)));
    }
    // A consumer truncates to this response.
    let stale = call
        .services
        .leadership
        .unconfirmed(claims, Freshness::Now)
        .await;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let answer = EpochEndOffset::default().with_partition(asked.partition);
            let found = find_confirmed(call, &topic_key(&topic.topic), asked.partition, &stale)
                .and_then(|partition| {
                    check_epoch(asked.current_leader_epoch, partition.leader_epoch().0)?;
                    Ok(partition)
                });
            partitions.push(match found {
                Ok(partition) => {
                    let view = partition.view();
                    let epoch =
                        (asked.leader_epoch >= 0).then_some(LeaderEpoch(asked.leader_epoch));
                    let end = epoch.and_then(|epoch| {
                        if request.replica_id.0 < 0 {
                            partition.consumed_end_for(&view, epoch)
                        } else {
                            view.epochs.end_offset_for(epoch, view.log_end_offset)
                        }
                    });
                    let (epoch, offset) = end.map_or((-1, -1), |(e, o)| (e.0, o));
                    answer.with_leader_epoch(epoch).with_end_offset(offset)
                }
                Err(code) => answer
                    .with_error_code(code.code())
                    .with_leader_epoch(-1)
                    .with_end_offset(-1),
            });
        }
        topics.push(
            OffsetForLeaderTopicResult::default()
                .with_topic(topic.topic)
                .with_partitions(partitions),
        );
    }
    m::OffsetForLeaderEpochResponse::default().with_topics(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_special_timestamp_is_known_from_its_version_on() {
        let since = [
            (LATEST, 1),
            (EARLIEST, 1),
            (MAX_TIMESTAMP, 7),
            (EARLIEST_LOCAL, 8),
            (LATEST_TIERED, 9),
            (EARLIEST_PENDING_UPLOAD, 11),
        ];
        for (special, first) in since {
            for version in 1..=11 {
                assert_eq!(is_known(special, version), version >= first, "{special}");
            }
        }
        assert!(!is_known(-7, 11));
    }
}
