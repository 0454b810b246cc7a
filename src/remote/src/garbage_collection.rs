//! Runs the garbage collector (`tiering::collector`) for the garbage that is this broker's to delete.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use futures::StreamExt;
use strandline_metadata::config::keys;
use strandline_metadata::controller::{BundleCommand, Command};
use strandline_metadata::features::{LEVEL_3, LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::recovery::Pins;
use strandline_metadata::{BundleState, ClusterImage, SegmentBundle};
use strandline_node::Node;
use strandline_node::runtime::clock::monotonic;
use strandline_node::tasks::Task;
use strandline_replica::retention::retention_is_due;
use strandline_tiering::collector::{
    Collector, DeleteError, Garbage, PurgeError, collecting_broker, delete_objects,
    delete_relay_objects, delete_released, purge_topic,
};
use strandline_tiering::ownership::Purpose;
use strandline_tiering::restore_point::ObjectError;
use strandline_types::{BrokerId, ObjectName, TopicId};
use thiserror::Error;
use tokio::time::timeout;

use crate::ownership::{confirmed_image, recheck};
use crate::{OwnershipError, RemoteLogError, RemoteLogManager};

/// Entries and topics that are deleted after one confirmation of the prefix.
const BATCH: usize = 500;
/// Deleted topics whose objects are removed side by side.
const PURGES: usize = 4;
/// A large topic holds up other garbage no longer than this; its deletion continues in the next round.
const PURGE_TIMEOUT: Duration = Duration::from_secs(60);
const COMMITS: usize = 8;
/// Bundles are released once in so many intervals, because each deletion writes a generation.
const BUNDLE_INTERVALS: usize = 10;
const RELEASE_COMMANDS: usize = 8;
/// The longest `strandline.relay.timeout.ms`: no follower reads an older relay object.
const RELAY_OBJECT_AGE: Duration = Duration::from_secs(10);

/// Garbage is gathered for an interval, because each batch costs requests of its own.
pub struct GarbageCollection {
    manager: Arc<RemoteLogManager>,
    collector: Collector,
    round: usize,
    relay_listed: Option<Instant>,
}

#[derive(Debug, Error)]
#[error("released objects are still in the store after {0} failure(s), such as: {1}")]
pub struct DeletionFailed(usize, Box<CollectError>);

#[derive(Debug, Error)]
enum CollectError {
    #[error("the check of the store's owner: {0}")]
    Ownership(Arc<OwnershipError>),
    #[error(transparent)]
    Entry(DeleteError),
    #[error("delete object {0}")]
    Bundle(#[from] ObjectError),
    #[error("deleted topic {0}: {1}")]
    Purge(String, PurgeError),
    #[error("deleted topic {0}: not emptied within {PURGE_TIMEOUT:?}")]
    PurgeTimedOut(String),
    #[error("relay objects: {0}")]
    Relay(#[from] PurgeError),
    #[error("an earlier deletion waits for its retry")]
    Waiting,
    #[error(transparent)]
    Commit(#[from] RemoteLogError),
}

impl GarbageCollection {
    pub fn new(manager: Arc<RemoteLogManager>) -> Self {
        Self {
            manager,
            collector: Collector::default(),
            round: 0,
            relay_listed: None,
        }
    }

    /// Lists `relay/` while a topic has the setting, and then until it is empty. A broker that has
    /// just started cannot know of earlier objects, so it lists once if the cluster has racks.
    #[expect(
        clippy::disallowed_methods,
        reason = "compared with the times that the store gives to objects"
    )]
    async fn collect_relay_objects(&mut self, node: &Node) -> Result<(), CollectError> {
        let (tier, image) = (&self.manager.tier, node.quorum.image());
        let is_due = match self.relay_listed {
            Some(at) => {
                at.elapsed() >= RELAY_OBJECT_AGE
                    && tier.relay.may_have_objects.load(Ordering::Relaxed)
            }
            None => {
                image.feature_level(STRANDLINE_VERSION) >= LEVEL_4
                    && image.brokers.values().any(|broker| broker.rack.is_some())
            }
        };
        if !is_due || !node.is_first_broker() || !tier.is_owned() {
            return Ok(());
        }
        self.relay_listed = Some(Instant::now());
        let limit = SystemTime::now()
            .checked_sub(RELAY_OBJECT_AGE)
            .unwrap_or(SystemTime::UNIX_EPOCH);
        let mut deletions = Vec::new();
        for (id, store) in tier.store.all().filter(|(_, store)| store.is_owned()) {
            // No snapshot of the quorum names these objects, so no new generation is needed.
            let confirm = async move {
                let checked = recheck(store, id, &node.quorum, Purpose::Verify).await;
                checked
                    .map(drop)
                    .map_err(|error| CollectError::Ownership(error.into()))
            };
            let deleting = delete_relay_objects(store, limit, Box::pin(confirm));
            // A large backlog continues in the next round.
            deletions
                .push(async move { timeout(PURGE_TIMEOUT, deleting).await.unwrap_or(Ok(true)) });
        }
        // Side by side, so that a store that fails or hangs holds back no other.
        let deleted = futures::future::join_all(deletions).await;
        let are_empty = deleted.iter().all(|had_any| matches!(had_any, Ok(false)));
        tier.relay
            .may_have_objects
            .store(!are_empty, Ordering::Relaxed);
        deleted.into_iter().try_for_each(|result| result.map(drop))
    }
}

impl Task for GarbageCollection {
    const NAME: &str = "garbage-collection";
    type Error = DeletionFailed;

    async fn wait(&mut self, node: &Node) {
        retention_is_due(node, &self.manager.partitions, true).await;
    }

    async fn run(&mut self, node: &Node) -> Result<(), DeletionFailed> {
        let mut errors = Vec::from_iter(self.collect_relay_objects(node).await.err());
        let manager = &self.manager;
        let is_due = |image: Arc<ClusterImage>| {
            let pins = Pins::of(&image);
            self.round == 0 && !image.unneeded_bundles().is_empty()
                || image
                    .redundant_entries()
                    .iter()
                    .any(|entry| pins.holds_entry(entry))
        };
        // One command has a limit, and a controller of an older release forgets no entries.
        for _ in 0..RELEASE_COMMANDS {
            if !node.is_first_broker() || !is_due(node.quorum.image()) {
                break;
            }
            if let Err(error) = manager.commit(BundleCommand::ReleaseUnneeded.into()).await {
                tracing::debug!(%error, "no bundle was released");
                break;
            }
        }
        self.round = (self.round + 1) % BUNDLE_INTERVALS;
        // A file leaves its table with the next version, up to an interval after its release.
        let kept_ms = [
            keys::STRANDLINE_TABLE_INTERVAL_MS,
            keys::STRANDLINE_TABLE_FILE_RETENTION_MS,
        ];
        let [interval_ms, retention_ms] = kept_ms.map(|key| node.config().number_of(key));
        self.collector
            .keep_parquet_files_for(interval_ms.saturating_add(retention_ms));
        loop {
            let image = node.quorum.image();
            let is_own =
                |partition| collecting_broker(&image, partition) == Some(BrokerId(node.id()));
            let batch = self.collector.choose(&image, monotonic(), BATCH, is_own);
            let is_full = batch.len() == BATCH;
            let failed = manager.collect(&mut self.collector, &image, batch).await;
            if !failed.is_empty() {
                manager.tier.count_failed_step();
            }
            let is_last = !is_full || failed.len() == BATCH;
            errors.extend(failed.into_iter().take(BATCH.saturating_sub(errors.len())));
            if is_last {
                if errors.is_empty() && self.collector.has_failures() {
                    errors.push(CollectError::Waiting);
                }
                let count = errors.len();
                let first = errors.into_iter().next();
                return first.map_or(Ok(()), |first| Err(DeletionFailed(count, first.into())));
            }
        }
    }
}

impl RemoteLogManager {
    /// Deletes a batch; returns the errors.
    async fn collect(
        &self,
        collector: &mut Collector,
        image: &ClusterImage,
        batch: Vec<Garbage>,
    ) -> Vec<CollectError> {
        let ownership_errors = self.confirm_stores(&batch).await;
        let ownership_error = |garbage: &Garbage| {
            let (_, error) = ownership_errors
                .iter()
                .find(|(id, _)| lies_in(garbage, *id))?;
            Some(CollectError::Ownership(error.clone()))
        };
        let mut results = Vec::new();
        let mut entries = Vec::new();
        let mut topics = Vec::new();
        let mut bundles = Vec::new();
        for garbage in batch {
            match (ownership_error(&garbage), garbage) {
                (Some(error), garbage) => results.push((garbage, Err(error))),
                (None, Garbage::Entry(entry)) => entries.push(entry),
                (None, Garbage::Bundle(bundle)) => match self.remove_staged(&bundle).await {
                    Ok(()) => bundles.push(bundle),
                    Err(error) => results.push((Garbage::Bundle(bundle), Err(error.into()))),
                },
                (None, topic @ Garbage::Topic { id, .. }) => topics.push((topic, id)),
            }
        }
        let released: Vec<_> = entries.iter().map(|entry| &**entry).collect();
        let deleted = delete_released(&self.tier.store, &released).await;
        let deleted = deleted.into_iter().map(|r| r.map_err(CollectError::Entry));
        results.extend(entries.into_iter().map(Garbage::Entry).zip(deleted));
        let objects: Vec<_> = bundles.iter().map(SegmentBundle::object).collect();
        let deleted = delete_objects(&self.tier.store, &objects).await;
        let deleted = deleted.into_iter().map(|r| r.map_err(CollectError::Bundle));
        results.extend(bundles.into_iter().map(Garbage::Bundle).zip(deleted));
        let purges = futures::stream::iter(topics)
            .map(|(topic, id)| async move { (topic, self.purge(image, id).await) });
        results.extend(purges.buffer_unordered(PURGES).collect::<Vec<_>>().await);

        let mut commands = Vec::new();
        let mut errors = Vec::new();
        for (garbage, result) in results {
            if let Garbage::Entry(entry) = &garbage {
                let error = result.as_ref().err().map(ToString::to_string);
                self.tier
                    .status
                    .note_deletion(image, entry, error.as_deref());
            }
            match result {
                Ok(()) => commands.extend(collector.deleted(garbage, monotonic())),
                Err(error) => errors.push(error),
            }
        }
        let commits =
            futures::stream::iter(batched(image, commands)).map(|command| self.commit(command));
        let committed: Vec<_> = commits.buffer_unordered(COMMITS).collect().await;
        errors.extend(committed.into_iter().filter_map(|r| Some(r.err()?.into())));
        errors
    }

    async fn remove_staged(&self, bundle: &SegmentBundle) -> Result<(), ObjectError> {
        if bundle.state != BundleState::Abandoned {
            return Ok(());
        }
        let object = bundle.object();
        let (store, key) = self.tier.store.locate(&object)?;
        let removed = store.remove_staged_files(&key).await;
        removed.map_err(|error| ObjectError::of(&object, &error))
    }

    /// Asks, after the garbage was chosen, whether its stores still belong to this quorum. Returns those that may not.
    async fn confirm_stores(&self, batch: &[Garbage]) -> Vec<(Option<&str>, Arc<OwnershipError>)> {
        let mut ownership_errors = Vec::new();
        let mut stores: Vec<_> = self.tier.store.all().collect();
        stores.retain(|(id, _)| batch.iter().any(|garbage| lies_in(garbage, *id)));
        for (id, store) in stores {
            if let Err(error) = confirmed_image(store, id, &self.node.quorum).await {
                ownership_errors.push((id, Arc::new(error)));
            }
        }
        ownership_errors
    }

    async fn purge(&self, image: &ClusterImage, id: TopicId) -> Result<(), CollectError> {
        let deleted = image.purging().find(|(other, _)| **other == id);
        let topic = deleted.map_or("", |(_, name)| &**name);
        let pins = Pins::of(image);
        let is_shared =
            |object: &ObjectName| image.is_shared(object) || pins.holds_object(id, object);
        let purged = purge_topic(&self.tier.store, id, image.left_by(id), is_shared);
        let purged = timeout(PURGE_TIMEOUT, purged).await;
        let purged = purged.map_err(|_| CollectError::PurgeTimedOut(topic.into()))?;
        let objects = purged.map_err(|error| CollectError::Purge(topic.into(), error))?;
        if objects > 0 {
            tracing::info!(%topic, objects, "the remote data of a deleted topic is gone");
        }
        Ok(())
    }
}

/// Whether the garbage may have objects in a store.
fn lies_in(garbage: &Garbage, store: Option<&str>) -> bool {
    match garbage {
        Garbage::Entry(entry) => entry.extents().any(|(e, _)| e.store.as_deref() == store),
        Garbage::Bundle(bundle) => bundle.store.as_deref() == store,
        Garbage::Topic { .. } => true,
    }
}

/// From level 3 on, one command forgets all entries.
fn batched(image: &ClusterImage, mut commands: Vec<Command>) -> Vec<Command> {
    let mut entries = Vec::new();
    commands.retain(|command| match command {
        Command::UpdateRemoteSegment(entry)
            if image.feature_level(STRANDLINE_VERSION) >= LEVEL_3 =>
        {
            entries.push((entry.partition, entry.base_offset, entry.id));
            false
        }
        _ => true,
    });
    commands.extend((!entries.is_empty()).then_some(Command::ForgetSegments(entries)));
    commands
}
