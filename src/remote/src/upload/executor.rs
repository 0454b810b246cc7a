//! Runs the state machine of one partition (`tiering::machine`) and executes its effects. Nothing here decides.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, TryFutureExt};
use strandline_metadata::controller::Command;
use strandline_node::runtime::clock::now_ms;
use strandline_replica::partition::Partition;
use strandline_tiering::cache::FetchError;
use strandline_tiering::machine::{Action, Effect, Event, Outcome, PartitionMachine, Step, Task};
use strandline_tiering::manifest::rebuild_in;
use strandline_types::RemoteLogSegmentMetadata;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tracing::Instrument;

use super::idle::Idle;
use super::passes::RemoteLogManager;
use crate::error::RemoteLogError;
use crate::hung_disk::unless_hung;

/// The steps that became due while a partition's machine is running.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    pub due: BTreeSet<Step>,
    pub wake: Arc<Notify>,
}

/// One of `remote.log.manager.copier.thread.pool.size`, held from the announcement of an upload until its objects are written.
type UploadSlot = Option<OwnedSemaphorePermit>;

impl RemoteLogManager {
    /// Returns when the machine is idle and its inbox is empty, when the replica or the broker has
    /// stopped, or when the log directory hangs.
    pub(crate) async fn run_machine(&self, partition: &Arc<Partition>, wake: &Notify) {
        let mut machine = PartitionMachine::new(rand::random());
        let mut actions = FuturesUnordered::new();
        let mut finished = VecDeque::new();
        // A round of cleaning would replace the files while they are read.
        let mut claim = None;
        loop {
            let (event, mut slot) = if let Some(done) = finished.pop_front() {
                done
            } else {
                match self.take_due(partition, machine.is_idle()) {
                    None => return,
                    Some(due) if !due.is_empty() => (Event::Due(due), None),
                    Some(_) => tokio::select! {
                    Some(done) = actions.next() => done,
                    () = wake.notified() => continue, },
                }
            };
            if matches!(event, Event::Due(_))
                && partition.is_leader()
                && let Some(end_offset) = self.node.quorum.image().requested_upload(partition.id())
                && let Err(error) = unless_hung(
                    &self.partitions,
                    partition.log_dir(),
                    Self::seal_below(partition, end_offset),
                )
                .await
            {
                self.step_ended(partition, Step::Roll, Err(error));
            }
            let may_upload = matches!(event, Event::Due(_)) || machine.may_upload();
            if claim.is_none() && may_upload && partition.is_leader() {
                claim = self.cleaner.claim(partition);
            }
            let revision = partition.revision();
            // An action that is not polled keeps its place in the shard's mailbox, for which the observation waits too.
            let mut observing = std::pin::pin!(self.observe(partition, claim.is_none()));
            let seen = loop {
                tokio::select! {
                    seen = &mut observing => break seen,
                    Some(done) = actions.next() => finished.push_back(done),
                }
            };
            let Some(seen) = seen.filter(|_| !self.tier.uploader.stop.is_cancelled()) else {
                break;
            };
            for effect in machine.handle(event, &seen, now_ms()) {
                match effect {
                    Effect::Run(task, action) => {
                        let slot = slot.take_if(|_| matches!(action, Action::UploadSegment(_)));
                        actions.push(self.execute(partition, task, action, slot));
                    }
                    Effect::Ended(step, result) => self.step_ended(partition, step, result),
                    Effect::SegmentCopied => self.tier.status.note_copy(&partition.topic_partition),
                    Effect::PageRebuilt(page) => {
                        self.tier.lost_pages().remove(&page);
                        tracing::warn!(partition = %partition.topic_partition, %page, "a manifest page was lost and is rebuilt from the side objects");
                    }
                }
            }
            claim = claim.filter(|_| machine.is_uploading() || machine.may_upload());
            let idle = machine
                .is_idle()
                .then(|| Idle::of(partition, revision, &seen, now_ms()));
            self.note_idle(partition, idle.flatten());
            let obstacle = self.tier.obstacle();
            self.tier
                .status
                .refresh(partition, &seen, obstacle.as_deref());
        }
        // An announced upload must free its slot, because another action may wait for a hung disk.
        drop(finished);
        // Uploads abort their multipart uploads when they are polled to their end.
        while actions.next().await.is_some() {}
        self.close_inbox(partition);
    }

    async fn execute(
        &self,
        partition: &Arc<Partition>,
        task: Task,
        action: Action,
        mut slot: UploadSlot,
    ) -> (Event, UploadSlot) {
        let is_announcement = matches!(action, Action::Announce(_));
        if is_announcement {
            let slots = match task {
                Task::Upload(id) if id.format().is_parquet() => &self.tier.parquet_slots,
                _ => &self.tier.copy_slots,
            };
            slot = slots.take().await;
        }
        let span = tracing::info_span!("remote_log", partition = %partition.topic_partition);
        // A box for each kind: thousands of partitions wait for a bundle, and the largest future has 7 kB.
        let acting = match action {
            Action::AddToBundle(requests) => self
                .add_to_bundle(partition, requests)
                .map_ok(|()| Outcome::Done)
                .boxed(),
            Action::ChangeLog(leader_epoch, change) => self
                .change_log(partition, leader_epoch, change)
                .map_ok(|()| Outcome::Done)
                .boxed(),
            Action::Commit(command) | Action::Announce(command) => {
                self.commit(*command).map_ok(|()| Outcome::Done).boxed()
            }
            Action::UploadSegment(started) => self.upload_in_span(partition, started).boxed(),
            Action::UploadPage(mut entry, page) => Box::pin(async move {
                let uploaded = self.tier.uploader.upload_page(&mut entry, page.encode());
                uploaded.await?;
                Ok(Outcome::Uploaded(entry))
            }),
            Action::ReadPage(entry) => Box::pin(async move {
                match self.tier.page(&entry).await {
                    Ok(page) => Ok(Outcome::Page(page)),
                    Err(FetchError::Page { .. }) => Ok(Outcome::PageLost),
                    Err(error) => Err(error.into()),
                }
            }),
            Action::RebuildPage(entry) => Box::pin(async move {
                let image = self.node.quorum.image();
                let rebuilt = rebuild_in(&self.tier.store, &image, &entry).await;
                let page = rebuilt.map_err(|e| RemoteLogError::PageLost(entry.id, e))?;
                Ok(Outcome::Page(Arc::new(page)))
            }),
        };
        let result = acting.instrument(span).await;
        // The state machine keeps only the text, for the status.
        let result = result.map_err(|error| error.to_string());
        (Event::Done(task, result), slot.filter(|_| is_announcement))
    }

    async fn upload_in_span(
        &self,
        partition: &Arc<Partition>,
        started: Box<RemoteLogSegmentMetadata>,
    ) -> Result<Outcome, RemoteLogError> {
        let span =
            tracing::info_span!("upload", segment = %started.id, base_offset = started.base_offset);
        let upload = Box::pin(self.upload_segment(partition, &started));
        let upload = unless_hung(&self.partitions, partition.log_dir(), upload)
            .inspect_ok(|_| tracing::debug!("the segment is uploaded"))
            .inspect_err(|error| tracing::debug!(%error, "the upload failed"));
        Ok(Outcome::Uploaded(Box::new(upload.instrument(span).await?)))
    }

    pub(crate) async fn commit(&self, command: Command) -> Result<(), RemoteLogError> {
        let submitted = self.node.quorum.submit(command);
        let committed = self.tier.uploader.stop.run_until_cancelled(submitted).await;
        let committed = committed.ok_or(RemoteLogError::Stopping)?;
        committed.map(drop).map_err(Into::into)
    }
}
