//! Which segments share a bundle. Pure.

use strandline_metadata::config::TopicConfig;
use strandline_types::TimestampMs;

use crate::merge::{MergeLimits, RETENTION_PARTS};

/// Each window of merges is this many times as long as the one before, as far as the retention allows.
const MAX_FAN_IN: i64 = 32;
const MIN_FAN_IN: i64 = 4;
const MAX_MERGED_BYTES: u64 = 1 << 30;

/// The segments of a group are merged and expire at about the same time, so a bundle of them is freed as a whole.
/// Durations are rounded down to powers of two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BundleGroup {
    pub storage_class: Option<&'static str>,
    segment_ms: i64,
    retention_ms: i64,
    expires_by_size: bool,
}

impl BundleGroup {
    /// The length and the start of the longest window around `time_ms` that has ended. Windows are nested, and
    /// aligned to the clock, so all partitions of a bundle merge together.
    pub(crate) fn ended_window(
        &self,
        time_ms: TimestampMs,
        now_ms: TimestampMs,
    ) -> Option<(i64, TimestampMs)> {
        let lengths = std::iter::successors(Some(self.segment_ms), |last| {
            Some(
                last.saturating_mul(MAX_FAN_IN)
                    .min(self.retention_ms / RETENTION_PARTS),
            )
            .filter(|next| next / MIN_FAN_IN >= *last)
        });
        lengths
            .skip(1)
            .map(|length| (length, time_ms & !(length - 1)))
            .take_while(|(length, start)| start.saturating_add(*length) <= now_ms)
            .last()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BundleRules {
    pub group: BundleGroup,
    /// The bundled bytes that one partition adds at once stay below this.
    pub(super) limit_bytes: u64,
    segment_bytes: u64,
    pub(crate) merging: MergeLimits,
}

impl BundleRules {
    pub fn new(
        config: &TopicConfig,
        storage_class: Option<&'static str>,
        limit_bytes: u64,
    ) -> Self {
        let rounded = |ms: i64| 1 << ms.checked_ilog2().unwrap_or(0);
        let expires = |limit: i64| config.cleanup_policy.delete && limit >= 0;
        Self {
            group: BundleGroup {
                storage_class,
                segment_ms: rounded(config.segment_ms),
                retention_ms: rounded(if expires(config.retention_ms) {
                    config.retention_ms
                } else {
                    i64::MAX
                }),
                expires_by_size: expires(config.retention_bytes),
            },
            // Erasing one value would rewrite the segments of all other partitions.
            limit_bytes: if config.cleanup_policy.compact {
                0
            } else {
                limit_bytes
            },
            segment_bytes: config.segment_bytes as u64,
            merging: MergeLimits::new(config, MAX_MERGED_BYTES),
        }
    }

    /// Whether the segments that wait for their upload go into a bundle. A larger backlog is uploaded in parallel instead.
    pub fn takes(&self, sizes: &[u64]) -> bool {
        sizes.iter().all(|bytes| *bytes < self.segment_bytes / 2)
            && sizes.iter().sum::<u64>() < self.limit_bytes
    }
}
