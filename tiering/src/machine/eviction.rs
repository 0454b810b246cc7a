//! Chooses the segments that leave a filling log directory, and the records that are uploaded early (ADR 74). Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use strandline_metadata::Eviction;
use strandline_types::{Offset, TimestampMs};

use super::{Observation, Role};

/// A smaller active segment is not worth an object, unless there are so many that they could fill the disk.
const MIN_ROLL_BYTES: u64 = 256 << 10;

/// The logs of one directory, and the space that they have.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct DiskUse {
    pub log_bytes: u64,
    /// The part of `log_bytes` in tiered topics.
    pub tiered_bytes: u64,
    /// The logs, the free space above the reserve, and the disk cache. Other files do not count, so a disk
    /// that is full of them evicts nothing while the logs are small.
    pub capacity_bytes: u64,
    pub percent: u64,
}

impl DiskUse {
    pub fn limit_bytes(&self) -> u64 {
        self.capacity_bytes / 100 * self.percent
    }

    pub fn excess_bytes(&self) -> u64 {
        self.log_bytes.saturating_sub(self.limit_bytes())
    }

    pub fn needs_plan(&self) -> bool {
        self.percent < 100 && self.tiered_bytes > self.uncopied_limit_bytes()
    }

    /// Uploads begin before the limit is reached, so that there is something to evict.
    fn uncopied_limit_bytes(&self) -> u64 {
        self.limit_bytes()
            .saturating_sub(self.log_bytes.saturating_sub(self.tiered_bytes))
            / 3
            * 2
    }
}

/// The requests to commit, by the position of their replica in `replicas`. A replica may then delete its
/// segments below `end_offset`, which is 0 if it evicts none.
pub fn plan_eviction(disk: DiskUse, replicas: &[Observation]) -> BTreeMap<usize, Eviction> {
    plan_freeing(disk, disk.excess_bytes(), replicas)
}

/// Evicts the oldest uploaded segments until they add up to `excess_bytes`.
pub(super) fn plan_freeing(
    disk: DiskUse,
    mut excess_bytes: u64,
    replicas: &[Observation],
) -> BTreeMap<usize, Eviction> {
    let min_roll_bytes = (disk.capacity_bytes / 4)
        .checked_div(replicas.len() as u64)
        .unwrap_or(0)
        .min(MIN_ROLL_BYTES);
    let mut copied = Vec::new();
    let mut uploads: Vec<(Reverse<u64>, u64, usize, Offset)> = Vec::new();
    let mut requests = BTreeMap::new();
    for (position, seen) in replicas.iter().enumerate() {
        let replica = &seen.replica;
        let Some(mut request) = seen.image.eviction(seen.partition).filter(|state| {
            seen.owns_prefix
                && replica.role != Role::TakingOver
                && state.leader_epoch == replica.leader_epoch
        }) else {
            continue;
        };
        let copied_end = seen.first_uncopied_offset().min(replica.high_watermark);
        // A log loses its segments in order, whatever their times are.
        let mut appended_ms = TimestampMs::MIN;
        for sealed in &replica.sealed {
            appended_ms = appended_ms.max(sealed.last_append_ms);
            if sealed.segment.end_offset <= copied_end {
                copied.push((appended_ms, position, sealed.segment));
            } else if !seen.rules.copy_disabled {
                // An open transaction must not keep other partitions from their uploads.
                let bytes = if sealed.segment.end_offset <= replica.stable_offset {
                    sealed.segment.bytes
                } else {
                    0
                };
                uploads.push((
                    Reverse(u64::MAX),
                    bytes,
                    position,
                    sealed.segment.end_offset,
                ));
            }
        }
        if replica.active_bytes > min_roll_bytes
            && replica.stable_offset > replica.active_base_offset
            && !seen.rules.copy_disabled
        {
            uploads.push((
                Reverse(replica.active_bytes),
                replica.active_bytes,
                position,
                replica.end_offset,
            ));
        }
        request.end_offset = 0;
        request.upload_end_offset = 0;
        requests.insert(position, request);
    }
    let copied_bytes: u64 = copied.iter().map(|(.., segment)| segment.bytes).sum();
    let mut wanted_bytes = disk
        .tiered_bytes
        .saturating_sub(copied_bytes + disk.uncopied_limit_bytes());
    uploads.sort_by_key(|(order, ..)| *order);
    for (_, bytes, position, end_offset) in uploads {
        let Some(request) = requests.get_mut(&position).filter(|_| wanted_bytes > 0) else {
            break;
        };
        request.upload_end_offset = end_offset;
        wanted_bytes = wanted_bytes.saturating_sub(bytes);
    }
    copied.sort_by_key(|(appended_ms, ..)| *appended_ms);
    for (_, position, segment) in copied {
        let Some(request) = requests.get_mut(&position).filter(|_| excess_bytes > 0) else {
            break;
        };
        request.end_offset = segment.end_offset;
        request.newest_record_ms = request.newest_record_ms.max(segment.newest_record_ms);
        excess_bytes = excess_bytes.saturating_sub(segment.bytes);
    }
    requests.retain(|_, request| request.end_offset > 0 || request.upload_end_offset > 0);
    requests
}
