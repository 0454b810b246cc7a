//! `strandline cluster`: status, the check before a stop, decommission and balance.

mod balance;
mod can_stop;
mod decommission;
mod status;
mod waiting;

use std::process::ExitCode;

#[derive(clap::Subcommand)]
pub enum ClusterCommand {
    /// Brokers, quorum, partitions, object stores, upload lag and restore point age. Exits with 0 if the cluster is healthy, 3 if it is
    /// degraded, and 4 if some requests of clients fail.
    Status(status::Status),
    /// Exits with 0 if the quorum and the partitions stay available without this node, and otherwise with 3 and the obstacles.
    CanStop(can_stop::CanStop),
    /// Moves a broker's replicas away, removes its vote and unregisters it.
    Decommission(decommission::Decommission),
    /// Evens out replicas, leaders and local bytes over the brokers.
    Balance(balance::Balance),
}

pub async fn run(command: ClusterCommand) -> Result<ExitCode, String> {
    match command {
        ClusterCommand::Status(arguments) => return status::run(arguments).await,
        ClusterCommand::CanStop(arguments) => return can_stop::run(arguments).await,
        ClusterCommand::Decommission(arguments) => decommission::run(arguments).await?,
        ClusterCommand::Balance(arguments) => balance::run(arguments).await?,
    }
    Ok(ExitCode::SUCCESS)
}
