//! `strandline migrate positions`: the offsets at which MirrorMaker 2 starts on the way back.
//!
//! A link keeps offsets, so Kafka lacks exactly the records from its own end offset on. The command
//! writes nothing unless every partition passes, and never replaces a position. A command that is
//! interrupted can be repeated, because a position that is already right is no error.

mod comparison;
mod offsets_topic;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::{StreamExt, TryStreamExt, stream};
use kafka_protocol::messages as m;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use strandline_client::{ClientError, Cluster, Key, check, list_offsets};
use strandline_wire::special_timestamp::{EARLIEST, LATEST};
use strandline_wire::{ErrorCode, StrBytes};

use self::comparison::{Comparison, Verdict};
use crate::command::{Failure, Outcome, told, warn};
use crate::configs::{TOPIC, describe_configs};
use crate::connections::Target;
use crate::connections::tool::announce;
use crate::include_list::IncludeList;
use crate::migrate_groups::{CONCURRENCY, cluster};
use crate::table::fitted;

#[derive(Clone, Debug, clap::Args)]
pub struct MigratePositions {
    /// The Strandline cluster that has the promoted topics: HOST:PORT, several separated by commas.
    #[arg(long, value_name = "HOST:PORT")]
    from: String,
    /// The Kafka cluster from which the link copied them.
    #[arg(long, value_name = "HOST:PORT")]
    to: String,
    /// The topics that go back. The pattern must match whole names, and no mirror.
    #[arg(long, value_name = "REGEX")]
    topics: String,
    /// Accepts that Kafka never gets the records that Strandline has already deleted.
    #[arg(long)]
    accept_gaps: bool,
    /// Accepts partitions whose last record cannot be compared. MirrorMaker skips records there if a producer has
    /// written to Kafka since the promotion.
    #[arg(long)]
    accept_uncompared: bool,
    /// Writes the positions to Kafka. Without it, they are only shown.
    #[arg(long)]
    execute: bool,
}

pub async fn run(options: &MigratePositions, source: &Target, target: &Target) -> Outcome {
    let pattern = IncludeList::new(&options.topics).map_err(Failure::stderr)?;
    let from = cluster(&options.from, source.client_file.as_deref())?;
    let to = cluster(&options.to, target.client_file.as_deref())?;
    if options.execute {
        announce(target).await;
    }
    let topics = select(&from, &to, &pattern).await?;
    reject_mirrors(&from, &topics).await?;
    let compacted = compacted(&from, &topics).await?;
    let in_strandline = offsets(&from, &topics).await?;
    let in_kafka = offsets(&to, &topics).await?;
    let positions = offsets_topic::read(&to).await?;
    let comparisons = in_strandline.iter().map(|(key, offsets)| Comparison {
        key,
        strandline: (&from, offsets.clone()),
        kafka: (&to, in_kafka.get(key).cloned().unwrap_or(0..0)),
        position: positions.get(key).copied(),
        is_compacted: compacted.contains(&*key.0),
    });
    let pending: Vec<_> = comparisons.map(Comparison::verdict).collect();
    let verdicts: Vec<_> = stream::iter(pending)
        .buffered(CONCURRENCY)
        .try_collect()
        .await?;

    let mut rows = Vec::new();
    let mut missing = BTreeMap::new();
    let mut problems = 0;
    for (key, verdict) in in_strandline.keys().zip(verdicts) {
        let start = in_kafka.get(key).map_or(0, |offsets| offsets.end);
        let is_accepted = match verdict {
            Verdict::Gap(_) => options.accept_gaps,
            Verdict::NotCompared => options.accept_uncompared,
            _ => false,
        };
        problems += usize::from(verdict.is_problem() && !is_accepted);
        if start > 0 && !positions.contains_key(key) {
            missing.insert(key.clone(), start);
        }
        rows.push(vec![
            key.0.to_string(),
            key.1.to_string(),
            start.to_string(),
            verdict.to_string(),
        ]);
    }
    let columns = ["TOPIC", "PARTITION", "START-OFFSET", "STATE"].map(|name| (name, name.len()));
    println!("{}", fitted(&columns, &rows));
    if problems > 0 {
        return Err(Failure::stderr(format!(
            "nothing was written, because {problems} partition(s) have a problem; the last column names it"
        )));
    }
    if !options.execute {
        eprintln!("Nothing is written: --execute does that.");
        return Ok(());
    }
    offsets_topic::write(&to, &missing).await?;
    println!(
        "Wrote {} position(s). Put this line into mirror-maker-back.properties:",
        missing.len()
    );
    println!("topics={}", options.topics.replace('\\', r"\\"));
    Ok(())
}

/// The matching topics that MirrorMaker copies.
async fn select(
    from: &Cluster,
    to: &Cluster,
    pattern: &IncludeList,
) -> Result<Vec<String>, Failure> {
    let metadata = from.metadata(None).await?;
    if metadata.cluster_id == to.metadata(Some(&[])).await?.cluster_id {
        return Err(Failure::stderr("--from and --to are the same cluster"));
    }
    let public = metadata.topics.iter().filter(|topic| !topic.is_internal);
    let names = public.filter_map(|topic| Some(topic.name.as_ref()?.to_string()));
    let matching = names.filter(|name| pattern.includes(name));
    let (left_out, topics): (Vec<_>, Vec<_>) = matching.partition(|name| is_left_out(name));
    for name in left_out {
        warn(&format!(
            "topic {name} is left out: MirrorMaker does not copy a topic with such a name"
        ));
    }
    for name in &topics {
        if let Some(caveat) = caveat_of(name) {
            warn(&format!("topic {name} {caveat}"));
        }
    }
    if topics.is_empty() {
        return Err(Failure::stderr("no topic of --from matches --topics"));
    }
    Ok(topics)
}

/// The internal names of MirrorMaker's replication policy.
fn is_left_out(topic: &str) -> bool {
    let own = topic.strip_suffix(".internal");
    topic.starts_with("__")
        || topic.starts_with('.')
        || own.is_some_and(|name| name.starts_with("mm2") || name.ends_with(".checkpoints"))
}

/// Limits of the replication policy, which `topics.exclude` does not lift.
fn caveat_of(topic: &str) -> Option<&'static str> {
    if topic.ends_with("heartbeats") {
        return Some("does not keep its name: MirrorMaker copies it with the prefix `strandline.`");
    }
    let stem = topic.strip_suffix("internal")?;
    stem.ends_with(['.', '-'])
        .then_some("needs MirrorMaker 4.0 or later: older releases do not copy such a name")
}

/// The link and MirrorMaker would copy a mirror's records in a circle. Kafka's protocol shows a
/// mirror only in errors, so this validates a partition count that no topic can be raised to.
async fn reject_mirrors(from: &Cluster, topics: &[String]) -> Outcome {
    let probes = topics.iter().map(|name| {
        CreatePartitionsTopic::default()
            .with_name(m::TopicName(StrBytes::from_string(name.clone())))
            .with_count(1)
            .with_assignments(None)
    });
    let request = m::CreatePartitionsRequest::default()
        .with_topics(probes.collect())
        .with_timeout_ms(30_000)
        .with_validate_only(true);
    let mut mirrors = Vec::new();
    for result in from.call_any("createPartitions", &request).await?.results {
        let name = result.name.as_str();
        let message = result.error_message.as_ref();
        match check(name, result.error_code, message) {
            Err(error) if error.code() != Some(ErrorCode::InvalidPartitions) => {
                return Err(Failure::stderr(format!(
                    "cannot tell whether {name} is a mirror, which needs Alter on the topic: {}",
                    told(&error)
                )));
            }
            _ if message.is_some_and(|text| text.contains(" is a mirror of link ")) => {
                mirrors.push(name.to_owned());
            }
            _ => {}
        }
    }
    if mirrors.is_empty() {
        return Ok(());
    }
    Err(Failure::stderr(format!(
        "these topics are still mirrors, so their records would be copied in a circle; leave them out of --topics: {}",
        mirrors.join(", ")
    )))
}

async fn compacted(cluster: &Cluster, topics: &[String]) -> Result<BTreeSet<String>, ClientError> {
    let resources: Vec<_> = topics.iter().map(|name| (TOPIC, name.clone())).collect();
    let mut described = describe_configs(cluster, &resources, false).await?;
    described.retain(|_, entries| {
        let policy = entries.iter().find(|entry| entry.name == "cleanup.policy");
        policy.is_some_and(|entry| entry.value.as_ref().is_some_and(|v| v.contains("compact")))
    });
    Ok(described.into_keys().map(|(_, name)| name).collect())
}

/// The offsets of every partition of those topics that exist. A partition without a leader is an error.
async fn offsets(
    cluster: &Cluster,
    topics: &[String],
) -> Result<BTreeMap<Key, Range<i64>>, Failure> {
    let mut keys = BTreeSet::new();
    for topic in cluster.metadata(Some(topics)).await?.topics {
        let name = topic.name.as_ref().map_or("", |name| name.as_str());
        match check(name, topic.error_code, None) {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            checked => checked?,
        }
        keys.extend(
            topic
                .partitions
                .iter()
                .map(|p| (name.into(), p.partition_index)),
        );
    }
    let starts = list_offsets(cluster, &keys, EARLIEST).await?;
    let ends = list_offsets(cluster, &keys, LATEST).await?;
    let range_of = |key: Key| match starts.get(&key).zip(ends.get(&key)) {
        Some((start, end)) => Ok((key, start.0..end.0)),
        None => Err(Failure::stderr(format!(
            "{}-{} has no leader",
            key.0, key.1
        ))),
    };
    keys.into_iter().map(range_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_mirror_maker_treats_specially_are_recognized() {
        for name in ["__a", ".a", "mm2-a.internal", "a.checkpoints.internal"] {
            assert!(is_left_out(name), "{name}");
        }
        for (name, has_caveat) in [
            ("a.internal", true),
            ("a-internal", true),
            ("device-heartbeats", true),
            ("a.replica", false),
            ("_schemas", false),
            ("internal", false),
        ] {
            assert!(!is_left_out(name), "{name}");
            assert_eq!(caveat_of(name).is_some(), has_caveat, "{name}");
        }
    }
}
