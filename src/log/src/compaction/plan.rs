//! Decides whether a log is cleaned, and up to where. Pure.
//!
//! A log has a clean part in front, where earlier rounds left one record a key, then a dirty part, then a part that may not
//! be cleaned: the active segment, undecided transactions, and records younger than `min.compaction.lag.ms`. Rules and
//! names are those of Kafka's `LogCleanerManager`.

use strandline_types::{Offset, TimestampMs, newest_record_ms};

use crate::config::LogConfig;

/// The topic properties that compaction obeys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactionRules {
    /// `min.cleanable.dirty.ratio`
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`
    pub delete_retention_ms: i64,
    /// `segment.bytes`
    pub segment_bytes: u64,
    /// `segment.index.bytes`
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`
    pub index_interval_bytes: u32,
}

impl CompactionRules {
    /// Kafka's defaults, with the segments of `config`.
    pub fn new(config: &LogConfig) -> Self {
        Self {
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: 24 * 3600 * 1000,
            segment_bytes: config.segment_bytes,
            segment_index_bytes: config.segment_index_bytes,
            index_interval_bytes: config.index_interval_bytes,
        }
    }
}

/// The properties of a sealed segment by which compaction decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanableSegment {
    pub base_offset: Offset,
    /// Exclusive.
    pub end_offset: Offset,
    pub bytes: u64,
    /// −1 where no record has one.
    pub max_timestamp_ms: TimestampMs,
    /// The broker's clock when the segment was last written to.
    pub last_append_ms: TimestampMs,
    /// The timestamp of the first batch; −1 where it has none, or where nobody asks for it.
    pub first_timestamp_ms: TimestampMs,
}

/// A log as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogToClean {
    /// Sealed segments in order; the active one begins where they end.
    pub segments: Vec<CleanableSegment>,
    pub log_start_offset: Offset,
    pub log_end_offset: Offset,
    pub last_stable_offset: Offset,
    /// The log's entry in `cleaner-offset-checkpoint`.
    pub checkpoint: Option<Offset>,
}

/// How much of a log is dirty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dirtiness {
    /// Everything below was cleaned. Differs from the checkpoint where the checkpoint lies outside the log: then the caller
    /// writes this offset in its place.
    pub first_dirty_offset: Offset,
    /// The base of the first segment that may not be cleaned now.
    pub first_uncleanable_offset: Offset,
    pub clean_bytes: u64,
    pub cleanable_bytes: u64,
}

/// A round of cleaning that is due.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleaningPlan {
    pub first_dirty_offset: Offset,
    /// Where the newest records of each key are looked for: exclusive, the start of a batch. No undecided transaction begins below.
    pub end_offset: Offset,
    /// Records from here on stay, though newer ones may have replaced them; no more than `end_offset`.
    pub stays_from: Offset,
    /// The largest ratio is cleaned first.
    pub dirty_ratio: f64,
    /// A record is older than `max.compaction.lag.ms`.
    pub is_overdue: bool,
    /// Tombstones and markers at or above this offset stay, however old they are: another copy of the log may still have the
    /// records that they delete or abort.
    pub removal_limit: Offset,
}

impl Dirtiness {
    /// Finds the dirty part of a log.
    pub fn of(log: &LogToClean, rules: &CompactionRules, now_ms: TimestampMs) -> Self {
        let known = log.log_start_offset..=log.log_end_offset;
        let first_dirty_offset = log
            .checkpoint
            .filter(|offset| known.contains(offset))
            .unwrap_or(log.log_start_offset);
        let active_base = log.segments.last().map_or(0, |last| last.end_offset);
        let youngest_ms = now_ms.saturating_sub(rules.min_compaction_lag_ms);
        let is_young = |s: &&CleanableSegment| {
            let newest = newest_record_ms(s.max_timestamp_ms, s.last_append_ms);
            rules.min_compaction_lag_ms > 0 && newest > youngest_ms
        };
        let first_young = log
            .segments
            .iter()
            .find(|s| s.end_offset > first_dirty_offset && is_young(s))
            .map_or(active_base, |s| s.base_offset);
        let limit = log.last_stable_offset.min(first_young);
        let first_uncleanable_offset = log
            .segments
            .iter()
            .find(|s| s.end_offset > limit)
            .map_or(active_base, |s| s.base_offset);
        let bytes = |is_part: &dyn Fn(&CleanableSegment) -> bool| {
            let part = log.segments.iter().filter(|s| is_part(s));
            part.map(|s| s.bytes).sum::<u64>()
        };
        Self {
            first_dirty_offset,
            first_uncleanable_offset,
            // A segment that was cleaned in part counts on both sides.
            clean_bytes: bytes(&|s| s.base_offset < first_dirty_offset),
            cleanable_bytes: bytes(&|s| {
                s.end_offset > first_dirty_offset && s.base_offset < first_uncleanable_offset
            }),
        }
    }

    /// The dirty share of what may be cleaned, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        let total = self.clean_bytes.saturating_add(self.cleanable_bytes);
        if total == 0 {
            return 0.0;
        }
        self.cleanable_bytes as f64 / total as f64
    }
}

/// The round that is due for a log, if any.
pub fn plan_cleaning(
    log: &LogToClean,
    rules: &CompactionRules,
    now_ms: TimestampMs,
) -> Option<CleaningPlan> {
    let dirtiness = Dirtiness::of(log, rules, now_ms);
    let first_dirty_offset = dirtiness.first_dirty_offset;
    let oldest_ms = now_ms.saturating_sub(rules.max_compaction_lag_ms.max(0));
    let is_overdue = log
        .segments
        .iter()
        .filter(|s| s.end_offset > first_dirty_offset && s.first_timestamp_ms > 0)
        .any(|s| s.first_timestamp_ms < oldest_ms);
    let dirty_ratio = dirtiness.ratio();
    let is_due = dirty_ratio > rules.min_cleanable_dirty_ratio || is_overdue;
    let has_dirt =
        dirtiness.cleanable_bytes > 0 && dirtiness.first_uncleanable_offset > first_dirty_offset;
    (is_due && has_dirt).then_some(CleaningPlan {
        first_dirty_offset,
        end_offset: dirtiness.first_uncleanable_offset,
        stays_from: dirtiness.first_uncleanable_offset,
        dirty_ratio,
        is_overdue,
        removal_limit: Offset::MAX,
    })
}

/// The round that leaves no record below `offset` that a newer one has replaced, whatever the ratio. Nothing from there on
/// goes, so that `min.compaction.lag.ms` holds for younger records. `None` where nothing below is dirty.
pub fn plan_cleaning_below(
    log: &LogToClean,
    rules: &CompactionRules,
    offset: Offset,
    now_ms: TimestampMs,
) -> Option<CleaningPlan> {
    let dirtiness = Dirtiness::of(log, rules, now_ms);
    let active_base = log.segments.last().map_or(0, |last| last.end_offset);
    let end_offset = log.last_stable_offset.min(active_base);
    let stays_from = offset.min(end_offset);
    (stays_from > dirtiness.first_dirty_offset).then_some(CleaningPlan {
        first_dirty_offset: dirtiness.first_dirty_offset,
        end_offset,
        stays_from,
        dirty_ratio: dirtiness.ratio(),
        is_overdue: true,
        removal_limit: Offset::MAX,
    })
}

/// The round that only removes expired tombstones and markers from the clean part. The dirty part stays as it is, so
/// `min.cleanable.dirty.ratio` still limits how often the log is compacted.
pub fn plan_removal(
    log: &LogToClean,
    rules: &CompactionRules,
    now_ms: TimestampMs,
) -> CleaningPlan {
    let first_dirty_offset = Dirtiness::of(log, rules, now_ms).first_dirty_offset;
    CleaningPlan {
        first_dirty_offset,
        end_offset: first_dirty_offset,
        stays_from: first_dirty_offset,
        dirty_ratio: 0.0,
        is_overdue: false,
        removal_limit: Offset::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: TimestampMs = 100_000;

    /// Four sealed segments of ten offsets and 100 bytes, a second apart; the active one begins at 40.
    fn log(checkpoint: Option<Offset>) -> LogToClean {
        let segment = |number: i64| CleanableSegment {
            base_offset: number * 10,
            end_offset: number * 10 + 10,
            bytes: 100,
            max_timestamp_ms: 10_900 + number * 1000,
            last_append_ms: 50_000,
            first_timestamp_ms: 10_000 + number * 1000,
        };
        LogToClean {
            segments: (0..4).map(segment).collect(),
            log_start_offset: 0,
            log_end_offset: 45,
            last_stable_offset: 45,
            checkpoint,
        }
    }

    fn rules() -> CompactionRules {
        CompactionRules::new(&LogConfig::default())
    }

    fn range(log: &LogToClean, rules: &CompactionRules) -> (Offset, Offset) {
        let found = Dirtiness::of(log, rules, NOW);
        (found.first_dirty_offset, found.first_uncleanable_offset)
    }

    #[test]
    fn the_dirty_part_begins_at_the_checkpoint_or_where_the_log_begins() {
        for (checkpoint, log_start, expected) in [
            (None, 0, 0),
            (None, 12, 12),
            (Some(20), 0, 20),
            (Some(25), 0, 25),
            (Some(45), 0, 45),
            (Some(46), 3, 3),
            (Some(9), 12, 12),
        ] {
            let log = LogToClean {
                log_start_offset: log_start,
                ..log(checkpoint)
            };
            assert_eq!(range(&log, &rules()).0, expected, "{checkpoint:?}");
        }
    }

    #[test]
    fn the_dirty_part_ends_at_the_base_of_the_first_segment_that_may_not_be_cleaned() {
        for (last_stable, lag_ms, expected) in [
            (45, 0, 40),
            (40, 0, 40),
            (39, 0, 30),
            (10, 0, 10),
            (9, 0, 0),
            // Newest records: 10 900, 11 900, 12 900, 13 900.
            (45, NOW - 13_900, 40),
            (45, NOW - 13_899, 30),
            (45, NOW - 10_899, 0),
            (15, NOW - 13_899, 10),
        ] {
            let log = LogToClean {
                last_stable_offset: last_stable,
                ..log(None)
            };
            let rules = CompactionRules {
                min_compaction_lag_ms: lag_ms,
                ..rules()
            };
            assert_eq!(range(&log, &rules).1, expected, "{last_stable}, {lag_ms}");
        }
    }

    #[test]
    fn a_log_is_cleaned_above_the_ratio_and_not_at_it() {
        assert_eq!(plan_cleaning(&log(Some(20)), &rules(), NOW), None);
        let plan = plan_cleaning(&log(Some(10)), &rules(), NOW).unwrap();
        assert_eq!((plan.first_dirty_offset, plan.end_offset), (10, 40));
        assert!((plan.dirty_ratio - 0.75).abs() < 1e-9 && !plan.is_overdue);
        let eager = CompactionRules {
            min_cleanable_dirty_ratio: 0.0,
            ..rules()
        };
        assert!(plan_cleaning(&log(Some(30)), &eager, NOW).is_some());
        assert_eq!(plan_cleaning(&log(Some(40)), &eager, NOW), None);
        let empty = LogToClean {
            segments: Vec::new(),
            ..log(None)
        };
        assert_eq!(plan_cleaning(&empty, &eager, NOW), None);
    }

    #[test]
    fn a_log_is_cleaned_below_any_offset_up_to_the_first_undecided_transaction() {
        for (checkpoint, last_stable, wanted, expected) in [
            // The active segment begins at 40.
            (None, 45, 25, Some((0, 25, 40))),
            (Some(30), 45, 35, Some((30, 35, 40))),
            (Some(30), 45, 30, None),
            (Some(30), 33, 45, Some((30, 33, 33))),
            (Some(30), 30, 45, None),
            (Some(30), 45, 45, Some((30, 40, 40))),
        ] {
            let log = LogToClean {
                last_stable_offset: last_stable,
                ..log(checkpoint)
            };
            let strict = CompactionRules {
                min_cleanable_dirty_ratio: 1.0,
                min_compaction_lag_ms: i64::MAX,
                ..rules()
            };
            let plan = plan_cleaning_below(&log, &strict, wanted, NOW);
            let found =
                plan.map(|plan| (plan.first_dirty_offset, plan.stays_from, plan.end_offset));
            assert_eq!(found, expected, "{checkpoint:?}, {last_stable}, {wanted}");
        }
    }

    #[test]
    fn an_old_dirty_record_forces_a_round_whatever_the_ratio() {
        // The first dirty segment begins at 13 000.
        for (max_lag_ms, expected) in [(NOW - 13_000, false), (NOW - 13_001, true)] {
            let rules = CompactionRules {
                max_compaction_lag_ms: max_lag_ms,
                min_cleanable_dirty_ratio: 1.0,
                ..rules()
            };
            let plan = plan_cleaning(&log(Some(30)), &rules, NOW);
            assert_eq!(plan.is_some_and(|plan| plan.is_overdue), expected);
            assert_eq!(plan_cleaning(&log(Some(40)), &rules, NOW), None);
        }
    }
}
