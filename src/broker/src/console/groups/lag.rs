//! The lag of groups, by the same rule as the metric `kafka_consumergroup_lag`: a partition that a
//! group consumes without a committed offset counts from its log start offset.

use std::collections::{BTreeMap, BTreeSet};

use strandline_types::{Offset, TopicPartition};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};

use super::members::Membership;
use super::{GroupKind, ListedGroup};
use crate::console::UserClient;
use crate::console::offsets::{Isolation, Partitions, partitions_of};
use crate::console::warnings::Warnings;

/// `None` is unknown, which is not 0.
#[derive(Default)]
pub(super) struct PartitionLag {
    /// `None` if the group has none.
    pub offset: Option<Offset>,
    pub end_offset: Option<Offset>,
    pub lag: Option<i64>,
}

#[derive(Default)]
pub(super) struct GroupLag {
    pub partitions: BTreeMap<TopicPartition, PartitionLag>,
    /// Whether the group may consume further partitions.
    is_partial: bool,
}

impl GroupLag {
    pub fn total(&self) -> Option<i64> {
        let mut partitions = self.partitions.values();
        let total = partitions.try_fold(0, |sum: i64, at| Some(sum.saturating_add(at.lag?)));
        total.filter(|_| !self.partitions.is_empty() && !self.is_partial)
    }

    pub fn topics(&self) -> BTreeSet<&str> {
        self.partitions.keys().map(|p| &*p.topic).collect()
    }
}

impl UserClient {
    /// The groups that have yet to consume records before these offsets.
    pub(in crate::console) async fn groups_behind(
        &self,
        offsets: &BTreeMap<TopicPartition, Offset>,
        warnings: &mut Warnings,
    ) -> Vec<String> {
        let groups = self.first_groups(warnings).await;
        let memberships = self.memberships(&groups, warnings).await;
        let mut lags = self.lags(&groups, &memberships, warnings).await;
        lags.retain(|_, lag| {
            let mut partitions = lag.partitions.iter();
            partitions.any(|(partition, at)| at.offset < offsets.get(partition).copied())
        });
        lags.into_keys().collect()
    }

    /// Leaves out a group whose offsets cannot be read.
    pub(super) async fn lags(
        &self,
        groups: &[ListedGroup],
        memberships: &BTreeMap<String, Membership>,
        warnings: &mut Warnings,
    ) -> BTreeMap<String, GroupLag> {
        let image = self.image();
        let mut committed = self.committed_offsets(groups, None, warnings).await;
        let mut lags = BTreeMap::new();
        let mut uncommitted = Partitions::new();
        for group in groups {
            let Some(offsets) = committed.remove(&group.id) else {
                continue;
            };
            let known = offsets.into_iter().map(|(partition, at)| {
                let lag = PartitionLag {
                    offset: Some(at.offset),
                    end_offset: None,
                    lag: at.lag,
                };
                (partition, lag)
            });
            let membership = memberships.get(&group.id);
            let mut lag = GroupLag {
                partitions: known.collect(),
                is_partial: membership.is_none(),
            };
            let mut topics = if group.subscribes {
                lag.topics()
            } else {
                BTreeSet::new()
            };
            topics.extend(
                membership
                    .iter()
                    .flat_map(|m| &m.topics)
                    .map(String::as_str),
            );
            let topics = topics.into_iter().filter(|name| self.sees_topic(name));
            let topics: Vec<_> = topics.filter_map(|name| image.topic(name)).collect();
            for partition in topics
                .iter()
                .flat_map(|topic| partitions_of(topic, None))
                .flatten()
            {
                let at = lag.partitions.entry(partition.clone()).or_default();
                // A share group begins where its `share.auto.offset.reset` says.
                if at.offset.is_none() && group.kind != GroupKind::Share {
                    uncommitted.insert(partition);
                }
            }
            lags.insert(group.id.clone(), (group.kind, lag));
        }

        let all = lags.values().flat_map(|(_, lag)| lag.partitions.keys());
        let all = all.cloned().collect();
        let isolation = Isolation::ReadUncommitted;
        let starts = self
            .list_offsets(&uncommitted, EARLIEST, isolation, warnings)
            .await;
        let ends = self.list_offsets(&all, LATEST, isolation, warnings).await;
        let complete = |(id, (kind, mut lag)): (String, (GroupKind, GroupLag))| {
            for (partition, at) in &mut lag.partitions {
                at.end_offset = ends.get(partition).copied();
                let start = starts.get(partition).filter(|_| kind != GroupKind::Share);
                let bounds = at.offset.or(start.copied()).zip(at.end_offset);
                at.lag = at
                    .lag
                    .or(bounds.map(|(next, end)| end.saturating_sub(next).max(0)));
            }
            (id, lag)
        };
        lags.into_iter().map(complete).collect()
    }
}
