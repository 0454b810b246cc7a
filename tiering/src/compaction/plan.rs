//! Decides when a round is due and where it ends, and derives the state after it.

use strandline_metadata::config::TopicConfig;
use strandline_metadata::{CompactionState, TombstoneExpiry};
use strandline_types::{Offset, RemoteLogSegmentMetadata, TimestampMs, newest_record_ms};

use super::rewrites::RewritePlan;
use super::survey::DeadRecords;
use crate::merge::MergeLimits;
use crate::planner::distinct_bytes;

/// New records wait no longer for the minimum size of a round.
const MAX_WAIT_MS: i64 = 86_400_000;
/// The new offsets of one round. Each set of dead records takes a bit for each.
const MAX_DIRTY_OFFSETS: i64 = 1 << 27;
/// Neighbours are merged up to this size.
const OUTPUT_BYTES: u64 = 256 << 20;
const SMALL_BYTES: u64 = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RoundRules {
    dirty_ratio: f64,
    min_bytes: u64,
    min_lag_ms: i64,
    max_lag_ms: i64,
    delete_retention_ms: i64,
    segment_ms: i64,
    pub(super) small_bytes: u64,
    pub(super) merging: MergeLimits,
}

impl RoundRules {
    /// `None` if the topic's remote segments are not compacted.
    pub fn of(config: &TopicConfig, min_bytes: u64) -> Option<Self> {
        (config.cleanup_policy.compact
            && config.remote_storage_enable
            && !config.remote_log_copy_disable)
            .then(|| Self {
                dirty_ratio: config.min_cleanable_dirty_ratio,
                min_bytes,
                min_lag_ms: config.min_compaction_lag_ms,
                max_lag_ms: config.max_compaction_lag_ms,
                delete_retention_ms: config.delete_retention_ms,
                segment_ms: config.segment_ms.min(config.max_compaction_lag_ms),
                small_bytes: SMALL_BYTES.min(config.segment_bytes as u64 / 2),
                merging: MergeLimits::new(config, OUTPUT_BYTES),
            })
    }

    /// The offset below which tombstones have expired, if any have that all replicas have cleaned past (ADR 56).
    pub fn removal_offset(
        &self,
        state: &CompactionState,
        cleaned_by_replicas: Offset,
        now_ms: TimestampMs,
    ) -> Option<Offset> {
        let expired = state.expiries().filter(|expiry| {
            now_ms.saturating_sub(expiry.cleaned_at_ms) >= self.delete_retention_ms
        });
        expired
            .map(|expiry| expiry.end_offset)
            .filter(|end| *end <= cleaned_by_replicas)
            .max()
    }

    /// A look at the image's entries that saves reading their pages if no round is due.
    pub fn may_be_due(
        &self,
        entries: &[RemoteLogSegmentMetadata],
        state: &CompactionState,
        now_ms: TimestampMs,
    ) -> bool {
        RoundPlan::new(
            entries,
            state,
            &Self {
                min_lag_ms: 0,
                ..*self
            },
            None,
            now_ms,
        )
        .is_some()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundPlan {
    /// Records from this offset on stay, and supersede no others.
    pub end_offset: Offset,
    /// Tombstones and unneeded markers below this offset are removed.
    pub removal_offset: Offset,
    /// `max.compaction.lag.ms` has passed, so one dead record is enough for a rewrite.
    pub is_overdue: bool,
    newest_ms: TimestampMs,
    /// A lower bound of the time at which any remaining record was superseded.
    since_ms: Option<TimestampMs>,
}

impl RoundPlan {
    /// The round that is due. `segments` cover the log from its start without a hole, by base offset.
    pub fn new(
        segments: &[RemoteLogSegmentMetadata],
        state: &CompactionState,
        rules: &RoundRules,
        removal_offset: Option<Offset>,
        now_ms: TimestampMs,
    ) -> Option<Self> {
        let is_older = |time_ms: Option<TimestampMs>, age_ms| {
            time_ms.is_some_and(|time| now_ms.saturating_sub(time) >= age_ms)
        };
        let dirty = segments
            .iter()
            .filter(|segment| segment.end_offset > state.cleaned_offset);
        let mut dirty: Vec<_> = dirty
            .take_while(|segment| {
                rules.min_lag_ms <= 0
                    || is_older(Some(segment.newest_record_ms()), rules.min_lag_ms)
            })
            .collect();
        let sealed_ms = dirty
            .iter()
            .map(|entry| {
                entry
                    .page()
                    .map_or(entry.newest_record_ms(), |page| {
                        newest_record_ms(
                            page.oldest.max_timestamp_ms,
                            page.oldest.event_timestamp_ms,
                        )
                    })
                    .min(entry.event_timestamp_ms)
            })
            .min();
        // No entry has the time of its first record. The record follows the clean ones, and a segment lasts `segment.ms`.
        let began_ms = sealed_ms.map(|sealed| {
            sealed
                .saturating_sub(rules.segment_ms)
                .max(state.cleaned_timestamp_ms)
                .min(sealed)
        });
        let since_ms = began_ms.into_iter().chain(state.superseded_since_ms).min();
        let is_overdue = is_older(since_ms, rules.max_lag_ms);

        let dirty_bytes = distinct_bytes(dirty.iter().copied(), state.cleaned_offset);
        let clean_bytes = distinct_bytes(segments, 0)
            .saturating_sub(distinct_bytes(segments, state.cleaned_offset));
        let is_dirty = dirty_bytes as f64
            > rules.dirty_ratio * dirty_bytes.saturating_add(clean_bytes) as f64
            && (dirty_bytes >= rules.min_bytes || is_older(sealed_ms, MAX_WAIT_MS));
        let limit = dirty.first().map_or(0, |first| {
            first.end_offset.saturating_add(MAX_DIRTY_OFFSETS)
        });
        dirty.retain(|segment| segment.end_offset <= limit && (is_dirty || is_overdue));
        (is_dirty || is_overdue || removal_offset.is_some()).then(|| Self {
            end_offset: dirty
                .iter()
                .map(|segment| segment.end_offset)
                .fold(state.cleaned_offset, Offset::max),
            removal_offset: removal_offset.unwrap_or(0).max(state.removed_offset),
            is_overdue,
            newest_ms: dirty
                .last()
                .map_or(state.cleaned_timestamp_ms, |last| last.newest_record_ms()),
            since_ms,
        })
    }

    /// The state once all rewrites are committed, which they were at `now_ms`.
    pub fn state_after(
        &self,
        before: &CompactionState,
        dead: &DeadRecords,
        rewrites: &RewritePlan,
        now_ms: TimestampMs,
    ) -> CompactionState {
        let mut expiries: Vec<_> = before
            .expiries()
            .filter(|expiry| expiry.end_offset > self.removal_offset)
            .collect();
        let scheduled = expiries.last().map_or(0, |last| last.end_offset);
        // A rewrite may have removed the last record of a transaction, and the next survey finds its marker.
        if dead.last_unexpired >= Some(scheduled)
            || dead.has_needed_markers
                && !rewrites.outputs.is_empty()
                && scheduled < self.end_offset
        {
            expiries.truncate(1);
            expiries.push(TombstoneExpiry {
                end_offset: self.end_offset,
                cleaned_at_ms: now_ms,
            });
        }
        CompactionState {
            version: before.version,
            cleaned_offset: self.end_offset,
            cleaned_timestamp_ms: self.newest_ms,
            removed_offset: self.removal_offset,
            superseded_since_ms: rewrites
                .keeps_superseded
                .then_some(self.since_ms.unwrap_or(now_ms)),
            first_expiry: expiries.first().copied(),
            last_expiry: expiries.get(1).copied(),
        }
    }
}
