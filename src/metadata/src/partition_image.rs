//! The part of the cluster image that describes the replicas of one partition.

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, LeaderEpoch};

/// The replicas of a partition, and which of them may lead it (KIP-966 names the two sets behind the ISR).
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct PartitionImage {
    /// The replicas in order of preference.
    #[n(0)]
    pub replicas: Vec<BrokerId>,
    #[n(1)]
    pub isr: Vec<BrokerId>,
    #[n(2)]
    pub leader: Option<BrokerId>,
    #[n(3)]
    pub leader_epoch: LeaderEpoch,
    /// Counts every change.
    #[n(4)]
    pub partition_epoch: i32,
    /// Replicas that a running reassignment adds, and those that it removes; both are in `replicas`.
    #[n(5)]
    pub adding_replicas: Vec<BrokerId>,
    #[n(6)]
    pub removing_replicas: Vec<BrokerId>,
    /// Left the ISR while it was below `min.insync.replicas`: they have every committed record and may lead.
    #[n(7)]
    pub eligible_leader_replicas: Vec<BrokerId>,
    /// The last leader, when neither set has a member left.
    #[n(8)]
    pub last_known_leader: Option<BrokerId>,
    /// The leader was elected uncleanly and has not reported its recovery yet.
    #[n(9)]
    pub leader_recovering: bool,
    /// Replicas whose log directory has failed, until their broker starts again.
    #[n(10)]
    pub offline_replicas: Vec<BrokerId>,
    /// The partition epoch at which each of `adding_replicas` was added. Level 3; never empty.
    #[n(11)]
    pub assignment_epochs: Option<Vec<(BrokerId, i32)>>,
}

impl PartitionImage {
    /// Whether replicas are being added or removed.
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// The partition epoch at which the running reassignment added a replica; `None` if it was added below level 3.
    pub fn assignment_epoch(&self, replica: BrokerId) -> Option<i32> {
        let mut all = self.assignment_epochs.iter().flatten();
        all.find(|(id, _)| *id == replica).map(|(_, epoch)| *epoch)
    }

    /// The replicas that a reassignment under way ends with.
    pub fn target_replicas(&self) -> Vec<BrokerId> {
        let stays = |r: &&BrokerId| !self.removing_replicas.contains(r);
        self.replicas.iter().filter(stays).copied().collect()
    }
}
