//! Bounds the producers of a follower that catches up.
//!
//! Such a follower copies the producers of many days within minutes, and cannot tell which of them
//! are idle. So it asks its leader, and forgets the producers that the leader has forgotten. The
//! request runs beside the fetches, and only its own partition waits for it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, LeaderEpoch, TopicIdPartition};
use strandline_wire::ErrorCode;
use thiserror::Error;
use tokio_util::task::AbortOnDropHandle;

use super::FetcherParts;
use crate::partition::{Partition, PartitionError, PartitionManager};
use crate::peer::{PeerError, PeerRequest};

const DEADLINE: Duration = Duration::from_secs(10);
/// For each leader.
const MAX_REQUESTS: usize = 4;

/// Requests the ids of a leader's producers.
#[doc(hidden)]
#[derive(Encode, Decode)]
pub struct KnownProducers {
    #[n(0)]
    topic: String,
    #[n(1)]
    id: TopicIdPartition,
    #[n(2)]
    leader_epoch: i32,
}

impl PeerRequest for KnownProducers {
    const KIND: u16 = 11;
    type Response = Vec<i64>;
}

impl KnownProducers {
    pub async fn serve(self, partitions: &PartitionManager) -> Result<Vec<i64>, ErrorCode> {
        let partition = partitions.get(&self.topic, self.id.partition);
        let partition = partition.filter(|partition| partition.id() == self.id);
        let partition = partition.ok_or(ErrorCode::UnknownTopicId)?;
        let epoch = LeaderEpoch(self.leader_epoch);
        let listed = partition.run(move |owned| {
            let leads = owned.handle.is_leader() && owned.handle.leader_epoch() == epoch;
            let producers = owned.log().producers().active();
            leads.then(|| producers.map(|producer| producer.producer_id).collect())
        });
        let ids = listed.await.map_err(|error| error.code())?;
        ids.ok_or(ErrorCode::NotLeaderOrFollower)
    }
}

/// The requests of one fetcher that are in flight.
#[derive(Default)]
pub(super) struct ProducerComparisons(HashMap<TopicIdPartition, AbortOnDropHandle<()>>);

impl ProducerComparisons {
    /// Begins a comparison if one is due. Returns whether the partition must wait for that, because
    /// its last comparison or too many others are still in flight.
    pub fn must_wait(
        &mut self,
        parts: &Arc<FetcherParts>,
        leader: BrokerId,
        partition: &Arc<Partition>,
    ) -> bool {
        let has_surplus = &partition.has_surplus_producers;
        if !has_surplus.load(Ordering::Relaxed) {
            return false;
        }
        let id = partition.id();
        // A replica that is in sync sees its producers fall idle, as the leader does.
        if !parts.node.is_in_sync(id, BrokerId(parts.node.id())) {
            self.0.retain(|_, task| !task.is_finished());
            if self.0.len() >= MAX_REQUESTS || self.0.contains_key(&id) {
                return true;
            }
            let parts = parts.clone();
            let partition = partition.clone();
            #[expect(clippy::disallowed_methods, reason = "the handle aborts it")]
            let task = tokio::spawn(async move {
                if let Err(error) = compare(&parts, leader, &partition).await {
                    tracing::info!(partition = %partition.topic_partition, %error, "the leader did not list its producers; this replica keeps them until they are idle");
                }
            });
            self.0.insert(id, AbortOnDropHandle::new(task));
        }
        has_surplus.store(false, Ordering::Relaxed);
        false
    }
}

#[derive(Debug, Error)]
enum ComparisonError {
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Leader(#[from] PeerError),
}

async fn compare(
    parts: &FetcherParts,
    leader: BrokerId,
    partition: &Partition,
) -> Result<(), ComparisonError> {
    let epoch = partition.leader_epoch();
    let before = partition.run(|owned| (owned.log().cuts(), owned.log().high_watermark()));
    let (truncations, committed) = before.await?;
    let request = KnownProducers {
        topic: partition.topic_partition.topic.to_string(),
        id: partition.id(),
        leader_epoch: epoch.0,
    };
    let mut known = parts
        .connections
        .request(leader, &request, DEADLINE)
        .await?;
    known.sort_unstable();
    let forgetting = partition.run(move |owned| {
        if owned.handle.leader_epoch() == epoch && owned.log().cuts() == truncations {
            owned.forget_unknown_producers(&known, committed);
        }
    });
    Ok(forgetting.await?)
}
