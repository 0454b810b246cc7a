//! `kafka-delete-records`

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use serde::Deserialize;
use strandline_client::{ClientError, Cluster, check};
use strandline_wire::{ErrorCode, StrBytes};

use crate::command::{Connect, Failure, Outcome, parse, partition_name, read_json};

/// A broker may learn of a topic shortly after its creation, so a missing one is looked up twice.
const SECOND_LOOK: Duration = Duration::from_secs(1);
/// The deletions wait for a broker that is down, so the lookup need not.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(clap::Parser)]
pub(crate) struct Options {
    #[command(flatten)]
    connect: Connect,
    /// {"partitions": [{"topic": "t", "partition": 0, "offset": 10}], "version": 1}
    #[arg(long)]
    offset_json_file: PathBuf,
}

#[derive(Deserialize)]
struct Plan {
    #[serde(default = "crate::command::first_version")]
    version: i32,
    partitions: Vec<PlannedPartition>,
}

#[derive(Deserialize)]
struct PlannedPartition {
    topic: String,
    partition: i32,
    offset: i64,
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let options: Options = parse(tool, arguments)?;
    let plan: Plan = read_json(&options.offset_json_file).map_err(Failure::stderr)?;
    if plan.version != 1 {
        return Err(Failure::stderr(format!(
            "Not supported version field value {}",
            plan.version
        )));
    }
    let mut offsets: BTreeMap<(String, i32), i64> = BTreeMap::new();
    for p in plan.partitions {
        let key = (p.topic, p.partition);
        if offsets.insert(key.clone(), p.offset).is_some() {
            return Err(Failure::stderr(format!(
                "Offset json file contains duplicate topic partitions: {}",
                partition_name(&key.0, key.1)
            )));
        }
    }
    let cluster = options.connect.cluster("adminclient-1")?;
    println!("Executing records delete operation");
    let mut results: BTreeMap<(String, i32), Result<i64, ClientError>> = BTreeMap::new();
    let mut missing = missing_partitions(&cluster, &offsets).await;
    if !missing.is_empty() {
        tokio::time::sleep(SECOND_LOOK).await;
        missing = missing_partitions(&cluster, &offsets).await;
    }
    for (key, offset) in offsets {
        if let Some(error) = missing.remove(&key) {
            results.insert(key, Err(error));
            continue;
        }
        let deleting = || async {
            let metadata = cluster.metadata(Some(std::slice::from_ref(&key.0))).await?;
            let topic = metadata.topics.first();
            check(&key.0, topic.map_or(3, |t| t.error_code), None)?;
            let partition = topic
                .into_iter()
                .flat_map(|t| &t.partitions)
                .find(|p| p.partition_index == key.1);
            let leader = partition.map_or(-1, |p| p.leader_id.0);
            let missing = if partition.is_some() {
                ErrorCode::LeaderNotAvailable
            } else {
                ErrorCode::UnknownTopicOrPartition
            };
            if leader < 0 {
                check(&key.0, missing.code(), None)?;
            }
            let asked = DeleteRecordsPartition::default()
                .with_partition_index(key.1)
                .with_offset(offset);
            let topic = DeleteRecordsTopic::default()
                .with_name(m::TopicName(StrBytes::from_string(key.0.clone())))
                .with_partitions(vec![asked]);
            let request = m::DeleteRecordsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(cluster.options.request_timeout.as_millis() as i32);
            let answer = cluster.call_broker(leader, &request).await?;
            let result = answer.topics.iter().flat_map(|t| &t.partitions).next();
            let result = result.cloned().unwrap_or_default();
            check(&key.0, result.error_code, None)?;
            Ok(result.low_watermark)
        };
        let done = cluster.retrying(deleting).await;
        results.insert(key, done);
    }
    println!("Records delete operation completed:");
    for ((topic, partition), result) in results {
        let name = partition_name(&topic, partition);
        match result {
            Ok(low_watermark) => println!("partition: {name}\tlow_watermark: {low_watermark}"),
            Err(error) => println!("partition: {name}\terror: {}", error.java()),
        }
    }
    Ok(())
}

/// The partitions that do not exist. Their error is retriable, so a deletion would wait for each.
/// If the metadata cannot be read, the deletions report that.
async fn missing_partitions(
    cluster: &Cluster,
    offsets: &BTreeMap<(String, i32), i64>,
) -> BTreeMap<(String, i32), ClientError> {
    let names: BTreeSet<String> = offsets.keys().map(|(topic, _)| topic.clone()).collect();
    let names: Vec<String> = names.into_iter().collect();
    let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, cluster.metadata(Some(&names)));
    let Ok(Ok(metadata)) = lookup.await else {
        return BTreeMap::new();
    };
    let topics = metadata.topics.iter();
    let topics: BTreeMap<&str, _> = topics
        .filter_map(|topic| Some((topic.name.as_ref()?.as_str(), topic)))
        .collect();
    let code = ErrorCode::UnknownTopicOrPartition;
    let missing = offsets.keys().filter_map(|key| {
        let (name, index) = key;
        let topic = topics.get(name.as_str())?;
        let mut partitions = topic.partitions.iter();
        let message = if topic.error_code == code.code() {
            format!("The topic {name} does not exist.")
        } else if topic.error_code == 0 && !partitions.any(|p| p.partition_index == *index) {
            format!("The topic {name} has no partition {index}.")
        } else {
            return None;
        };
        let error = ClientError::Broker {
            what: name.clone(),
            code,
            message: Some(message),
        };
        Some((key.clone(), error))
    });
    missing.collect()
}
