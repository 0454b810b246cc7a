//! `kafka-consumer-groups`

mod delete;
mod describe;
mod group;
mod listing;
mod members;

use std::ffi::OsString;

use strandline_coordinator::{GroupType, pattern};

use self::delete::{delete, delete_offsets};
use self::describe::describe;
use self::listing::list;
use crate::command::{Failure, Outcome, exactly_one, parse, told};
use crate::group_options::Options;
use crate::groups::check_list;
use crate::reset_offsets;

pub use self::delete::{delete_committed, named_partitions};
pub use self::group::state_with_members;
pub use self::listing::{all_groups, group_names};

/// Columns are at least this wide.
const LEAST: usize = 15;
const GROUP_PADDING: usize = 10;
const COORDINATOR_COLUMN: usize = 25;
const STRATEGY_COLUMN: usize = 20;
const STATE_COLUMN: usize = 20;
const STATES: [&str; 7] = [
    "Dead",
    "CompletingRebalance",
    "Empty",
    "Stable",
    "Assigning",
    "Reconciling",
    "PreparingRebalance",
];
const NOTHING: &str = "-";

pub async fn run(tool: &'static str, arguments: Vec<OsString>) -> Outcome {
    let options: Options = parse(tool, arguments)?;
    let actions = [
        options.list,
        options.describe,
        options.delete,
        options.reset_offsets,
        options.delete_offsets,
        options.validate_regex.is_some(),
    ];
    exactly_one(
        &actions,
        "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, --delete-offsets, --validate-regex",
    )?;
    if let Some(expression) = &options.validate_regex {
        match pattern::compile(expression) {
            Ok(_) => println!("The regular expression `{expression}` is valid."),
            Err(error) => println!(
                "The regular expression `{expression}` is invalid: {}.",
                pattern::reason(&error)
            ),
        }
        return Ok(());
    }
    if !options.list && options.group.is_empty() && !options.all_groups {
        let action = if options.describe {
            "describe"
        } else if options.delete {
            "delete"
        } else if options.delete_offsets {
            "delete-offsets"
        } else {
            "reset-offsets"
        };
        return Err(Failure::stderr(format!(
            "Option [{action}] takes one of these options: [all-groups], [group]"
        )));
    }
    if options.delete_offsets && options.group.len() > 1 {
        return Err(Failure::stderr(
            "Option --delete-offsets takes a single --group",
        ));
    }
    if options.list {
        check_list("state", options.state.as_deref(), &STATES)?;
        check_list("type", options.kind.as_deref(), &["Classic", "Consumer"])?;
    }
    let cluster = options
        .connect
        .cluster_within("adminclient-1", options.timeout)?;
    let done = if options.list {
        list(&cluster, &options).await
    } else if options.describe {
        describe(&cluster, &options).await
    } else if options.delete {
        delete(&cluster, &options).await
    } else if options.delete_offsets {
        delete_offsets(&cluster, &options).await
    } else {
        return reset_offsets::run(&cluster, &options, GroupType::Consumer)
            .await
            .map(drop);
    };
    // Kafka's tool says that it failed and ends as if it had not.
    if let Err(error) = done {
        println!(
            "\nError: Executing consumer group command failed due to {}",
            error.java()
        );
        eprintln!("java.util.concurrent.ExecutionException: {}", told(&error));
    }
    Ok(())
}
