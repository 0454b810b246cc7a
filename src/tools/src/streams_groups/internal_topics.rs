//! The internal topics of a streams group, and their deletion.

use std::collections::BTreeSet;

use kafka_protocol::messages as m;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use strandline_client::{ClientError, Cluster, check};
use strandline_wire::streams::{DescribedGroup, DescribedSubtopology};
use strandline_wire::{ErrorCode, text};

pub(super) fn subtopologies(group: &DescribedGroup) -> impl Iterator<Item = &DescribedSubtopology> {
    group
        .topology
        .iter()
        .flat_map(|topology| topology.subtopologies.iter().flatten())
}

pub(super) fn sources(group: &DescribedGroup) -> BTreeSet<String> {
    subtopologies(group)
        .flat_map(|each| each.source_topics.clone())
        .collect()
}

/// The topics that the topology calls internal and that have the names which Kafka Streams gives.
/// A source topic may serve as a changelog, and is never among them.
pub(super) fn deletable(group: &DescribedGroup) -> Vec<String> {
    let internal = subtopologies(group).flat_map(|each| {
        each.repartition_source_topics
            .iter()
            .chain(&each.state_changelog_topics)
    });
    let internal: BTreeSet<_> = internal.map(|topic| topic.name.clone()).collect();
    let id = &group.group_id;
    let has_generated_name = |name: &String| {
        let own = name
            .strip_prefix(id)
            .filter(|rest| rest.starts_with('-'))
            .unwrap_or_default();
        let is_generated = own.ends_with("-changelog")
            || own.ends_with("-repartition")
            || own.ends_with("-topic") && own.to_lowercase().contains("-subscription-");
        if !is_generated {
            println!(
                "\nError: The internal topic '{name}' is not inferred as internal and thus will not be deleted with the group '{id}'."
            );
        }
        is_generated
    };
    internal
        .difference(&sources(group))
        .filter(|name| has_generated_name(name))
        .cloned()
        .collect()
}

/// A topic that is missing counts as deleted.
pub(super) async fn delete(cluster: &Cluster, names: &[String]) -> Result<(), ClientError> {
    if names.is_empty() {
        return Ok(());
    }
    let topics = names
        .iter()
        .map(|name| DeleteTopicState::default().with_name(Some(m::TopicName(text(name)))));
    let timeout_ms = cluster.options.request_timeout.as_millis() as i32;
    let request = m::DeleteTopicsRequest::default()
        .with_timeout_ms(timeout_ms)
        .with_topics(topics.collect());
    let results = cluster.call_any("deleteTopics", &request).await?.responses;
    let mut results = results
        .iter()
        .filter(|each| each.error_code != ErrorCode::UnknownTopicOrPartition.code());
    results.try_for_each(|each| {
        check(
            "internal topics",
            each.error_code,
            each.error_message.as_ref(),
        )
    })
}
