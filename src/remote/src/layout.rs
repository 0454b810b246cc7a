//! Where a leader's records are now, and why they have not moved on.

use minicbor::{Decode, Encode};
use serde::Serialize;
use strandline_node::Node;
use strandline_node::runtime::clock::now_ms;
use strandline_replica::partition::{Partition, PartitionManager};
use strandline_tiering::machine::{Explanation, Role};
use strandline_types::Offset;

use crate::Tier;
use crate::upload::replica::observe_replica;

#[derive(Clone, Debug, Encode, Decode, Serialize)]
pub struct PartitionLayout {
    #[n(0)]
    pub log_start_offset: Offset,
    #[n(1)]
    pub local_start_offset: Offset,
    /// The first offset without a committed copy.
    #[n(2)]
    pub uploaded_until: Offset,
    #[n(3)]
    pub last_stable_offset: Offset,
    #[n(4)]
    pub high_watermark: Offset,
    #[n(5)]
    pub local_bytes: u64,
    #[n(6)]
    pub remote_bytes: u64,
    #[n(7)]
    pub upload: String,
    #[n(8)]
    pub local_deletion: Option<String>,
    #[n(9)]
    pub deletion: String,
    /// Of a step of tiered storage that still fails.
    #[n(10)]
    pub last_error: Option<String>,
}

impl PartitionLayout {
    /// `None` unless this broker leads the partition.
    pub async fn of(
        node: &Node,
        partitions: &PartitionManager,
        tier: Option<&Tier>,
        partition: &Partition,
    ) -> Option<Self> {
        let seen = observe_replica(node, partitions, tier, partition).await?;
        let replica = &seen.replica;
        let explanation = Explanation::of(&seen, now_ms());
        let remote = seen.image.remote_log(seen.partition);
        (replica.role == Role::Leader).then(|| Self {
            log_start_offset: replica.log_start_offset,
            local_start_offset: replica.local_start_offset,
            uploaded_until: explanation.uploaded_until,
            last_stable_offset: replica.stable_offset,
            high_watermark: replica.high_watermark,
            local_bytes: partition.view().local_bytes(),
            remote_bytes: remote.map_or(0, |log| log.readable_bytes()),
            upload: explanation.upload,
            local_deletion: explanation.local_deletion,
            deletion: explanation.deletion,
            last_error: tier.and_then(|tier| tier.status.last_error(&partition.topic_partition)),
        })
    }
}
