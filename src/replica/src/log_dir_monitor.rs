//! Log directories that fail, fill up and have room again: their replicas are taken offline here, and the controller is
//! told, so that others lead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::controller::Command;
use strandline_node::Node;
use strandline_quorum::SubmitError;
use strandline_types::{BrokerId, TopicIdPartition};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::partition::PartitionManager;
use crate::partition::{Standing, Statement, statement};

/// How often directories are looked at. Acknowledgements go no longer than this to a file system that was unmounted.
const LOOK: Duration = Duration::from_millis(250);
/// Replicas that one command names at the most.
const BATCH: usize = 10_000;
/// Before a controller that did not take a report is told again.
const RETRY: Duration = Duration::from_millis(100);
/// Between looks at all replicas where nothing is known to have changed.
const AGAIN: Duration = Duration::from_secs(5);
/// How long the controller may take to answer before it is asked again.
const ANSWER: Duration = Duration::from_secs(3);

/// Watches the log directories and reports the state of their replicas, until `stop`.
pub async fn monitor_log_dirs(
    node: Arc<Node>,
    partitions: Arc<PartitionManager>,
    stop: CancellationToken,
) {
    // A replica may have another state than the metadata says.
    let changed = Notify::new();
    tokio::join!(
        watch_directories(&partitions, &changed, &stop),
        report_replicas(&node, &partitions, &changed, &stop)
    );
}

/// Looks at the directories and takes replicas offline until the broker stops.
async fn watch_directories(
    partitions: &Arc<PartitionManager>,
    changed: &Notify,
    stop: &CancellationToken,
) {
    let mut looking: Option<tokio::task::JoinHandle<()>> = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            () = partitions.log_dirs.health.changed() => changed.notify_one(),
            () = tokio::time::sleep(LOOK) => {
                // A look at a disk that hangs does not end; the others are not looked at a second time meanwhile.
                if looking.as_ref().is_none_or(tokio::task::JoinHandle::is_finished) {
                    let manager = partitions.clone();
                    looking = Some(tokio::task::spawn_blocking(move || manager.log_dirs.look()));
                }
            }
        }
        if partitions.take_failed_offline().await {
            changed.notify_one();
        }
    }
    if let Some(task) = looking {
        // A disk that hangs holds up no stop.
        let _ = tokio::time::timeout(LOOK, task).await;
    }
}

/// Tells the controller which replicas cannot serve, cannot grow, or can again, until the broker stops.
async fn report_replicas(
    node: &Node,
    partitions: &PartitionManager,
    changed: &Notify,
    stop: &CancellationToken,
) {
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = changed.notified() => {}
            () = tokio::time::sleep(AGAIN) => {}
        }
        while let Some(told) = stop.run_until_cancelled(report(node, partitions)).await {
            if told {
                break;
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Returns whether the controller has heard everything.
async fn report(node: &Node, partitions: &PartitionManager) -> bool {
    // Partitions that do not reflect the metadata yet are looked at again.
    let image = node.quorum.image();
    let mut told_all = partitions.applied_index() >= image.applied_index;
    let own = BrokerId(node.id());
    let epoch = node.broker_epoch();
    for (told, replicas) in statements(node, partitions, own) {
        for part in replicas.chunks(BATCH) {
            let (id, partitions) = (own, part.to_vec());
            let command = match told {
                Statement::Failed => Command::ReplicasFailed {
                    id,
                    epoch,
                    partitions,
                },
                Statement::Full => Command::ReplicasFull {
                    id,
                    epoch,
                    partitions,
                },
                Statement::Usable => Command::ReplicasUsable {
                    id,
                    epoch,
                    partitions,
                },
            };
            let count = part.len();
            let error = match tokio::time::timeout(ANSWER, node.quorum.submit(command)).await {
                Ok(Ok(_)) => {
                    tracing::info!(
                        ?told,
                        count,
                        "reported the log directory state of replicas to the controller"
                    );
                    continue;
                }
                Ok(Err(SubmitError::Refused(refusal))) => refusal.to_string(),
                Ok(Err(SubmitError::Unavailable(reason))) => reason,
                Err(_) => "no response".to_owned(),
            };
            told_all = false;
            tracing::debug!(?told, count, %error, "the log directory state of replicas was not reported to the controller");
        }
    }
    told_all
}

/// The replicas of which the metadata says something else than this broker finds.
fn statements(
    node: &Node,
    partitions: &PartitionManager,
    own: BrokerId,
) -> BTreeMap<Statement, Vec<TopicIdPartition>> {
    let mut all: BTreeMap<Statement, Vec<TopicIdPartition>> = BTreeMap::new();
    let image = node.quorum.image();
    if partitions.applied_index() < image.applied_index {
        return all;
    }
    let table = partitions.table();
    for topic in image.topics() {
        for (number, state) in &topic.partitions {
            if !state.replicas.contains(&own) {
                continue;
            }
            let standing = match table.get(&topic.name, *number) {
                Some(here) if here.is_offline() || here.is_on_failed_directory() => {
                    Standing::Offline
                }
                Some(here) if !here.has_room() => Standing::Full,
                Some(_) => Standing::Well,
                None => Standing::Offline,
            };
            if let Some(told) = statement(own, state, standing) {
                let id = TopicIdPartition {
                    topic_id: topic.id,
                    partition: *number,
                };
                all.entry(told).or_default().push(id);
            }
        }
    }
    all
}
