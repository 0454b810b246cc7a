//! The durable state of a consumer group, one type for each of Kafka's record types.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Serialize, Serializer};
use strandline_types::{TimestampMs, TopicId, TopicIdPartition};
use strandline_wire::share::TopicData;

pub type Partitions = BTreeSet<TopicIdPartition>;
/// Partitions, each with the member epoch in which the member received it (KIP-1251).
pub type PartitionEpochs = BTreeMap<TopicIdPartition, i32>;

/// The member epoch of a static member that has left and will return.
pub(super) const AWAY_EPOCH: i32 = -2;

/// The memory for one partition in one set or map.
pub(super) const PARTITION_BYTES: usize = 48;
/// The memory for a name in a set, without its text.
const NAME_BYTES: usize = 64;
const MEMBER_BYTES: usize = 600;

/// A record of a consumer group. `None` is a tombstone; the text is a member id or a pattern.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum ConsumerRecord {
    GroupEpoch(Option<GroupEpoch>),
    Member(String, Option<Box<MemberMetadata>>),
    TargetEpoch(Option<TargetEpoch>),
    Target(
        String,
        #[serde(serialize_with = "serialize_target")] Option<Partitions>,
    ),
    Current(String, Option<CurrentAssignment>),
    Pattern(String, Option<ResolvedPattern>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct GroupEpoch {
    pub epoch: i32,
    /// Covers the ids and partition counts of the subscribed topics.
    pub metadata_hash: i64,
}

/// The group epoch for which the target assignment was computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct TargetEpoch {
    pub epoch: i32,
    pub timestamp_ms: TimestampMs,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct MemberMetadata {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: BTreeSet<String>,
    /// A regular expression for further topics; empty if there is none.
    pub pattern: String,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<String>,
    /// Set for a member that uses JoinGroup and SyncGroup.
    pub classic: Option<ClassicMetadata>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClassicMetadata {
    pub session_timeout_ms: i32,
    /// In the member's order of preference.
    #[serde(serialize_with = "serialize_protocol_names")]
    pub protocols: Vec<(String, Bytes)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum MemberState {
    #[default]
    Stable,
    /// The member must revoke partitions before it gets the next epoch.
    Unrevoked,
    /// The member waits for partitions that others still have.
    Unreleased,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CurrentAssignment {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: MemberState,
    #[serde(serialize_with = "serialize_epochs")]
    pub assigned: PartitionEpochs,
    #[serde(serialize_with = "serialize_epochs")]
    pub revoking: PartitionEpochs,
}

/// The topics that match a regular expression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ResolvedPattern {
    pub topics: BTreeSet<String>,
    /// [`ClusterView::version`](super::ClusterView::version) of the metadata that was searched.
    pub version: i64,
    pub timestamp_ms: TimestampMs,
}

#[expect(clippy::ref_option, reason = "serde's signature")]
fn serialize_target<S: Serializer>(target: &Option<Partitions>, to: S) -> Result<S::Ok, S::Error> {
    let by_topic =
        |all: &Partitions| TopicData::group(all.iter().map(|p| (p.topic_id, p.partition)));
    target.as_ref().map(by_topic).serialize(to)
}

/// Each partition is a pair of its number and its epoch.
fn serialize_epochs<S: Serializer>(epochs: &PartitionEpochs, to: S) -> Result<S::Ok, S::Error> {
    let pairs = epochs
        .iter()
        .map(|(p, epoch)| (p.topic_id, (p.partition, *epoch)));
    TopicData::group(pairs).serialize(to)
}

fn serialize_protocol_names<S: Serializer>(
    protocols: &[(String, Bytes)],
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_seq(protocols.iter().map(|(name, _)| name))
}

impl CurrentAssignment {
    /// Of a member that joins.
    pub(super) const NONE: Self = Self {
        epoch: 0,
        previous_epoch: -1,
        state: MemberState::Stable,
        assigned: BTreeMap::new(),
        revoking: BTreeMap::new(),
    };

    /// The partitions that no other member may get.
    pub(super) fn held(&self) -> impl Iterator<Item = &TopicIdPartition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Includes the entries in the index of owners.
    pub(super) fn bytes(&self) -> usize {
        (self.assigned.len() + self.revoking.len()) * 2 * PARTITION_BYTES
    }
}

impl MemberMetadata {
    pub(super) fn bytes(&self) -> usize {
        let optional = [&self.instance_id, &self.rack_id, &self.assignor];
        let texts = optional.into_iter().flatten();
        let texts = texts.chain([&self.client_id, &self.client_host, &self.pattern]);
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        let protocols = protocols.map(|(name, metadata)| NAME_BYTES + name.len() + metadata.len());
        // A text may also be the key of an index.
        MEMBER_BYTES
            + 2 * texts.map(String::len).sum::<usize>()
            + names_bytes(&self.topics)
            + protocols.sum::<usize>()
    }
}

/// Includes the entries in the index of subscribed topics.
pub(super) fn names_bytes(names: &BTreeSet<String>) -> usize {
    names.iter().map(|name| 2 * (NAME_BYTES + name.len())).sum()
}

/// Groups sorted partitions by their topics, as the protocol and the records have them.
pub fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicIdPartition>,
) -> Vec<(TopicId, Vec<i32>)> {
    let mut topics: Vec<(TopicId, Vec<i32>)> = Vec::new();
    for partition in partitions {
        match topics.last_mut() {
            Some((id, indexes)) if *id == partition.topic_id => indexes.push(partition.partition),
            _ => topics.push((partition.topic_id, vec![partition.partition])),
        }
    }
    topics
}
