//! The records that the quorum replicates, in CBOR with numbered variants and fields.
//!
//! A release may add fields and variants, and never gives a number away again. `tests/tidy/fields.tsv` lists every number with
//! the level of `strandline.version` that brought it.

use minicbor::{Decode, Encode};
use strandline_types::acl::Acl;
use strandline_types::delegation_token::DelegationToken;
use strandline_types::scram::{ScramCredential, ScramMechanism};
use strandline_types::{
    BrokerId, LeaderEpoch, ObjectName, PartitionId, PrefixHistory, RemoteLogSegmentId,
    RemoteLogSegmentMetadata, TopicId, TopicIdPartition,
};
use thiserror::Error;

use crate::SegmentBundle;
use crate::balancing::BalancingRecord;
use crate::config::dead_letters;
use crate::config::{FORMAT_KEY, TABLE_JSON_KEY};
use crate::features::{LEVEL_3, LEVEL_4, LEVEL_5};
use crate::image::{BrokerImage, PartitionImage, TieringState};
use crate::quota::{QuotaEntity, QuotaRate};
use crate::recovery::RecoveryRecord;
use crate::restored::UnplacedTopics;

/// A change of the cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum MetadataRecord {
    #[n(0)]
    ClusterId(#[n(0)] String),
    /// A new incarnation of a broker, or a change of its standing (fenced, shutting down).
    #[n(1)]
    Broker(#[n(0)] BrokerImage),
    /// The broker is gone for good.
    #[n(2)]
    UnregisterBroker(#[n(0)] BrokerId),
    #[n(3)]
    Topic {
        #[n(0)]
        id: TopicId,
        #[n(1)]
        name: String,
    },
    #[n(4)]
    Partition {
        #[n(0)]
        topic_id: TopicId,
        #[n(1)]
        partition: PartitionId,
        #[n(2)]
        state: PartitionImage,
    },
    /// The topic is gone for clients; its remote data waits to be purged.
    #[n(5)]
    RemoveTopic {
        #[n(0)]
        id: TopicId,
    },
    /// The deleted topic's objects are gone as well.
    #[n(6)]
    TopicPurged {
        #[n(0)]
        id: TopicId,
    },
    /// `None` removes the key.
    #[n(7)]
    Config {
        #[n(0)]
        resource: ConfigResource,
        #[n(1)]
        key: String,
        #[n(2)]
        value: Option<String>,
    },
    /// Producer ids below this one have been handed out.
    #[n(8)]
    NextProducerId(#[n(0)] i64),
    /// Adds a remote segment or moves it to its next state.
    #[n(9)]
    RemoteSegment(#[n(0)] RemoteLogSegmentMetadata),
    /// The segment's objects are deleted; forget it.
    #[n(10)]
    RemoveRemoteSegment {
        #[n(0)]
        partition: TopicIdPartition,
        #[n(1)]
        id: RemoteLogSegmentId,
    },
    /// Whether a controller is to vote in the metadata quorum, whatever `controller.quorum.voters` says.
    #[n(11)]
    Voter {
        #[n(0)]
        node_id: BrokerId,
        #[n(1)]
        votes: bool,
    },
    /// `None` removes the key.
    #[n(12)]
    Quota {
        #[n(0)]
        entity: QuotaEntity,
        #[n(1)]
        key: String,
        #[n(2)]
        rate: Option<QuotaRate>,
    },
    /// All replicas of a partition that lost everything and have not been in sync since.
    #[n(13)]
    LostReplicas {
        #[n(0)]
        partition: TopicIdPartition,
        #[n(1)]
        replicas: Vec<BrokerId>,
    },
    /// The finalised level of a feature; 0 switches the feature off.
    #[n(14)]
    FeatureLevel {
        #[n(0)]
        name: String,
        #[n(1)]
        level: i16,
    },
    /// A deleted topic whose remote data waits to be purged. Only snapshots have this record.
    #[n(15)]
    DeletedTopic {
        #[n(0)]
        id: TopicId,
        #[n(1)]
        name: String,
    },
    /// How many segments of a topic name an object that others name as well; 0 forgets the topic.
    #[n(16)]
    SharedObject {
        #[n(0)]
        object: ObjectName,
        #[n(1)]
        topic_id: TopicId,
        #[n(2)]
        names: u32,
    },
    #[n(17)]
    AddAcl(#[n(0)] Acl),
    #[n(18)]
    RemoveAcl(#[n(0)] Acl),
    /// `None` removes the credential.
    #[n(19)]
    ScramCredential {
        #[n(0)]
        user: String,
        #[n(1)]
        mechanism: ScramMechanism,
        #[n(2)]
        credential: Option<ScramCredential>,
    },
    #[n(20)]
    DelegationToken(#[n(0)] DelegationToken),
    #[n(21)]
    RemoveDelegationToken(#[n(0)] String),
    /// A partition with remote segments has elected a leader that may lack committed records.
    /// A snapshot also has this record before the remote segments, for any partition.
    #[n(22)]
    UncleanElection {
        #[n(0)]
        partition: TopicIdPartition,
        #[n(1)]
        leader_epoch: LeaderEpoch,
    },
    #[n(23)]
    Tiering {
        #[n(0)]
        partition: TopicIdPartition,
        #[n(1)]
        state: TieringState,
    },
    /// Moves every remote segment of the partition to `DeleteSegmentStarted`.
    #[n(24)]
    ReleaseRemoteSegments {
        #[n(0)]
        partition: TopicIdPartition,
    },
    /// The generation of a store's prefix; `store` is the id that the brokers' properties give it.
    #[n(32)]
    PrefixHistory {
        #[n(0)]
        store: Option<String>,
        #[n(1)]
        history: PrefixHistory,
    },
    /// Upload numbers up to this one are taken.
    #[n(33)]
    NewestUpload(#[n(0)] u64),
    /// The topics of a restore that wait for their brokers; `None` once they are created.
    #[n(34)]
    UnplacedTopics(#[n(0)] Option<UnplacedTopics>),
    /// Restore points, restores and clones.
    #[n(35)]
    Recovery(#[n(0)] Box<RecoveryRecord>),
    /// Adds a segment bundle, or moves it to its next state.
    #[n(36)]
    Bundle(#[n(0)] SegmentBundle),
    #[n(37)]
    RemoveBundle(#[n(0)] RemoteLogSegmentId),
    /// Decommissions, balances and their moves.
    #[n(38)]
    Balancing(#[n(0)] BalancingRecord),
}

/// An earlier release rejects every change of a topic or group that has a key which it does not know.
fn is_key_of_level_5(resource: &ConfigResource, key: &str) -> bool {
    match resource {
        ConfigResource::Topic(_) => {
            ["max.decompressed.message.bytes", FORMAT_KEY, TABLE_JSON_KEY].contains(&key)
        }
        ConfigResource::Group(_) => crate::config::group_def(key).is_some_and(|def| def.internal),
        _ => false,
    }
}

impl MetadataRecord {
    /// The level of `strandline.version` that has this record with all its fields. A record is not written below it.
    pub fn level(&self) -> i16 {
        match self {
            Self::Partition { state, .. } if state.assignment_epochs.is_some() => LEVEL_3,
            Self::Config {
                resource: ConfigResource::Topic(_) | ConfigResource::Group(_),
                key,
                value: Some(_),
            } if key.starts_with(dead_letters::KEY_PREFIX) || key == crate::config::RELAY_KEY => {
                LEVEL_4
            }
            Self::Config {
                resource,
                key,
                value: Some(_),
            } if is_key_of_level_5(resource, key) => LEVEL_5,
            Self::ClusterId(_)
            | Self::Broker(_)
            | Self::UnregisterBroker(_)
            | Self::Topic { .. }
            | Self::Partition { .. }
            | Self::RemoveTopic { .. }
            | Self::TopicPurged { .. }
            | Self::Config { .. }
            | Self::NextProducerId(_)
            | Self::RemoveRemoteSegment { .. }
            | Self::Voter { .. }
            | Self::Quota { .. }
            | Self::LostReplicas { .. }
            | Self::FeatureLevel { .. }
            | Self::DeletedTopic { .. } => 1,
            Self::RemoteSegment(entry) if entry.id.format().is_parquet() => LEVEL_5,
            // Pages, and segments in objects that another copy has written.
            Self::RemoteSegment(entry) => {
                let mut extents = entry.extents();
                let other = extents.any(|(e, _)| e.store.is_some() || e.key.is_some());
                if other { 2 } else { 1 }
            }
            Self::SharedObject { .. }
            | Self::AddAcl(_)
            | Self::RemoveAcl(_)
            | Self::ScramCredential { .. }
            | Self::DelegationToken(_)
            | Self::RemoveDelegationToken(_) => 2,
            Self::UncleanElection { .. }
            | Self::Tiering { .. }
            | Self::ReleaseRemoteSegments { .. }
            | Self::PrefixHistory { .. }
            | Self::NewestUpload(_)
            | Self::UnplacedTopics(_)
            | Self::Bundle(_)
            | Self::RemoveBundle(_)
            | Self::Balancing(_)
            | Self::Recovery(_) => LEVEL_3,
        }
    }
}

/// The resource that a configuration belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum ConfigResource {
    #[n(0)]
    Topic(#[n(0)] String),
    /// `None`: the default of all brokers.
    #[n(1)]
    Broker(#[n(0)] Option<BrokerId>),
    #[n(2)]
    Group(#[n(0)] String),
    #[n(3)]
    ClientMetrics(#[n(0)] String),
}

/// A named endpoint of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Listener {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub host: String,
    #[n(2)]
    pub port: u16,
    /// `PLAINTEXT`, `SSL`, …
    #[n(3)]
    pub security_protocol: String,
}

/// Bytes that are no metadata records of this release.
#[derive(Debug, Error)]
pub enum RecordBatchError {
    #[error("metadata of a newer release: {0}")]
    Newer(minicbor::decode::Error),
    #[error("corrupt metadata: {0}")]
    Damaged(minicbor::decode::Error),
}

impl From<minicbor::decode::Error> for RecordBatchError {
    fn from(error: minicbor::decode::Error) -> Self {
        if error.is_unknown_variant() {
            Self::Newer(error)
        } else {
            Self::Damaged(error)
        }
    }
}

pub fn encode_records(records: &[MetadataRecord]) -> Vec<u8> {
    minicbor::to_vec(records).expect("records encode to memory")
}

pub fn decode_records(bytes: &[u8]) -> Result<Vec<MetadataRecord>, RecordBatchError> {
    Ok(minicbor::decode(bytes)?)
}
