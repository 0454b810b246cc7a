//! `strandline cluster decommission`.

use strandline_broker::operations::{DecommissionProgress, Operations};

use super::waiting::{START_PATIENCE, follow};
use crate::commands::print;
use crate::http_get::Pages;

#[derive(clap::Args)]
pub struct Decommission {
    /// The broker's node.id. The broker may be down.
    id: i32,
    /// Stop the decommission, and take back its moves in flight. After its end, let the broker register again.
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

pub async fn run(arguments: Decommission) -> Result<(), String> {
    let Decommission { id, pages, .. } = &arguments;
    let method = if arguments.cancel { "DELETE" } else { "POST" };
    let broker = id.to_string();
    let parameters = [("broker", Some(broker.as_str()))];
    let own = |operations: &Operations| {
        let mut all = operations.decommissions.iter();
        all.find(|progress| progress.broker == *id).cloned()
    };
    let had_finished = arguments.cancel && {
        let before = pages.call("GET", "/cluster/operations", &[]).await?;
        own(&before).is_some_and(|progress| progress.finished)
    };
    let waits = !arguments.no_wait && !arguments.cancel;
    if waits {
        pages.wait_until_available(START_PATIENCE).await;
    }
    let mut operations = pages
        .call(method, "/cluster/decommission", &parameters)
        .await?;
    if waits {
        let progress =
            |operations: &Operations| own(operations).filter(|p| !p.finished).map(|p| line(&p));
        operations = follow(pages, operations, progress).await?;
    }
    let outcome = match own(&operations) {
        _ if had_finished => format!(
            "The decommission of broker {id} had already finished. The broker may now register again, without its replicas and its vote."
        ),
        _ if arguments.cancel => format!("The decommission of broker {id} is cancelled."),
        None => return Err(format!("the decommission of broker {id} was cancelled")),
        Some(progress) if progress.finished => {
            format!("Broker {id} is decommissioned. You can stop it and delete its data.")
        }
        Some(progress) => line(&progress),
    };
    print(&operations, arguments.json, |_| println!("{outcome}"))
}

pub(super) fn line(progress: &DecommissionProgress) -> String {
    let waiting = progress.waiting_for.as_ref();
    format!(
        "decommissioning broker {}: {} replica(s) left{}",
        progress.broker,
        progress.replicas_left,
        waiting.map_or_else(String::new, |reason| format!("; waiting: {reason}"))
    )
}
