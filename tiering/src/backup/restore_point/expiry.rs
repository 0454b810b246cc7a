//! Decides which restore points and bundles go. Pure.

use std::collections::{BTreeMap, BTreeSet};

use strandline_metadata::recovery::{PointEntry, PointState, RecoveryImage};
use strandline_types::{Mutant, TimestampMs, is_mutant};

use super::format::TailBundleId;
use crate::keys::PointKey;

const HOUR_MS: i64 = 3_600_000;

/// The finished restore points that retention does not keep, and those that a finished restore has
/// left behind. `interval_ms` is `None` where no new ones are taken.
///
/// An age is the sum of the steps between restore points, each with a limit. So neither a clock
/// that jumps nor a cluster that was down expires a day of them at once.
pub fn expired_points(
    recovery: &RecoveryImage,
    interval_ms: Option<i64>,
    retention_ms: i64,
    now_ms: TimestampMs,
) -> Vec<u64> {
    let longest_step = interval_ms.map_or(i64::MAX, |interval| interval.saturating_add(HOUR_MS));
    let newest = [
        recovery.newest(PointState::Complete),
        recovery.newest_finished(),
    ];
    let mut hourly = BTreeMap::new();
    for point in recovery
        .points()
        .filter(|point| point.state == PointState::Complete)
    {
        hourly.entry(point.time_ms / HOUR_MS).or_insert(point.id);
    }
    let (mut age, mut next_ms) = (0_i64, now_ms);
    let expired = recovery
        .points()
        .rev()
        .filter(|point| point.is_finished())
        .filter(|point| {
            age = age.saturating_add(
                next_ms
                    .saturating_sub(point.time_ms)
                    .max(0)
                    .min(longest_step),
            );
            next_ms = point.time_ms;
            let lasts = point.precedes_deletion
                || hourly.get(&(point.time_ms / HOUR_MS)) == Some(&point.id);
            let limit = if lasts {
                retention_ms
            } else {
                retention_ms.min(HOUR_MS)
            };
            age > limit && !(interval_ms.is_some() && newest.contains(&Some(*point)))
        });
    // A delayed request of the old cluster may have deleted the restored point. Then only the
    // superseded ones have its records, until the new cluster has a restore point of its own.
    let is_replaced = recovery.state.restore.is_some_and(|restore| {
        let is_own = |point: &PointEntry| point.id >= restore.first_point;
        let has_own = recovery.newest(PointState::Complete).is_some_and(is_own);
        restore.is_finished && (has_own || interval_ms.is_none())
    });
    let superseded = recovery
        .points()
        .filter(|point| is_replaced && point.state == PointState::Superseded);
    expired.chain(superseded).map(|point| point.id).collect()
}

/// The restore points that may have been the last with a deleted topic, and have expired before an
/// older one of that kind, as a lost one does in a repair. Their entries stay as long as the older
/// one, so that an undelete does not take an earlier topic of a name for the last.
#[doc(hidden)]
pub fn dropped_points(recovery: &RecoveryImage) -> impl Iterator<Item = &PointEntry> {
    // An attempt that has failed has no upload number.
    let was_finished = |point: &PointEntry| point.newest_upload != u64::MAX;
    recovery
        .points()
        .filter(|point| point.precedes_deletion)
        .skip_while(|point| !point.is_finished())
        .filter(move |point| point.state == PointState::Expired && was_finished(point))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpiryStep {
    /// Fails unless the prefix belongs to this quorum.
    VerifyOwner,
    DeleteObjects(Vec<PointKey>),
    /// Commits that the restore points keep no objects any more.
    Forget(Vec<u64>),
}

/// The steps that remove the expired restore points; an error ends them.
///
/// A restore takes the prefix and then reads its restore point again. These steps delete the
/// restore point and then read the owner. So one of the two sees the other.
pub fn expiry_steps(recovery: &RecoveryImage) -> Vec<ExpiryStep> {
    let expired: Vec<_> = recovery
        .points()
        .filter(|point| point.state == PointState::Expired)
        .collect();
    let keys = expired.iter().flat_map(|point| {
        [true, false].map(|is_complete| PointKey {
            is_complete,
            ..PointKey::of(point)
        })
    });
    let dropped: BTreeSet<_> = dropped_points(recovery).map(|point| point.id).collect();
    let ids = expired.iter().map(|point| point.id);
    let mut steps = vec![
        ExpiryStep::VerifyOwner,
        ExpiryStep::DeleteObjects(keys.collect()),
        ExpiryStep::VerifyOwner,
        ExpiryStep::Forget(ids.filter(|id| !dropped.contains(id)).collect()),
    ];
    steps.retain(|step| {
        !(expired.is_empty()
            || *step == ExpiryStep::VerifyOwner && is_mutant(Mutant::ExpireWithoutOwnerCheck))
    });
    steps
}

/// The bundles that no restore point can name. `named` has the bundles of each restore point in the
/// bucket, or `None` if its object cannot be read. Such a restore point keeps all earlier bundles, and
/// so does one that `recovery` has and the bucket lacks.
pub fn unneeded_tail_bundles(
    recovery: &RecoveryImage,
    named: &BTreeMap<u64, Option<BTreeSet<TailBundleId>>>,
    mut listed: Vec<TailBundleId>,
) -> Vec<TailBundleId> {
    let ids = recovery
        .points()
        .map(|point| point.id)
        .chain(named.keys().copied());
    let unknown = ids
        .filter(|id| named.get(id).is_none_or(Option::is_none))
        .max();
    // Until the restore is finished, the old cluster may get the prefix back.
    let unfinished = recovery
        .state
        .restore
        .filter(|restore| !restore.is_finished);
    let first_own = unfinished.map_or(0, |restore| restore.first_point);
    listed.retain(|bundle| {
        (first_own..=recovery.state.last_id).contains(&bundle.point)
            && Some(bundle.point) > unknown
            && !named
                .values()
                .flatten()
                .any(|bundles| bundles.contains(bundle))
    });
    listed
}

#[cfg(test)]
mod tests;
