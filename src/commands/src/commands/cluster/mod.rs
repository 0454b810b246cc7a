//! `strandline cluster`: status, decommission and balance.

mod balance;
mod decommission;
mod status;
mod waiting;

use std::process::ExitCode;

#[derive(clap::Subcommand)]
pub enum ClusterCommand {
    /// Brokers, quorum, partitions, upload lag and restore point age. Exits with 0 if the cluster is healthy, 3 if it is
    /// degraded, and 4 if some requests of clients fail.
    Status(status::Status),
    /// Moves a broker's replicas away, removes its vote and unregisters it.
    Decommission(decommission::Decommission),
    /// Evens out replicas, leaders and local bytes over the brokers.
    Balance(balance::Balance),
}

pub async fn run(command: ClusterCommand) -> Result<ExitCode, String> {
    match command {
        ClusterCommand::Status(arguments) => return status::run(arguments).await,
        ClusterCommand::Decommission(arguments) => decommission::run(arguments).await?,
        ClusterCommand::Balance(arguments) => balance::run(arguments).await?,
    }
    Ok(ExitCode::SUCCESS)
}
