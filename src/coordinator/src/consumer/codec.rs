//! Kafka's encoding of the records of consumer groups. A key is its type and fixed-width strings; a
//! value is version 0 and flexible fields.

use std::collections::BTreeSet;

use bytes::Bytes;
use strandline_types::{TopicId, TopicIdPartition};

use strandline_wire::primitive::{DecodeError, Reader, Writer};

use super::record::{
    ClassicMetadata, ConsumerRecord, CurrentAssignment, GroupEpoch, MemberMetadata, MemberState,
    PartitionEpochs, ResolvedPattern, TargetEpoch, by_topic,
};
use crate::record::RecordDecodeError;

const GROUP_EPOCH: i16 = 3;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const PATTERN: i16 = 16;
const VALUE_VERSION: i16 = 0;

pub(crate) fn encode(group: &str, record: &ConsumerRecord) -> (Bytes, Option<Bytes>) {
    let (kind, name, value) = match record {
        ConsumerRecord::GroupEpoch(epoch) => {
            let pair = epoch.map(|e| (e.epoch, e.metadata_hash));
            (GROUP_EPOCH, None, value(pair, put_epoch))
        }
        ConsumerRecord::TargetEpoch(epoch) => {
            let pair = epoch.map(|e| (e.epoch, e.timestamp_ms));
            (TARGET_EPOCH, None, value(pair, put_epoch))
        }
        ConsumerRecord::Member(id, member) => {
            (MEMBER, Some(id), value(member.as_deref(), put_member))
        }
        ConsumerRecord::Target(id, target) => {
            let put = |out: &mut Writer, target| {
                put_topics(out, by_topic(target), |out, _| {
                    out.empty_tagged_fields(true);
                });
                out.empty_tagged_fields(true);
            };
            (TARGET, Some(id), value(target.as_ref(), put))
        }
        ConsumerRecord::Current(id, current) => {
            (CURRENT, Some(id), value(current.as_ref(), put_current))
        }
        ConsumerRecord::Pattern(pattern, resolved) => (
            PATTERN,
            Some(pattern),
            value(resolved.as_ref(), put_pattern),
        ),
    };
    let mut key = Writer::with_capacity(64);
    key.i16(kind);
    key.string(group.as_bytes(), false);
    if let Some(name) = name {
        key.string(name.as_bytes(), false);
    }
    (key.split(), value)
}

fn value<T>(value: Option<T>, put: impl FnOnce(&mut Writer, T)) -> Option<Bytes> {
    let value = value?;
    let mut out = Writer::with_capacity(64);
    out.i16(VALUE_VERSION);
    put(&mut out, value);
    Some(out.split())
}

/// A section of tagged fields with tag 0 alone.
fn put_tag(out: &mut Writer, put: impl FnOnce(&mut Writer)) {
    let mut field = Writer::with_capacity(16);
    put(&mut field);
    let field = field.split();
    out.unsigned_varint(1);
    out.unsigned_varint(0);
    out.unsigned_varint(field.len() as u32);
    for byte in field {
        out.i8(byte as i8);
    }
}

fn put_epoch(out: &mut Writer, (epoch, tagged): (i32, i64)) {
    out.i32(epoch);
    if tagged == 0 {
        out.empty_tagged_fields(true);
    } else {
        put_tag(out, |out| out.i64(tagged));
    }
}

fn put_names(out: &mut Writer, names: &BTreeSet<String>) {
    out.array_length(names.len(), true);
    for name in names {
        out.string(name.as_bytes(), true);
    }
}

fn put_member(out: &mut Writer, member: &MemberMetadata) {
    let optional = |out: &mut Writer, text: &Option<String>| {
        out.nullable_string(text.as_deref().map(str::as_bytes), true);
    };
    optional(out, &member.instance_id);
    optional(out, &member.rack_id);
    out.string(member.client_id.as_bytes(), true);
    out.string(member.client_host.as_bytes(), true);
    put_names(out, &member.topics);
    out.string(member.pattern.as_bytes(), true);
    out.i32(member.rebalance_timeout_ms);
    optional(out, &member.assignor);
    // Kafka reads a missing tag as a classic member, so null is explicit.
    put_tag(out, |out| {
        out.unsigned_varint(member.classic.is_some().into());
        if let Some(classic) = &member.classic {
            out.i32(classic.session_timeout_ms);
            out.array_length(classic.protocols.len(), true);
            for (name, metadata) in &classic.protocols {
                out.string(name.as_bytes(), true);
                out.string(metadata, true);
                out.empty_tagged_fields(true);
            }
            out.empty_tagged_fields(true);
        }
    });
}

fn put_topics(
    out: &mut Writer,
    topics: Vec<(TopicId, Vec<i32>)>,
    mut put_tags: impl FnMut(&mut Writer, usize),
) {
    out.array_length(topics.len(), true);
    for (id, partitions) in topics {
        out.uuid(id.0);
        out.array_length(partitions.len(), true);
        partitions.iter().for_each(|partition| out.i32(*partition));
        put_tags(out, partitions.len());
    }
}

fn put_current(out: &mut Writer, current: &CurrentAssignment) {
    out.i32(current.epoch);
    out.i32(current.previous_epoch);
    out.i8(match current.state {
        MemberState::Stable => 0,
        MemberState::Unrevoked => 1,
        MemberState::Unreleased => 2,
    });
    for partitions in [&current.assigned, &current.revoking] {
        let mut epochs = partitions.values();
        put_topics(out, by_topic(partitions.keys()), |out, count| {
            put_tag(out, |out| {
                out.array_length(count, true);
                epochs
                    .by_ref()
                    .take(count)
                    .for_each(|epoch| out.i32(*epoch));
            });
        });
    }
    out.empty_tagged_fields(true);
}

fn put_pattern(out: &mut Writer, resolved: &ResolvedPattern) {
    put_names(out, &resolved.topics);
    out.i64(resolved.version);
    out.i64(resolved.timestamp_ms);
    out.empty_tagged_fields(true);
}

type Decoded<T> = Result<T, RecordDecodeError>;

impl From<DecodeError> for RecordDecodeError {
    fn from(_: DecodeError) -> Self {
        Self::Damaged
    }
}

/// The group and its record.
pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Decoded<(String, ConsumerRecord)> {
    let mut key = Reader::new(key.clone());
    let kind = key.i16()?;
    if ![GROUP_EPOCH, MEMBER, TARGET_EPOCH, TARGET, CURRENT, PATTERN].contains(&kind) {
        return Err(RecordDecodeError::ForeignKey(kind));
    }
    let mut name = || text(key.string(false)?);
    let group = name()?;
    let record = match kind {
        GROUP_EPOCH => {
            let pair = read(value, get_epoch)?;
            ConsumerRecord::GroupEpoch(pair.map(|(epoch, metadata_hash)| GroupEpoch {
                epoch,
                metadata_hash,
            }))
        }
        TARGET_EPOCH => {
            let pair = read(value, get_epoch)?;
            ConsumerRecord::TargetEpoch(pair.map(|(epoch, timestamp_ms)| TargetEpoch {
                epoch,
                timestamp_ms,
            }))
        }
        MEMBER => ConsumerRecord::Member(name()?, read(value, get_member)?.map(Box::new)),
        TARGET => {
            let target = read(value, |value| get_partitions(value, 0))?;
            ConsumerRecord::Target(name()?, target.map(|t| t.into_keys().collect()))
        }
        CURRENT => ConsumerRecord::Current(name()?, read(value, get_current)?),
        _ => ConsumerRecord::Pattern(name()?, read(value, get_pattern)?),
    };
    Ok((group, record))
}

fn read<T>(
    value: Option<&Bytes>,
    get: impl FnOnce(&mut Reader) -> Decoded<T>,
) -> Decoded<Option<T>> {
    let Some(value) = value else {
        return Ok(None);
    };
    let mut value = Reader::new(value.clone());
    match value.i16()? {
        VALUE_VERSION => get(&mut value).map(Some),
        other => Err(RecordDecodeError::Version(other)),
    }
}

pub(super) fn text(bytes: Bytes) -> Decoded<String> {
    String::from_utf8(bytes.to_vec()).map_err(|_| RecordDecodeError::Damaged)
}

/// Reads a section of tagged fields, and returns tag 0.
fn get_tag(value: &mut Reader) -> Decoded<Option<Reader>> {
    let mut first = None;
    value.tagged_fields(|tag, field| {
        if tag == 0 {
            first = Some(field);
        }
        Ok(())
    })?;
    Ok(first)
}

fn get_epoch(value: &mut Reader) -> Decoded<(i32, i64)> {
    let epoch = value.i32()?;
    let tagged = get_tag(value)?.map(|mut field| field.i64()).transpose()?;
    Ok((epoch, tagged.unwrap_or(0)))
}

fn get_names(value: &mut Reader) -> Decoded<BTreeSet<String>> {
    let count = value.array_length(true)?;
    (0..count).map(|_| text(value.string(true)?)).collect()
}

fn get_optional(value: &mut Reader) -> Decoded<Option<String>> {
    value.nullable_string(true)?.map(text).transpose()
}

fn get_member(value: &mut Reader) -> Decoded<MemberMetadata> {
    Ok(MemberMetadata {
        instance_id: get_optional(value)?,
        rack_id: get_optional(value)?,
        client_id: text(value.string(true)?)?,
        client_host: text(value.string(true)?)?,
        topics: get_names(value)?,
        pattern: get_optional(value)?.unwrap_or_default(),
        rebalance_timeout_ms: value.i32()?,
        assignor: get_optional(value)?,
        classic: get_tag(value)?.map_or(Ok(None), get_classic)?,
    })
}

fn get_classic(mut field: Reader) -> Decoded<Option<ClassicMetadata>> {
    if field.unsigned_varint()? == 0 {
        return Ok(None);
    }
    let session_timeout_ms = field.i32()?;
    let mut protocols = Vec::new();
    for _ in 0..field.array_length(true)? {
        let name = text(field.string(true)?)?;
        let length = field.array_length(true)?;
        protocols.push((name, Bytes::copy_from_slice(&field.take(length)?)));
        field.skip_tagged_fields()?;
    }
    Ok(Some(ClassicMetadata {
        session_timeout_ms,
        protocols,
    }))
}

/// A partition without an epoch of its own has `member_epoch`.
fn get_partitions(value: &mut Reader, member_epoch: i32) -> Decoded<PartitionEpochs> {
    let mut all = PartitionEpochs::new();
    for _ in 0..value.array_length(true)? {
        let topic_id = TopicId(value.uuid()?);
        let count = value.array_length(true)?;
        let partitions = (0..count)
            .map(|_| value.i32())
            .collect::<Result<Vec<_>, _>>()?;
        let mut epochs = Vec::new();
        if let Some(mut field) = get_tag(value)? {
            for _ in 1..field.unsigned_varint()? {
                epochs.push(field.i32()?);
            }
        }
        let epochs = epochs
            .into_iter()
            .chain(std::iter::repeat(member_epoch.max(0)));
        let partitions = partitions.into_iter();
        all.extend(
            partitions
                .map(|partition| TopicIdPartition {
                    topic_id,
                    partition,
                })
                .zip(epochs),
        );
    }
    Ok(all)
}

fn get_current(value: &mut Reader) -> Decoded<CurrentAssignment> {
    let epoch = value.i32()?;
    Ok(CurrentAssignment {
        epoch,
        previous_epoch: value.i32()?,
        state: match value.i8()? {
            0 => MemberState::Stable,
            2 => MemberState::Unreleased,
            // An unknown state keeps the member's partitions until the member reports.
            _ => MemberState::Unrevoked,
        },
        assigned: get_partitions(value, epoch)?,
        revoking: get_partitions(value, epoch)?,
    })
}

fn get_pattern(value: &mut Reader) -> Decoded<ResolvedPattern> {
    Ok(ResolvedPattern {
        topics: get_names(value)?,
        version: value.i64()?,
        timestamp_ms: value.i64()?,
    })
}
