//! A ShareFetch response whose records are not copied into the frame. The kernel may send them from the log's files.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use strandline_types::{Piece, TopicId, TopicIdPartition};
use strandline_wire::flexible::Field;
use strandline_wire::primitive::Writer;
use strandline_wire::share::ShareFetchResponse;

#[derive(Default)]
pub struct ShareFetchReply {
    /// Its partitions have no records.
    pub response: ShareFetchResponse,
    pub records: BTreeMap<TopicIdPartition, Piece>,
}

impl From<ShareFetchResponse> for ShareFetchReply {
    fn from(response: ShareFetchResponse) -> Self {
        Self {
            response,
            records: BTreeMap::new(),
        }
    }
}

impl Deref for ShareFetchReply {
    type Target = ShareFetchResponse;

    fn deref(&self) -> &ShareFetchResponse {
        &self.response
    }
}

impl DerefMut for ShareFetchReply {
    fn deref_mut(&mut self) -> &mut ShareFetchResponse {
        &mut self.response
    }
}

impl ShareFetchReply {
    /// Appends the body up to the first records to `writer`, and returns the parts behind it.
    pub fn encode(&self, version: i16, writer: &mut Writer) -> Vec<Piece> {
        self.throttle_time_ms.write(writer, version);
        self.error_code.write(writer, version);
        self.error_message.write(writer, version);
        self.acquisition_lock_timeout_ms.write(writer, version);
        writer.array_length(self.topics.len(), true);
        let (mut parts, mut behind) = (Vec::new(), Writer::default());
        let mut out = writer;
        for topic in &self.topics {
            out.uuid(topic.topic_id);
            out.array_length(topic.partitions.len(), true);
            for entry in &topic.partitions {
                entry.partition.write(out, version);
                entry.error_code.write(out, version);
                entry.error_message.write(out, version);
                entry.acknowledge_error_code.write(out, version);
                entry.acknowledge_error_message.write(out, version);
                entry.current_leader.write(out, version);
                let records = self.records.get(&TopicIdPartition {
                    topic_id: TopicId(topic.topic_id),
                    partition: entry.partition,
                });
                out.array_length(records.map_or(0, Piece::len), true);
                if let Some(records) = records {
                    parts.extend([behind.split().into(), records.clone()]);
                    out = &mut behind;
                }
                entry.acquired.write(out, version);
                out.empty_tagged_fields(true);
            }
            out.empty_tagged_fields(true);
        }
        self.node_endpoints.write(out, version);
        out.empty_tagged_fields(true);
        parts.push(behind.split().into());
        parts.retain(|part| !part.is_empty());
        parts
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use strandline_wire::share::{AcquiredRecords, FetchedPartition, NodeEndpoint, TopicData};

    use super::*;

    #[test]
    fn the_parts_make_up_the_encoding_of_the_whole_response() {
        for has_records in 0..16 {
            let ids = (0..4).map(|partition| TopicIdPartition {
                topic_id: TopicId(uuid::Uuid::from_u128(partition as u128 / 2)),
                partition,
            });
            let records = |id: &TopicIdPartition| {
                Bytes::from(vec![7; 200 * (has_records >> id.partition & 1)])
            };
            let entry = |id: TopicIdPartition| FetchedPartition {
                partition: id.partition,
                error_code: 1,
                acknowledge_error_message: Some("m".into()),
                records: Some(records(&id)),
                acquired: vec![AcquiredRecords::default()],
                ..FetchedPartition::default()
            };
            let reply = ShareFetchReply {
                response: ShareFetchResponse {
                    throttle_time_ms: 2,
                    acquisition_lock_timeout_ms: 3,
                    topics: TopicData::group(ids.clone().map(|id| (id.topic_id, entry(id)))),
                    node_endpoints: vec![NodeEndpoint::default()],
                    ..ShareFetchResponse::default()
                },
                records: ids
                    .filter(|id| !records(id).is_empty())
                    .map(|id| (id, records(&id).into()))
                    .collect(),
            };
            let (mut whole, mut joined) = (Writer::default(), Writer::default());
            reply.response.write(&mut whole, 2);
            for part in reply.encode(2, &mut joined) {
                let Piece::Bytes(bytes) = part else {
                    panic!("a file")
                };
                joined.buffer.extend_from_slice(&bytes);
            }
            assert_eq!(joined.buffer, whole.buffer);
        }
    }
}
