//! `kafka-share-groups`

mod describe;
mod offsets;

use std::ffi::OsString;

use strandline_coordinator::GroupType;

pub use self::describe::state_with_members;
pub use self::offsets::{alter_offsets, start_offsets};
use crate::command::{Connect, Failure, Outcome, exactly_one, parse};
use crate::groups::Family;
use crate::{group_options, reset_offsets};

const FAMILY: Family = Family {
    kind: "Share",
    states: &["Dead", "Empty", "Stable"],
};

#[derive(clap::Parser)]
pub(crate) struct Options {
    #[command(flatten)]
    connect: Connect,
    /// List share groups.
    #[arg(long)]
    list: bool,
    /// Show the start offsets and the lag of groups.
    #[arg(long)]
    describe: bool,
    /// Delete groups that have no member.
    #[arg(long)]
    delete: bool,
    /// Set the start offsets of a group that has no member.
    #[arg(long, requires = "group", conflicts_with = "all_groups")]
    reset_offsets: bool,
    /// Delete the state of topics from a group that has no member.
    #[arg(long, requires_all = ["group", "topic"], conflicts_with = "all_groups")]
    delete_offsets: bool,
    /// The group; may be given several times.
    #[arg(long)]
    group: Vec<String>,
    /// Every share group.
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// A topic; with --reset-offsets also some of its partitions: topic:0,1.
    #[arg(long)]
    topic: Vec<String>,
    /// Every topic of the group.
    #[arg(long)]
    all_topics: bool,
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
    /// To the oldest record.
    #[arg(long)]
    to_earliest: bool,
    /// To the end.
    #[arg(long)]
    to_latest: bool,
    /// YYYY-MM-DDTHH:mm:ss.sss
    #[arg(long)]
    to_datetime: Option<String>,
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
        "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, --delete-offsets.",
    )?;
    if !options.list && options.group.is_empty() && !options.all_groups {
        return Err(Failure::stderr(
            "The action takes one of these options: [all-groups], [group]",
        ));
    }
    let cluster = options
        .connect
        .cluster_within("adminclient-1", options.timeout)?;
    if options.list {
        return FAMILY.list(&cluster, options.state.as_deref()).await;
    } else if options.reset_offsets {
        let Options {
            group,
            topic,
            all_topics,
            dry_run,
            execute,
            to_earliest,
            to_latest,
            to_datetime,
            ..
        } = options;
        exactly_one(
            &[to_earliest, to_latest, to_datetime.is_some()],
            "Option \"reset-offsets\" needs exactly one of --to-datetime, --to-earliest, --to-latest",
        )?;
        let reset = group_options::Options {
            group,
            topic,
            all_topics,
            dry_run,
            execute,
            to_earliest,
            to_latest,
            to_datetime,
            ..group_options::Options::default()
        };
        let changed = reset_offsets::run(&cluster, &reset, GroupType::Share).await?;
        return if execute && changed.len() < reset.group.len() {
            Err(Failure::default())
        } else {
            Ok(())
        };
    }
    let done = async {
        let groups = FAMILY.named(&cluster, &options.group).await?;
        if options.delete {
            return Ok(FAMILY.delete(&cluster, &groups).await?.len() == groups.len());
        }
        let mut has_succeeded = true;
        for group in &groups {
            if options.describe {
                describe::describe(&cluster, group, &options).await?;
            } else {
                has_succeeded &= offsets::delete_offsets(&cluster, group, &options.topic).await?;
            }
        }
        Ok(has_succeeded)
    };
    done.await
        .map_err(|error| FAMILY.failure(&error))?
        .then_some(())
        .ok_or_else(Failure::default)
}
