//! The dead-letter topic of the run's share group.

use anyhow::{Context, Result};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{CreateTopicsRequest, FetchRequest, TopicName};
use strandline_wire::batch::{Record, Records, split_batches};
use strandline_wire::{ErrorCode, text};

use super::{Client, check, only, tolerate};
use crate::layout::{name_of, partition_of};
use crate::model::{DeadLetter, TopicId};

pub(super) const DEAD_LETTERS: &str = "dlq.model";

impl Client<'_> {
    pub(super) fn create_dead_letter_topic(&mut self) -> Result<()> {
        let nodes = self.run.cluster.nodes().len().min(3);
        let configs = [
            ("errors.deadletterqueue.group.enable", "true"),
            ("min.insync.replicas", if nodes > 1 { "2" } else { "1" }),
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
            ("remote.storage.enable", "false"),
        ];
        let configs = configs.map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(TopicName(text(DEAD_LETTERS)))
            .with_num_partitions(1)
            .with_replication_factor(nodes as i16)
            .with_configs(configs.into());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(10_000);
        let created = self.retry("CreateTopics", |client| {
            check(only(client.call_any(5, &request)?.topics)?.error_code)
        });
        tolerate(created, &[ErrorCode::TopicAlreadyExists]).map(drop)
    }

    /// All dead letters of a log.
    pub fn dead_letters(&mut self, log: TopicId) -> Result<Vec<DeadLetter>> {
        let source = (name_of(log), partition_of(log).to_string());
        let mut letters = Vec::new();
        let mut next = 0;
        loop {
            let partition = FetchPartition::default()
                .with_fetch_offset(next)
                .with_partition_max_bytes(8 << 20);
            let topic = FetchTopic::default()
                .with_topic(TopicName(text(DEAD_LETTERS)))
                .with_partitions(vec![partition]);
            let request = FetchRequest::default()
                .with_max_bytes(8 << 20)
                .with_topics(vec![topic]);
            // A follower refuses this version, and the retry goes to the next node.
            let fetched = self.retry("a fetch of dead letters", |client| {
                let partition = only(only(client.call_any(10, &request)?.responses)?.partitions)?;
                check(partition.error_code).map(|()| partition)
            })?;
            let bytes = fetched.records.unwrap_or_default();
            for (position, header) in split_batches(&bytes).map_while(Result::ok) {
                let mut records = Records::new(header, &bytes[position..position + header.size()])?;
                while let Some(record) = records.next_record()? {
                    if (
                        header_of(&record, "topic")?,
                        header_of(&record, "partition")?,
                    ) == source
                    {
                        letters.push(DeadLetter {
                            offset: header_of(&record, "offset")?.parse()?,
                            key: record.key,
                            value: record.value,
                        });
                    }
                }
                next = header.end_offset();
            }
            if next >= fetched.high_watermark {
                return Ok(letters);
            }
        }
    }
}

fn header_of(record: &Record, name: &str) -> Result<String> {
    let key = format!("__dlq.errors.{name}");
    let value = record
        .headers
        .iter()
        .find(|header| header.key == key)
        .and_then(|header| header.value.clone());
    Ok(String::from_utf8(
        value
            .with_context(|| format!("a dead letter lacks {key}"))?
            .into(),
    )?)
}
