//! The metadata records of 9169f6b, read as today's records of level 1.
//!
//! Fields are read in the order in which they are written here, which is that of the old structs.

use strandline_metadata::features::STRANDLINE_VERSION;
use strandline_metadata::quota::{QuotaEntity, QuotaName, QuotaRate};
use strandline_metadata::{BrokerImage, ConfigResource, Listener, MetadataRecord, PartitionImage};
use strandline_types::{
    BrokerEpoch, BrokerId, Contents, EpochStart, LeaderEpoch, RemoteLogSegmentId,
    RemoteLogSegmentMetadata, RemoteLogSegmentState, TopicId, TopicIdPartition,
};

use super::postcard::{ParseError, Parsed, Reader, unknown};

/// The first byte of a proposal's records.
const FORMAT: u8 = 1;

/// The feature levels of a migrated cluster. They must never change: members that different
/// releases have migrated must hold equal entries.
const LEVELS: [(&str, i16); 4] = [
    (STRANDLINE_VERSION, 1),
    ("metadata.version", 30),
    ("kraft.version", 1),
    ("eligible.leader.replicas.version", 1),
];

/// The records of one proposal.
pub(super) fn batch(r: &mut Reader<'_>) -> Parsed<Vec<MetadataRecord>> {
    match r.byte()? {
        FORMAT => Ok(with_levels(r.list(record)?)),
        other => Err(ParseError::UnknownFormat(other)),
    }
}

/// Adds the feature levels, which 9169f6b did not have, to the records that found the cluster.
pub(super) fn with_levels(mut records: Vec<MetadataRecord>) -> Vec<MetadataRecord> {
    let founds = |record: &MetadataRecord| matches!(record, MetadataRecord::ClusterId(_));
    if records.iter().any(founds) {
        records.extend(LEVELS.map(|(name, level)| MetadataRecord::FeatureLevel {
            name: name.to_owned(),
            level,
        }));
    }
    records
}

fn record(r: &mut Reader<'_>) -> Parsed<MetadataRecord> {
    Ok(match r.u64()? {
        0 => MetadataRecord::ClusterId(r.string()?),
        1 => MetadataRecord::Broker(broker(r)?),
        2 => MetadataRecord::UnregisterBroker(broker_id(r)?),
        3 => MetadataRecord::Topic {
            id: topic_id(r)?,
            name: r.string()?,
        },
        4 => MetadataRecord::Partition {
            topic_id: topic_id(r)?,
            partition: r.i32()?,
            state: partition(r)?,
        },
        5 => MetadataRecord::RemoveTopic { id: topic_id(r)? },
        6 => MetadataRecord::TopicPurged { id: topic_id(r)? },
        7 => MetadataRecord::Config {
            resource: config_resource(r)?,
            key: r.string()?,
            value: r.option(Reader::string)?,
        },
        8 => MetadataRecord::NextProducerId(r.i64()?),
        9 => MetadataRecord::RemoteSegment(remote_segment(r)?),
        10 => MetadataRecord::RemoveRemoteSegment {
            partition: topic_id_partition(r)?,
            id: RemoteLogSegmentId(r.uuid()?),
        },
        11 => voter(r)?,
        12 => MetadataRecord::Quota {
            entity: quota_entity(r)?,
            key: r.string()?,
            rate: r.option(quota_rate)?,
        },
        other => return unknown("a metadata record", other),
    })
}

pub(super) fn broker_id(r: &mut Reader<'_>) -> Parsed<BrokerId> {
    r.i32().map(BrokerId)
}

pub(super) fn topic_id(r: &mut Reader<'_>) -> Parsed<TopicId> {
    r.uuid().map(TopicId)
}

pub(super) fn topic_id_partition(r: &mut Reader<'_>) -> Parsed<TopicIdPartition> {
    Ok(TopicIdPartition {
        topic_id: topic_id(r)?,
        partition: r.i32()?,
    })
}

pub(super) fn voter(r: &mut Reader<'_>) -> Parsed<MetadataRecord> {
    Ok(MetadataRecord::Voter {
        node_id: broker_id(r)?,
        votes: r.bool()?,
    })
}

pub(super) fn broker(r: &mut Reader<'_>) -> Parsed<BrokerImage> {
    Ok(BrokerImage {
        id: broker_id(r)?,
        incarnation: r.uuid()?,
        epoch: BrokerEpoch(r.i64()?),
        rack: r.option(Reader::string)?,
        listeners: r.list(listener)?,
        log_dirs: r.list(Reader::uuid)?,
        fenced: r.bool()?,
        in_controlled_shutdown: r.bool()?,
    })
}

fn listener(r: &mut Reader<'_>) -> Parsed<Listener> {
    Ok(Listener {
        name: r.string()?,
        host: r.string()?,
        port: r.u16()?,
        security_protocol: r.string()?,
    })
}

pub(super) fn partition(r: &mut Reader<'_>) -> Parsed<PartitionImage> {
    Ok(PartitionImage {
        replicas: r.list(broker_id)?,
        isr: r.list(broker_id)?,
        leader: r.option(broker_id)?,
        leader_epoch: LeaderEpoch(r.i32()?),
        partition_epoch: r.i32()?,
        adding_replicas: r.list(broker_id)?,
        removing_replicas: r.list(broker_id)?,
        eligible_leader_replicas: r.list(broker_id)?,
        last_known_leader: r.option(broker_id)?,
        leader_recovering: r.bool()?,
        offline_replicas: r.list(broker_id)?,
        ..PartitionImage::default()
    })
}

pub(super) fn config_resource(r: &mut Reader<'_>) -> Parsed<ConfigResource> {
    match r.u64()? {
        0 => r.string().map(ConfigResource::Topic),
        1 => r.option(broker_id).map(ConfigResource::Broker),
        2 => r.string().map(ConfigResource::Group),
        3 => r.string().map(ConfigResource::ClientMetrics),
        other => unknown("a configuration resource", other),
    }
}

pub(super) fn quota_entity(r: &mut Reader<'_>) -> Parsed<QuotaEntity> {
    let name = |r: &mut Reader<'_>| match r.u64()? {
        0 => Ok(QuotaName::Default),
        1 => r.string().map(QuotaName::Named),
        other => unknown("the name of a quota", other),
    };
    Ok(QuotaEntity {
        user: r.option(name)?,
        client_id: r.option(name)?,
        ip: r.option(name)?,
    })
}

pub(super) fn quota_rate(r: &mut Reader<'_>) -> Parsed<QuotaRate> {
    r.u64().map(f64::from_bits).map(QuotaRate::new)
}

/// The objects keep their keys, which follow from the id, the base offset and the leader epoch.
pub(super) fn remote_segment(r: &mut Reader<'_>) -> Parsed<RemoteLogSegmentMetadata> {
    Ok(RemoteLogSegmentMetadata {
        id: RemoteLogSegmentId(r.uuid()?),
        partition: topic_id_partition(r)?,
        base_offset: r.i64()?,
        end_offset: r.i64()?,
        max_timestamp_ms: r.i64()?,
        broker_id: broker_id(r)?,
        leader_epoch: LeaderEpoch(r.i32()?),
        event_timestamp_ms: r.i64()?,
        segment_leader_epochs: r.list(epoch_start)?,
        contents: Contents::own((r.u64()?, r.u32()?), (r.u64()?, r.u32()?)),
        state: match r.u64()? {
            0 => RemoteLogSegmentState::CopySegmentStarted,
            1 => RemoteLogSegmentState::CopySegmentFinished,
            2 => RemoteLogSegmentState::DeleteSegmentStarted,
            3 => RemoteLogSegmentState::DeleteSegmentFinished,
            other => return unknown("the state of a remote segment", other),
        },
    })
}

fn epoch_start(r: &mut Reader<'_>) -> Parsed<EpochStart> {
    Ok(EpochStart {
        epoch: LeaderEpoch(r.i32()?),
        start_offset: r.i64()?,
    })
}
