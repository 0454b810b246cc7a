//! `--reset-offsets` of the tools of consumer, share and streams groups: where a group is to begin next.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use strandline_client::{
    ClientError, Cluster, Key, check, commit_offsets, committed, list_offsets,
};
use strandline_coordinator::GroupType;
use strandline_wire::ErrorCode;
use strandline_wire::special_timestamp::{EARLIEST, LATEST};

use crate::command::{Failure, told};
use crate::consumer_groups::{group_names, named_partitions, state_with_members};
use crate::group_options::Options;
use crate::offsets_file::{self, OffsetsFile, Plan};
use crate::time::{now_ms, parse_date_time, parse_duration};
use crate::{share_groups, streams_groups, table};

/// Where to.
enum Target {
    Earliest,
    Latest,
    Current,
    Offset(i64),
    Shift(i64),
    Time(i64),
    File(OffsetsFile),
}

fn target(options: &Options) -> Result<Target, Failure> {
    let usage = |message: &str| Failure::stderr(message);
    let mut targets = Vec::new();
    if options.to_earliest {
        targets.push(Target::Earliest);
    }
    if options.to_latest {
        targets.push(Target::Latest);
    }
    if options.to_current {
        targets.push(Target::Current);
    }
    if let Some(offset) = options.to_offset {
        targets.push(Target::Offset(offset));
    }
    if let Some(by) = options.shift_by {
        targets.push(Target::Shift(by));
    }
    if let Some(given) = &options.to_datetime {
        targets.push(Target::Time(parse_date_time(given).map_err(|e| usage(&e))?));
    }
    if let Some(given) = &options.by_duration {
        let back = parse_duration(given).map_err(|e| usage(&e))?;
        targets.push(Target::Time(now_ms() - back.as_millis() as i64));
    }
    if let Some(path) = &options.from_file {
        let group = options.group.first().filter(|_| options.group.len() == 1);
        let plan = offsets_file::read(path, group.map(String::as_str));
        targets.push(Target::File(plan.map_err(Failure::stderr)?));
    }
    let target = targets.pop().filter(|_| targets.is_empty());
    target.ok_or_else(|| {
        usage(
            "Option \"reset-offsets\" needs exactly one of --to-offset, --shift-by, --to-datetime, --by-duration, --to-earliest, --to-latest, --to-current, --from-file",
        )
    })
}

/// Returns the groups whose offsets were changed.
pub async fn run(
    cluster: &Cluster,
    options: &Options,
    kind: GroupType,
) -> Result<Vec<String>, Failure> {
    let target = target(options)?;
    if options.dry_run && options.execute {
        return Err(Failure::stderr(
            "Option [dry-run] can't be used with option [execute]",
        ));
    }
    let scoped = options.all_topics || !options.topic.is_empty();
    if !scoped && !matches!(target, Target::File(_)) {
        return Err(Failure::stderr(
            "One of the reset scopes should be defined: --all-topics, --topic.",
        ));
    }
    if !options.execute && !options.dry_run {
        eprintln!(
            "WARN: No action will be performed as the --execute option is missing. \
             In version 5.0, this command will require either --dry-run or --execute to be specified. \
             You should add the --dry-run option explicitly if you are scripting this command and want to keep the current default behavior without prompting."
        );
    }
    let groups = group_names(cluster, options).await?;
    if let Target::File(OffsetsFile { plan: rows, places }) = &target {
        for other in rows.keys().filter(|group| !groups.contains(group)) {
            eprintln!(
                "WARN The rows of the group '{other}' are ignored, because --group does not name it."
            );
        }
        if !groups.iter().any(|group| rows.contains_key(group)) {
            return Err(Failure::stderr(
                "The file has no offsets of the given groups.",
            ));
        }
        let topics = cluster.metadata(None).await?.topics;
        let counts: HashMap<_, _> = topics
            .iter()
            .filter_map(|topic| Some((topic.name.as_ref()?.as_str(), topic.partitions.len())))
            .collect();
        for key in groups
            .iter()
            .filter_map(|group| rows.get(group))
            .flat_map(BTreeMap::keys)
        {
            let (topic, partition) = key;
            let fault = match counts.get(&**topic) {
                None => format!("the topic {topic} does not exist"),
                Some(count) if usize::try_from(*partition).is_ok_and(|index| index < *count) => {
                    continue;
                }
                Some(_) => format!("the partition {topic}-{partition} does not exist"),
            };
            let place = places.get(key).map_or("", String::as_str);
            return Err(Failure::stderr(format!("{place}: {fault}")));
        }
    }
    let (mut plan, mut inactive) = (Plan::new(), Vec::new());
    for group in &groups {
        match plan_group(cluster, options, (group, kind), &target).await {
            Ok(Some(offsets)) => {
                inactive.push(group.clone());
                plan.insert(group.clone(), offsets);
            }
            Ok(None) => {
                plan.insert(group.clone(), BTreeMap::new());
            }
            Err(error) => {
                let reason = match error.code() {
                    Some(ErrorCode::UnknownTopicOrPartition) => error.reason(),
                    _ => error.java(),
                };
                println!(
                    "\nError: Executing {} group command failed due to {reason}",
                    kind.name()
                );
                return Err(Failure::stderr(told(&error)));
            }
        }
    }
    if options.execute {
        for (group, offsets) in plan.iter().filter(|(_, offsets)| !offsets.is_empty()) {
            match kind {
                GroupType::Share => share_groups::alter_offsets(cluster, group, offsets).await?,
                _ => commit_offsets(cluster, group, ("", -1), offsets).await?,
            }
        }
    }
    if options.export {
        export(&plan).map_err(|error| Failure::stderr(format!("the export failed: {error}")))?;
    } else {
        print(&plan, if kind == GroupType::Streams { 30 } else { 15 });
    }
    Ok(if options.execute {
        inactive
    } else {
        Vec::new()
    })
}

/// The new offsets of one group; `None` while it has members.
async fn plan_group(
    cluster: &Cluster,
    options: &Options,
    (group, kind): (&str, GroupType),
    target: &Target,
) -> Result<Option<BTreeMap<Key, i64>>, ClientError> {
    let active = match kind {
        GroupType::Share => share_groups::state_with_members(cluster, group).await?,
        GroupType::Streams => streams_groups::state_with_members(cluster, group).await?,
        _ => state_with_members(cluster, group).await?,
    };
    if let Some(state) = active {
        println!(
            "\nError: Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
        );
        return Ok(None);
    }
    let known: HashMap<Key, i64> = if kind == GroupType::Share {
        let offsets = share_groups::start_offsets(cluster, group)
            .await?
            .into_iter();
        offsets
            .map(|(key, offset)| (key, offset.start_offset))
            .collect()
    } else {
        let offsets = committed(cluster, group, None).await?.into_iter();
        offsets
            .map(|(key, committed)| (key, committed.offset))
            .collect()
    };
    let partitions: BTreeSet<Key> = if let Target::File(file) = target {
        file.plan
            .get(group)
            .into_iter()
            .flat_map(BTreeMap::keys)
            .cloned()
            .collect()
    } else if options.all_topics {
        known.keys().cloned().collect()
    } else {
        named_partitions(cluster, &options.topic).await?
    };
    check_known(cluster, &partitions).await?;
    let at = async |timestamp: i64| -> Result<BTreeMap<Key, i64>, ClientError> {
        let found = list_offsets(cluster, &partitions, timestamp).await?;
        Ok(found
            .into_iter()
            .map(|(k, (offset, _))| (k, offset))
            .collect())
    };
    let wished: BTreeMap<Key, i64> = match target {
        Target::Earliest => return at(EARLIEST).await.map(Some),
        Target::Latest => return at(LATEST).await.map(Some),
        Target::Time(ms) => {
            // Behind the last record, the end offset is the answer.
            let ends = at(LATEST).await?;
            // Negative timestamps have special meanings.
            let found = at((*ms).max(0)).await?;
            let found = ends.into_iter().map(|(key, end)| {
                let offset = found.get(&key).copied().filter(|o| *o >= 0);
                (key, offset.unwrap_or(end))
            });
            return Ok(Some(found.collect()));
        }
        Target::Current => {
            let ends = at(LATEST).await?;
            let current = ends.into_iter().map(|(key, end)| {
                let offset = known.get(&key).copied().unwrap_or(end);
                (key, offset)
            });
            return Ok(Some(current.collect()));
        }
        Target::Offset(offset) => partitions.iter().map(|k| (k.clone(), *offset)).collect(),
        Target::Shift(by) => {
            let missing = partitions.iter().find(|k| !known.contains_key(*k));
            if let Some((topic, partition)) = missing {
                return Err(ClientError::Broker {
                    what: group.to_owned(),
                    code: strandline_wire::ErrorCode::InvalidRequest,
                    message: Some(format!(
                        "Cannot shift offset for partition {topic}-{partition} since there is no current committed offset"
                    )),
                });
            }
            let moved = partitions
                .iter()
                .map(|k| (k.clone(), known[k].saturating_add(*by)));
            moved.collect()
        }
        Target::File(file) => file.plan.get(group).cloned().unwrap_or_default(),
    };
    // Clamp to the offsets that exist.
    let (starts, ends) = (at(EARLIEST).await?, at(LATEST).await?);
    let mut fitted = BTreeMap::new();
    for (key, offset) in wished {
        let (Some(start), Some(end)) = (starts.get(&key), ends.get(&key)) else {
            continue;
        };
        let name = format!("{}-{}", key.0, key.1);
        let fit = if offset > *end {
            eprintln!(
                "WARN New offset ({offset}) is higher than latest offset for topic partition {name}. Value will be set to {end}"
            );
            *end
        } else if offset < *start {
            eprintln!(
                "WARN New offset ({offset}) is lower than earliest offset for topic partition {name}. Value will be set to {start}"
            );
            *start
        } else {
            offset
        };
        fitted.insert(key, fit);
    }
    Ok(Some(fitted))
}

/// Refuses partitions that are not there, with Kafka's text.
async fn check_known(cluster: &Cluster, partitions: &BTreeSet<Key>) -> Result<(), ClientError> {
    let topics: BTreeSet<String> = partitions.iter().map(|(t, _)| t.to_string()).collect();
    if topics.is_empty() {
        return Ok(());
    }
    let topics: Vec<String> = topics.into_iter().collect();
    let metadata = cluster.metadata(Some(&topics)).await?;
    let mut known = BTreeSet::new();
    for topic in &metadata.topics {
        let name = topic.name.as_ref().map_or("", |n| n.as_str());
        check(name, topic.error_code, None)?;
        let indexes = topic.partitions.iter().map(|p| p.partition_index);
        known.extend(indexes.map(|index| (Arc::<str>::from(name), index)));
    }
    let missing = partitions.difference(&known);
    let missing: Vec<String> = missing.map(|(t, p)| format!("{t}-{p}")).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let what = missing.join(",");
    Err(ClientError::Broker {
        message: Some(format!("The partitions \"{what}\" do not exist")),
        what,
        code: ErrorCode::UnknownTopicOrPartition,
    })
}

fn export(plan: &Plan) -> csv::Result<()> {
    let mut writer = csv::Writer::from_writer(std::io::stdout().lock());
    for (group, offsets) in plan {
        for ((topic, partition), offset) in offsets {
            if plan.len() > 1 {
                writer.write_field(group)?;
            }
            writer.write_record([&**topic, &partition.to_string(), &offset.to_string()])?;
        }
    }
    writer.flush()?;
    println!();
    Ok(())
}

fn print(plan: &Plan, least_width: usize) {
    let topics = plan.values().flat_map(BTreeMap::keys).map(|(t, _)| &**t);
    let widths = [
        table::width(least_width, plan.keys().map(String::as_str)),
        table::width(least_width, topics),
        10,
    ];
    let header = ["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"];
    println!("\n{}", table::line(&header, &widths));
    for (group, offsets) in plan {
        for ((topic, partition), offset) in offsets {
            let row = [
                group.as_str(),
                topic,
                &partition.to_string(),
                &offset.to_string(),
            ];
            println!("{}", table::line(&row, &widths));
        }
    }
}
