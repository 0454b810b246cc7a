//! Tombstones and markers go only below the offset up to which every assigned replica had cleaned
//! its log `delete.retention.ms` ago (ADR 56).
//!
//! No copy of a deleted value is left there. Kafka does not ask (KIP-534): a replica that was down,
//! or that was copied from two leaders, may keep the value without its tombstone.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use strandline_metadata::ClusterImage;
use strandline_types::{BrokerId, Offset, TopicPartition};
use strandline_wire::special_timestamp::FIRST_DIRTY;
use strandline_wire::{ApiKey, ErrorCode, text};

use super::LogCleaner;
use super::{CleaningRequest, DueRound};
use crate::partition::{CleaningScope, Partition};

const API: (ApiKey, i16) = (ApiKey::ListOffsets, 8);
/// Without a response, the rounds continue and keep all tombstones.
const TIMEOUT: Duration = Duration::from_secs(1);

/// An empty tagged field of a partition, which asks for [`Partition::tombstone_removal_offset`].
/// Older releases ignore it.
const REMOVAL_TAG: i32 = 10_001;

impl Partition {
    /// The response to a ListOffsets request with the timestamp [`FIRST_DIRTY`].
    pub fn cleaned_offset_for(&self, request: &ListOffsetsPartition) -> Offset {
        if request.unknown_tagged_fields.contains_key(&REMOVAL_TAG) {
            self.tombstone_removal_offset()
        } else {
            self.first_dirty_offset()
        }
    }
}

/// A partition of a request, and whether its replica should clean further.
type RequestedPartition = (TopicPartition, Option<CleaningRequest>);

/// Sets the `removal_limit` of each plan, with one request to each broker that has another replica.
pub(super) async fn set_removal_limits(
    cleaning: &LogCleaner,
    image: &ClusterImage,
    due: &mut [DueRound],
) {
    let own = BrokerId(cleaning.node.id());
    let others = |round: &DueRound| {
        let replicas = image
            .partition(round.partition.id())
            .into_iter()
            .flat_map(|state| &state.replicas);
        replicas.copied().filter(|replica| *replica != own)
    };
    let mut asked = BTreeMap::<BrokerId, Vec<RequestedPartition>>::new();
    for round in due.iter_mut() {
        round.plan.removal_limit = match round.scope {
            CleaningScope::Whole => (round.plan.first_dirty_offset.min(round.plan.removal_limit))
                .min(round.partition.tombstone_removal_offset()),
            // Remote segments may have older values of any key.
            CleaningScope::BehindCopies => 0,
        };
        if round.plan.removal_limit > 0 {
            let request = round.expired_offset.map(|expired_offset| CleaningRequest {
                expired_offset,
                cleaned_offset: round.plan.first_dirty_offset,
            });
            for broker in others(round).filter(|broker| image.is_active(*broker)) {
                asked
                    .entry(broker)
                    .or_default()
                    .push((round.partition.topic_partition.clone(), request));
            }
        }
    }
    let asking = asked.into_iter().map(|(broker, partitions)| async move {
        (
            broker,
            first_dirty_offsets(cleaning, broker, partitions).await,
        )
    });
    let responses: BTreeMap<_, _> = join_all(asking).await.into_iter().collect();
    for round in due {
        let name = &round.partition.topic_partition;
        let cleaned = others(round).map(|broker| responses.get(&broker)?.get(name).copied());
        round.plan.removal_limit = cleaned
            .map(Option::unwrap_or_default)
            .fold(round.plan.removal_limit, Offset::min);
    }
}

/// Keeps all tombstones of a partition that has got a replica since the image whose replicas were
/// `asked`: the new one may have copied a value from a leader that has cleaned only afterwards.
pub(super) fn drop_limits_of_changed_replicas(
    asked: &ClusterImage,
    now: &ClusterImage,
    due: &mut [DueRound],
) {
    for round in due {
        let states = [asked, now].map(|image| image.partition(round.partition.id()));
        let [asked, now] = states.map(|s| s.map(|s| (&s.replicas, &s.assignment_epochs)));
        if asked != now {
            round.plan.removal_limit = 0;
        }
    }
}

/// The first dirty offsets of a broker's replicas, as far as the broker responds.
pub(super) async fn first_dirty_offsets(
    cleaning: &LogCleaner,
    broker: BrokerId,
    partitions: Vec<RequestedPartition>,
) -> HashMap<TopicPartition, Offset> {
    let topics = partitions.into_iter().map(|(name, request)| {
        let mut partition = ListOffsetsPartition::default()
            .with_partition_index(name.partition)
            .with_timestamp(FIRST_DIRTY);
        partition
            .unknown_tagged_fields
            .insert(REMOVAL_TAG, bytes::Bytes::new());
        if let Some(request) = request {
            request.add_to(&mut partition);
        }
        ListOffsetsTopic::default()
            .with_name(m::TopicName(text(name.topic.to_string())))
            .with_partitions(vec![partition])
    });
    let request = m::ListOffsetsRequest::default()
        .with_replica_id(m::BrokerId(cleaning.node.id()))
        .with_topics(topics.collect());
    let response = cleaning.connections.call(broker, API, &request, TIMEOUT);
    let response = response.await.unwrap_or_else(|error| {
        tracing::debug!(%broker, %error, "a broker does not say how far its logs are cleaned");
        m::ListOffsetsResponse::default()
    });
    let mut offsets = HashMap::new();
    for topic in response.topics {
        for found in topic.partitions {
            let partition = TopicPartition::new(topic.name.as_str(), found.partition_index);
            if found.error_code == ErrorCode::None.code() {
                offsets.insert(partition, found.offset);
            } else if found.error_code == ErrorCode::TopicAuthorizationFailed.code() {
                tracing::warn!(%broker, %partition, "tombstones stay, because this broker lacks ClusterAction");
            }
        }
    }
    offsets
}
