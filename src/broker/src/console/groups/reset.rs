//! Resets a group's offsets in two steps. The second commits exactly the offsets that the first has shown.

use std::collections::BTreeMap;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use serde::Deserialize;
use serde_json::json;
use strandline_types::{BrokerId, Offset};
use strandline_wire::text;

use super::GroupKind;
use crate::console::error::{check, only};
use crate::console::offsets::{Isolation, Seek, partitions_of};
use crate::console::warnings::Warnings;
use crate::console::{ConsoleError, Reply, UserClient};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ResetQuery {
    group: String,
    topic: String,
    partition: Option<i32>,
    to: Seek,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OffsetReset {
    group: String,
    topic: String,
    offsets: BTreeMap<i32, Offset>,
}

impl UserClient {
    pub async fn preview_reset(self, query: ResetQuery) -> Reply {
        let groups = [self.empty_group(&query.group).await?];
        let mut warnings = Warnings::default();
        let partitions = partitions_of(&*self.topic(&query.topic)?, query.partition)?;
        let isolation = Isolation::ReadUncommitted;
        let positions = self
            .seek(&partitions, query.to, isolation, &mut warnings)
            .await;
        let mut committed = self.committed_offsets(&groups, None, &mut warnings).await;
        warnings.into_result()?;
        let committed = committed.remove(&query.group).unwrap_or_default();
        let rows = positions.iter().map(|(partition, to)| {
            let before = committed.get(partition).map(|at| at.offset);
            // Offsets outside the log are neither skipped nor repeated.
            let shift = before.map_or(0, |before| to.offset - before.max(to.log_start).min(to.log_end));
            json!({"partition": partition.partition, "before": before, "after": to.offset, "shift": shift})
        });
        Ok(json!({"changes": rows.collect::<Vec<_>>()}))
    }

    pub async fn reset_offsets(self, reset: OffsetReset) -> Reply {
        let group = self.empty_group(&reset.group).await?;
        let topic = self.topic(&reset.topic)?;
        let is_valid = |(number, offset): (&i32, &Offset)| {
            topic.partitions.contains_key(number) && *offset >= 0
        };
        if reset.offsets.is_empty() || !reset.offsets.iter().all(is_valid) {
            return Err(ConsoleError::Invalid(
                "a reset needs partitions of the topic, and offsets of at least 0".into(),
            ));
        }
        let broker = BrokerId(group.coordinator);
        let offsets = reset.offsets.into_iter();
        let id = m::GroupId(text(reset.group));
        let name = m::TopicName(text(reset.topic));
        if group.kind == GroupKind::Share {
            let partitions = offsets.map(|(number, offset)| {
                AlterShareGroupOffsetsRequestPartition::default()
                    .with_partition_index(number)
                    .with_start_offset(offset)
            });
            let topic = AlterShareGroupOffsetsRequestTopic::default()
                .with_topic_name(name)
                .with_partitions(partitions.collect());
            let request = m::AlterShareGroupOffsetsRequest::default()
                .with_group_id(id)
                .with_topics(vec![topic]);
            let response = self.call_broker(broker, 0, request).await?;
            check(response.error_code, response.error_message.as_deref())?;
            for result in only(response.responses)?.partitions {
                check(result.error_code, result.error_message.as_deref())?;
            }
        } else {
            let partitions = offsets.map(|(number, offset)| {
                OffsetCommitRequestPartition::default()
                    .with_partition_index(number)
                    .with_committed_offset(offset)
            });
            let topic = OffsetCommitRequestTopic::default()
                .with_name(name)
                .with_partitions(partitions.collect());
            let request = m::OffsetCommitRequest::default()
                .with_group_id(id)
                .with_topics(vec![topic]);
            for result in only(self.call_broker(broker, 9, request).await?.topics)?.partitions {
                check(result.error_code, None)?;
            }
        }
        Ok(json!({}))
    }
}
