//! Reads, sets and deletes the start offsets of a share group.

use std::collections::BTreeMap;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition as AlteredPartition,
    AlterShareGroupOffsetsRequestTopic as AlteredTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as DeletedTopic;
use strandline_client::{ClientError, Cluster, Key, check};
use strandline_wire::share::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, PartitionOffset,
    RequestedOffsets,
};
use strandline_wire::text;

use crate::groups::LEAST;
use crate::table;

pub async fn start_offsets(
    cluster: &Cluster,
    group: &str,
) -> Result<BTreeMap<Key, PartitionOffset>, ClientError> {
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![RequestedOffsets {
            group_id: group.to_owned(),
            topics: None,
        }],
    };
    let code = |response: &DescribeShareGroupOffsetsResponse| {
        response.groups.first().map_or(0, |group| group.error_code)
    };
    let found = cluster
        .call_coordinator(group, &request, code)
        .await?
        .groups
        .pop()
        .unwrap_or_default();
    check(
        group,
        found.error_code,
        found.error_message.map(text).as_ref(),
    )?;
    let mut offsets = BTreeMap::new();
    for topic in found.topics {
        for offset in topic.partitions {
            check(&topic.name, offset.error_code, None)?;
            offsets.insert((topic.name.as_str().into(), offset.partition), offset);
        }
    }
    Ok(offsets)
}

pub async fn alter_offsets(
    cluster: &Cluster,
    group: &str,
    offsets: &BTreeMap<Key, i64>,
) -> Result<(), ClientError> {
    let mut topics: BTreeMap<&str, Vec<AlteredPartition>> = BTreeMap::new();
    for ((topic, partition), offset) in offsets {
        let altered = AlteredPartition::default()
            .with_partition_index(*partition)
            .with_start_offset(*offset);
        topics.entry(topic).or_default().push(altered);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        AlteredTopic::default()
            .with_topic_name(m::TopicName(text(name)))
            .with_partitions(partitions)
    });
    let request = m::AlterShareGroupOffsetsRequest::default()
        .with_group_id(m::GroupId(text(group)))
        .with_topics(topics.collect());
    let response = cluster
        .call_coordinator(group, &request, |response| response.error_code)
        .await?;
    check(group, response.error_code, response.error_message.as_ref())?;
    let mut partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    partitions.try_for_each(|each| check(group, each.error_code, each.error_message.as_ref()))
}

/// Returns whether the state of every topic is deleted.
pub(super) async fn delete_offsets(
    cluster: &Cluster,
    group: &str,
    topics: &[String],
) -> Result<bool, ClientError> {
    let topics = topics
        .iter()
        .map(|name| DeletedTopic::default().with_topic_name(m::TopicName(text(name))));
    let request = m::DeleteShareGroupOffsetsRequest::default()
        .with_group_id(m::GroupId(text(group)))
        .with_topics(topics.collect());
    let response = cluster
        .call_coordinator(group, &request, |response| response.error_code)
        .await?;
    if let Err(error) = check(group, response.error_code, response.error_message.as_ref()) {
        println!("\nError: {}\n", error.reason());
        return Ok(false);
    }
    let rows = response.responses.iter().map(|topic| {
        let status = check(group, topic.error_code, topic.error_message.as_ref());
        vec![
            topic.topic_name.to_string(),
            status.map_or_else(
                |error| format!("Error: {}", error.reason()),
                |()| "Successful".into(),
            ),
        ]
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort();
    println!(
        "\n{}",
        table::fitted(&[("TOPIC", LEAST), ("STATUS", 0)], &rows)
    );
    Ok(response.responses.iter().all(|topic| topic.error_code == 0))
}
