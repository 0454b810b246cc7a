//! Decides what a broker reports to the controller about a replica whose log directory has failed,
//! is full or hangs. Pure.
//!
//! A full replica resigns only if another one can lead, because it can still serve reads. A
//! resignation loses no record, because only a member of the ISR is elected.

use strandline_metadata::PartitionImage;
use strandline_replication::DiskState;
use strandline_types::BrokerId;

/// The state of a replica's storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaHealth {
    Healthy,
    /// Nothing can be appended until the disk has space.
    Full,
    /// The replica cannot be read or written: its log has failed, or is not created yet.
    Offline,
}

/// A report to the controller about a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaReport {
    Failed,
    Full,
    /// The replica can be used again.
    Usable,
}

/// The report about the replica of `own`; `None` where the metadata agrees with `health`.
pub(crate) fn report_for(
    own: BrokerId,
    state: &PartitionImage,
    health: ReplicaHealth,
) -> Option<ReplicaReport> {
    let is_marked = state.offline_replicas.contains(&own);
    let is_alone = state.leader.is_none_or(|leader| leader == own)
        && state.isr.iter().all(|replica| *replica == own);
    match health {
        ReplicaHealth::Offline => (!is_marked).then_some(ReplicaReport::Failed),
        ReplicaHealth::Full if is_marked => state.leader.is_none().then_some(ReplicaReport::Usable),
        ReplicaHealth::Full => (!is_alone).then_some(ReplicaReport::Full),
        ReplicaHealth::Healthy => is_marked.then_some(ReplicaReport::Usable),
    }
}

/// Whether a replica on a hung disk resigns. A leader needs one healthy successor. A follower
/// stays unless the healthy replicas can acknowledge writes without it.
#[doc(hidden)]
pub fn hung_replica_resigns(
    own: BrokerId,
    state: &PartitionImage,
    min_isr: usize,
    is_healthy: impl Fn(BrokerId) -> bool,
) -> bool {
    let others = state
        .isr
        .iter()
        .filter(|id| **id != own && is_healthy(**id));
    let needed = if state.leader == Some(own) {
        1
    } else {
        min_isr.max(1)
    };
    state.replicas.contains(&own)
        && !state.offline_replicas.contains(&own)
        && others.count() >= needed
}

/// Whether a replica that has resigned may return. On a slow disk, the partition must need it.
#[doc(hidden)]
pub fn may_return(disk: DiskState, state: &PartitionImage, min_isr: usize) -> bool {
    match disk {
        DiskState::Healthy => true,
        DiskState::Slow => state.leader.is_none() || state.isr.len() < min_isr,
        DiskState::Hung => state.leader.is_none(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(leader: Option<i32>, isr: &[i32], offline: &[i32]) -> PartitionImage {
        let ids = |ids: &[i32]| ids.iter().map(|id| BrokerId(*id)).collect();
        PartitionImage {
            replicas: ids(&[1, 2, 3]),
            isr: ids(isr),
            leader: leader.map(BrokerId),
            offline_replicas: ids(offline),
            ..PartitionImage::default()
        }
    }

    #[test]
    fn a_full_replica_resigns_for_others_and_returns_when_it_has_space_or_nobody_leads() {
        use ReplicaHealth::{Full, Healthy, Offline};
        let cases = [
            // A leader.
            (state(Some(1), &[1, 2, 3], &[]), Healthy, None),
            (
                state(Some(1), &[1, 2, 3], &[]),
                Full,
                Some(ReplicaReport::Full),
            ),
            (
                state(Some(1), &[1, 2, 3], &[]),
                Offline,
                Some(ReplicaReport::Failed),
            ),
            // The only one in sync.
            (state(Some(1), &[1], &[]), Full, None),
            (state(Some(1), &[1], &[2, 3]), Full, None),
            (
                state(Some(1), &[1], &[]),
                Offline,
                Some(ReplicaReport::Failed),
            ),
            // A follower, in sync and behind.
            (
                state(Some(2), &[1, 2, 3], &[]),
                Full,
                Some(ReplicaReport::Full),
            ),
            (
                state(Some(2), &[2, 3], &[]),
                Full,
                Some(ReplicaReport::Full),
            ),
            (state(Some(2), &[2, 3], &[1]), Full, None),
            (
                state(Some(2), &[2, 3], &[1]),
                Healthy,
                Some(ReplicaReport::Usable),
            ),
            (state(Some(2), &[2, 3], &[1]), Offline, None),
            // Nobody leads: whoever has the records serves them.
            (state(None, &[], &[1]), Full, Some(ReplicaReport::Usable)),
            (state(None, &[], &[]), Full, None),
            (state(None, &[], &[1]), Offline, None),
        ];
        for (state, health, expected) in cases {
            assert_eq!(
                report_for(BrokerId(1), &state, health),
                expected,
                "{health:?} {state:?}"
            );
        }
    }
}
