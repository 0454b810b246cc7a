//! Reports to the controller whether all log directories of this broker are cordoned.

use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::cordon::is_cordoned;
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::{CommandExtension, ControllerCommand};
use strandline_node::Node;
use strandline_node::security::node_config;
use strandline_types::BrokerId;
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(1);

/// Sends nothing if the metadata agree with the settings.
pub async fn report_cordon(node: &Node) -> Result<(), String> {
    let id = BrokerId(node.id());
    let image = node.quorum.image();
    let config = node_config(&node.settings, &image);
    let has_all = node
        .settings
        .log_dirs
        .iter()
        .all(|dir| is_cordoned(&config, dir));
    if has_all == image.is_cordoned(id) || !image.brokers.contains_key(&id) {
        return Ok(());
    }
    if image.feature_level(STRANDLINE_VERSION) < LEVEL_4 {
        return Err(format!(
            "below {STRANDLINE_VERSION} {LEVEL_4}, only the dynamic value * keeps new replicas off a whole broker"
        ));
    }
    let command = if has_all {
        CommandExtension::Cordon(id, node.broker_epoch())
    } else {
        CommandExtension::Uncordon(id, node.broker_epoch())
    };
    let submitted = node
        .quorum
        .submit_command(ControllerCommand::Extension(command))
        .await;
    submitted.map(drop).map_err(|error| error.to_string())
}

/// Repeats a report that has failed, or that a change of the metadata has outdated.
pub async fn keep_cordon_reported(node: Arc<Node>, stop: CancellationToken) {
    let mut has_failed = false;
    while let Some(reported) = stop.run_until_cancelled(report_cordon(&node)).await {
        if let Err(error) = &reported
            && !has_failed
        {
            tracing::warn!(
                error,
                "the controller does not know of cordoned.log.dirs yet"
            );
        }
        has_failed = reported.is_err();
        stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await;
    }
}
