//! Reports to the controller whether all log directories of this broker are cordoned.

use strandline_metadata::cordon::is_cordoned;
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::{CommandExtension, ControllerCommand};
use strandline_node::Node;
use strandline_node::security::node_config;
use strandline_node::tasks::Task;
use strandline_quorum::SubmitError;
use strandline_types::BrokerId;
use thiserror::Error;

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CordonError {
    #[error(
        "below {STRANDLINE_VERSION} {LEVEL_4}, only the dynamic value * of cordoned.log.dirs keeps new replicas off a whole broker"
    )]
    LevelTooLow,
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

/// Sends nothing if the metadata agree with the settings.
pub async fn report_cordon(node: &Node) -> Result<(), CordonError> {
    let id = BrokerId(node.id());
    let image = node.quorum.image();
    let config = node_config(&node.settings, &image);
    let log_dirs = &node.settings.log_dirs;
    let has_all = log_dirs.iter().all(|dir| is_cordoned(&config, dir));
    if has_all == image.is_cordoned(id) || !image.brokers.contains_key(&id) {
        return Ok(());
    }
    if image.feature_level(STRANDLINE_VERSION) < LEVEL_4 {
        return Err(CordonError::LevelTooLow);
    }
    let command = if has_all {
        CommandExtension::Cordon(id, node.broker_epoch())
    } else {
        CommandExtension::Uncordon(id, node.broker_epoch())
    };
    node.quorum
        .submit_command(ControllerCommand::Extension(command))
        .await?;
    Ok(())
}

/// Repeats a report that has failed, or that a change of the metadata has outdated.
pub struct CordonReport;

impl Task for CordonReport {
    const NAME: &str = "cordon";
    type Error = CordonError;

    async fn run(&mut self, node: &Node) -> Result<(), CordonError> {
        report_cordon(node).await
    }
}
