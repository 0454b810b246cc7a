//! Lets a new replica start after the uploaded segments: executes `tiering::bootstrap::Skip`.
//!
//! | last step before a crash | what is left |
//! |---|---|
//! | the objects are checked | nothing has changed |
//! | the eviction is committed | an empty replica, which begins again; a disabling is rejected although it would lose nothing |
//!
//! The leader has every record that a replica may skip. So no fault of the store stops the replica:
//! it copies the unconfirmed segments.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use strandline_metadata::{Eviction, RemoteLogImage};
use strandline_node::Node;
use strandline_quorum::SubmitError;
use strandline_replica::partition::Partition;
use strandline_replica::{RemoteState, RemoteStateError, RemoteStates, Skipped};
use strandline_tiering::bootstrap::{LeaderLog, Skip};
use strandline_tiering::remote_copies::{ObjectFault, check_readable};
use strandline_tiering::store::{Caller, RemoteStore};
use strandline_types::sync::Mutex;
use strandline_types::{Offset, RemoteLogSegmentMetadata};
use thiserror::Error;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::eviction::commit_evictions;
use crate::upload::group_commit::GroupCommit;
use crate::{RemoteLogError, Tier, state_at};

/// Replicas that check their segments in one store at the same time.
const MAX_REPLICAS: usize = 16;
/// Segments that one replica checks at the same time.
const MAX_SEGMENTS: usize = 8;
/// Replicas wait this long for a store that confirms nothing: longer than throttling usually lasts,
/// and shorter than the deadline of a request.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(8);
/// The same for [`OUTAGE_MEMORY`] after a timeout, because a balance adds its replicas in waves.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(1);
const OUTAGE_MEMORY: Duration = Duration::from_secs(30);
/// Replicas wait for the check of the prefix until this time after the start: the check's first
/// attempt, and its longest back-off.
const START_TIMEOUT: Duration = Duration::from_secs(25);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Gives replica fetchers the offsets and the states with which their logs begin.
#[doc(hidden)]
pub struct ReplicaBootstrap {
    node: Arc<Node>,
    tier: Arc<Tier>,
    stores: Mutex<HashMap<Option<String>, Arc<StoreQueue>>>,
    evictions: GroupCommit<Eviction>,
}

/// The reason why a replica copies segments that are uploaded.
#[derive(Debug, Error)]
enum Unconfirmed {
    #[error("{0}")]
    NotOwned(String),
    #[error("the store does not respond")]
    Silence,
    #[error(transparent)]
    Object(#[from] ObjectFault),
    #[error(transparent)]
    State(#[from] RemoteStateError),
    #[error(transparent)]
    Commit(#[from] RemoteLogError),
}

enum Checked {
    Confirmed(Eviction, RemoteState),
    Done(Skipped),
}

impl RemoteStates for ReplicaBootstrap {
    fn state_at<'a>(
        &'a self,
        log: &'a RemoteLogImage,
        offset: Offset,
    ) -> BoxFuture<'a, Result<RemoteState, RemoteStateError>> {
        Box::pin(state_at(&self.tier, log, offset))
    }

    fn skip_uploaded<'a>(
        &'a self,
        partition: &'a Partition,
        leader: LeaderLog,
    ) -> BoxFuture<'a, Skipped> {
        Box::pin(async move {
            self.skip(partition, leader).await.unwrap_or_else(|reason| {
                report(partition, leader.local_start_offset, &reason);
                Skipped::Nothing
            })
        })
    }
}

impl ReplicaBootstrap {
    pub fn new(node: Arc<Node>, tier: Arc<Tier>) -> Self {
        Self {
            node,
            tier,
            stores: Mutex::default(),
            evictions: GroupCommit::new(),
        }
    }

    async fn skip(&self, partition: &Partition, leader: LeaderLog) -> Result<Skipped, Unconfirmed> {
        let plan = Skip::plan(self.node.quorum.image(), leader);
        let Some(queue) = plan.map(|skip| self.queue_of(skip.log())) else {
            return Ok(Skipped::Nothing);
        };
        self.await_ownership().await?;
        let checking = Caller::Bootstrap.scope(self.check(partition, leader, &queue));
        let checked = queue.run(checking).await;
        let (request, state) = match checked.ok_or(Unconfirmed::Silence)?? {
            Checked::Confirmed(request, state) => (request, state),
            Checked::Done(skipped) => return Ok(skipped),
        };
        if !self.is_committed(&request) {
            self.commit(request).await?;
        }
        Ok(if self.is_committed(&request) {
            Skipped::To(request.end_offset, state)
        } else {
            Skipped::Undecided
        })
    }

    /// A replaced broker starts its fetchers before a slow store has confirmed the prefix.
    async fn await_ownership(&self) -> Result<(), Unconfirmed> {
        let tier = &self.tier;
        while let Some(obstacle) = tier.obstacle() {
            let store = tier.store.named(tier.uploader.store_id.as_deref());
            if store.is_none_or(RemoteStore::is_refused) || tier.opened.elapsed() > START_TIMEOUT {
                return Err(Unconfirmed::NotOwned(obstacle));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Waits for a controller, without which the replica could not join the ISR either.
    async fn commit(&self, request: Eviction) -> Result<(), RemoteLogError> {
        let (_turn, all) = self.evictions.add(request).await;
        loop {
            match commit_evictions(&self.node, &all).await {
                Err(RemoteLogError::Commit(SubmitError::Unavailable(_))) => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    /// Plans again, because uploads and retention have continued during the wait for the queue.
    async fn check(
        &self,
        partition: &Partition,
        leader: LeaderLog,
        queue: &StoreQueue,
    ) -> Result<Checked, Unconfirmed> {
        let Some(mut skip) = Skip::plan(self.node.quorum.image(), leader) else {
            return Ok(Checked::Done(Skipped::Undecided));
        };
        let fault = self.confirm(&mut skip, queue).await.err();
        if fault.is_some() && skip.is_overtaken(&self.node.quorum.image()) {
            return Ok(Checked::Done(Skipped::Undecided));
        }
        let Some(request) = skip.eviction() else {
            return fault.map_or(Ok(Checked::Done(Skipped::Nothing)), Err);
        };
        let state = state_at(&self.tier, skip.log(), request.end_offset).await?;
        queue.note_response();
        if let Some(fault) = fault {
            report(partition, request.end_offset, &fault);
        }
        Ok(Checked::Confirmed(request, state))
    }

    /// Ends at the first segment that the store does not confirm.
    async fn confirm(&self, skip: &mut Skip, queue: &StoreQueue) -> Result<(), Unconfirmed> {
        let log = skip.log().clone();
        let mut segments = Vec::new();
        for entry in log.readable() {
            if !skip.needs(entry) {
                continue;
            }
            let listed = self.tier.segments_of(entry).await;
            let listed = listed.map_err(RemoteStateError::from)?;
            segments.extend(listed.into_iter().filter(|segment| skip.needs(segment)));
            if entry.page().is_some() {
                self.confirm_all(std::mem::take(&mut segments), skip, queue)
                    .await?;
            }
        }
        self.confirm_all(segments, skip, queue).await
    }

    async fn confirm_all(
        &self,
        segments: Vec<RemoteLogSegmentMetadata>,
        skip: &mut Skip,
        queue: &StoreQueue,
    ) -> Result<(), Unconfirmed> {
        let tier = self.tier.clone();
        let mut checks = futures::stream::iter(segments)
            .map(move |segment| {
                // Connections to the store belong to the threads that opened them.
                tier.spawn(Caller::Bootstrap.scope(check_objects(tier.store.clone(), segment)))
            })
            .buffered(MAX_SEGMENTS)
            .map_err(RemoteStateError::from)
            .boxed();
        while let Some(checked) = checks.try_next().await? {
            skip.confirm(&checked?);
            queue.note_response();
        }
        Ok(())
    }

    /// The queue of the store that has the last remote segment.
    fn queue_of(&self, log: &RemoteLogImage) -> Arc<StoreQueue> {
        let last = log.readable().next_back();
        let store = last.and_then(|segment| segment.objects().pop()?.store);
        self.stores.lock().entry(store).or_default().clone()
    }

    fn is_committed(&self, request: &Eviction) -> bool {
        let state = self.node.quorum.image().eviction(request.partition);
        state.is_some_and(|state| state.covers(request))
    }
}

async fn check_objects(
    store: RemoteStore,
    segment: RemoteLogSegmentMetadata,
) -> Result<RemoteLogSegmentMetadata, ObjectFault> {
    check_readable(&store, &segment).await?;
    Ok(segment)
}

fn report(partition: &Partition, from: Offset, reason: &Unconfirmed) {
    tracing::warn!(partition = %partition.topic_partition, from, %reason, "a new replica copies uploaded segments from its leader, because they are not confirmed");
}

/// The replicas that wait for one store. All of them stop waiting when the store falls silent, so
/// that a thousand replicas wait no longer than one.
struct StoreQueue {
    turns: Semaphore,
    responses: Mutex<Responses>,
}

#[derive(Clone, Copy, Default)]
struct Responses {
    last: Option<Instant>,
    /// `None` if the store has responded since.
    last_timeout: Option<Instant>,
}

impl Default for StoreQueue {
    fn default() -> Self {
        Self {
            turns: Semaphore::new(MAX_REPLICAS),
            responses: Mutex::default(),
        }
    }
}

impl StoreQueue {
    /// Runs `work` in its turn. `None` if the store falls silent first. Cancel safe if `work` is.
    async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let began = Instant::now();
        let mut working = std::pin::pin!(async {
            let _turn = self.turns.acquire().await;
            work.await
        });
        loop {
            let deadline = self.deadline(began);
            if deadline <= Instant::now() {
                self.responses.lock().last_timeout = Some(Instant::now());
                return None;
            }
            if let Ok(result) = tokio::time::timeout_at(deadline, &mut working).await {
                return Some(result);
            }
        }
    }

    fn deadline(&self, began: Instant) -> Instant {
        let Responses { last, last_timeout } = *self.responses.lock();
        let timeout = if last_timeout.is_some_and(|at| at.elapsed() < OUTAGE_MEMORY) {
            OUTAGE_TIMEOUT
        } else {
            SILENCE_TIMEOUT
        };
        last.map_or(began, |last| last.max(began)) + timeout
    }

    fn note_response(&self) {
        *self.responses.lock() = Responses {
            last: Some(Instant::now()),
            last_timeout: None,
        };
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    /// How many of a thousand replicas get their response, and when the last one stops waiting.
    async fn wave(queue: &StoreQueue, latency: Duration) -> (usize, u64) {
        let began = Instant::now();
        let replica = |_| {
            queue.run(async {
                tokio::time::sleep(latency).await;
                queue.note_response();
            })
        };
        let results = join_all((0..1000).map(replica)).await;
        (results.iter().flatten().count(), began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn replicas_wait_for_a_slow_store_and_share_one_timeout_of_a_hung_store() {
        let queue = StoreQueue::default();
        let hang = Duration::from_secs(3600);
        assert_eq!(wave(&queue, Duration::from_secs(5)).await, (1000, 315));
        assert_eq!(wave(&queue, hang).await, (0, 8));
        assert_eq!(wave(&queue, hang).await, (0, 1));
        assert_eq!(wave(&queue, Duration::from_millis(500)).await, (1000, 31));
        assert_eq!(wave(&queue, hang).await, (0, 8));
        tokio::time::sleep(OUTAGE_MEMORY).await;
        assert_eq!(wave(&queue, Duration::from_secs(5)).await, (1000, 315));
    }
}
