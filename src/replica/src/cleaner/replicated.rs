//! Tombstones and markers go only below the offset up to which every assigned replica had cleaned its log
//! `delete.retention.ms` ago (ADR 56).
//!
//! No copy of a deleted value is left there. Kafka does not ask (KIP-534): a replica that was away, or that was copied from two
//! leaders, may keep the value without its tombstone.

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
use super::{CleaningRequest, Due};
use crate::partition::{Partition, Reach};

const API: (ApiKey, i16) = (ApiKey::ListOffsets, 8);
/// Without an answer, the rounds go on and keep all tombstones.
const TIMEOUT: Duration = Duration::from_secs(1);

/// An empty tagged field of a partition, which asks for [`Partition::tombstone_removal_offset`]. Older releases ignore it.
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
type Asked = (TopicPartition, Option<CleaningRequest>);

/// Sets the `removal_limit` of each plan, with one request to each broker that has another replica.
pub(super) async fn set_removal_limits(
    cleaning: &LogCleaner,
    image: &ClusterImage,
    due: &mut [Due],
) {
    let own = BrokerId(cleaning.node.id());
    let others = |one: &Due| {
        let replicas = image
            .partition(one.partition.id())
            .into_iter()
            .flat_map(|state| &state.replicas);
        replicas.copied().filter(|replica| *replica != own)
    };
    let mut asked = BTreeMap::<BrokerId, Vec<Asked>>::new();
    for one in due.iter_mut() {
        one.plan.removal_limit = match one.reach {
            Reach::Whole => (one.plan.first_dirty_offset.min(one.plan.removal_limit))
                .min(one.partition.tombstone_removal_offset()),
            // The cold tier may have older values of any key.
            Reach::BehindCopies => 0,
        };
        if one.plan.removal_limit > 0 {
            let request = one.expired_offset.map(|expired_offset| CleaningRequest {
                expired_offset,
                cleaned_offset: one.plan.first_dirty_offset,
            });
            for broker in others(one).filter(|broker| image.is_active(*broker)) {
                asked
                    .entry(broker)
                    .or_default()
                    .push((one.partition.topic_partition.clone(), request));
            }
        }
    }
    let asking = asked.into_iter().map(|(broker, partitions)| async move {
        (
            broker,
            first_dirty_offsets(cleaning, broker, partitions).await,
        )
    });
    let answers: BTreeMap<_, _> = join_all(asking).await.into_iter().collect();
    for one in due {
        let name = &one.partition.topic_partition;
        let cleaned = others(one).map(|broker| answers.get(&broker)?.get(name).copied());
        one.plan.removal_limit = cleaned
            .map(Option::unwrap_or_default)
            .fold(one.plan.removal_limit, Offset::min);
    }
}

/// Keeps all tombstones of a partition that has got a replica since the image whose replicas were `asked`: the new one may have
/// copied a value from a leader that has cleaned only afterwards.
pub(super) fn drop_limits_of_changed_replicas(
    asked: &ClusterImage,
    now: &ClusterImage,
    due: &mut [Due],
) {
    for one in due {
        let states = [asked, now].map(|image| image.partition(one.partition.id()));
        let [asked, now] = states.map(|s| s.map(|s| (&s.replicas, &s.assignment_epochs)));
        if asked != now {
            one.plan.removal_limit = 0;
        }
    }
}

/// Where the dirty parts of a broker's replicas begin, as far as the broker answers.
pub(super) async fn first_dirty_offsets(
    cleaning: &LogCleaner,
    broker: BrokerId,
    partitions: Vec<Asked>,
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
    let answer = cleaning.connections.call(broker, API, &request, TIMEOUT);
    let answer = answer.await.unwrap_or_else(|error| {
        tracing::debug!(%broker, %error, "a broker does not say how far its logs are cleaned");
        m::ListOffsetsResponse::default()
    });
    let mut offsets = HashMap::new();
    for topic in answer.topics {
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
