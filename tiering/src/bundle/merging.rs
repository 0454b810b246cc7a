//! When bundled segments are written again: to merge them, or to free a bundle with dead bytes. Pure.

use std::collections::BTreeMap;

use strandline_metadata::{ClusterImage, RemoteLogImage};
use strandline_types::{RemoteLogSegmentId, RemoteLogSegmentMetadata, TimestampMs};

use super::Occupancy;
use super::rules::BundleRules;

/// A bundle that is at least half dead waits for this part of the longest delay.
const SPARSE_PARTS: i64 = 12;

/// The bundles with bytes that no topic reads. A segment stays in one for as long as its own age, so it
/// moves ever more rarely. After a restart, the delays begin again.
#[derive(Debug, Default)]
pub struct DeadBytes {
    /// Since when, and the longest delay.
    bundles: BTreeMap<RemoteLogSegmentId, (TimestampMs, i64)>,
}

impl DeadBytes {
    pub fn update(&mut self, image: &ClusterImage, max_delay_ms: i64, now_ms: TimestampMs) {
        // By position, because a clone reads the same bytes as its source.
        let mut live = BTreeMap::<_, BTreeMap<_, _>>::new();
        for entry in image
            .remote_logs()
            .filter(|(id, _)| image.partition(**id).is_some())
            .flat_map(|(_, log)| log.readable())
        {
            if let Some((id, (extent, _))) = entry.bundle().zip(entry.extents().next()) {
                live.entry(id)
                    .or_default()
                    .insert(extent.offset, entry.stored_bytes());
            }
        }
        self.bundles = live
            .into_iter()
            .filter_map(|(id, segments)| {
                let bundle = image.bundle(id)?;
                let bytes = bundle.segment_bytes;
                let delay_ms = match Occupancy::of(segments.values().sum(), bytes / 2 + 1, bytes) {
                    Occupancy::Full => return None,
                    _ if bundle.has_compacted_records => 0,
                    Occupancy::Sparse => max_delay_ms / SPARSE_PARTS,
                    Occupancy::WithDeadBytes => max_delay_ms,
                };
                let known = self.bundles.get(&id);
                let since = known.map_or(now_ms, |(since, _)| now_ms.min(*since));
                Some((id, (since, delay_ms)))
            })
            .collect();
    }

    fn must_move(&self, entry: &RemoteLogSegmentMetadata, now_ms: TimestampMs) -> bool {
        entry
            .bundle()
            .and_then(|id| self.bundles.get(&id))
            .is_some_and(|(since, delay_ms)| {
                now_ms.saturating_sub(*since)
                    >= since
                        .saturating_sub(entry.event_timestamp_ms)
                        .min(*delay_ms)
            })
    }
}

/// Adjacent segments that become one with all their records.
#[derive(Clone, Debug)]
pub struct Merge {
    pub inputs: Vec<RemoteLogSegmentMetadata>,
    pub bytes: u64,
    /// Outputs share a bundle only within one window.
    pub window: Option<(i64, TimestampMs)>,
    /// Otherwise the output is a plain segment.
    pub is_bundled: bool,
}

pub fn plan_merges(
    log: &RemoteLogImage,
    rules: &BundleRules,
    dead: &DeadBytes,
    now_ms: TimestampMs,
) -> Vec<Merge> {
    let mut merges = Vec::<Merge>::new();
    for entry in log.readable().filter(|entry| entry.bundle().is_some()) {
        let window = rules.group.ended_window(entry.event_timestamp_ms, now_ms);
        match merges.last_mut() {
            Some(last)
                if window.is_some()
                    && last.window == window
                    && rules
                        .merging
                        .allow(&last.inputs, entry, last.bytes + entry.log_bytes()) =>
            {
                last.bytes += entry.log_bytes();
                last.inputs.push(entry.clone());
            }
            _ => merges.push(Merge {
                inputs: vec![entry.clone()],
                bytes: entry.log_bytes(),
                window,
                is_bundled: true,
            }),
        }
    }
    let last_plain = log
        .readable()
        .rfind(|entry| entry.bundle().is_none())
        .map_or(0, |entry| entry.base_offset);
    merges.retain_mut(|merge| {
        // Such a segment would never grow, and would keep its neighbours out of manifest pages.
        let is_enclosed = merge.window.is_some()
            && merge
                .inputs
                .iter()
                .all(|input| input.base_offset < last_plain);
        merge.is_bundled = merge.bytes < rules.limit_bytes && !is_enclosed;
        merge.inputs.len() > 1
            || is_enclosed
            || merge
                .inputs
                .iter()
                .any(|input| dead.must_move(input, now_ms))
    });
    merges
}
