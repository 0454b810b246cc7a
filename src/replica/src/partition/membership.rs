//! Finds out from the metadata whether this broker's replica was removed and added again while the
//! broker was down, or between two images that it applied. Pure.
//!
//! The log of an earlier assignment must not be continued: no replica has kept tombstones for it
//! (ADR 56). A log that the partition relies on is always kept. A replica stays in
//! `adding_replicas` until it has been in sync, and it cannot fetch with the leader epoch from
//! before its removal, so only an unclean election makes a partition rely on an earlier log.

use strandline_metadata::PartitionImage;
use strandline_replication::directories::Membership;
use strandline_types::BrokerId;

use super::removal::Disposal;

/// The membership of `own`. `is_compacted` is called only where the metadata has no assignment
/// epoch: the log of another topic has nothing that epochs and truncation do not repair, and is not
/// copied again on a doubt.
pub(super) fn membership(
    own: BrokerId,
    state: &PartitionImage,
    is_compacted: impl FnOnce() -> bool,
) -> Membership {
    let is_relied_on = state.isr.contains(&own)
        || state.eligible_leader_replicas.contains(&own)
        || state.last_known_leader == Some(own);
    if is_relied_on || !state.adding_replicas.contains(&own) {
        return Membership::Established;
    }
    match state.assignment_epoch(own) {
        Some(epoch) => Membership::AddedAt(epoch),
        None if is_compacted() => Membership::AddedAtUnknownEpoch,
        None => Membership::Established,
    }
}

/// The disposal of an open log, whose partition had the state `before` in the last image; `None` if
/// the log stays.
pub(super) fn disposal(
    own: BrokerId,
    before: Option<&PartitionImage>,
    now: Option<&PartitionImage>,
    is_compacted: impl FnOnce() -> bool,
) -> Option<Disposal> {
    let Some(now) = now.filter(|now| now.replicas.contains(&own)) else {
        return Some(Disposal::Delete);
    };
    // Under the same leader epoch, the replica may be joining the ISR with this log.
    let before = before.filter(|before| before.leader_epoch != now.leader_epoch)?;
    let was_adding = before.adding_replicas.contains(&own);
    match membership(own, now, || !was_adding || is_compacted()) {
        Membership::Established => None,
        Membership::AddedAt(epoch) => (epoch > before.partition_epoch).then_some(Disposal::Delete),
        Membership::AddedAtUnknownEpoch if !was_adding => Some(Disposal::Delete),
        Membership::AddedAtUnknownEpoch => {
            // A removal and an addition are two changes.
            let changes = now.partition_epoch.saturating_sub(before.partition_epoch);
            (changes > 1).then_some(Disposal::SetAside)
        }
    }
}
