//! A streams group as StreamsGroupDescribe shows it, and the partitions behind each member's
//! endpoint, for interactive queries.

use std::collections::{BTreeMap, BTreeSet};

use strandline_wire::streams::{
    DescribedGroup, DescribedMember, DescribedSubtopology, DescribedTopology, EndpointPartitions,
    Subtopology, TopicInfo, TopicPartitions,
};

use super::group::StreamsGroup;
use super::record::EpochTasks;
use super::tasks::assignment_of;
use super::topics::ConfiguredTopology;
use crate::coordinator::GroupCoordinator;
use crate::modern::ModernGroup;

impl GroupCoordinator {
    pub fn describe_streams_group(&self, id: &str) -> Option<DescribedGroup> {
        let group = self.modern.streams.get(id)?;
        let members = group.durable.members.iter().map(|(id, member)| {
            let (member, current) = (member.clone(), group.current(id));
            DescribedMember {
                member_id: id.clone(),
                member_epoch: current.epoch,
                instance_id: member.instance_id,
                rack_id: member.rack_id,
                client_id: member.client_id,
                client_host: member.client_host,
                topology_epoch: member.topology_epoch,
                process_id: member.process_id,
                user_endpoint: member.user_endpoint,
                client_tags: member.client_tags,
                assignment: assignment_of(current.assigned().keys()),
                target_assignment: group.durable.targets.get(id).cloned().unwrap_or_default(),
                ..DescribedMember::default()
            }
        });
        let topology = group.durable.extra.as_ref().map(|topology| {
            let mut subtopologies: Vec<_> = topology
                .subtopologies
                .iter()
                .map(|each| group.described(each))
                .collect();
            subtopologies.sort_by(|a, b| a.id.cmp(&b.id));
            DescribedTopology {
                epoch: topology.epoch,
                subtopologies: Some(subtopologies),
            }
        });
        Some(DescribedGroup {
            group_id: id.to_owned(),
            group_state: group.state_name().to_owned(),
            group_epoch: group.epoch(),
            assignment_epoch: group.target_epoch(),
            topology,
            members: members.collect(),
            ..DescribedGroup::default()
        })
    }
}

impl StreamsGroup {
    /// An internal topic that exists shows its partition count.
    fn described(&self, subtopology: &Subtopology) -> DescribedSubtopology {
        let sorted = |names: &[String]| {
            let mut names = names.to_vec();
            names.sort();
            names
        };
        let internal = |topics: &[TopicInfo]| {
            let mut topics = topics.to_vec();
            topics.sort_by(|a, b| a.name.cmp(&b.name));
            for topic in &mut topics {
                topic.partitions = self
                    .cluster
                    .topic(&topic.name)
                    .map_or(topic.partitions, |(_, count)| count);
            }
            topics
        };
        DescribedSubtopology {
            id: subtopology.id.clone(),
            source_topics: sorted(&subtopology.source_topics),
            repartition_sink_topics: sorted(&subtopology.repartition_sink_topics),
            state_changelog_topics: internal(&subtopology.state_changelog_topics),
            repartition_source_topics: internal(&subtopology.repartition_source_topics),
        }
    }

    /// One entry for all threads of an instance: Java's client up to 4.3.1 keeps only the last entry
    /// of an endpoint (KAFKA-20782).
    pub(super) fn endpoints(&self, configured: &ConfiguredTopology) -> Vec<EndpointPartitions> {
        let partitions = |tasks: Vec<&EpochTasks>| {
            let mut topics: BTreeMap<&String, BTreeSet<i32>> = BTreeMap::new();
            for tasks in tasks {
                let subtopology = configured.subtopologies.get(&tasks.subtopology_id);
                for (topic, count) in subtopology.into_iter().flat_map(|each| &each.inputs) {
                    let own = tasks
                        .partitions
                        .iter()
                        .filter(|partition| *partition < count);
                    topics.entry(topic).or_default().extend(own);
                }
            }
            let topics = topics
                .into_iter()
                .map(|(topic, partitions)| TopicPartitions {
                    topic: topic.clone(),
                    partitions: Vec::from_iter(partitions),
                });
            topics.collect()
        };
        let mut instances = BTreeMap::new();
        for (id, member) in &self.durable.members {
            if let Some(endpoint) = &member.user_endpoint {
                let entry = instances.entry((&endpoint.host, endpoint.port));
                let (_, active, standby) = entry.or_insert((endpoint, Vec::new(), Vec::new()));
                active.extend(&self.current(id).active);
                standby.extend(&self.current(id).standby);
            }
        }
        let instances = instances.into_values();
        let entries = instances.map(|(endpoint, active, standby)| EndpointPartitions {
            user_endpoint: endpoint.clone(),
            active_partitions: partitions(active),
            standby_partitions: partitions(standby),
        });
        entries.collect()
    }
}
