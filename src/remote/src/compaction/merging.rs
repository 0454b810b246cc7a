//! Merges bundled segments, and moves them out of bundles with dead bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::StreamExt;
use strandline_metadata::config::keys;
use strandline_metadata::controller::{Replacement, TierAction};
use strandline_node::Node;
use strandline_node::runtime::clock::now_ms;
use strandline_node::tasks::{Incomplete, Task};
use strandline_quorum::SubmitError;
use strandline_replica::retention::retention_is_due;
use strandline_tiering::bundle::{BundleGroup, DeadBytes, Merge, plan_merges};
use strandline_tiering::cache::FetchError;
use strandline_tiering::restore_point::ObjectError;
use strandline_types::{RemoteLogSegmentId, RemoteLogSegmentMetadata};
use tokio::task::block_in_place;

use super::output::Rewrite;
use super::staging::{StagedInputs, place_of};
use super::{Failures, Rewriter};
use crate::{RemoteLogError, RemoteLogManager, ScratchUse, SegmentBundleWriter, member_id};

/// Partitions whose inputs are read at the same time.
const CONCURRENCY: usize = 8;

/// The merges whose outputs share one object.
type Members<'a> = Vec<(Rewriter<'a>, Merge)>;

pub struct SegmentMerging {
    manager: Arc<RemoteLogManager>,
    failures: Failures,
    dead: DeadBytes,
}

impl SegmentMerging {
    pub fn new(manager: Arc<RemoteLogManager>) -> Self {
        ScratchUse::Merge.clean_up(&manager.partitions);
        ScratchUse::MergeInputs.clean_up(&manager.partitions);
        Self {
            manager,
            failures: Failures::new("merge"),
            dead: DeadBytes::default(),
        }
    }
}

impl Task for SegmentMerging {
    const NAME: &str = "segment-merging";
    const HAS_OWN_THREAD: bool = true;
    const QUIET_FAILURES: u32 = u32::MAX;
    type Error = Incomplete;

    async fn wait(&mut self, node: &Node) {
        retention_is_due(node, &self.manager.partitions, true).await;
    }

    async fn run(&mut self, node: &Node) -> Result<(), Incomplete> {
        let manager = &*self.manager;
        let failures = &mut self.failures;
        let partitions = failures.due_partitions(manager);
        if node.quorum.image().bundles().len() == 0 {
            return Ok(());
        }
        if manager.tier.bundle_turn(node).await.is_err() {
            return Incomplete::check(1, "unfinished bundle is not abandoned");
        }
        let mut queues = BTreeMap::<_, Vec<_>>::new();
        let now = now_ms();
        let delay_key = keys::STRANDLINE_REMOTE_BUNDLE_REWRITE_DELAY_MS;
        let delay_ms = node.config().number_of(delay_key);
        block_in_place(|| {
            self.dead.update(&node.quorum.image(), delay_ms, now);
            let rewriters = partitions.into_iter().map(|p| Rewriter::of(manager, p));
            for rewriter in rewriters.flatten() {
                let rules = manager.bundles.rules(&rewriter.image, &rewriter.partition);
                let merges = plan_merges(&rewriter.log(), &rules, &self.dead, now);
                if merges.is_empty() {
                    failures.note(&rewriter, Ok(()));
                }
                for merge in merges {
                    let queue = queues.entry((!merge.is_bundled, merge.window, rules.group));
                    queue.or_default().push((rewriter.clone(), merge));
                }
            }
        });
        for ((.., group), mut merges) in queues {
            // Neighbours in one bundle tend to be neighbours in the others.
            merges.sort_by_cached_key(|(_, merge)| {
                let place = merge.inputs.get(merge.inputs.len() / 2).and_then(place_of);
                place.map(|(object, range)| (object, range.start))
            });
            let mut outputs = manager.split_into_objects(merges).into_iter().peekable();
            while outputs.peek().is_some() {
                let mut free_bytes = Some(StagedInputs::capacity(manager));
                let mut fits = |members: &Members<'_>| {
                    let bytes = members.iter().map(|(_, merge)| merge.bytes).sum();
                    let had_space = free_bytes.is_some();
                    free_bytes = free_bytes.and_then(|free_bytes| free_bytes.checked_sub(bytes));
                    had_space
                };
                let batch = std::iter::from_fn(|| outputs.next_if(&mut fits)).collect();
                Box::pin(manager.merge_batch(group, batch, failures)).await;
            }
        }
        failures.result(node)
    }
}

impl RemoteLogManager {
    fn split_into_objects<'a>(&self, merges: Members<'a>) -> Vec<Members<'a>> {
        let size = |(_, merge): &(_, Merge)| (merge.bytes, merge.inputs.len() + 1);
        let mut rest = merges.into_iter();
        let mut objects = Vec::new();
        while let Some((_, first)) = rest.as_slice().first() {
            let count = if first.is_bundled {
                self.bundles.fitting(rest.as_slice().iter().map(size))
            } else {
                1
            };
            objects.push(rest.by_ref().take(count).collect());
        }
        objects
    }

    async fn merge_batch(
        &self,
        group: BundleGroup,
        objects: Vec<Members<'_>>,
        failures: &mut Failures,
    ) {
        let inputs = objects
            .iter()
            .flatten()
            .flat_map(|(_, merge)| &merge.inputs);
        let staged = StagedInputs::load(self, inputs.collect(), group.storage_class).await;
        let staged = staged.inspect_err(
            |error| tracing::debug!(%error, "the inputs of merges are read one by one"),
        );
        let staged = staged.ok().map(Arc::new);
        for mut members in objects {
            members
                .iter_mut()
                .for_each(|(rewriter, _)| rewriter.staged.clone_from(&staged));
            if let [(rewriter, merge)] = members.as_slice()
                && !merge.is_bundled
            {
                if let Err(error) = Box::pin(rewriter.merge_into_segment(merge)).await {
                    rewriter.merge_failed(merge, error, failures);
                }
            } else if let Err(error) =
                Box::pin(self.merge_into_bundle(group, &members, failures)).await
            {
                let error = Arc::new(error);
                for (rewriter, merge) in &members {
                    rewriter.merge_failed(merge, RemoteLogError::Bundle(error.clone()), failures);
                }
            }
        }
    }

    async fn merge_into_bundle(
        &self,
        group: BundleGroup,
        members: &[(Rewriter<'_>, Merge)],
        failures: &mut Failures,
    ) -> Result<(), RemoteLogError> {
        let bytes = members.iter().map(|(_, merge)| merge.bytes).sum();
        let mut writer =
            SegmentBundleWriter::begin(&self.node, &self.tier, group.storage_class, bytes).await?;
        let reads: Vec<_> = members
            .iter()
            .map(|(rewriter, merge)| rewriter.merge_in_memory(merge, member_id(writer.id)))
            .collect();
        let mut reads = futures::stream::iter(reads)
            .buffered(CONCURRENCY)
            .zip(futures::stream::iter(members));
        while let Some((read, (rewriter, merge))) = reads.next().await {
            match read {
                Ok((entry, log, side)) => writer.add(entry, &log, &side, |output| {
                    rewriter.request(TierAction::Replace(Replacement::of(&merge.inputs, output)))
                }),
                // The other members would wait for the same store, and hold up the bundles of new segments.
                Err(
                    error @ (RemoteLogError::Fetch(FetchError::Store { .. })
                    | RemoteLogError::Object(ObjectError::Unreadable(..))),
                ) => {
                    rewriter.merge_failed(merge, error, failures);
                    break;
                }
                Err(error) => rewriter.merge_failed(merge, error, failures),
            }
        }
        drop(reads);
        let rejected = writer.finish().await?;
        for (rewriter, merge) in members {
            if let Some(rejection) = rejected.get(&rewriter.partition.id()) {
                let error = SubmitError::Refused(rejection.clone());
                rewriter.merge_failed(merge, error.into(), failures);
            }
        }
        Ok(())
    }
}

impl Rewriter<'_> {
    fn merge_failed(&self, merge: &Merge, error: RemoteLogError, failures: &mut Failures) {
        failures.note(self, self.check_inputs(&merge.inputs).and(Err(error)));
    }

    /// The entry, the log object and the side object.
    async fn merge_in_memory(
        &self,
        merge: &Merge,
        id: RemoteLogSegmentId,
    ) -> Result<(RemoteLogSegmentMetadata, Vec<u8>, Bytes), RemoteLogError> {
        self.check_inputs(&merge.inputs)?;
        let tier = &self.manager.tier;
        let mut log = Vec::with_capacity(merge.bytes as usize);
        let written = self.write_batches(&merge.inputs, 0, None, &mut log).await?;
        let (started, files, check) = self.describe_output(&merge.inputs, id, written)?;
        let (entry, side) = block_in_place(|| {
            tier.uploader
                .describe(&started, &log, &files, check, Some(self.topic()))
        })?;
        let merged_bytes = &tier.rewrites.merged_bytes;
        merged_bytes.fetch_add(entry.log_bytes(), Ordering::Relaxed);
        Ok((entry, log, side))
    }

    async fn merge_into_segment(&self, merge: &Merge) -> Result<(), RemoteLogError> {
        let _claim = self.manager.rewriting.claim(&self.partition)?;
        self.check_inputs(&merge.inputs)?;
        let output = self.upload_output(&merge.inputs, Rewrite::Merge).await?;
        let merged_bytes = &self.manager.tier.rewrites.merged_bytes;
        merged_bytes.fetch_add(output.log_bytes(), Ordering::Relaxed);
        self.commit(TierAction::Replace(Replacement::of(&merge.inputs, output)))
            .await
    }
}
