//! The controller's decisions: [`decide`] takes the image and a [`Command`] and returns the records to commit and the
//! answer. Nothing here acts; the quorum commits the records first. Brokers forward a command unchanged, so any of them
//! can take a request and hand it to the active controller.

mod balancing;
mod brokers;
mod bundles;
mod client_metrics;
mod clones;
mod configs;
#[cfg(test)]
mod directory_tests;
mod extension;
mod internal_topics;
mod links;
mod min_isr;
mod partitions;
mod placement;
mod quotas;
mod reassignment;
mod recovery;
mod registration;
mod remote;
mod remote_pages;
mod remote_store;
mod restore;
mod rewrites;
mod security;
mod shared_objects;
mod standing;
#[cfg(test)]
mod tests;
mod tiering;
mod topics;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use strandline_types::acl::{Acl, AclFilter};
use strandline_types::delegation_token::DelegationToken;
use strandline_types::{
    BrokerEpoch, BrokerId, NewGeneration, Offset, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    TopicId, TopicIdPartition, TopicPartition,
};
use thiserror::Error;

pub use balancing::BalancingCommand;
pub use bundles::BundleCommand;
pub use clones::{ClonedPartition, NewClone};
pub use configs::{ConfigChange, ConfigOperation};
pub use extension::{ControllerDecision, decide_command};
pub use internal_topics::InternalTopic;
pub use partitions::{ElectionKind, IsrChange, imbalanced_partitions};
pub use quotas::QuotaChange;
pub use reassignment::Reassignment;
pub use recovery::{RecoveryCommand, check_restored};
pub use registration::{FoundReplica, OUTDATED_DIRECTORIES, Registration};
pub use remote::RemoteLogCut;
pub use remote_pages::{NewPage, TakenFromPage};
pub(crate) use remote_store::parse_store_value;
pub use remote_store::{
    KnownRemoteStore, RemoteStoreStep, other_remote_stores, prefix_command, remote_store_key,
};
pub use rewrites::{Replacement, UNKNOWN_UPLOADER};
pub use security::ScramChange;
pub use tiering::{TierAction, TierRequest, leads_tier, tier_command, tiering_epoch};
pub use topics::NewTopic;

use crate::config::BrokerConfig;
use crate::features::{self, FeatureUpdate};
use crate::image::ClusterImage;
use crate::record::{ConfigResource, Listener, MetadataRecord};
use standing::{Standing, replicas_are};

/// Producer ids are handed out in blocks of this many.
pub const PRODUCER_ID_BLOCK: i64 = 1000;

/// A request for a decision of the controller.
#[derive(Clone, Debug, Encode, Decode)]
pub enum Command {
    /// With the replicas that lie in the broker's log directories.
    #[n(0)]
    RegisterBroker(#[n(0)] Registration, #[n(1)] Vec<FoundReplica>),
    #[n(1)]
    FenceBroker {
        #[n(0)]
        id: BrokerId,
        #[n(1)]
        epoch: BrokerEpoch,
    },
    #[n(2)]
    UnfenceBroker {
        #[n(0)]
        id: BrokerId,
        #[n(1)]
        epoch: BrokerEpoch,
    },
    #[n(3)]
    ShutDownBroker {
        #[n(0)]
        id: BrokerId,
        #[n(1)]
        epoch: BrokerEpoch,
    },
    #[n(4)]
    UnregisterBroker(#[n(0)] BrokerId),
    /// The log directory of these replicas has failed.
    #[n(5)]
    ReplicasFailed {
        #[n(0)]
        id: BrokerId,
        #[n(1)]
        epoch: BrokerEpoch,
        #[n(2)]
        partitions: Vec<TopicIdPartition>,
    },
    #[n(6)]
    CreateTopic(#[n(0)] NewTopic),
    /// Adds partitions up to `count`. `assignments` names the replicas of the new ones, where the client does.
    #[n(7)]
    CreatePartitions {
        #[n(0)]
        topic: String,
        #[n(1)]
        count: i32,
        #[n(2)]
        assignments: Option<Vec<Vec<BrokerId>>>,
    },
    #[n(8)]
    DeleteTopic(#[n(0)] TopicId),
    /// The objects of a deleted topic are gone.
    #[n(9)]
    TopicPurged(#[n(0)] TopicId),
    #[n(10)]
    AlterConfigs {
        #[n(0)]
        resource: ConfigResource,
        #[n(1)]
        changes: Vec<ConfigChange>,
    },
    /// All keys of one resource (the old `AlterConfigs`).
    #[n(11)]
    ReplaceConfigs {
        #[n(0)]
        resource: ConfigResource,
        #[n(1)]
        configs: BTreeMap<String, String>,
    },
    #[n(12)]
    AllocateProducerIds,
    #[n(13)]
    UpdateRemoteSegment(#[n(0)] RemoteLogSegmentMetadata),
    /// No process will finish this copy. Refused if the copy has finished: the sender may not know so yet, and readers
    /// may rely on the copy already.
    #[n(14)]
    AbandonCopy {
        #[n(0)]
        partition: TopicIdPartition,
        #[n(1)]
        id: RemoteLogSegmentId,
    },
    #[n(15)]
    AlterIsr {
        #[n(0)]
        broker: BrokerId,
        #[n(1)]
        broker_epoch: BrokerEpoch,
        #[n(2)]
        changes: Vec<IsrChange>,
    },
    #[n(16)]
    ElectLeaders {
        #[n(0)]
        kind: ElectionKind,
        /// `None`: every partition.
        #[n(1)]
        partitions: Option<Vec<TopicPartition>>,
    },
    #[n(17)]
    AlterReassignments(#[n(0)] Vec<Reassignment>),
    #[n(18)]
    AlterQuotas(#[n(0)] Vec<QuotaChange>),
    /// Whether a controller votes in the metadata quorum.
    #[n(19)]
    SetVoter {
        #[n(0)]
        node_id: BrokerId,
        #[n(1)]
        votes: bool,
    },
    /// A leader's log and its cold tier have diverged.
    #[n(20)]
    CutRemoteLog(#[n(0)] RemoteLogCut),
    #[n(21)]
    NoteRemoteStore(#[n(0)] RemoteStoreStep),
    /// Nothing can be appended to these replicas, because their disk is full.
    #[n(22)]
    ReplicasFull {
        #[n(0)]
        id: BrokerId,
        #[n(1)]
        epoch: BrokerEpoch,
        #[n(2)]
        partitions: Vec<TopicIdPartition>,
    },
    /// These replicas can be used again.
    #[n(23)]
    ReplicasUsable {
        #[n(0)]
        id: BrokerId,
        #[n(1)]
        epoch: BrokerEpoch,
        #[n(2)]
        partitions: Vec<TopicIdPartition>,
    },
    /// Changes finalised levels, all or none.
    #[n(24)]
    UpdateFeatures {
        #[n(0)]
        updates: Vec<FeatureUpdate>,
        /// Change nothing.
        #[n(1)]
        validate_only: bool,
    },
    /// A page takes the place of older remote segments.
    #[n(25)]
    AddPage(#[n(0)] NewPage),
    /// Segments of a page are to be deleted.
    #[n(26)]
    TakeFromPage(#[n(0)] TakenFromPage),
    #[n(27)]
    CreateAcls(#[n(0)] Vec<Acl>),
    #[n(28)]
    DeleteAcls(#[n(0)] Vec<AclFilter>),
    #[n(29)]
    AlterScram(#[n(0)] Vec<ScramChange>),
    /// A new token, or another end of one that is there.
    #[n(30)]
    PutDelegationToken {
        #[n(0)]
        token: DelegationToken,
        #[n(1)]
        is_new: bool,
    },
    #[n(31)]
    RemoveDelegationTokens(#[n(0)] Vec<String>),
    /// A leader's step in the tiering of its partition. Level 3.
    #[n(32)]
    Tier(#[n(0)] Box<TierRequest>),
    /// A new generation of the prefix of the store with this id. Level 3.
    #[n(41)]
    AdvancePrefix(#[n(0)] Option<String>, #[n(1)] NewGeneration),
    /// A broker has found another history at the prefix of the store with this id. Level 3.
    #[n(42)]
    DisputePrefix(#[n(0)] Option<String>),
    /// A broker has opened or closed listeners.
    #[n(43)]
    UpdateListeners {
        #[n(0)]
        id: BrokerId,
        #[n(1)]
        epoch: BrokerEpoch,
        #[n(2)]
        listeners: Vec<Listener>,
    },
    /// A step of disaster recovery. Level 3.
    #[n(44)]
    Recovery(#[n(0)] Box<RecoveryCommand>),
    /// Level 3.
    #[n(45)]
    Bundle(#[n(0)] Box<BundleCommand>),
    /// The objects of these released entries, each given with its base offset, are deleted. Level 3.
    #[n(46)]
    ForgetSegments(#[n(0)] Vec<(TopicIdPartition, Offset, RemoteLogSegmentId)>),
    /// A step of a decommission or a balance. Level 3.
    #[n(47)]
    Balancing(#[n(0)] BalancingCommand),
}

/// The records to commit, and the answer to the command's sender after the commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub records: Vec<MetadataRecord>,
    pub answer: Answer,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Answer {
    /// The image after says it all.
    #[n(0)]
    Done,
    /// The first of [`PRODUCER_ID_BLOCK`] producer ids.
    #[n(1)]
    FirstProducerId(#[n(0)] i64),
    /// One result for each part of the command, in its order.
    #[n(2)]
    Results(#[n(0)] Vec<Result<(), Refusal>>),
    #[n(3)]
    Elections(#[n(0)] Vec<(TopicPartition, Result<(), Refusal>)>),
    /// The entries that each filter has matched.
    #[n(4)]
    Acls(#[n(0)] Vec<Vec<Acl>>),
}

/// Why a command is refused; the broker maps each to Kafka's code.
#[derive(Clone, Debug, PartialEq, Eq, Error, Encode, Decode)]
pub enum Refusal {
    #[error("{0}")]
    #[n(0)]
    InvalidTopic(#[n(0)] String),
    #[error("Topic '{0}' already exists.")]
    #[n(1)]
    TopicExists(#[n(0)] String),
    #[error("This server does not host this topic-partition.")]
    #[n(2)]
    UnknownTopic,
    #[error("The topic '{0}' does not exist.")]
    #[n(3)]
    NoSuchTopic(#[n(0)] String),
    #[error("{0}")]
    #[n(4)]
    NoSuchPartition(#[n(0)] String),
    #[error("This server does not host this topic ID.")]
    #[n(5)]
    UnknownTopicId,
    #[error("{0}")]
    #[n(6)]
    InvalidPartitions(#[n(0)] String),
    #[error("{0}")]
    #[n(7)]
    InvalidReplicationFactor(#[n(0)] String),
    #[error("{0}")]
    #[n(8)]
    InvalidReplicaAssignment(#[n(0)] String),
    #[error("{0}")]
    #[n(9)]
    InvalidConfig(#[n(0)] String),
    #[error("{0}")]
    #[n(10)]
    InvalidRequest(#[n(0)] String),
    /// A leader that has been replaced, or a step that does not follow from the segment's state.
    #[error("{0}")]
    #[n(11)]
    Fenced(#[n(0)] String),
    #[error("This server knows an older state than the one that the request speaks of.")]
    #[n(12)]
    NotController,
    #[error("The request is based on an older state of the partition.")]
    #[n(13)]
    InvalidUpdateVersion,
    #[error("Broker {0} has registered again since.")]
    #[n(14)]
    StaleBrokerEpoch(#[n(0)] BrokerId),
    #[error("Replica {0} may not join the ISR.")]
    #[n(15)]
    IneligibleReplica(#[n(0)] BrokerId),
    #[error("The cluster's id is {0}.")]
    #[n(16)]
    InconsistentClusterId(#[n(0)] String),
    #[error("Broker ID {0} is not currently registered")]
    #[n(17)]
    BrokerIdNotRegistered(#[n(0)] BrokerId),
    #[error("Leader election not needed for topic partition.")]
    #[n(18)]
    ElectionNotNeeded,
    #[error("The preferred leader was not available.")]
    #[n(19)]
    PreferredLeaderNotAvailable,
    #[error("Eligible topic partition leaders are not available.")]
    #[n(20)]
    EligibleLeadersNotAvailable,
    #[error("No partition reassignment is in progress.")]
    #[n(21)]
    NoReassignmentInProgress,
    #[error("{0}")]
    #[n(23)]
    InvalidFeatureLevel(#[n(0)] String),
    /// Another process that lives has the broker's id.
    #[error("{0}")]
    #[n(22)]
    DuplicateBroker(#[n(0)] String),
    #[error("{0}")]
    #[n(24)]
    ResourceNotFound(#[n(0)] String),
    #[error("{0}")]
    #[n(25)]
    UnacceptableCredential(#[n(0)] String),
}

/// The input of a decision beside the image.
#[derive(Clone, Debug, Default)]
pub struct ControllerContext {
    /// The controller's own broker configuration; gives topics their defaults.
    pub broker: BrokerConfig,
    /// `remote.log.storage.system.enable`
    pub remote_enabled: bool,
    /// The processes of the cluster; given where levels of features are to change.
    pub members: Vec<features::Member>,
    /// The first records of a new cluster.
    pub first_records: Vec<MetadataRecord>,
}

/// Decides about one command. No record is newer than the finalised level.
pub fn decide(
    image: &ClusterImage,
    context: &ControllerContext,
    command: Command,
) -> Result<Decision, Refusal> {
    tiering::refuse_unfenced(image, &command)?;
    let mut decision = decide_at_any_level(image, context, command)?;
    let elections = remote::unclean_elections(image, &decision.records);
    decision.records.extend(elections);
    features::check_level(image, decision.records.iter().map(MetadataRecord::level))?;
    Ok(decision)
}

fn decide_at_any_level(
    image: &ClusterImage,
    context: &ControllerContext,
    command: Command,
) -> Result<Decision, Refusal> {
    let records = match command {
        Command::RegisterBroker(new, found) => registration::register(image, context, new, &found)?,
        Command::FenceBroker { id, epoch } => brokers::fence(image, context, id, epoch)?,
        Command::UnfenceBroker { id, epoch } => brokers::unfence(image, context, id, epoch)?,
        Command::ShutDownBroker { id, epoch } => brokers::shut_down(image, context, id, epoch)?,
        Command::UpdateListeners {
            id,
            epoch,
            listeners,
        } => brokers::update_listeners(image, id, epoch, listeners)?,
        Command::UnregisterBroker(id) => brokers::unregister(image, id)?,
        Command::ReplicasFailed {
            id,
            epoch,
            partitions,
        } => replicas_are(image, context, (id, epoch), &partitions, Standing::Failed)?,
        Command::ReplicasFull {
            id,
            epoch,
            partitions,
        } => replicas_are(image, context, (id, epoch), &partitions, Standing::Full)?,
        Command::ReplicasUsable {
            id,
            epoch,
            partitions,
        } => replicas_are(image, context, (id, epoch), &partitions, Standing::Usable)?,
        Command::CreateTopic(new) => {
            restore::check_placed(image)?;
            topics::create_topic(image, context, &new)?
        }
        Command::CreatePartitions {
            topic,
            count,
            assignments,
        } => {
            links::refuse_mirror(image, &topic)?;
            topics::create_partitions(image, &topic, count, assignments)?
        }
        Command::DeleteTopic(id) => topics::delete_topic(image, id)?,
        Command::TopicPurged(id) => vec![MetadataRecord::TopicPurged { id }],
        Command::AlterConfigs { resource, changes } => {
            configs::alter_configs(image, context, &resource, &changes)?
        }
        Command::ReplaceConfigs { resource, configs } => {
            configs::replace_configs(image, context, &resource, &configs)?
        }
        Command::AllocateProducerIds => {
            let first = image.first_free_producer_id();
            let next = MetadataRecord::NextProducerId(first + PRODUCER_ID_BLOCK);
            return Ok(Decision {
                records: vec![next],
                answer: Answer::FirstProducerId(first),
            });
        }
        Command::UpdateFeatures {
            updates,
            validate_only,
        } => {
            let mut records = features::update(image, &context.members, &updates)?;
            records.retain(|_| !validate_only);
            records
        }
        Command::CreateAcls(acls) => security::create_acls(image, acls),
        Command::DeleteAcls(filters) => return Ok(security::delete_acls(image, &filters)),
        Command::AlterScram(changes) => return Ok(security::alter_scram(image, changes)),
        Command::PutDelegationToken { token, is_new } => security::put_token(image, token, is_new)?,
        Command::RemoveDelegationTokens(ids) => security::remove_tokens(image, ids),
        Command::AlterQuotas(changes) => quotas::alter_quotas(image, &changes)?,
        Command::SetVoter { node_id, votes } => vec![MetadataRecord::Voter { node_id, votes }],
        Command::Recovery(command) => recovery::decide(image, context, *command)?,
        Command::Balancing(command) => balancing::decide(image, context, command)?,
        Command::Bundle(command) => return bundles::decide(image, *command),
        Command::ForgetSegments(entries) => remote::forget_segments(image, entries),
        Command::Tier(request) => tiering::decide(image, *request)?,
        Command::AbandonCopy { partition, id } => remote::abandon_copy(image, partition, id)?,
        Command::CutRemoteLog(cut) => remote::cut_remote_log(image, &cut)?,
        Command::AddPage(new) => remote_pages::add_page(image, &new)?,
        Command::TakeFromPage(taken) => remote_pages::take_from_page(image, &taken)?,
        Command::NoteRemoteStore(step) => remote_store::note_remote_store(image, step)?,
        Command::AdvancePrefix(store, new) => remote_store::advance_prefix(image, store, new),
        Command::DisputePrefix(store) => remote_store::dispute_prefix(image, store),
        Command::UpdateRemoteSegment(segment) => remote::update_remote_segment(image, segment)?,
        Command::AlterIsr {
            broker,
            broker_epoch,
            changes,
        } => return partitions::alter_isr(image, context, broker, broker_epoch, &changes),
        Command::ElectLeaders { kind, partitions } => {
            let chosen = partitions.as_deref();
            return Ok(partitions::elect_leaders(image, context, kind, chosen));
        }
        Command::AlterReassignments(wishes) => {
            return Ok(reassignment::alter_reassignments(image, context, &wishes));
        }
    };
    Ok(Decision {
        records,
        answer: Answer::Done,
    })
}
