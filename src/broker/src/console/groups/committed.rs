//! The committed offsets of groups, the start offsets of share groups, and the lag of both.

use std::collections::BTreeMap;

use futures::future::join_all;
use kafka_protocol::messages as m;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use strandline_types::{BrokerId, Offset, TopicPartition};
use strandline_wire::share::{DescribeShareGroupOffsetsRequest, RequestedOffsets, RequestedTopic};
use strandline_wire::special_timestamp::LATEST;
use strandline_wire::text;

use super::{GroupKind, ListedGroup};
use crate::console::error::check;
use crate::console::offsets::Isolation;
use crate::console::warnings::Warnings;
use crate::console::{ConsoleError, UserClient};

/// `None` is unknown, which is not 0.
pub(in crate::console) struct Committed {
    pub offset: Offset,
    pub end_offset: Option<Offset>,
    pub lag: Option<i64>,
}

type GroupOffsets = BTreeMap<TopicPartition, Committed>;
/// A topic and some of its partitions; `None` selects everything.
type Selection<'a> = Option<(&'a str, &'a [i32])>;
type Fetched = Result<Vec<Result<(String, GroupOffsets), ConsoleError>>, ConsoleError>;

pub(super) fn total_lag(offsets: &GroupOffsets) -> Option<i64> {
    let total = offsets
        .values()
        .try_fold(0, |sum: i64, at| Some(sum.saturating_add(at.lag?)));
    total.filter(|_| !offsets.is_empty())
}

fn entry(
    topic: &str,
    partition: i32,
    offset: Offset,
    lag: Option<i64>,
) -> Option<(TopicPartition, Committed)> {
    let committed = Committed {
        offset,
        end_offset: None,
        lag,
    };
    (offset >= 0).then(|| (TopicPartition::new(topic, partition), committed))
}

impl UserClient {
    /// All offsets of these groups, with end offsets and lag.
    pub(super) async fn progress(
        &self,
        groups: &[ListedGroup],
        warnings: &mut Warnings,
    ) -> BTreeMap<String, GroupOffsets> {
        let mut committed = self.committed_offsets(groups, None, warnings).await;
        let partitions = committed.values().flat_map(BTreeMap::keys);
        let partitions = partitions.cloned().collect();
        let ends = self
            .list_offsets(&partitions, LATEST, Isolation::ReadUncommitted, warnings)
            .await;
        for (partition, at) in committed.values_mut().flatten() {
            at.end_offset = ends.get(partition).copied();
            let behind = |end: Offset| end.saturating_sub(at.offset).max(0);
            at.lag = at.lag.or(at.end_offset.map(behind));
        }
        committed
    }

    pub(in crate::console) async fn committed_offsets(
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
