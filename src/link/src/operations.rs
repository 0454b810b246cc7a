//! Plans and creates a link. The plan tries the controller's own decisions on a copy of the metadata.

use std::collections::{BTreeMap, HashMap};

use futures::future::join_all;
use kafka_protocol::messages as m;
use regex::Regex;
use serde::{Deserialize, Serialize};
use strandline_coordinator::pattern;
use strandline_metadata::ClusterImage;
use strandline_metadata::controller::{NewTopic, decide_command};
use strandline_metadata::link::{Link, LinkCommand, Mirror};
use strandline_node::runtime::clock::now_ms;
use strandline_quorum::SubmitError;
use strandline_types::acl::AclOperation;
use strandline_types::{TopicId, TopicPartition};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use uuid::Uuid;

use crate::groups::list_groups;
use crate::source::{Source, SourceMetadata, SourceTopic, TopicSettings};
use crate::sync::SourceEnds;
use crate::{LinkError, Links, controller_command};

const MAX_PATTERN_BYTES: usize = 8 << 10;

#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LinkPlan {
    pub source_cluster_id: String,
    pub topics: Vec<PlannedTopic>,
    /// The matching groups that the link's user may describe.
    pub groups: Vec<String>,
    pub warnings: Vec<String>,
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

pub(crate) fn compile(text: &str) -> Result<Regex, LinkError> {
    if text.len() > MAX_PATTERN_BYTES {
        return Err(LinkError::Invalid(format!(
            "a pattern has at most {MAX_PATTERN_BYTES} bytes"
        )));
    }
    let wrong = |error| {
        format!(
            "{text} is no regular expression: {}",
            pattern::reason(&error)
        )
    };
    pattern::compile(text).map_err(|error| LinkError::Invalid(wrong(error)))
}

/// The topics of a broker's own state begin with two underscores.
pub(crate) fn matching_topics<'a>(
    link: &Link,
    metadata: &'a SourceMetadata,
) -> Result<Vec<&'a str>, LinkError> {
    let pattern = compile(&link.topics)?;
    let names = metadata.topics.keys().map(String::as_str);
    Ok(names
        .filter(|name| !name.starts_with("__") && pattern.is_match(name))
        .collect())
}

pub(crate) fn add_mirror(
    image: &ClusterImage,
    link: &Link,
    name: &str,
    source: &SourceTopic,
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
        replication_factor: link.replication_factor,
        assignments: BTreeMap::new(),
        configs: BTreeMap::new(),
    };
    let mut mirror = Mirror::new(topic.id, link, source.id);
    mirror.source_settings = settings;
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
        self.commit(LinkCommand::Create(link)).await?;
        Ok(plan)
    }

    /// Changes nothing on either side.
    pub async fn plan(&self, mut link: Link) -> Result<LinkPlan, LinkError> {
        compile(&link.topics).and(compile(&link.groups))?;
        let source = Source::open(&self.node, &link)
            .await
            .map_err(LinkError::Invalid)?;
        let metadata = source.metadata(None).await.map_err(LinkError::Source)?;
        link.source_cluster_id.clone_from(&metadata.cluster_id);
        let context = self.node.controller_context();
        let mut image = ClusterImage::clone(&self.image());
        let created = decide_command(
            &image,
            &context,
            controller_command(LinkCommand::Create(link.clone())),
        );
        for record in created.map_err(SubmitError::Refused)?.records {
            image.apply_record(record);
        }
        let names = matching_topics(&link, &metadata)?;
        let mut all_settings = source.settings(&names).await.map_err(LinkError::Source)?;
        let (starts, ends, sizes, unreadable, groups) = tokio::join!(
            source.topic_offsets(&metadata, &names, EARLIEST),
            source.topic_offsets(&metadata, &names, LATEST),
            sizes(&source),
            unreadable_topics(&source),
            list_groups(&link, &source),
        );
        let unreadable = unreadable.map_err(LinkError::Source)?;
        let topics = names.iter().map(|name| {
            let numbers = metadata
                .topic(name)
                .into_iter()
                .flat_map(|topic| topic.partitions.keys());
            let partitions: Vec<_> = numbers
                .map(|number| TopicPartition::new(*name, *number))
                .collect();
            let sum = |of: &dyn Fn(&TopicPartition) -> Option<i64>| {
                partitions.iter().try_fold(0_i64, |sum, partition| {
                    Some(sum.saturating_add(of(partition)?))
                })
            };
            let checked = metadata.topic(name).and_then(|topic| {
                if unreadable.iter().any(|other| other == name) {
                    return Err("the link's user lacks the ACL Read at the source".into());
                }
                let settings = all_settings.remove(*name).transpose()?.unwrap_or_default();
                let command =
                    controller_command(add_mirror(&image, &link, name, topic, settings, &ends)?);
                decide_command(&image, &context, command).map_err(|refusal| refusal.to_string())
            });
            PlannedTopic {
                topic: (*name).to_owned(),
                partitions: partitions.len(),
                offsets: sum(&|partition| {
                    Some(ends.get(partition)?.saturating_sub(*starts.get(partition)?))
                }),
                bytes: sum(&|partition| sizes.get(partition).copied()),
                problem: checked.err(),
            }
        });
        let mut warnings = Vec::new();
        if names.is_empty() {
            warnings.push(
                "no topic that the link's user may describe matches the whole pattern".into(),
            );
        }
        warnings.extend(
            groups
                .as_ref()
                .err()
                .map(|problem| format!("the groups cannot be listed: {problem}")),
        );
        Ok(LinkPlan {
            source_cluster_id: metadata.cluster_id.clone(),
            topics: topics.collect(),
            groups: groups.unwrap_or_default().into_keys().collect(),
            warnings,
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
