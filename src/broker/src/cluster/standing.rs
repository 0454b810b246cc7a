//! Log directories that fail, fill up and have room again: their replicas are taken offline here, and the controller is
//! told, so that others lead.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::controller::Command;
use strandline_quorum::SubmitError;
use strandline_tiering::cache::ChunkCache;
use strandline_types::{BrokerId, TopicIdPartition};
use tokio_util::sync::CancellationToken;

use crate::context::BrokerContext;
use crate::follow::reserve_bytes;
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

/// Looks at the directories and takes replicas offline until the broker stops.
pub async fn watch_directories(context: Arc<BrokerContext>, stop: CancellationToken) {
    let mut looking: Option<tokio::task::JoinHandle<()>> = None;
    let mut shrinking: Option<tokio::task::JoinHandle<()>> = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            () = context.partitions.log_dirs.health.changed() => context.standing_changed.notify_one(),
            () = tokio::time::sleep(LOOK) => {
                // A look at a disk that hangs does not end; the others are not looked at a second time meanwhile.
                if looking.as_ref().is_none_or(tokio::task::JoinHandle::is_finished) {
                    let manager = context.partitions.clone();
                    looking = Some(tokio::task::spawn_blocking(move || manager.log_dirs.look()));
                }
                // A task of its own, so that a cache disk that hangs does not delay that look.
                if context.tier.is_some() && shrinking.as_ref().is_none_or(tokio::task::JoinHandle::is_finished) {
                    shrinking = Some(shrink_cache(&context));
                }
            }
        }
        if context.partitions.take_failed_offline().await {
            context.standing_changed.notify_one();
        }
    }
    for task in [looking, shrinking].into_iter().flatten() {
        // A disk that hangs holds up no stop.
        let _ = tokio::time::timeout(LOOK, task).await;
    }
}

/// Evicts from the disk cache of remote segments what the logs and the metadata log need.
fn shrink_cache(context: &BrokerContext) -> tokio::task::JoinHandle<()> {
    let cache = context.tier.as_ref().map(|tier| tier.reader.cache.clone());
    let reserved_bytes = reserve_bytes(&context.config());
    let usable = context.partitions.log_dirs.usable();
    let mut directories: Vec<_> = usable.map(|(_, dir)| dir.path.clone()).collect();
    directories.push(context.settings.metadata_dir.clone());
    tokio::task::spawn_blocking(move || {
        if let Some(disk) = cache.as_ref().and_then(ChunkCache::disk) {
            disk.respect_reserve(directories.iter().map(PathBuf::as_path), reserved_bytes);
        }
    })
}

/// Tells the controller which replicas cannot serve, cannot grow, or can again, until the broker stops.
pub async fn report_replicas(context: Arc<BrokerContext>, stop: CancellationToken) {
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = context.standing_changed.notified() => {}
            () = tokio::time::sleep(AGAIN) => {}
        }
        while let Some(told) = stop.run_until_cancelled(report(&context)).await {
            if told {
                break;
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Returns whether the controller has heard everything.
async fn report(context: &BrokerContext) -> bool {
    // Partitions that do not reflect the metadata yet are looked at again.
    let image = context.quorum.image();
    let mut told_all = context.partitions.applied_index() >= image.applied_index;
    let own = BrokerId(context.node_id());
    let epoch = context.broker_epoch();
    for (told, replicas) in statements(context, own) {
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
            let error = match tokio::time::timeout(ANSWER, context.quorum.submit(command)).await {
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
    context: &BrokerContext,
    own: BrokerId,
) -> BTreeMap<Statement, Vec<TopicIdPartition>> {
    let mut all: BTreeMap<Statement, Vec<TopicIdPartition>> = BTreeMap::new();
    let image = context.quorum.image();
    if context.partitions.applied_index() < image.applied_index {
        return all;
    }
    let table = context.partitions.table();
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
