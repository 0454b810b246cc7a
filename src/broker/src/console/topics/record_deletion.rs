//! Deletes the oldest records of a topic in two steps. The second deletes up to exactly the offsets
//! that the first has shown.

use std::collections::BTreeMap;

use futures::future::join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use serde::Deserialize;
use serde_json::json;
use strandline_types::Offset;
use strandline_wire::text;
use uuid::Uuid;

use crate::console::client::REQUEST_TIMEOUT_MS;
use crate::console::error::{check, only};
use crate::console::offsets::{Isolation, Seek, partitions_of};
use crate::console::warnings::Warnings;
use crate::console::{ConsoleError, Reply, UserClient};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordDeletionQuery {
    topic: String,
    partition: Option<i32>,
    before: Seek,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordDeletion {
    topic: String,
    topic_id: Uuid,
    /// The new log start offsets.
    offsets: BTreeMap<i32, Offset>,
}

impl UserClient {
    /// Also names the groups that have yet to consume some of these records.
    pub async fn preview_record_deletion(self, query: RecordDeletionQuery) -> Reply {
        let topic = self.topic(&query.topic)?;
        let partitions = partitions_of(&topic, query.partition)?;
        let mut failures = Warnings::default();
        let isolation = Isolation::ReadUncommitted;
        let mut positions = self
            .seek(&partitions, query.before, isolation, &mut failures)
            .await;
        failures.into_result()?;
        // A mistyped offset would otherwise delete everything.
        if let Seek::Offset(offset) = query.before
            && let Some((partition, at)) = positions.iter().find(|(_, at)| offset > at.log_end)
        {
            return Err(ConsoleError::Invalid(format!(
                "{partition} ends at offset {}, before {offset}",
                at.log_end
            )));
        }
        positions.retain(|_, at| at.offset > at.log_start);
        let mut warnings = Warnings::default();
        let offsets = positions
            .iter()
            .map(|(p, at)| (p.clone(), at.offset))
            .collect();
        let behind = self.groups_behind(&offsets, &mut warnings).await;
        let rows = positions.iter().map(|(partition, at)| {
            json!({"partition": partition.partition, "start": at.log_start, "before": at.offset, "end": at.log_end})
        });
        Ok(json!({
            "topic_id": topic.id.0,
            "partitions": rows.collect::<Vec<_>>(),
            "groups_behind": behind,
            "warnings": warnings,
        }))
    }

    /// A repetition does no harm, so a partial failure only names its first reason.
    pub async fn delete_records(self, deletion: RecordDeletion) -> Reply {
        let topic = self.same_topic(&deletion.topic, Some(deletion.topic_id))?;
        // To Kafka, -1 is the high watermark.
        if deletion.offsets.values().any(|offset| *offset < 0) {
            return Err(ConsoleError::Invalid("an offset must be at least 0".into()));
        }
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for (&number, &offset) in &deletion.offsets {
            let partition = DeleteRecordsPartition::default()
                .with_partition_index(number)
                .with_offset(offset);
            let leader = self.leader(&topic.name, number)?;
            by_leader.entry(leader).or_default().push(partition);
        }
        let calls = by_leader.into_iter().map(|(leader, partitions)| {
            let topic = DeleteRecordsTopic::default()
                .with_name(m::TopicName(text(&deletion.topic)))
                .with_partitions(partitions);
            let request = m::DeleteRecordsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(REQUEST_TIMEOUT_MS);
            self.call_broker(leader, 2, request)
        });
        let mut results = Vec::new();
        for response in join_all(calls).await {
            match response.and_then(|response| only(response.topics)) {
                Ok(topic) => {
                    results.extend(topic.partitions.iter().map(|p| check(p.error_code, None)));
                }
                Err(error) => results.push(Err(error)),
            }
        }
        let done = results.iter().filter(|result| result.is_ok()).count();
        match results.into_iter().find_map(Result::err) {
            None => Ok(json!({})),
            Some(error @ (ConsoleError::Denied(_) | ConsoleError::Invalid(_))) if done == 0 => {
                Err(error.naming_acl("Delete"))
            }
            Some(error) => Err(ConsoleError::Unavailable(format!(
                "{done} of {} partitions have confirmed the deletion, and the others may have made it: {error}",
                deletion.offsets.len()
            ))),
        }
    }
}
