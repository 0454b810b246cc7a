//! The committed offsets of groups, and the start offsets of share groups.

use std::collections::BTreeMap;

use futures::future::join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use strandline_types::{BrokerId, Offset, TopicPartition};
use strandline_wire::share::{DescribeShareGroupOffsetsRequest, RequestedOffsets, RequestedTopic};
use strandline_wire::text;

use super::{GroupKind, ListedGroup};
use crate::console::error::check;
use crate::console::warnings::Warnings;
use crate::console::{ConsoleError, UserClient};

/// The groups whose offsets in a topic are looked up.
const MAX_GROUPS: usize = 1000;

pub(in crate::console) struct Committed {
    pub offset: Offset,
    /// Only a share group's coordinator reports it.
    pub lag: Option<i64>,
}

type GroupOffsets = BTreeMap<TopicPartition, Committed>;
/// A topic and some of its partitions; `None` selects everything.
type Selection<'a> = Option<(&'a str, &'a [i32])>;
type Fetched = Result<Vec<Result<(String, GroupOffsets), ConsoleError>>, ConsoleError>;

fn entry(
    topic: &str,
    partition: i32,
    offset: Offset,
    lag: Option<i64>,
) -> Option<(TopicPartition, Committed)> {
    let committed = Committed { offset, lag };
    (offset >= 0).then(|| (TopicPartition::new(topic, partition), committed))
}

impl UserClient {
    /// The offsets of all visible groups in these partitions.
    pub(in crate::console) async fn offsets_in(
        &self,
        topic: &str,
        partitions: &[i32],
        warnings: &mut Warnings,
    ) -> BTreeMap<String, GroupOffsets> {
        let groups = self.first_groups(warnings).await;
        self.committed_offsets(&groups, Some((topic, partitions)), warnings)
            .await
    }

    pub(super) async fn first_groups(&self, warnings: &mut Warnings) -> Vec<ListedGroup> {
        let mut groups = self.visible_groups(self.live_brokers(), warnings).await;
        if groups.len() > MAX_GROUPS {
            warnings.add(format!(
                "only the first {MAX_GROUPS} of {} groups were looked at",
                groups.len()
            ));
            groups.truncate(MAX_GROUPS);
        }
        groups
    }

    pub(super) async fn committed_offsets(
        &self,
        groups: &[ListedGroup],
        selection: Selection<'_>,
        warnings: &mut Warnings,
    ) -> BTreeMap<String, GroupOffsets> {
        let mut batches = BTreeMap::<_, Vec<_>>::new();
        for group in groups {
            let batch = (BrokerId(group.coordinator), group.kind == GroupKind::Share);
            batches.entry(batch).or_default().push(group.id.clone());
        }
        let calls = batches
            .into_iter()
            .map(|((coordinator, is_share), ids)| async move {
                if is_share {
                    self.fetch_start_offsets(coordinator, ids, selection).await
                } else {
                    self.fetch_offsets(coordinator, ids, selection).await
                }
            });
        let mut committed = BTreeMap::new();
        for batch in join_all(calls).await {
            for group in warnings.note(batch).unwrap_or_default() {
                committed.extend(warnings.note(group));
            }
        }
        committed
    }

    async fn fetch_offsets(
        &self,
        coordinator: BrokerId,
        ids: Vec<String>,
        selection: Selection<'_>,
    ) -> Fetched {
        let topics = selection.map(|(name, partitions)| {
            vec![
                OffsetFetchRequestTopics::default()
                    .with_name(m::TopicName(text(name)))
                    .with_partition_indexes(partitions.to_vec()),
            ]
        });
        let groups = ids.into_iter().map(|id| {
            OffsetFetchRequestGroup::default()
                .with_group_id(m::GroupId(text(id)))
                .with_topics(topics.clone())
        });
        let request = m::OffsetFetchRequest::default().with_groups(groups.collect());
        let response = self.call_broker(coordinator, 8, request).await?;
        let groups = response.groups.into_iter().map(|group| {
            check(group.error_code, None)?;
            let mut offsets = GroupOffsets::new();
            for topic in group.topics {
                for at in topic.partitions {
                    check(at.error_code, None)?;
                    let offset = at.committed_offset;
                    offsets.extend(entry(&topic.name, at.partition_index, offset, None));
                }
            }
            Ok((group.group_id.to_string(), offsets))
        });
        Ok(groups.collect())
    }

    async fn fetch_start_offsets(
        &self,
        coordinator: BrokerId,
        ids: Vec<String>,
        selection: Selection<'_>,
    ) -> Fetched {
        let topics = selection.map(|(name, partitions)| {
            vec![RequestedTopic {
                name: name.to_owned(),
                partitions: partitions.to_vec(),
            }]
        });
        let groups = ids.into_iter().map(|group_id| RequestedOffsets {
            group_id,
            topics: topics.clone(),
        });
        let request = DescribeShareGroupOffsetsRequest {
            groups: groups.collect(),
        };
        let response = self.call_broker(coordinator, 1, request).await?;
        let groups = response.groups.into_iter().map(|group| {
            check(group.error_code, group.error_message.as_deref())?;
            let mut offsets = GroupOffsets::new();
            for topic in group.topics {
                for at in topic.partitions {
                    check(at.error_code, at.error_message.as_deref())?;
                    let lag = (at.lag >= 0).then_some(at.lag);
                    offsets.extend(entry(&topic.name, at.partition, at.start_offset, lag));
                }
            }
            Ok((group.group_id, offsets))
        });
        Ok(groups.collect())
    }
}
