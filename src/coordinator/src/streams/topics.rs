//! Fits a topology to the cluster's topics: the partition counts of its internal topics, the topics
//! to create, and the number of tasks of each subtopology.

use std::collections::{BTreeMap, BTreeSet};

use strandline_wire::streams::{Status, StatusCode, Subtopology, TopicInfo, Topology};

use super::validation::invalid_topology;
use crate::group_error::GroupError;
use crate::modern::{ClusterView, metadata_hash};

#[derive(Debug, Default)]
pub(crate) struct ConfiguredTopology {
    pub metadata_hash: i64,
    /// The reason why no task can run.
    pub problem: Option<Status>,
    pub missing_topics: Vec<TopicInfo>,
    /// By id. Empty while there is a problem.
    pub subtopologies: BTreeMap<String, ConfiguredSubtopology>,
}

#[derive(Debug)]
pub(crate) struct ConfiguredSubtopology {
    pub tasks: i32,
    pub is_stateful: bool,
    /// The topics that the tasks consume, with their partition counts.
    pub inputs: BTreeMap<String, i32>,
}

pub(super) fn topology_hash(topology: &Topology, cluster: &dyn ClusterView) -> i64 {
    let required = topology.subtopologies.iter().flat_map(|each| {
        each.input_topics()
            .chain(each.state_changelog_topics.iter().map(|topic| &topic.name))
    });
    metadata_hash(cluster, required.collect::<BTreeSet<_>>().into_iter())
}

/// An error means that no state of the cluster could run the topology.
pub(super) fn configure(
    topology: &Topology,
    cluster: &dyn ClusterView,
) -> Result<ConfiguredTopology, GroupError> {
    let mut configured = ConfiguredTopology {
        metadata_hash: topology_hash(topology, cluster),
        ..ConfiguredTopology::default()
    };
    let sources = topology
        .subtopologies
        .iter()
        .flat_map(|each| &each.source_topics);
    let missing: BTreeSet<_> = sources
        .filter(|name| cluster.topic(name).is_none())
        .collect();
    if !missing.is_empty() {
        let detail = format!(
            "Source topics {} are missing.",
            summary(missing.into_iter())
        );
        configured.problem = Some(Status::new(StatusCode::MissingSourceTopics, detail));
        return Ok(configured);
    }
    let mut counts = Counts {
        cluster,
        decided: BTreeMap::new(),
    };
    counts.decide_repartition_topics(topology)?;
    match counts
        .enforce_copartitioning(topology)
        .and_then(|()| counts.missing_topics(topology))
    {
        Err(detail) => {
            configured.problem = Some(Status::new(
                StatusCode::IncorrectlyPartitionedTopics,
                detail,
            ));
        }
        Ok(missing) if missing.is_empty() => {
            let subtopologies = topology.subtopologies.iter().map(|each| {
                let subtopology = ConfiguredSubtopology {
                    tasks: counts.tasks(each),
                    is_stateful: !each.state_changelog_topics.is_empty(),
                    inputs: each
                        .input_topics()
                        .map(|name| (name.clone(), counts.of(name)))
                        .collect(),
                };
                (each.id.clone(), subtopology)
            });
            configured.subtopologies = subtopologies.collect();
        }
        Ok(missing) => {
            let detail = format!(
                "Internal topics are missing: {}",
                summary(missing.iter().map(|topic| &topic.name))
            );
            configured.problem = Some(Status::new(StatusCode::MissingInternalTopics, detail));
            configured.missing_topics = missing;
        }
    }
    Ok(configured)
}

struct Counts<'a> {
    cluster: &'a dyn ClusterView,
    /// The partition count that each repartition topic should have.
    decided: BTreeMap<&'a str, i32>,
}

impl<'a> Counts<'a> {
    /// The count of a topic that exists, else the one that it will get.
    fn of(&self, topic: &str) -> i32 {
        let existing = self.cluster.topic(topic).map(|(_, count)| count);
        existing
            .or_else(|| self.decided.get(topic).copied())
            .unwrap_or(0)
    }

    fn tasks(&self, subtopology: &Subtopology) -> i32 {
        subtopology
            .input_topics()
            .map(|name| self.of(name))
            .max()
            .unwrap_or(0)
    }

    /// A repartition topic without a fixed count gets that of its writer's largest input.
    fn decide_repartition_topics(&mut self, topology: &'a Topology) -> Result<(), GroupError> {
        let sources = || {
            topology
                .subtopologies
                .iter()
                .flat_map(|each| &each.repartition_source_topics)
        };
        let fixed = sources().filter(|topic| topic.partitions != 0);
        self.decided = fixed
            .map(|topic| (topic.name.as_str(), topic.partitions))
            .collect();
        let mut open: Vec<&Subtopology> = topology.subtopologies.iter().collect();
        // A writer waits for all its inputs. Only a loop makes it decide from some of them.
        let mut needs_all = true;
        while !open.is_empty() {
            let before = open.len();
            open.retain(|writer| !self.decide_sinks(writer, needs_all));
            if open.len() == before && !needs_all {
                return Err(invalid_topology(
                    "Failed to compute number of partitions for all repartition topics. \
                     There may be loops in the topology that cannot be resolved.",
                ));
            }
            needs_all = open.len() < before;
        }
        if sources().any(|topic| !self.decided.contains_key(topic.name.as_str())) {
            return Err(invalid_topology(
                "Failed to compute number of partitions for all repartition topics, \
                 because a repartition source topic is never used as a sink topic.",
            ));
        }
        Ok(())
    }

    /// Returns whether all sinks of the subtopology have a count now.
    fn decide_sinks(&mut self, writer: &'a Subtopology, needs_all: bool) -> bool {
        let sinks = || writer.repartition_sink_topics.iter().map(String::as_str);
        if sinks().all(|name| self.decided.contains_key(name)) {
            return true;
        }
        let repartitioned = writer
            .repartition_source_topics
            .iter()
            .map(|topic| self.decided.get(topic.name.as_str()).copied());
        let counts: Vec<_> = repartitioned
            .chain(writer.source_topics.iter().map(|name| Some(self.of(name))))
            .collect();
        let most = counts
            .iter()
            .flatten()
            .max()
            .filter(|_| !needs_all || !counts.contains(&None));
        most.is_some_and(|count| {
            for name in sinks() {
                self.decided.entry(name).or_insert(*count);
            }
            true
        })
    }

    /// Gives the topics of each copartition group one count. The error is a status detail.
    fn enforce_copartitioning(&mut self, topology: &'a Topology) -> Result<(), String> {
        for each in &topology.subtopologies {
            for group in &each.copartition_groups {
                let sources = group
                    .source_topics
                    .iter()
                    .filter_map(|at| each.source_topics.get(*at as usize));
                let internal = group.repartition_source_topics.iter();
                let internal: Vec<_> = internal
                    .filter_map(|at| each.repartition_source_topics.get(*at as usize))
                    .collect();
                let fixed = internal
                    .iter()
                    .filter(|topic| topic.partitions != 0)
                    .map(|topic| &topic.name);
                let given: BTreeMap<_, _> = sources
                    .chain(fixed)
                    .map(|name| (name, self.of(name)))
                    .collect();
                if given.values().min() != given.values().max() {
                    let each: Vec<_> = given
                        .iter()
                        .map(|(name, count)| format!("{name}={count}"))
                        .collect();
                    return Err(format!(
                        "Following topics do not have the same number of partitions: [{{{}}}]",
                        each.join(", ")
                    ));
                }
                let largest = internal.iter().map(|topic| self.of(&topic.name)).max();
                let count = given.values().next().copied().or(largest).unwrap_or(0);
                self.decided
                    .extend(internal.iter().map(|topic| (topic.name.as_str(), count)));
            }
        }
        Ok(())
    }

    /// The internal topics to create, with their counts. The error is a status detail.
    fn missing_topics(&self, topology: &Topology) -> Result<Vec<TopicInfo>, String> {
        let mut missing = BTreeMap::new();
        for each in &topology.subtopologies {
            let tasks = self.tasks(each);
            let repartitioned = each.repartition_source_topics.iter().map(|topic| {
                let decided = self.decided.get(topic.name.as_str()).copied().unwrap_or(0);
                (
                    topic,
                    if topic.partitions == 0 {
                        decided
                    } else {
                        topic.partitions
                    },
                )
            });
            for (topic, partitions) in repartitioned.chain(
                each.state_changelog_topics
                    .iter()
                    .map(|topic| (topic, tasks)),
            ) {
                match self.cluster.topic(&topic.name) {
                    None => drop(missing.insert(
                        &topic.name,
                        TopicInfo {
                            partitions,
                            ..topic.clone()
                        },
                    )),
                    Some((_, found)) if found == partitions => {}
                    Some((_, found)) => {
                        let name = &topic.name;
                        return Err(format!(
                            "Existing topic {name} has different number of partitions: expected {partitions}, found {found}"
                        ));
                    }
                }
            }
        }
        Ok(missing.into_values().collect())
    }
}

fn summary<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    const SHOWN: usize = 3;
    let more = names.len().saturating_sub(SHOWN);
    let shown = names
        .take(SHOWN)
        .map(String::as_str)
        .collect::<Vec<_>>()
        .join(", ");
    if more > 0 {
        format!("{shown} and {more} additional topics")
    } else {
        shown
    }
}
