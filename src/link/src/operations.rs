//! Plans, creates and alters a link. The plan tries the controller's own decisions on a copy of the metadata.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::future::join_all;
use kafka_protocol::messages as m;
use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::controller::{NewTopic, decide_command};
use strandline_metadata::link::{Link, LinkCommand, Mirror};
use strandline_node::runtime::clock::now_ms;
use strandline_quorum::SubmitError;
use strandline_types::acl::AclOperation;
use strandline_types::{TopicId, TopicPartition};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use uuid::Uuid;

use crate::durability;
use crate::readiness::{Objection, Readiness};
use crate::selection::Selection;
use crate::source::{Source, SourceTopic, TopicSettings, describe};
use crate::sync::{SourceEnds, mirrors};
use crate::{LinkError, Links, controller_command};

/// Each text is a regular expression. `None` changes nothing.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct LinkChange {
    pub topics: Option<String>,
    pub excluded_topics: Option<String>,
    pub groups: Option<String>,
    pub excluded_groups: Option<String>,
    pub is_dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LinkPlan {
    pub source_cluster_id: String,
    pub topics: Vec<PlannedTopic>,
    /// The matching groups that the link's user may describe.
    pub groups: Vec<String>,
    pub warnings: Vec<String>,
    /// To a promotion of the whole link, once it has copied everything.
    #[serde(default)]
    #[doc(hidden)]
    pub objections: Vec<Objection>,
}

#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlannedTopic {
    pub topic: String,
    pub partitions: usize,
    pub offsets: Option<i64>,
    /// On the source's disks, for one replica. `None` without `Describe` on its cluster.
    pub bytes: Option<i64>,
    /// The reason why the topic cannot be copied.
    pub problem: Option<String>,
}

pub(crate) fn add_mirror(
    image: &ClusterImage,
    config: &BrokerConfig,
    link: &Link,
    (name, source): (&str, &SourceTopic),
    settings: TopicSettings,
    ends: &SourceEnds,
) -> Result<LinkCommand, String> {
    if image.topic(name).is_some() {
        return Err("a topic with this name exists in this cluster, so it is not copied".into());
    }
    let topic = NewTopic {
        name: name.to_owned(),
        id: TopicId(Uuid::new_v4()),
        partitions: source.partitions.len() as i32,
        replication_factor: durability::replication_factor(image, config, link, source),
        assignments: BTreeMap::new(),
        configs: BTreeMap::new(),
    };
    let mut mirror = Mirror::new(topic.id, link, source.id);
    let replicas = topic.replication_factor.max(1) as usize;
    mirror.source_settings = durability::adapted(settings, &BTreeMap::new(), replicas, config);
    mirror.caught_up_ms = now_ms();
    for number in 0..topic.partitions {
        let end = ends.get(&TopicPartition::new(name, number));
        let unknown = || format!("the source does not tell the end of partition {number}");
        mirror.history_ends.push(*end.ok_or_else(unknown)?);
    }
    Ok(LinkCommand::AddMirror(topic, mirror))
}

impl Links {
    pub async fn create(&self, mut link: Link) -> Result<LinkPlan, LinkError> {
        let plan = self.plan(link.clone()).await?;
        link.source_cluster_id.clone_from(&plan.source_cluster_id);
        self.commit(LinkCommand::Create(self.with_new_rules(link)))
            .await?;
        Ok(plan)
    }

    /// Changes nothing on either side.
    pub async fn plan(&self, link: Link) -> Result<LinkPlan, LinkError> {
        self.plan_of(self.with_new_rules(link), LinkCommand::Create)
            .await
    }

    /// Changes the patterns and the exclusions. Mirrors that no longer match are still copied.
    #[doc(hidden)]
    pub async fn alter(&self, name: &str, change: &LinkChange) -> Result<LinkPlan, LinkError> {
        let mut link = Link::clone(&*self.link(name)?);
        let exclusions = link.exclusions.get_or_insert_default();
        exclusions.only_internal_topics |= change.topics.is_some();
        for (text, new) in [
            (&mut link.topics, &change.topics),
            (&mut link.groups, &change.groups),
            (&mut exclusions.topics, &change.excluded_topics),
            (&mut exclusions.groups, &change.excluded_groups),
        ] {
            *text = new.clone().unwrap_or_else(|| text.clone());
        }
        let plan = self.plan_of(link.clone(), LinkCommand::Alter).await?;
        if !change.is_dry_run {
            self.commit(LinkCommand::Alter(link)).await?;
        }
        Ok(plan)
    }

    fn with_new_rules(&self, mut link: Link) -> Link {
        if self.has_level_5() {
            link.exclusions.get_or_insert_default().only_internal_topics = true;
        }
        link
    }

    /// Applies the controller's decision about a command to a copy of the metadata.
    pub(crate) fn try_on(
        &self,
        image: &mut ClusterImage,
        command: LinkCommand,
    ) -> Result<(), LinkError> {
        self.check_level(&command)?;
        let context = self.node.controller_context();
        let decision = decide_command(image, &context, controller_command(command));
        for record in decision.map_err(SubmitError::Refused)?.records {
            image.apply_record(record);
        }
        Ok(())
    }

    async fn plan_of(
        &self,
        mut link: Link,
        command: fn(Link) -> LinkCommand,
    ) -> Result<LinkPlan, LinkError> {
        let selection = Selection::of(&link)?;
        let source = Source::open(&self.node, &link)
            .await
            .map_err(LinkError::Invalid)?;
        let metadata = source.metadata(None).await.map_err(LinkError::Source)?;
        link.source_cluster_id.clone_from(&metadata.cluster_id);
        let mut image = ClusterImage::clone(&self.image());
        let name = link.name.clone();
        self.try_on(&mut image, command(link))?;
        let link = image.links().link(&name).cloned();
        let link = link.ok_or(LinkError::NotFound(name))?;
        let names = metadata.topics.keys().map(String::as_str);
        let is_taken = |name: &&str| selection.takes_topic(name) && !link.promoted.contains(*name);
        let names: Vec<_> = names.filter(is_taken).collect();
        let mut all_settings = source.settings(&names).await.map_err(LinkError::Source)?;
        let (starts, ends, sizes, unreadable, groups, hidden) = tokio::join!(
            source.topic_offsets(&metadata, &names, EARLIEST),
            source.topic_offsets(&metadata, &names, LATEST),
            sizes(&source),
            unreadable_topics(&source),
            source.groups(&selection),
            source.hidden(),
        );
        let unreadable = unreadable.map_err(LinkError::Source)?;
        let hidden = hidden.map_err(|error| LinkError::Source(describe(error)))?;
        let known = mirrors(&image, &link.name).into_iter();
        let known = known.filter(|(mirror, _)| mirror.is_read_only());
        let known: BTreeSet<_> = known.map(|(_, topic)| topic.name.to_string()).collect();
        let config = self.node.config();
        let mut topics = Vec::new();
        for name in &names {
            let checked = metadata.topic(name).and_then(|topic| {
                if unreadable.iter().any(|other| other == name) {
                    return Err("the link's user lacks the ACL Read at the source".into());
                } else if known.contains(*name) {
                    return Ok(());
                }
                let settings = all_settings.remove(*name).transpose()?.unwrap_or_default();
                let command = add_mirror(&image, &config, &link, (name, topic), settings, &ends)?;
                self.try_on(&mut image, command)
                    .map_err(|error| error.to_string())
            });
            let numbers = metadata.topic(name).into_iter();
            let numbers = numbers.flat_map(|topic| topic.partitions.keys());
            let partitions: Vec<_> = numbers
                .map(|number| TopicPartition::new(*name, *number))
                .collect();
            let sum = |of: &dyn Fn(&TopicPartition) -> Option<i64>| {
                partitions.iter().try_fold(0_i64, |sum, partition| {
                    Some(sum.saturating_add(of(partition)?))
                })
            };
            topics.push(PlannedTopic {
                topic: (*name).to_owned(),
                partitions: partitions.len(),
                offsets: sum(&|partition| {
                    Some(ends.get(partition)?.saturating_sub(*starts.get(partition)?))
                }),
                bytes: sum(&|partition| sizes.get(partition).copied()),
                problem: checked.err(),
            });
            // The placement of a topic takes longer with each one before it.
            tokio::task::yield_now().await;
        }
        let rejected = topics.iter();
        let rejected = rejected.filter_map(|one| Some((one.topic.clone(), one.problem.clone()?)));
        let readiness = Readiness {
            image: &image,
            link: &link,
            selection: &selection,
            metadata: &metadata,
            rejected: &rejected.collect(),
            states: &[],
            is_cut_over: false,
        };
        let objections = readiness.objections(&groups, hidden, None);
        let mut warnings = Vec::new();
        if names.is_empty() {
            warnings.push(
                "no topic that the link's user may describe matches the whole pattern".into(),
            );
        }
        if !self.has_level_5() {
            let warning = "below level 5, a mirror fails when its source deletes records that are not yet copied, and a producer of the source that is not restarted can lose records in this cluster";
            warnings.push(warning.into());
        }
        let unlisted = groups.as_ref().err().map(describe);
        warnings.extend(unlisted.map(|problem| format!("the groups cannot be listed: {problem}")));
        let dropped = known.iter().filter(|name| !selection.takes_topic(name));
        warnings.extend(dropped.map(|name| {
            format!("{name} no longer matches, but stays a mirror until it is promoted or deleted")
        }));
        Ok(LinkPlan {
            source_cluster_id: metadata.cluster_id.clone(),
            topics,
            groups: groups.unwrap_or_default().into_keys().collect(),
            warnings,
            objections,
        })
    }
}

/// Of each partition's largest replica.
async fn sizes(source: &Source) -> HashMap<TopicPartition, i64> {
    let request = m::DescribeLogDirsRequest::default().with_topics(None);
    let calls = source
        .cluster
        .nodes()
        .into_keys()
        .map(|broker| source.cluster.call_broker(broker, &request));
    let directories = join_all(calls)
        .await
        .into_iter()
        .flatten()
        .flat_map(|response| response.results);
    let mut sizes = HashMap::new();
    for topic in directories.flat_map(|directory| directory.topics) {
        for replica in topic.partitions {
            let size = sizes
                .entry(TopicPartition::new(
                    topic.name.as_str(),
                    replica.partition_index,
                ))
                .or_default();
            *size = replica.partition_size.max(*size);
        }
    }
    sizes
}

async fn unreadable_topics(source: &Source) -> Result<Vec<String>, String> {
    let request = m::MetadataRequest::default()
        .with_topics(None)
        .with_include_topic_authorized_operations(true);
    let topics = source.call(&request).await?.topics.into_iter();
    let denied = topics.filter(|topic| {
        let operations = topic.topic_authorized_operations;
        operations != i32::MIN && operations & 1 << AclOperation::Read.code() == 0
    });
    Ok(denied
        .filter_map(|topic| Some(topic.name?.to_string()))
        .collect())
}
