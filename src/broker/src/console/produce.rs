//! Produces one record, with `acks=all` and without retries.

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
use strandline_wire::batch::{BatchBuilder, RecordHeader, RecordToWrite};
use strandline_wire::compression::Compression;
use strandline_wire::text;

use super::client::REQUEST_TIMEOUT_MS;
use super::error::{check, only};
use super::{ConsoleError, Reply, UserClient};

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
        let topic = self.topic(&new.topic)?;
        let headers = new.headers.into_iter().map(|(key, value)| RecordHeader {
            key: key.into(),
            value: Some(value.into()),
        });
        let record = RecordToWrite {
            timestamp: now_ms(),
            key: decode("key", new.key)?,
            value: decode("value", new.value)?,
            headers: headers.collect(),
        };
        let partition = match (new.partition, &record.key) {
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
        let mut batch = BatchBuilder::new(Compression::None);
        batch.push(&record);
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch.build()));
        let data = TopicProduceData::default()
            .with_name(m::TopicName(text(new.topic)))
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
