//! `ConsumerProtocol`: the subscription and the assignment that classic consumers put into
//! JoinGroup and SyncGroup. Later versions only add fields at the end.

use std::collections::BTreeSet;

use bytes::Bytes;
use strandline_types::TopicIdPartition;
use strandline_wire::primitive::{Reader, Writer};

use super::codec::text;
use super::record::{Partitions, by_topic};
use crate::modern::ClusterView;
use crate::record::RecordDecodeError;

/// The protocol type of consumers.
pub(super) const CONSUMER: &str = "consumer";
const NEWEST_VERSION: i16 = 3;

pub(super) struct EmbeddedSubscription {
    pub topics: BTreeSet<String>,
    /// Only a cooperative consumer keeps partitions while it joins.
    pub owned: Partitions,
    pub rack_id: Option<String>,
}

pub(super) struct EmbeddedAssignment {
    pub partitions: Partitions,
    /// State of a custom assignor, which a consumer group would lose.
    pub has_user_data: bool,
}

type Decoded<T> = Result<T, RecordDecodeError>;

pub(super) fn decode_subscription(
    bytes: &Bytes,
    cluster: &dyn ClusterView,
) -> Decoded<EmbeddedSubscription> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.i16()?;
    let count = reader.array_length(false)?;
    let topics = (0..count)
        .map(|_| text(reader.string(false)?))
        .collect::<Decoded<_>>()?;
    skip_user_data(&mut reader)?;
    let owned = match version {
        ..0 => return Err(RecordDecodeError::Version(version)),
        0 => Partitions::new(),
        1.. => partitions(&mut reader, cluster)?,
    };
    let mut rack_id = None;
    if version >= NEWEST_VERSION {
        let _generation = reader.i32()?;
        rack_id = reader.nullable_string(false)?.map(text).transpose()?;
    }
    let rack_id = rack_id.filter(|rack| !rack.is_empty());
    Ok(EmbeddedSubscription {
        topics,
        owned,
        rack_id,
    })
}

/// No bytes are the assignment of a member that has none yet.
pub(super) fn decode_assignment(
    bytes: &Bytes,
    cluster: &dyn ClusterView,
) -> Decoded<EmbeddedAssignment> {
    if bytes.is_empty() {
        let partitions = Partitions::new();
        return Ok(EmbeddedAssignment {
            partitions,
            has_user_data: false,
        });
    }
    let mut reader = Reader::new(bytes.clone());
    reader.i16()?;
    Ok(EmbeddedAssignment {
        partitions: partitions(&mut reader, cluster)?,
        has_user_data: skip_user_data(&mut reader)? > 0,
    })
}

/// Encodes in the version of the member's `subscription`.
pub(super) fn encode_assignment<'a>(
    partitions: impl IntoIterator<Item = &'a TopicIdPartition>,
    subscription: &Bytes,
    cluster: &dyn ClusterView,
) -> Bytes {
    let version = Reader::new(subscription.clone()).i16().unwrap_or(0);
    let topics = by_topic(partitions).into_iter();
    let topics: Vec<_> = topics
        .filter_map(|(id, p)| Some((cluster.topic_name(id)?, p)))
        .collect();
    let mut out = Writer::with_capacity(64);
    out.i16(version.min(NEWEST_VERSION));
    out.array_length(topics.len(), false);
    for (name, partitions) in topics {
        out.string(name.as_bytes(), false);
        out.array_length(partitions.len(), false);
        partitions
            .into_iter()
            .for_each(|partition| out.i32(partition));
    }
    let no_user_data = -1;
    out.i32(no_user_data);
    out.split()
}

/// Returns its length.
fn skip_user_data(reader: &mut Reader) -> Decoded<usize> {
    let length = reader.i32()?.max(0) as usize;
    reader.skip(length)?;
    Ok(length)
}

/// Leaves out partitions that do not exist.
fn partitions(reader: &mut Reader, cluster: &dyn ClusterView) -> Decoded<Partitions> {
    let mut all = Partitions::new();
    for _ in 0..reader.array_length(false)? {
        let topic = cluster.topic(&text(reader.string(false)?)?);
        for _ in 0..reader.array_length(false)? {
            let partition = reader.i32()?;
            let known = topic.filter(|(_, count)| (0..*count).contains(&partition));
            all.extend(known.map(|(topic_id, _)| TopicIdPartition {
                topic_id,
                partition,
            }));
        }
    }
    Ok(all)
}
