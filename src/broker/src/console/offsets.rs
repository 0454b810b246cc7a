//! ListOffsets for many partitions, with one request for each leader.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use serde::Deserialize;
use strandline_metadata::TopicImage;
use strandline_types::{Offset, TopicPartition};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use strandline_wire::text;

use super::error::check;
use super::warnings::Warnings;
use super::{ConsoleError, UserClient};

pub(super) type Partitions = BTreeSet<TopicPartition>;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Isolation {
    ReadUncommitted = 0,
    #[default]
    ReadCommitted = 1,
}

/// A place in each of several partitions.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Seek {
    Earliest,
    Latest,
    Offset(Offset),
    /// The first record at or after this time, in milliseconds.
    Time(i64),
}

/// The result of a [`Seek`], within the readable offsets of its partition.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub log_start: Offset,
    pub offset: Offset,
    pub log_end: Offset,
}

/// All partitions of a topic, or one.
pub(super) fn partitions_of(
    topic: &TopicImage,
    only: Option<i32>,
) -> Result<Partitions, ConsoleError> {
    if let Some(number) = only.filter(|number| !topic.partitions.contains_key(number)) {
        return Err(ConsoleError::NotFound(format!(
            "{} has no partition {number}",
            topic.name
        )));
    }
    let numbers = topic.partitions.keys().copied();
    let numbers = numbers.filter(|number| only.is_none_or(|only| only == *number));
    let partitions = numbers.map(|number| TopicPartition::new(topic.name.clone(), number));
    Ok(partitions.collect())
}

impl UserClient {
    /// A partition that fails is left out, with a warning.
    pub(super) async fn seek(
        &self,
        partitions: &Partitions,
        seek: Seek,
        isolation: Isolation,
        warnings: &mut Warnings,
    ) -> BTreeMap<TopicPartition, Position> {
        let starts = self
            .list_offsets(partitions, EARLIEST, isolation, warnings)
            .await;
        let reached = starts.keys().cloned().collect();
        let ends = self
            .list_offsets(&reached, LATEST, isolation, warnings)
            .await;
        let by_time = match seek {
            // Negative timestamps have special meanings.
            Seek::Time(ms) => {
                self.list_offsets(&reached, ms.max(0), isolation, warnings)
                    .await
            }
            _ => BTreeMap::new(),
        };
        let positions = starts.into_iter().filter_map(|(partition, log_start)| {
            let log_end = log_start.max(*ends.get(&partition)?);
            let offset = match seek {
                Seek::Earliest => log_start,
                Seek::Latest => log_end,
                Seek::Offset(offset) => offset,
                Seek::Time(_) => Some(*by_time.get(&partition)?)
                    .filter(|found| *found >= 0)
                    .unwrap_or(log_end),
            };
            let offset = offset.max(log_start).min(log_end);
            let position = Position {
                log_start,
                offset,
                log_end,
            };
            Some((partition, position))
        });
        positions.collect()
    }

    pub(super) async fn list_offsets(
        &self,
        partitions: &Partitions,
        timestamp: i64,
        isolation: Isolation,
        warnings: &mut Warnings,
    ) -> BTreeMap<TopicPartition, Offset> {
        let mut by_leader = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        for TopicPartition { topic, partition } in partitions {
            if let Some(leader) = warnings.note(self.leader(topic, *partition)) {
                let entry = ListOffsetsPartition::default()
                    .with_partition_index(*partition)
                    .with_timestamp(timestamp);
                let topics = by_leader.entry(leader).or_default();
                topics.entry(topic.to_string()).or_default().push(entry);
            }
        }
        let calls = by_leader.into_iter().map(|(leader, topics)| {
            let topics = topics.into_iter().map(|(name, entries)| {
                ListOffsetsTopic::default()
                    .with_name(m::TopicName(text(name)))
                    .with_partitions(entries)
            });
            let request = m::ListOffsetsRequest::default()
                .with_replica_id(m::BrokerId(-1))
                .with_isolation_level(isolation as i8)
                .with_topics(topics.collect());
            self.call_broker(leader, 9, request)
        });
        let mut offsets = BTreeMap::new();
        for response in join_all(calls).await {
            for topic in warnings.note(response).unwrap_or_default().topics {
                for entry in topic.partitions {
                    let partition = TopicPartition::new(topic.name.as_str(), entry.partition_index);
                    match check(entry.error_code, None) {
                        Ok(()) => offsets.extend([(partition, entry.offset)]),
                        Err(error) => warnings.add(format!("{partition}: {error}")),
                    }
                }
            }
        }
        offsets
    }
}
