//! The progress of the decommissions and the balance, which any broker derives from its image.

use serde::{Deserialize, Serialize};
use strandline_metadata::ClusterImage;
use strandline_metadata::PartitionImage;
use strandline_metadata::balancing::{Obstacle, obstacle};
use strandline_quorum::QuorumDescription;
use strandline_types::BrokerId;

use super::{Balancer, voters};

/// The response of `/cluster/operations`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operations {
    /// The position of the responding broker in the metadata log. A response with a lower one is
    /// older.
    pub metadata_index: u64,
    pub balancing: bool,
    /// The reassignments in flight, of a balance or a decommission.
    pub moves: usize,
    pub decommissions: Vec<DecommissionProgress>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecommissionProgress {
    pub broker: i32,
    pub finished: bool,
    pub replicas_left: usize,
    /// One thing that the decommission waits for, other than copies.
    pub waiting_for: Option<String>,
}

impl Balancer {
    pub async fn operations(&self) -> Operations {
        let quorum = self.node.quorum.describe().await;
        Operations::of(&self.node.quorum.image(), quorum.as_ref())
    }
}

impl Operations {
    pub(super) fn of(image: &ClusterImage, quorum: Option<&QuorumDescription>) -> Self {
        let balancing = image.balancing();
        let brokers = balancing.decommissions.keys();
        Self {
            metadata_index: image.applied_index,
            balancing: balancing.is_balancing,
            moves: balancing.moves.len(),
            decommissions: brokers.map(|id| progress(image, quorum, *id)).collect(),
        }
    }
}

fn progress(
    image: &ClusterImage,
    quorum: Option<&QuorumDescription>,
    broker: BrokerId,
) -> DecommissionProgress {
    let balancing = image.balancing();
    let mut progress = DecommissionProgress {
        broker: broker.0,
        finished: balancing.is_decommissioned(broker),
        ..DecommissionProgress::default()
    };
    if progress.finished {
        return progress;
    }
    for (id, state) in image
        .partitions()
        .filter(|(_, p)| p.replicas.contains(&broker))
    {
        progress.replicas_left += 1;
        let is_own = |found| found == Obstacle::Reassigning && balancing.moves.contains_key(&id);
        if progress.waiting_for.is_none()
            && let Some(found) = obstacle(image, state)
                .filter(|found| !is_own(*found))
                .or_else(|| missing_target(state))
            && let Some(topic) = image.topic_by_id(id.topic_id)
        {
            progress.waiting_for = Some(format!("{}-{} {found}", topic.name, id.partition));
        }
    }
    let other = || match quorum {
        None => Some("the metadata quorum has no leader".to_owned()),
        Some(quorum) if progress.replicas_left == 0 => {
            voters::removal_obstacle(image, quorum, broker)
        }
        Some(_) => balancing.moves.is_empty().then(|| {
            "the next plan (if this lasts, no broker that is up and not cordoned has free \
                 space and keeps the rack placement)"
                .to_owned()
        }),
    };
    progress.waiting_for = progress.waiting_for.clone().or_else(other);
    progress
}

/// The reason why a move whose copies are complete has not ended.
fn missing_target(state: &PartitionImage) -> Option<Obstacle> {
    let is_in_sync = |id: &BrokerId| state.isr.contains(id);
    let is_copied = state.is_reassigning() && state.adding_replicas.iter().all(is_in_sync);
    let behind = state
        .target_replicas()
        .into_iter()
        .find(|id| !is_in_sync(id));
    behind.filter(|_| is_copied).map(Obstacle::OutOfSync)
}
