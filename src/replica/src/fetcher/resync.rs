//! Resynchronises a follower whose log does not continue in its leader's. Runs in a task of the
//! partition, beside the fetches.
//!
//! Crash consistency: the recovery point is on disk before the next append.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::{Decodable, Encodable};
use strandline_replication::fetch::{Mismatch, Restart, TruncationPoint};
use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, Offset};
use strandline_wire::ApiKey;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::FetcherParts;
use super::error::FollowError;
use super::leader_epochs::{EPOCH_END_API, epoch_end_in, epoch_end_request};
use super::response::RequestedPartition;
use super::truncation::Truncated;
use crate::partition::Partition;

/// Requests in flight to the leader, each on its own connection.
const MAX_REQUESTS: usize = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Replicas of one leader that read their state from one store at the same time.
const MAX_REMOTE_READS: usize = 16;

/// Shared by the tasks of one fetcher.
pub(super) struct Resynchroniser {
    pub parts: Arc<FetcherParts>,
    leader: BrokerId,
    requests: Semaphore,
    /// By store, so that one that hangs delays no replica of another.
    remote_reads: Mutex<HashMap<Option<String>, Arc<Semaphore>>>,
}

impl Resynchroniser {
    pub fn new(parts: Arc<FetcherParts>, leader: BrokerId) -> Self {
        Self {
            parts,
            leader,
            requests: Semaphore::new(MAX_REQUESTS),
            remote_reads: Mutex::default(),
        }
    }

    /// `log_start` is the leader's log start offset. `reason` applies if no truncation is enough.
    pub async fn run(
        &self,
        requested: &RequestedPartition,
        mismatch: Mismatch,
        reason: Restart,
        log_start: Offset,
        obsolete: &CancellationToken,
    ) -> Result<(), FollowError> {
        let point = match mismatch {
            Mismatch::Diverging(epoch, end) => Some(TruncationPoint::Diverging(epoch, end)),
            Mismatch::Ahead => {
                let request =
                    epoch_end_request(self.parts.node.id(), requested, requested.leader_epoch);
                let response = self.call(EPOCH_END_API, &request).await?;
                Some(TruncationPoint::Offset(
                    epoch_end_in(&response, requested.leader_epoch)?.1,
                ))
            }
            Mismatch::Behind => None,
        };
        if let Some(point) = point
            && let Truncated::Done = self.truncate(requested, point, log_start).await?
        {
            return Ok(());
        }
        let finding = self.find_start(requested, reason, log_start);
        match obsolete
            .run_until_cancelled(finding)
            .await
            .unwrap_or(Ok(None))?
        {
            Some(start) => start.restart(requested, &self.parts.partitions).await,
            None => Ok(()),
        }
    }

    pub async fn call<T: Decodable>(
        &self,
        api: (ApiKey, i16),
        request: &impl Encodable,
    ) -> Result<T, FollowError> {
        let _turn = self.requests.acquire().await;
        let connections = &self.parts.connections;
        Ok(connections
            .call(self.leader, api, request, REQUEST_TIMEOUT)
            .await?)
    }

    /// Waits for a turn at the store of the partition's last remote segment, if it has one.
    pub async fn remote_turn(&self, partition: &Partition) -> Option<OwnedSemaphorePermit> {
        let turns = {
            let image = self.parts.node.quorum.image();
            let segment = image.remote_log(partition.id())?.readable().next_back()?;
            let store = segment.objects().pop().and_then(|object| object.store);
            let new = || Arc::new(Semaphore::new(MAX_REMOTE_READS));
            self.remote_reads
                .lock()
                .entry(store)
                .or_insert_with(new)
                .clone()
        };
        turns.acquire_owned().await.ok()
    }
}
