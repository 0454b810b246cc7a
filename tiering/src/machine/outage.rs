//! Decides what a log directory evicts while the store cannot confirm its objects (ADR 74). Pure.
//!
//! Such an eviction is a part of the one that [`super::plan_eviction`] asks for, and is committed
//! in the same way. Only the store's confirmation is missing.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use strandline_metadata::{ClusterImage, Eviction};
use thiserror::Error;

use super::Observation;
use super::eviction::{DiskUse, plan_freeing};

/// The free space must take the writes of this time, in which the next eviction is committed.
const MARGIN_SECONDS: u64 = 10;
/// The least margin, or a share of a small disk: twice the space with which a full directory
/// accepts writes again.
const MIN_MARGIN_BYTES: u64 = 128 << 20;
const MIN_MARGIN_SHARE: u64 = 16;

/// The reasons to distrust the stores that one broker knows.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct StoreWarnings {
    #[n(0)]
    pub has_faulty_object: bool,
    #[n(1)]
    pub has_denied: bool,
    #[n(2)]
    pub has_other_owner: bool,
}

/// The reason why nothing is evicted without the store's confirmation.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OutageObstacle {
    #[error("the store has reported a missing or faulty object")]
    FaultyObject,
    #[error("the store has denied a request")]
    Denial,
    #[error("the bucket prefix has another owner")]
    OtherOwner,
    #[error("a live broker has not told what the store has reported to it")]
    SilentBroker,
}

impl StoreWarnings {
    /// Includes the warnings that are committed. `store_id` names the store that uploads go to.
    pub fn obstacle(self, image: &ClusterImage, store_id: Option<&str>) -> Option<OutageObstacle> {
        let state = &image.recovery().state;
        let history = image.prefix_history(store_id);
        if self.has_other_owner
            || state.superseded_by.is_some()
            || history.is_some_and(|history| history.is_disputed)
        {
            Some(OutageObstacle::OtherOwner)
        } else if self.has_denied {
            Some(OutageObstacle::Denial)
        } else if self.has_faulty_object || state.scrub.faults > 0 {
            Some(OutageObstacle::FaultyObject)
        } else {
            None
        }
    }
}

/// The circumstances of one log directory.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct Outage {
    /// `strandline.log.dir.eviction.during.outage`
    pub is_enabled: bool,
    /// Reads from the store keep failing or hang. A store that fails only writes can confirm objects.
    pub reads_fail: bool,
    /// The size of the file system.
    pub disk_bytes: u64,
    pub write_bytes_per_second: u64,
}

impl Outage {
    /// The bytes that must leave the disk without a confirmation, or else writes are rejected soon.
    pub fn needed_bytes(&self, disk: DiskUse) -> u64 {
        if !(self.is_enabled && self.reads_fail && disk.needs_plan()) {
            return 0;
        }
        let margin_bytes = self
            .write_bytes_per_second
            .saturating_mul(MARGIN_SECONDS)
            .max(MIN_MARGIN_BYTES.min(self.disk_bytes / MIN_MARGIN_SHARE));
        disk.log_bytes
            .saturating_add(margin_bytes)
            .saturating_sub(disk.capacity_bytes)
            .min(disk.excess_bytes())
    }
}

/// The requests to commit, as those of [`super::plan_eviction`]. `warnings` has an element for each
/// live broker, which is `None` if the broker has not responded.
#[doc(hidden)]
pub fn plan_outage_eviction(
    disk: DiskUse,
    outage: Outage,
    warnings: &[Option<StoreWarnings>],
    replicas: &[Observation],
) -> Result<BTreeMap<usize, Eviction>, OutageObstacle> {
    let mut requests = plan_freeing(disk, outage.needed_bytes(disk), replicas);
    requests.retain(|_, request| request.end_offset > 0);
    for request in requests.values_mut() {
        request.upload_end_offset = 0;
    }
    for seen in requests.keys().filter_map(|at| replicas.get(*at)) {
        let mut known = warnings.iter().flatten();
        let store_id = seen.store_id.as_deref();
        if let Some(obstacle) = known.find_map(|known| known.obstacle(&seen.image, store_id)) {
            return Err(obstacle);
        }
        if warnings.is_empty() || warnings.contains(&None) {
            return Err(OutageObstacle::SilentBroker);
        }
    }
    Ok(requests)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;
    const OUTAGE: Outage = Outage {
        is_enabled: true,
        reads_fail: true,
        disk_bytes: 100 * GB,
        write_bytes_per_second: GB / 10,
    };

    fn disk(log_bytes: u64, percent: u64) -> DiskUse {
        DiskUse {
            log_bytes,
            tiered_bytes: log_bytes,
            capacity_bytes: 100 * GB,
            percent,
        }
    }

    #[test]
    fn only_the_margin_is_freed_and_never_more_than_with_a_confirmation() {
        for (log_bytes, percent, write_bytes_per_second, needed_bytes) in [
            (99 * GB, 80, GB / 10, 0),
            (99 * GB + 7, 80, GB / 10, 7),
            (101 * GB, 80, GB / 10, 2 * GB),
            (100 * GB, 80, 0, MIN_MARGIN_BYTES),
            (90 * GB, 80, u64::MAX, 10 * GB),
            (100 * GB, 100, GB, 0),
        ] {
            let outage = Outage {
                write_bytes_per_second,
                ..OUTAGE
            };
            assert_eq!(outage.needed_bytes(disk(log_bytes, percent)), needed_bytes);
        }
    }

    #[test]
    fn nothing_is_needed_without_the_setting_or_while_the_store_serves_reads() {
        for (is_enabled, reads_fail) in [(false, true), (true, false)] {
            let outage = Outage {
                is_enabled,
                reads_fail,
                ..OUTAGE
            };
            assert_eq!(outage.needed_bytes(disk(100 * GB, 80)), 0);
        }
    }
}
