//! MirrorMaker's source offsets, in the topic that Kafka Connect keeps them in.
//!
//! A key is `["MirrorSourceConnector",{"cluster":"strandline","partition":0,"topic":"orders"}]`,
//! and Connect compares its bytes. A value is `{"offset":41}`, the last offset that was copied.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages as m;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use serde::{Deserialize, Serialize};
use strandline_client::{
    ClientError, Cluster, Delivery, Isolation, Key, PartitionReader, Producer, ProducerOptions,
    check,
};
use strandline_types::sync::Mutex;
use strandline_wire::batch::RecordToWrite;
use strandline_wire::{ErrorCode, StrBytes};

use crate::command::{Failure, Outcome};
use crate::time::now_ms;

/// Strandline's alias in the shipped files, which is also part of the topic's name.
const ALIAS: &str = "strandline";
const TOPIC: &str = "mm2-offsets.strandline.internal";
const CONNECTOR: &str = "MirrorSourceConnector";

/// The fields are in the order in which Connect writes them.
#[derive(Deserialize, Serialize)]
struct SourcePartition {
    cluster: String,
    partition: i32,
    topic: String,
}

#[derive(Deserialize, Serialize)]
struct SourceOffset {
    offset: i64,
}

/// The offset at which MirrorMaker continues in each partition.
pub(super) async fn read(kafka: &Arc<Cluster>) -> Result<BTreeMap<Key, i64>, Failure> {
    let mut positions = BTreeMap::new();
    for (key, range) in super::offsets(kafka, &[TOPIC.to_owned()]).await? {
        let mut reader = PartitionReader::new(kafka, &key, range, Isolation::ReadUncommitted);
        while let Some(record) = reader.next().await? {
            let Some(key) = partition_of(&record.key.unwrap_or_default()) else {
                continue;
            };
            let Some(value) = record.value else {
                positions.remove(&key);
                continue;
            };
            let last: SourceOffset = serde_json::from_slice(&value).map_err(|error| {
                Failure::stderr(format!(
                    "{TOPIC}: the position of {}-{}: {error}",
                    key.0, key.1
                ))
            })?;
            positions.insert(key, last.offset.saturating_add(1));
        }
    }
    Ok(positions)
}

/// `None` for the key of another connector.
fn partition_of(key: &[u8]) -> Option<Key> {
    let (connector, source): (String, SourcePartition) = serde_json::from_slice(key).ok()?;
    (connector == CONNECTOR && source.cluster == ALIAS)
        .then(|| (source.topic.into(), source.partition))
}

/// Makes MirrorMaker start at these offsets.
pub(super) async fn write(kafka: &Arc<Cluster>, positions: &BTreeMap<Key, i64>) -> Outcome {
    create(kafka).await?;
    let first_error = Arc::new(Mutex::new(None));
    let noted = first_error.clone();
    let on_delivery = move |delivery: Delivery| {
        if let Err(error) = delivery.result {
            noted.lock().get_or_insert(error);
        }
    };
    let producer = Producer::new(kafka.clone(), ProducerOptions::default(), on_delivery);
    let failed = |error: serde_json::Error| Failure::stderr(error.to_string());
    for ((topic, partition), start) in positions {
        let source = SourcePartition {
            cluster: ALIAS.to_owned(),
            partition: *partition,
            topic: topic.to_string(),
        };
        let last = SourceOffset { offset: start - 1 };
        let record = RecordToWrite {
            timestamp: now_ms(),
            key: Some(
                serde_json::to_vec(&(CONNECTOR, source))
                    .map_err(failed)?
                    .into(),
            ),
            value: Some(serde_json::to_vec(&last).map_err(failed)?.into()),
            headers: Vec::new(),
        };
        producer.send(TOPIC, None, &record, 0).await?;
    }
    producer.flush().await;
    let error = first_error.lock().take();
    error.map_or(Ok(()), |error| Err(error.into()))
}

/// Connect requires compaction. Kafka's default replication factor is often 1, so it is not used.
async fn create(kafka: &Cluster) -> Result<(), ClientError> {
    let brokers = kafka.metadata(Some(&[])).await?.brokers.len();
    let compacted = CreatableTopicConfig::default()
        .with_name(StrBytes::from_static_str("cleanup.policy"))
        .with_value(Some(StrBytes::from_static_str("compact")));
    let topic = CreatableTopic::default()
        .with_name(m::TopicName(StrBytes::from_static_str(TOPIC)))
        .with_num_partitions(1)
        .with_replication_factor(i16::try_from(brokers).unwrap_or(i16::MAX).min(3))
        .with_configs(vec![compacted]);
    let request = m::CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000);
    for topic in kafka.call_any("createTopics", &request).await?.topics {
        match check(TOPIC, topic.error_code, topic.error_message.as_ref()) {
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
            checked => checked?,
        }
    }
    Ok(())
}
