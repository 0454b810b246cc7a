//! Produces a new record or a copy of a stored one, with `acks=all` and without retries.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use rand::seq::IteratorRandom;
use serde::Deserialize;
use serde_json::json;
use strandline_client::partition_of_key;
use strandline_node::runtime::clock::now_ms;
use strandline_security::authorizer::Resource;
use strandline_types::Offset;
use strandline_types::acl::AclOperation;
use strandline_wire::batch::{BatchBuilder, Record, RecordHeader, RecordToWrite};
use strandline_wire::compression::Compression;
use strandline_wire::text;
use uuid::Uuid;

use super::client::REQUEST_TIMEOUT_MS;
use super::error::{check, only};
use super::registry::SchemaChoice;
use super::{ConsoleError, Reply, UserClient};

/// A larger stored value may have passed `max.message.bytes` only because it was compressed.
const MAX_UNCOMPRESSED_BYTES: usize = 64 << 10;

/// Key and value are Base64.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewRecord {
    topic: String,
    /// `None` hashes the key as Kafka's Java producer does.
    partition: Option<i32>,
    key: Option<String>,
    /// Null is a tombstone. The field must not be missing.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    #[serde(default)]
    headers: Vec<(String, String)>,
    /// With a schema, the key or the value is JSON, and is encoded.
    key_schema: Option<SchemaChoice>,
    value_schema: Option<SchemaChoice>,
}

/// The headers of the dead letters of share groups, Kafka Connect, Kafka Streams and Spring.
const ERROR_HEADERS: [&str; 4] = [
    SHARE_ERROR_HEADERS,
    "__connect.errors.",
    "__streams.errors.",
    "kafka_dlt-",
];
const SHARE_ERROR_HEADERS: &str = "__dlq.errors.";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Resending {
    topic: String,
    topic_id: Option<Uuid>,
    partition: i32,
    offset: Offset,
    to: String,
    /// As the partition of a [`NewRecord`].
    to_partition: Option<i32>,
    #[serde(default)]
    without_error_headers: bool,
    /// The dead letter that names this record.
    named_by: Option<DeadLetter>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeadLetter {
    topic: String,
    topic_id: Option<Uuid>,
    partition: i32,
    offset: Offset,
}

fn decode(name: &str, field: Option<String>) -> Result<Option<Bytes>, ConsoleError> {
    let decoded = field
        .map(|text| STANDARD.decode(text).map(Bytes::from))
        .transpose();
    decoded.map_err(|error| ConsoleError::Invalid(format!("the {name} is not Base64: {error}")))
}

fn in_doubt(error: ConsoleError) -> ConsoleError {
    match error {
        ConsoleError::Unavailable(reason) => ConsoleError::Unavailable(format!(
            "{reason}. The record may have been written; look for it before you retry"
        )),
        error => error,
    }
}

impl UserClient {
    pub async fn produce(self, new: NewRecord) -> Reply {
        let headers = new.headers.into_iter().map(|(key, value)| RecordHeader {
            key: key.into(),
            value: Some(value.into()),
        });
        let record = RecordToWrite {
            key: self.bytes_of("key", new.key, new.key_schema).await?,
            value: self.bytes_of("value", new.value, new.value_schema).await?,
            timestamp: now_ms(),
            headers: headers.collect(),
        };
        self.append(new.topic, new.partition, record, Compression::None)
            .await
    }

    async fn bytes_of(
        &self,
        part: &'static str,
        field: Option<String>,
        schema: Option<SchemaChoice>,
    ) -> Result<Option<Bytes>, ConsoleError> {
        match (decode(part, field)?, schema) {
            (Some(json), Some(schema)) => self.encode(part, schema, json).await.map(Some),
            (bytes, _) => Ok(bytes),
        }
    }

    /// Copies the bytes of the key, the value and the headers. The timestamp is new.
    pub async fn send_again(self, resending: Resending) -> Reply {
        self.require(AclOperation::Read, Resource::topic(&resending.topic))?;
        let source = self.same_topic(&resending.topic, resending.topic_id)?;
        let mut stored = self
            .read_record(&source, resending.partition, resending.offset)
            .await?;
        if let Some(letter) = &resending.named_by {
            self.check_original(&stored, letter).await?;
        }
        let has_prefix =
            |header: &RecordHeader, prefix: &str| header.key.starts_with(prefix.as_bytes());
        if stored.key.is_none()
            && stored.value.is_none()
            && stored
                .headers
                .iter()
                .any(|header| has_prefix(header, SHARE_ERROR_HEADERS))
        {
            let reason =
                "this dead letter has no copy of its record; send the original record instead";
            return Err(ConsoleError::Invalid(reason.into()));
        }
        if resending.without_error_headers {
            stored.headers.retain(|header| {
                !ERROR_HEADERS
                    .iter()
                    .any(|prefix| has_prefix(header, prefix))
            });
        }
        let record = RecordToWrite {
            timestamp: now_ms(),
            key: stored.key,
            value: stored.value,
            headers: stored.headers,
        };
        let is_large = record
            .value
            .as_ref()
            .is_some_and(|value| value.len() > MAX_UNCOMPRESSED_BYTES);
        let compression = if is_large {
            Compression::Zstd
        } else {
            Compression::None
        };
        self.append(resending.to, resending.to_partition, record, compression)
            .await
    }

    /// A dead letter has no topic id, and its topic may have been created again.
    async fn check_original(
        &self,
        original: &Record,
        letter: &DeadLetter,
    ) -> Result<(), ConsoleError> {
        self.require(AclOperation::Read, Resource::topic(&letter.topic))?;
        let topic = self.same_topic(&letter.topic, letter.topic_id)?;
        let letter = self
            .read_record(&topic, letter.partition, letter.offset)
            .await?;
        let doubt = if letter.key.is_none() && letter.value.is_none() {
            (original.timestamp > letter.timestamp).then_some("is newer than the dead letter")
        } else {
            let is_copy = (&original.key, &original.value) == (&letter.key, &letter.value);
            (!is_copy).then_some("differs from the dead letter's copy")
        };
        doubt.map_or(Ok(()), |doubt| {
            Err(ConsoleError::Invalid(format!(
                "the record at that offset {doubt}, so its topic may have been created again; to send it anyway, open it in its topic"
            )))
        })
    }

    async fn append(
        &self,
        name: String,
        partition: Option<i32>,
        record: RecordToWrite,
        compression: Compression,
    ) -> Reply {
        let topic = self.topic(&name)?;
        let partition = match (partition, &record.key) {
            (Some(partition), _) => partition,
            (None, _) if record.value.is_none() && topic.partitions.len() > 1 => {
                let reason = "a tombstone needs the partition that has its key, because clients hash keys differently; search for the key to find it";
                return Err(ConsoleError::Invalid(reason.into()));
            }
            (None, Some(key)) => partition_of_key(key, topic.partitions.len().max(1) as i32),
            (None, None) => {
                let partitions = topic.partitions.iter();
                let available = partitions.filter(|(_, state)| state.leader.is_some());
                let chosen = available.choose(&mut rand::rng());
                chosen.map_or(0, |(number, _)| *number)
            }
        };
        let leader = self.leader(&topic.name, partition)?;
        let mut batch = BatchBuilder::new(compression);
        batch.push(&record);
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch.build()));
        let data = TopicProduceData::default()
            .with_name(m::TopicName(text(name)))
            .with_partition_data(vec![data]);
        let request = m::ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(REQUEST_TIMEOUT_MS)
            .with_topic_data(vec![data]);
        let response = self.call_broker(leader, 9, request).await;
        let response = response.map_err(in_doubt)?;
        let result = only(only(response.responses)?.partition_responses)?;
        let first = result.record_errors.first();
        let detail = first.and_then(|error| error.batch_index_error_message.as_deref());
        let message = detail.or(result.error_message.as_deref());
        check(result.error_code, message).map_err(|error| in_doubt(error).naming_acl("Write"))?;
        // A quota has no connection to mute, so it delays the response.
        let throttle_ms = response.throttle_time_ms.min(REQUEST_TIMEOUT_MS);
        tokio::time::sleep(Duration::from_millis(throttle_ms.try_into().unwrap_or(0))).await;
        Ok(json!({"partition": partition, "offset": result.base_offset}))
    }
}
