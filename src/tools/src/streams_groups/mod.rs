//! `kafka-streams-groups`

mod describe;
mod internal_topics;

use std::ffi::OsString;
use std::path::PathBuf;

use strandline_client::{ClientError, Cluster, committed};
use strandline_coordinator::GroupType;

pub use self::describe::state_with_members;
use self::describe::{find, find_if_exists};
use crate::command::{Connect, Failure, Outcome, exactly_one, parse};
use crate::consumer_groups::{delete_committed, named_partitions};
use crate::groups::{Family, quoted};
use crate::{group_options, reset_offsets};

const FAMILY: Family = Family {
    kind: "Streams",
    states: &[
        "Assigning",
        "Dead",
        "Empty",
        "NotReady",
        "Reconciling",
        "Stable",
    ],
};

#[derive(clap::Parser)]
pub(crate) struct Options {
    #[command(flatten)]
    connect: Connect,
    /// List streams groups.
    #[arg(long)]
    list: bool,
    /// Show the lag of groups.
    #[arg(long)]
    describe: bool,
    /// Delete groups that have no member.
    #[arg(long)]
    delete: bool,
    /// Set the committed offsets of groups that have no member.
    #[arg(long)]
    reset_offsets: bool,
    /// Delete committed offsets.
    #[arg(long, requires = "group")]
    delete_offsets: bool,
    /// The group; may be given several times.
    #[arg(long)]
    group: Vec<String>,
    /// Every streams group.
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// An input topic, or some of its partitions: topic:0,1.
    #[arg(long)]
    input_topic: Vec<String>,
    /// Every source topic of the topology.
    #[arg(long, conflicts_with = "input_topic")]
    all_input_topics: bool,
    /// With --reset-offsets --execute: also delete this internal topic of the group.
    #[arg(long, requires = "reset_offsets")]
    delete_internal_topic: Vec<String>,
    /// With --delete, or --reset-offsets --execute: also delete the group's internal topics.
    #[arg(long, conflicts_with = "delete_internal_topic")]
    delete_all_internal_topics: bool,
    /// Show members instead of offsets.
    #[arg(long, conflicts_with_all = ["offsets", "state"])]
    members: bool,
    /// Show offsets; the default.
    #[arg(long, conflicts_with = "state")]
    offsets: bool,
    /// With --describe: the group's state; with --list: only groups in these states.
    #[arg(long, num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// Show more columns.
    #[arg(long)]
    verbose: bool,
    /// Show the new offsets without setting them; the default.
    #[arg(long)]
    dry_run: bool,
    /// Set the new offsets.
    #[arg(long)]
    execute: bool,
    /// Print the result as CSV.
    #[arg(long)]
    export: bool,
    /// To the oldest record.
    #[arg(long)]
    to_earliest: bool,
    /// To the end.
    #[arg(long)]
    to_latest: bool,
    /// To the committed offset.
    #[arg(long)]
    to_current: bool,
    /// To this offset.
    #[arg(long, allow_negative_numbers = true)]
    to_offset: Option<i64>,
    /// By so many records, forward or back.
    #[arg(long, allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// YYYY-MM-DDTHH:mm:ss.sss
    #[arg(long)]
    to_datetime: Option<String>,
    /// PnDTnHnMnS
    #[arg(long)]
    by_duration: Option<String>,
    /// To the offsets of a CSV file.
    #[arg(long)]
    from_file: Option<PathBuf>,
    /// How long a call may take, in milliseconds.
    #[arg(long)]
    timeout: Option<u64>,
}

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let options: Options = parse(tool, arguments)?;
    exactly_one(
        &[
            options.list,
            options.describe,
            options.delete,
            options.reset_offsets,
            options.delete_offsets,
        ],
        "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, or --delete-offsets.",
    )?;
    let has_scope =
        options.all_input_topics || !options.input_topic.is_empty() || options.from_file.is_some();
    if !options.list && options.group.is_empty() && !options.all_groups {
        return Err(Failure::stderr(
            "The action takes one of these options: [all-groups], [group]",
        ));
    } else if (options.reset_offsets || options.delete_offsets) && !has_scope {
        return Err(Failure::stderr(
            "The action takes one of these options: [all-input-topics], [input-topic]",
        ));
    }
    let cluster = options
        .connect
        .cluster_within("adminclient-1", options.timeout)?;
    if options.list {
        return FAMILY.list(&cluster, options.state.as_deref()).await;
    }
    let failed = |error| FAMILY.failure(&error);
    let groups = FAMILY
        .named(&cluster, &options.group)
        .await
        .map_err(failed)?;
    if options.delete {
        return delete(&cluster, &groups, &options)
            .await
            .map_err(failed)?
            .then_some(())
            .ok_or_else(Failure::default);
    }
    for group in groups {
        if options.describe {
            describe::describe(&cluster, &group, &options)
                .await
                .map_err(failed)?;
        } else if options.delete_offsets {
            delete_offsets(&cluster, group, &options)
                .await
                .map_err(failed)?;
        } else {
            reset(&cluster, group, &options).await?;
        }
    }
    Ok(())
}

/// The topics of `--input-topic`, or the source topics in which the group has offsets.
async fn input_topics(
    cluster: &Cluster,
    group: &str,
    options: &Options,
) -> Result<Vec<String>, ClientError> {
    if !options.all_input_topics {
        return Ok(options.input_topic.clone());
    }
    let sources = internal_topics::sources(&find(cluster, group).await?);
    let partitions = committed(cluster, group, None).await?.into_keys();
    let partitions = partitions.filter(|(topic, _)| sources.contains(&**topic));
    Ok(partitions
        .map(|(topic, partition)| format!("{topic}:{partition}"))
        .collect())
}

async fn delete_offsets(
    cluster: &Cluster,
    group: String,
    options: &Options,
) -> Result<(), ClientError> {
    let partitions =
        named_partitions(cluster, &input_topics(cluster, &group, options).await?).await?;
    delete_committed(cluster, group, partitions).await
}

async fn reset(cluster: &Cluster, group: String, options: &Options) -> Outcome {
    let failed = |error| FAMILY.failure(&error);
    let mut doomed = options.delete_internal_topic.clone();
    if options.delete_all_internal_topics || !doomed.is_empty() {
        let own = internal_topics::deletable(&find(cluster, &group).await.map_err(failed)?);
        if let Some(topic) = doomed.iter().find(|topic| !own.contains(topic)) {
            return Err(Failure::stderr(format!(
                "{topic} is not an internal topic of the streams group '{group}'."
            )));
        }
        doomed = if doomed.is_empty() { own } else { doomed };
    }
    let topic = input_topics(cluster, &group, options)
        .await
        .map_err(failed)?;
    let named = named_partitions(cluster, &topic).await.map_err(failed)?;
    let known = committed(cluster, &group, None).await.map_err(failed)?;
    if !named.iter().all(|partition| known.contains_key(partition)) {
        println!("\nError: One or more topics are not part of the group '{group}'.");
        return Err(Failure::default());
    }
    let reset = group_options::Options {
        topic,
        group: vec![group],
        export: options.export,
        dry_run: options.dry_run,
        execute: options.execute,
        to_earliest: options.to_earliest,
        to_latest: options.to_latest,
        to_current: options.to_current,
        to_offset: options.to_offset,
        shift_by: options.shift_by,
        to_datetime: options.to_datetime.clone(),
        by_duration: options.by_duration.clone(),
        from_file: options.from_file.clone(),
        ..group_options::Options::default()
    };
    if reset.topic.is_empty() && options.all_input_topics {
        println!("\nThe streams group has no committed offsets in its source topics.");
        return Ok(());
    }
    let is_changed = !reset_offsets::run(cluster, &reset, GroupType::Streams)
        .await?
        .is_empty();
    match (is_changed, options.execute) {
        (true, _) => internal_topics::delete(cluster, &doomed)
            .await
            .map_err(failed),
        (false, true) => Err(Failure::default()),
        (false, false) => Ok(()),
    }
}

/// Returns whether every group is deleted.
async fn delete(
    cluster: &Cluster,
    groups: &[String],
    options: &Options,
) -> Result<bool, ClientError> {
    let mut topics = Vec::new();
    for group in groups.iter().filter(|_| options.delete_all_internal_topics) {
        topics.extend(
            find_if_exists(cluster, group)
                .await?
                .map(|found| (group, internal_topics::deletable(&found))),
        );
    }
    let deleted = FAMILY.delete(cluster, groups).await?;
    topics.retain(|(group, names)| deleted.contains(group) && !names.is_empty());
    for (_, names) in &topics {
        internal_topics::delete(cluster, names).await?;
    }
    if !topics.is_empty() {
        let groups: Vec<_> = topics.into_iter().map(|(group, _)| group.clone()).collect();
        println!(
            "Deletion of associated internal topics of the streams groups ({}) was successful.",
            quoted(&groups)
        );
    }
    Ok(deleted.len() == groups.len())
}
