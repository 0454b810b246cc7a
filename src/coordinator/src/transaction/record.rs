//! The records of `__transaction_state` in Kafka's own format, so that Kafka's decoder and Kafka's brokers read them.
//!
//! | | version | fields |
//! |---|---|---|
//! | key | 0 | transactional id |
//! | value | 0 | producer id i64, epoch i16, time-out i32, state i8, nullable list of (topic, list of partitions i32), last update i64, start i64 |
//! | value | 1 | the same with compact lengths; tags: 0 previous producer id, 1 next producer id, 2 client's `transaction.version` |
//!
//! Versions are i16. A null value is a tombstone. The list is null in the state Empty, and only there.
//!
//! Kafka keeps the producer's last epoch in memory only, so that a retried InitProducerId is fenced after a failover
//! (KAFKA-20357). Here, a record header keeps the epoch: `strandline.last.epoch`, i16. Kafka ignores headers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use strandline_types::TopicPartition;
use strandline_wire::batch::RecordHeader;
use strandline_wire::primitive::{DecodeError, LengthWidth, Reader, Writer};
use thiserror::Error;

use super::state::{
    ClientVersion, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, TransactionMetadata, TransactionState,
};
use crate::batch_kind::Producer;

const KEY_VERSION: i16 = 0;
const LAST_EPOCH_HEADER: &[u8] = b"strandline.last.epoch";

const PREVIOUS_PRODUCER_ID_TAG: u32 = 0;
const NEXT_PRODUCER_ID_TAG: u32 = 1;
const CLIENT_VERSION_TAG: u32 = 2;

/// One record of the topic: the whole state of a transactional id. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionRecord {
    pub transactional_id: String,
    pub metadata: Option<TransactionMetadata>,
}

/// A record as it stands in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedTransaction {
    pub key: Bytes,
    pub value: Option<Bytes>,
    pub headers: Vec<RecordHeader>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TransactionRecordError {
    #[error("key version {0} is not known")]
    KeyVersion(i16),
    #[error("value version {0} is not known")]
    ValueVersion(i16),
    #[error("state {0} is not known")]
    State(i8),
    #[error("the record is corrupt: {0}")]
    Damaged(#[from] DecodeError),
}

impl TransactionRecord {
    pub(super) fn new(id: &str, metadata: Option<TransactionMetadata>) -> Self {
        Self {
            transactional_id: id.to_owned(),
            metadata,
        }
    }

    /// The record for a cluster with the finalized `transaction.version` `level`.
    pub fn encode(&self, level: i16) -> EncodedTransaction {
        let mut key = Writer::default();
        key.i16(KEY_VERSION);
        key.string(self.transactional_id.as_bytes(), false);
        let metadata = self.metadata.as_ref();
        let last_epoch = metadata.map_or(NO_PRODUCER_EPOCH, |m| m.last_producer_epoch);
        let header = (last_epoch != NO_PRODUCER_EPOCH).then(|| RecordHeader {
            key: Bytes::from_static(LAST_EPOCH_HEADER),
            value: Some(Bytes::copy_from_slice(&last_epoch.to_be_bytes())),
        });
        EncodedTransaction {
            key: key.split(),
            value: metadata.map(|metadata| encode_value(metadata, level >= 1)),
            headers: header.into_iter().collect(),
        }
    }

    pub fn decode(
        key: &Bytes,
        value: Option<&Bytes>,
        headers: &[RecordHeader],
    ) -> Result<Self, TransactionRecordError> {
        let mut key = Reader::new(key.clone());
        let version = key.i16()?;
        if version != KEY_VERSION {
            return Err(TransactionRecordError::KeyVersion(version));
        }
        let transactional_id = read_string(&mut key, false)?;
        key.expect_end()?;
        let metadata = value.map(|value| {
            let last_producer_epoch = last_epoch(headers)?;
            let metadata = decode_value(&mut Reader::new(value.clone()))?;
            Ok::<_, TransactionRecordError>(TransactionMetadata {
                last_producer_epoch,
                ..metadata
            })
        });
        Ok(Self {
            transactional_id,
            metadata: metadata.transpose()?,
        })
    }
}

fn last_epoch(headers: &[RecordHeader]) -> Result<i16, DecodeError> {
    let header = headers.iter().find(|h| h.key == LAST_EPOCH_HEADER);
    let Some(value) = header.and_then(|header| header.value.clone()) else {
        return Ok(NO_PRODUCER_EPOCH);
    };
    let mut value = Reader::new(value);
    let epoch = value.i16()?;
    value.expect_end()?;
    Ok(epoch)
}

fn encode_value(metadata: &TransactionMetadata, flexible: bool) -> Bytes {
    let mut out = Writer::default();
    out.i16(i16::from(flexible));
    out.i64(metadata.producer.id);
    out.i16(metadata.producer.epoch);
    out.i32(metadata.timeout_ms);
    out.i8(metadata.state.code());
    if metadata.state == TransactionState::Empty {
        write_null_array(&mut out, flexible);
    } else {
        write_partitions(&mut out, &metadata.partitions, flexible);
    }
    out.i64(metadata.last_update_ms);
    out.i64(metadata.start_ms);
    if flexible {
        write_tags(&mut out, metadata);
    }
    out.split()
}

fn write_null_array(out: &mut Writer, flexible: bool) {
    if flexible {
        out.unsigned_varint(0);
    } else {
        out.i32(-1);
    }
}

fn write_partitions(out: &mut Writer, partitions: &BTreeSet<TopicPartition>, flexible: bool) {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        let of_topic = topics.entry(&partition.topic).or_default();
        of_topic.push(partition.partition);
    }
    out.array_length(topics.len(), flexible);
    for (topic, partitions) in topics {
        out.string(topic.as_bytes(), flexible);
        out.array_length(partitions.len(), flexible);
        for partition in partitions {
            out.i32(partition);
        }
        out.empty_tagged_fields(flexible);
    }
}

/// Fields with their default values are left out.
fn write_tags(out: &mut Writer, metadata: &TransactionMetadata) {
    let ids = [
        (PREVIOUS_PRODUCER_ID_TAG, metadata.previous_producer_id),
        (NEXT_PRODUCER_ID_TAG, metadata.next_producer_id),
    ];
    let ids = ids.into_iter().filter(|(_, id)| *id != NO_PRODUCER_ID);
    let version = metadata.client_version.level();
    let has_version = version != 0;
    out.unsigned_varint(ids.clone().count() as u32 + u32::from(has_version));
    for (tag, id) in ids {
        out.unsigned_varint(tag);
        out.unsigned_varint(size_of::<i64>() as u32);
        out.i64(id);
    }
    if has_version {
        out.unsigned_varint(CLIENT_VERSION_TAG);
        out.unsigned_varint(size_of::<i16>() as u32);
        out.i16(version);
    }
}

fn decode_value(value: &mut Reader) -> Result<TransactionMetadata, TransactionRecordError> {
    let version = value.i16()?;
    let flexible = match version {
        0 => false,
        1 => true,
        other => return Err(TransactionRecordError::ValueVersion(other)),
    };
    let producer = Producer {
        id: value.i64()?,
        epoch: value.i16()?,
    };
    let timeout_ms = value.i32()?;
    let code = value.i8()?;
    let state = TransactionState::from_code(code).ok_or(TransactionRecordError::State(code))?;
    let mut metadata = TransactionMetadata {
        producer,
        previous_producer_id: NO_PRODUCER_ID,
        next_producer_id: NO_PRODUCER_ID,
        last_producer_epoch: NO_PRODUCER_EPOCH,
        timeout_ms,
        state,
        partitions: read_partitions(value, flexible)?,
        last_update_ms: value.i64()?,
        start_ms: value.i64()?,
        client_version: ClientVersion::V0,
    };
    if flexible {
        value.tagged_fields(|tag, mut field| {
            match tag {
                PREVIOUS_PRODUCER_ID_TAG => metadata.previous_producer_id = field.i64()?,
                NEXT_PRODUCER_ID_TAG => metadata.next_producer_id = field.i64()?,
                CLIENT_VERSION_TAG => {
                    metadata.client_version = ClientVersion::from_level(field.i16()?);
                }
                _ => {}
            }
            Ok(())
        })?;
    }
    value.expect_end()?;
    Ok(metadata)
}

fn read_partitions(
    value: &mut Reader,
    flexible: bool,
) -> Result<BTreeSet<TopicPartition>, DecodeError> {
    let mut partitions = BTreeSet::new();
    let topics = value.nullable_length(LengthWidth::array(flexible))?;
    for _ in 0..topics.unwrap_or(0) {
        let topic: Arc<str> = read_string(value, flexible)?.into();
        for _ in 0..value.array_length(flexible)? {
            partitions.insert(TopicPartition::new(topic.clone(), value.i32()?));
        }
        if flexible {
            value.skip_tagged_fields()?;
        }
    }
    Ok(partitions)
}

fn read_string(value: &mut Reader, flexible: bool) -> Result<String, DecodeError> {
    let text = value.string(flexible)?;
    String::from_utf8(text.into()).map_err(|_| DecodeError::InvalidUtf8)
}
