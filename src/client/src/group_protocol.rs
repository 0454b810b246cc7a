//! The messages between the members of a consumer group: subscriptions and assignments.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages as m;
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition as AssignedTopic;
use kafka_protocol::protocol::Encodable;
use strandline_wire::primitive::Reader;
use strandline_wire::text;

/// `ConsumerProtocolSubscription`, version 1.
pub(crate) fn encode_subscription(topics: &[String]) -> Bytes {
    const VERSION: i16 = 1;
    let topics = topics.iter().map(text).collect();
    let body = m::ConsumerProtocolSubscription::default().with_topics(topics);
    let mut out = BytesMut::new();
    out.put_i16(VERSION);
    body.encode(&mut out, VERSION)
        .expect("version 1 has these fields");
    out.freeze()
}

/// The array with which every version of both messages begins. Another client has chosen the bytes,
/// and `kafka-protocol` would allocate from their counts.
fn first_array<T>(bytes: &Bytes, element: impl Fn(&mut Reader) -> Option<T>) -> Option<Vec<T>> {
    let mut reader = Reader::new(bytes.clone());
    let _version = reader.i16().ok()?;
    array(&mut reader, element)
}

fn array<T>(reader: &mut Reader, element: impl Fn(&mut Reader) -> Option<T>) -> Option<Vec<T>> {
    (0..reader.array_length(false).ok()?)
        .map(|_| element(reader))
        .collect()
}

fn string(reader: &mut Reader) -> Option<String> {
    String::from_utf8(reader.string(false).ok()?.to_vec()).ok()
}

pub(crate) fn decode_subscription(bytes: &Bytes) -> Vec<String> {
    first_array(bytes, string).unwrap_or_default()
}

pub(crate) fn encode_assignment(topics: BTreeMap<String, Vec<i32>>) -> Bytes {
    const VERSION: i16 = 1;
    let assigned = topics.into_iter().map(|(topic, partitions)| {
        AssignedTopic::default()
            .with_topic(m::TopicName(text(&topic)))
            .with_partitions(partitions)
    });
    let body =
        m::ConsumerProtocolAssignment::default().with_assigned_partitions(assigned.collect());
    let mut out = BytesMut::new();
    out.put_i16(VERSION);
    body.encode(&mut out, VERSION)
        .expect("version 1 has these fields");
    out.freeze()
}

/// Topic and partition of everything in a `ConsumerProtocolAssignment`; `None` where it is none.
pub fn decode_assignment(bytes: &Bytes) -> Option<Vec<(String, i32)>> {
    let topics = decode_assigned_topics(bytes)?.into_iter();
    // Each partition gets a copy of its topic's name, and the group's leader chooses the names.
    let all = topics
        .filter(|(topic, _)| strandline_types::validate_topic_name(topic).is_ok())
        .flat_map(|(topic, partitions)| partitions.into_iter().map(move |p| (topic.clone(), p)));
    Some(all.collect())
}

/// The same, with each topic's name once.
pub fn decode_assigned_topics(bytes: &Bytes) -> Option<Vec<(String, Vec<i32>)>> {
    first_array(bytes, |reader| {
        Some((string(reader)?, array(reader, |reader| reader.i32().ok())?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_back_and_impossible_counts_allocate_nothing() {
        let assignment = encode_assignment([("t".to_owned(), vec![0, 2])].into());
        assert_eq!(
            decode_assignment(&assignment).unwrap(),
            [("t".into(), 0), ("t".into(), 2)]
        );
        assert_eq!(
            decode_subscription(&encode_subscription(&["t".into()])),
            ["t"]
        );
        let long = encode_assignment([("t".repeat(250), vec![0])].into());
        assert_eq!(decode_assignment(&long), Some(Vec::new()));
        let impossible = Bytes::from_static(b"\0\x01\x7f\xff\xff\xff");
        assert_eq!(decode_assignment(&impossible), None);
        assert!(decode_subscription(&impossible).is_empty());
    }
}
