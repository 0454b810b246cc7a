//! Asks other brokers for their replicas on slow disks, so that no leadership moves from one slow
//! disk to another.

use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::{Ready, join_all, ready};
use minicbor::{Decode, Encode};
use strandline_node::Node;
use strandline_replication::DiskState;
use strandline_types::{BrokerId, TopicIdPartition};

use crate::BrokerConnections;
use crate::partition::{PartitionManager, metadata_disk};
use crate::peer::PeerRequest;

const DEADLINE: Duration = Duration::from_secs(2);

#[derive(Encode, Decode)]
#[doc(hidden)]
pub struct SlowReplicas;

impl PeerRequest for SlowReplicas {
    const KIND: u16 = 12;
    type Response = Vec<TopicIdPartition>;
}

impl SlowReplicas {
    pub fn serve(
        node: &Node,
        partitions: &PartitionManager,
    ) -> Ready<Result<Vec<TopicIdPartition>, Infallible>> {
        let metadata = metadata_disk(node);
        let table = partitions.table();
        let slow = table
            .values()
            .filter(|partition| partition.disk_state().max(metadata) != DiskState::Healthy);
        ready(Ok(slow.map(|partition| partition.id()).collect()))
    }

    /// A broker that does not respond, as one of release 0.1.3, counts as healthy.
    pub(super) async fn of_cluster(
        peers: &BrokerConnections,
    ) -> HashSet<(BrokerId, TopicIdPartition)> {
        let image = peers.node.quorum.image();
        let others = image
            .live_brokers()
            .map(|broker| broker.id)
            .filter(|id| id.0 != peers.node.id());
        let requests = others.map(|id| async move {
            let slow = peers.request(id, &Self, DEADLINE).await.unwrap_or_default();
            std::iter::repeat(id).zip(slow)
        });
        join_all(requests).await.into_iter().flatten().collect()
    }
}
