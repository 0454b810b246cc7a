//! `strandline cluster balance`.

use indicatif::HumanBytes;
use strandline_broker::operations::{BalancePlan, Operations};

use super::waiting::{START_PATIENCE, follow};
use crate::commands::print;
use crate::http_get::Pages;

const ROUTE: &str = "/cluster/balance";

#[derive(clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub struct Balance {
    /// Show the plan, and change nothing. With --json, the plan lists every move.
    #[arg(long, conflicts_with_all = ["cancel", "no_wait"])]
    dry_run: bool,
    /// Stop the balance, and take back its moves in flight.
    #[arg(long)]
    cancel: bool,
    /// Return at once. The cluster continues in either case, also after Ctrl-C.
    #[arg(long, conflicts_with = "cancel")]
    no_wait: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pages: Pages,
}

pub async fn run(arguments: Balance) -> Result<(), String> {
    let (pages, json) = (&arguments.pages, arguments.json);
    if arguments.cancel {
        let operations: Operations = pages.call("DELETE", ROUTE, &[]).await?;
        return print(&operations, json, |_| {
            println!("No balance is running any more.");
        });
    }
    if !arguments.dry_run && !arguments.no_wait {
        pages.wait_until_available(START_PATIENCE).await;
    }
    let plan: BalancePlan = pages.call("GET", ROUTE, &[]).await?;
    if arguments.dry_run {
        return print(&plan, json, print_plan);
    }
    if !json {
        print_plan(&plan);
    }
    let operations = pages.call("POST", ROUTE, &[]).await?;
    if arguments.no_wait {
        return print(&operations, json, |_| println!("The balance has started."));
    }
    let operations = follow(pages, operations, line).await?;
    let left: BalancePlan = pages.call("GET", ROUTE, &[]).await.unwrap_or_default();
    print(&operations, json, |_| match left.moves.len() {
        0 => println!("The balance has ended."),
        moves => println!(
            "The balance has ended or was cancelled, and a new one would make {moves} more move(s)."
        ),
    })
}

pub(super) fn line(operations: &Operations) -> Option<String> {
    let line = format!("balancing: {} move(s) in flight", operations.moves);
    operations.balancing.then_some(line)
}

fn print_plan(plan: &BalancePlan) {
    println!(
        "{:<8} {:<16} {:<16} LOCAL BYTES",
        "BROKER", "REPLICAS", "LEADERS"
    );
    for broker in &plan.brokers {
        let (before, after) = (broker.before, broker.after);
        println!(
            "{:<8} {:<16} {:<16} {} -> {}{}",
            broker.id,
            format!("{} -> {}", before.replicas, after.replicas),
            format!(
                "{} -> {}",
                before.preferred_leaders, after.preferred_leaders
            ),
            HumanBytes(before.local_bytes),
            HumanBytes(after.local_bytes),
            if broker.active {
                ""
            } else {
                " (down or draining)"
            }
        );
    }
    let moves = || plan.moves.iter();
    println!(
        "\n{} replica(s) to copy, {}; {} change(s) of the preferred leader.",
        moves().map(|listed| listed.copies).sum::<usize>(),
        HumanBytes(
            moves()
                .map(|listed| listed.bytes)
                .fold(0, u64::saturating_add)
        ),
        moves()
            .filter(|listed| listed.from.first() != listed.to.first())
            .count()
    );
    if plan.unmovable_partitions > 0 {
        println!(
            "{} partition(s) stay in place: they are offline, under-replicated or being reassigned.",
            plan.unmovable_partitions
        );
    }
}
