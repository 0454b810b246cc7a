//! Connects the takeovers of new leaders (`upload::takeover`) with the download of restored logs
//! (`backup::restore::tails`), so that the first need not import the second.

use std::sync::Arc;

use futures::future::BoxFuture;
use strandline_metadata::recovery::PendingTail;
use strandline_node::Node;
use strandline_replica::partition::{Partition, PartitionManager};
use strandline_types::LeaderEpoch;
use tokio_util::sync::CancellationToken;

use crate::upload::group_commit::GroupCommit;
use crate::upload::takeover::{RestoreTails, Takeovers, run_takeovers};
use crate::{RemoteLogError, TailRestorer, Tier};

/// Reconciles the log of each new leader with its remote segments.
pub struct Reconciler {
    pub node: Arc<Node>,
    pub partitions: Arc<PartitionManager>,
    /// `None` on a broker without tiered storage, which may still lead partitions that had it.
    pub tier: Option<Arc<Tier>>,
    pub tails: TailRestorer,
}

/// Takes over the partitions for which the metadata name this broker the leader, until `stop`.
pub async fn take_over_partitions(reconciler: Arc<Reconciler>, stop: CancellationToken) {
    let takeovers = Takeovers {
        node: reconciler.node.clone(),
        partitions: reconciler.partitions.clone(),
        tier: reconciler.tier.clone(),
        evictions: GroupCommit::new(),
    };
    run_takeovers(Arc::new(takeovers), reconciler, stop).await;
}

impl RestoreTails for Reconciler {
    fn restore_tail<'a>(
        &'a self,
        takeovers: &'a Takeovers,
        partition: &'a Partition,
        epoch: LeaderEpoch,
        pending: PendingTail,
    ) -> BoxFuture<'a, Result<(), RemoteLogError>> {
        Box::pin(self.tails.restore(takeovers, partition, epoch, pending))
    }
}
