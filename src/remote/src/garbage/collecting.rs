//! Runs the garbage collector (`tiering::collector`) for the garbage that is this broker's to delete.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use strandline_metadata::ClusterImage;
use strandline_metadata::controller::{BundleCommand, Command};
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_metadata::recovery::Pins;
use strandline_node::Node;
use strandline_node::runtime::clock::monotonic;
use strandline_node::tasks::Task;
use strandline_replica::retention::retention_is_due;
use strandline_tiering::collector::{
    Collector, Garbage, collecting_broker, delete_bundle, delete_entries, purge_topic,
};
use strandline_types::{BrokerId, ObjectName, TopicId};
use thiserror::Error;

use crate::error::RemoteLogError;
use crate::ownership::confirmed_image;
use crate::upload::passes::{RemoteLogManager, StepError};

/// Entries and topics that are deleted after one confirmation of the prefix.
const BATCH: usize = 500;
/// Deleted topics whose objects are removed side by side.
const PURGES: usize = 4;
/// A large topic holds up other garbage no longer than this; its deletion continues in the next round.
const PURGE_TIMEOUT: Duration = Duration::from_secs(60);
const COMMITS: usize = 8;
/// Bundles are released once in so many intervals, because each deletion writes a generation.
const BUNDLE_INTERVALS: usize = 10;

/// Garbage is gathered for an interval, because each batch costs requests of its own.
pub struct GarbageCollection {
    manager: Arc<RemoteLogManager>,
    collector: Collector,
    round: usize,
}

#[derive(Debug, Error)]
#[error("released objects are still in the store after {count} failure(s), such as: {first}")]
pub struct DeletionFailed {
    count: usize,
    first: StepError,
}

impl GarbageCollection {
    pub fn new(manager: Arc<RemoteLogManager>) -> Self {
        Self {
            manager,
            collector: Collector::default(),
            round: 0,
        }
    }
}

impl Task for GarbageCollection {
    const NAME: &str = "garbage-collection";
    type Error = DeletionFailed;

    async fn wait(&mut self, node: &Node) {
        retention_is_due(node, &self.manager.partitions, true).await;
    }

    async fn run(&mut self, node: &Node) -> Result<(), DeletionFailed> {
        let Self {
            manager,
            collector,
            round,
        } = self;
        if *round == 0
            && let Err(error) = manager.release_bundles().await
        {
            tracing::debug!(%error, "no bundle was released");
        }
        *round = (*round + 1) % BUNDLE_INTERVALS;
        let mut result = Ok(());
        loop {
            let image = node.quorum.image();
            let is_own =
                |partition| collecting_broker(&image, partition) == Some(BrokerId(node.id()));
            let batch = collector.choose(&image, monotonic(), BATCH, is_own);
            let is_full = batch.len() == BATCH;
            let errors = manager.collect(collector, &image, batch).await;
            let count = errors.len();
            if let Some(first) = errors.into_iter().next() {
                manager.tier.count_failed_step();
                result = Err(DeletionFailed { count, first });
            }
            if !is_full || count == BATCH {
                return result;
            }
        }
    }
}

impl RemoteLogManager {
    async fn release_bundles(&self) -> Result<(), RemoteLogError> {
        let image = self.node.quorum.image();
        if self.node.is_first_broker() && !image.unneeded_bundles().is_empty() {
            self.commit(BundleCommand::ReleaseUnneeded.into()).await?;
        }
        Ok(())
    }

    /// Deletes a batch; returns the errors.
    async fn collect(
        &self,
        collector: &mut Collector,
        image: &ClusterImage,
        batch: Vec<Garbage>,
    ) -> Vec<StepError> {
        let refusals = self.confirm_stores(&batch).await;
        let refusal = |garbage: &Garbage| {
            let mut refused = refusals.iter();
            let refused = refused.find(|(store, _)| lies_in(garbage, *store));
            refused.map(|(_, error)| error.clone())
        };
        let mut results = Vec::new();
        let (mut entries, mut topics, mut bundles) = (Vec::new(), Vec::new(), Vec::new());
        for garbage in batch {
            match (refusal(&garbage), garbage) {
                (Some(error), garbage) => results.push((garbage, Err(error))),
                (None, Garbage::Entry(entry)) => entries.push(entry),
                (None, Garbage::Bundle(bundle)) => bundles.push(bundle),
                (None, topic @ Garbage::Topic { id, .. }) => topics.push((topic, id)),
            }
        }
        let released: Vec<_> = entries.iter().map(|entry| &**entry).collect();
        let deleted = delete_entries(&self.tier.store, &released).await;
        results.extend(entries.into_iter().map(Garbage::Entry).zip(deleted));
        let deletions = futures::stream::iter(bundles).map(|bundle| async move {
            let deleted = delete_bundle(&self.tier.store, &bundle).await;
            (
                Garbage::Bundle(bundle),
                deleted.map_err(|error| error.to_string()),
            )
        });
        results.extend(
            deletions
                .buffer_unordered(COMMITS)
                .collect::<Vec<_>>()
                .await,
        );
        let purges = futures::stream::iter(topics)
            .map(|(topic, id)| async move { (topic, self.purge(image, id).await) });
        results.extend(purges.buffer_unordered(PURGES).collect::<Vec<_>>().await);

        let (mut commands, mut errors) = (Vec::new(), Vec::new());
        for (garbage, result) in results {
            if let Garbage::Entry(entry) = &garbage {
                let error = result.as_ref().err().map(String::as_str);
                self.tier.status.note_deletion(image, entry, error);
            }
            match result {
                Ok(()) => commands.extend(collector.deleted(garbage, monotonic())),
                Err(error) => errors.push(error),
            }
        }
        let commits =
            futures::stream::iter(batched(image, commands)).map(|command| self.commit(command));
        let committed: Vec<_> = commits.buffer_unordered(COMMITS).collect().await;
        errors.extend(
            committed
                .into_iter()
                .filter_map(|result| Some(result.err()?.to_string())),
        );
        errors
    }

    /// Asks, after the garbage was chosen, whether its stores still belong to this quorum. Returns those that may not.
    async fn confirm_stores(&self, batch: &[Garbage]) -> Vec<(Option<&str>, StepError)> {
        let mut refusals = Vec::new();
        let stores: Vec<_> = self.tier.store.all().collect();
        for (id, store) in stores {
            if !batch.iter().any(|garbage| lies_in(garbage, id)) {
                continue;
            }
            let error = if store.is_owned() {
                let confirmed = confirmed_image(store, id, &self.node.quorum).await;
                confirmed.err().map(|error| error.to_string())
            } else {
                Some("the prefix is not known to belong to this cluster".to_owned())
            };
            refusals.extend(error.map(|error| (id, error)));
        }
        refusals
    }

    async fn purge(&self, image: &ClusterImage, id: TopicId) -> Result<(), StepError> {
        let mut deleted = image.purging();
        let topic = deleted
            .find(|(other, _)| **other == id)
            .map(|(_, name)| &**name);
        let topic = topic.unwrap_or_default();
        let pins = Pins::of(image);
        let is_shared =
            |object: &ObjectName| image.is_shared(object) || pins.holds_object(id, object);
        let purged = purge_topic(&self.tier.store, id, image.left_by(id), is_shared);
        let purged = tokio::time::timeout(PURGE_TIMEOUT, purged).await;
        let purged = purged
            .map_err(|_| format!("deleted topic {topic}: not emptied within {PURGE_TIMEOUT:?}"))?;
        let objects = purged.map_err(|error| format!("deleted topic {topic}: {error}"))?;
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
