//! Fetch and ListOffsets. Responses are decoded by the rules of Kafka's Java consumer.

use std::cmp::Reverse;
use std::collections::HashSet;

use anyhow::{Context, Result};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest};
use strandline_wire::batch::{
    EndTransactionMarker, Record, Records, TransactionResult, split_batches, verify_crc,
};

use super::connection::Connection;
use super::{Client, ID_HEADER, check, only, topic_name};
use crate::layout::partition_of;
use crate::model::{Content, Fetched, FetchedRecord, Isolation, Payload, RecordId, TopicId};
use crate::security::User;
use crate::violation::Rule;

const FETCH_VERSION: i16 = 12;
const MAX_WAIT_MS: i32 = 50;

#[derive(Clone, Copy, Debug)]
pub struct FetchPlan {
    pub topic: TopicId,
    pub offset: i64,
    pub isolation: Isolation,
    pub max_bytes: i32,
    /// The fetch is sent with this leader epoch or a later one.
    pub known_leader_epoch: i32,
}

/// A fetch on a connection of its own, whose response has not been read.
pub struct PendingFetch {
    plan: FetchPlan,
    connection: Connection,
}

impl PendingFetch {
    pub fn finish(mut self) -> Result<Fetched> {
        let response = self.connection.receive::<FetchRequest>(FETCH_VERSION)?;
        decode(self.plan, response)
    }
}

impl Client<'_> {
    pub fn fetch(&mut self, plan: FetchPlan) -> Result<Fetched> {
        self.retry(&format!("{plan:?}"), |client| {
            let (leader, leader_epoch) = client.leader(plan.topic)?;
            let response = client.call(leader, FETCH_VERSION, &request(plan, leader_epoch))?;
            decode(plan, response)
        })
    }

    pub fn begin_fetch(&mut self, plan: FetchPlan) -> Result<PendingFetch> {
        self.retry(&format!("{plan:?}"), |client| {
            let (leader, leader_epoch) = client.leader(plan.topic)?;
            let mut connection = Connection::open(&client.run.cluster, leader, User::Application)?;
            connection.send(FETCH_VERSION, &request(plan, leader_epoch))?;
            Ok(PendingFetch { plan, connection })
        })
    }

    /// Returns offset and timestamp. The offset is −1 if there is no such record.
    pub fn list_offset(
        &mut self,
        topic: TopicId,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<(i64, i64)> {
        self.retry(&format!("ListOffsets({timestamp}) of t{topic}"), |client| {
            let (leader, leader_epoch) = client.leader(topic)?;
            let partition = ListOffsetsPartition::default()
                .with_partition_index(partition_of(topic))
                .with_current_leader_epoch(leader_epoch)
                .with_timestamp(timestamp);
            let wanted = ListOffsetsTopic::default()
                .with_name(topic_name(topic))
                .with_partitions(vec![partition]);
            let request = ListOffsetsRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_isolation_level(isolation as i8)
                .with_topics(vec![wanted]);
            let partition = only(only(client.call(leader, 9, &request)?.topics)?.partitions)?;
            check(partition.error_code)?;
            Ok((partition.offset, partition.timestamp))
        })
    }
}

fn request(plan: FetchPlan, leader_epoch: i32) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_partition(partition_of(plan.topic))
        .with_current_leader_epoch(leader_epoch)
        .with_fetch_offset(plan.offset)
        .with_partition_max_bytes(plan.max_bytes);
    let topic = FetchTopic::default()
        .with_topic(topic_name(plan.topic))
        .with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(MAX_WAIT_MS)
        .with_min_bytes(1)
        .with_max_bytes(plan.max_bytes)
        .with_isolation_level(plan.isolation as i8)
        .with_topics(vec![topic])
}

fn decode(plan: FetchPlan, response: FetchResponse) -> Result<Fetched> {
    check(response.error_code)?;
    let partition = only(only(response.responses)?.partitions)?;
    check(partition.error_code)?;
    decode_records(plan, partition).map_err(|error| {
        let detail = format!("the response to {plan:?} is corrupt: {error:#}");
        Rule::WrongRecord.broken(detail).into()
    })
}

fn decode_records(plan: FetchPlan, partition: PartitionData) -> Result<Fetched> {
    let mut fetched = Fetched {
        isolation: plan.isolation,
        fetch_offset: plan.offset,
        next_offset: plan.offset,
        log_start_offset: partition.log_start_offset,
        records: Vec::new(),
    };
    let mut upcoming = partition.aborted_transactions.unwrap_or_default();
    upcoming.sort_by_key(|transaction| Reverse(transaction.first_offset));
    let mut aborting = HashSet::new();
    let bytes = partition.records.unwrap_or_default();
    for batch in split_batches(&bytes) {
        let (position, header) = batch?;
        let batch = &bytes[position..position + header.size()];
        verify_crc(&header, batch).with_context(|| {
            let zeros = batch.chunks(64).filter(|c| *c == [0; 64]).count() * 64;
            format!(
                "batch {} ({zeros} bytes in runs of zeros)",
                header.base_offset
            )
        })?;
        while let Some(begun) = upcoming.pop_if(|t| t.first_offset <= header.last_offset()) {
            aborting.insert(begun.producer_id.0);
        }
        let marker = EndTransactionMarker::decode(&header, batch);
        if marker.is_some_and(|marker| marker.result == TransactionResult::Abort) {
            aborting.remove(&header.producer_id);
        }
        let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id);
        let mut records = Records::new(header, batch)?;
        while let Some(record) = records.next_record()? {
            let (offset, timestamp_ms) = (record.offset, record.timestamp);
            let content = if header.is_control() {
                Content::Marker { timestamp_ms }
            } else if is_aborted {
                Content::Aborted(record_id(&record)?, payload(record))
            } else {
                Content::Visible(record_id(&record)?, payload(record))
            };
            if offset >= plan.offset {
                fetched.records.push(FetchedRecord { offset, content });
            }
        }
        fetched.next_offset = fetched.next_offset.max(header.end_offset());
    }
    Ok(fetched)
}

pub fn record_id(record: &Record) -> Result<RecordId> {
    let header = record.headers.iter().find(|h| h.key == ID_HEADER);
    let bytes = header.and_then(|header| header.value.as_deref());
    let bytes = bytes.with_context(|| format!("offset {} has no id", record.offset))?;
    Ok(RecordId(u64::from_be_bytes(bytes.try_into()?) as usize))
}

pub fn payload(record: Record) -> Payload {
    Payload {
        key: record.key.unwrap_or_default(),
        value: record.value,
        timestamp_ms: record.timestamp,
    }
}
