//! Produce requests, always with `acks=all`.

use anyhow::Result;
use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TransactionalId};
use strandline_wire::text;

use super::{Client, Protocol, REQUEST_TIMEOUT_MS, Session, check, only, topic_name};
use crate::layout::partition_of;
use crate::model::{RecordId, TopicId};

/// The record header that carries the [`RecordId`], as eight bytes. A tombstone has no value to carry it.
pub const ID_HEADER: &[u8] = b"id";

/// An encoded batch whose records are registered in the model.
pub struct Batch {
    pub topic: TopicId,
    pub ids: Vec<RecordId>,
    pub bytes: Bytes,
}

impl Client<'_> {
    /// One attempt. Returns the base offset.
    pub fn produce(&mut self, batch: &Batch, session: Option<&Session>) -> Result<i64> {
        only(self.produce_each(batch.topic, [batch.bytes.clone()], session)?)?
    }

    /// One request with several batches. Returns the base offset of each.
    pub fn produce_each(
        &mut self,
        log: TopicId,
        batches: impl IntoIterator<Item = Bytes>,
        session: Option<&Session>,
    ) -> Result<Vec<Result<i64>>> {
        let partitions = batches.into_iter().map(|bytes| {
            PartitionProduceData::default()
                .with_index(partition_of(log))
                .with_records(Some(bytes))
        });
        let topic = TopicProduceData::default()
            .with_name(topic_name(log))
            .with_partition_data(partitions.collect());
        let transactional_id = session.and_then(|s| s.transactional_id.as_ref());
        let request = ProduceRequest::default()
            .with_transactional_id(transactional_id.map(|id| TransactionalId(text(id))))
            .with_acks(-1)
            .with_timeout_ms(REQUEST_TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        let version = match session.map(|s| s.protocol) {
            Some(Protocol::V1) => 11,
            Some(Protocol::V2) | None => 12,
        };
        let (leader, _) = self.leader(log)?;
        let response = self.call(leader, version, &request)?;
        let partitions = only(response.responses)?.partition_responses.into_iter();
        let results = partitions.map(|one| check(one.error_code).map(|()| one.base_offset));
        Ok(results.collect())
    }
}
