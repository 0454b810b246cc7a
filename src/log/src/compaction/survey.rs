//! Looks at a log for the planner.

use std::sync::Arc;

use strandline_types::{NO_TIMESTAMP, Offset};

use super::batches::{Batches, Pace, Stop};
use super::delete_horizons::DeleteHorizons;
use super::plan::{CleanableSegment, CompactionRules, LogToClean};
use crate::error::LogError;
use crate::view::LogView;

impl LogView {
    /// The part of this log that compaction may change while a cold tier has everything below `copied_end`: the segments that
    /// begin there or later. Otherwise they would be copied again, with other bytes at the same offsets.
    ///
    /// No aborted transaction reaches over the start of the part. Readers of the segments before need its entry in the index of
    /// its marker's segment, and a round that does not meet its records would drop the entry. Reads files.
    pub fn behind_copies(&self, copied_end: Offset) -> Result<Self, LogError> {
        let sealed = self.segments.len().saturating_sub(1);
        let mut first = self
            .segments
            .partition_point(|segment| segment.base_offset < copied_end)
            .min(sealed);
        if first == 0 {
            return Ok(self.clone());
        }
        while first < sealed && self.begins_inside_aborted(first)? {
            first += 1;
        }
        let segments = self.segments.get(first..).unwrap_or_default().to_vec();
        let start = segments.first().map_or(0, |segment| segment.base_offset);
        Ok(Self {
            segments: Arc::new(segments),
            log_start_offset: self.log_start_offset.max(start),
            ..self.clone()
        })
    }

    /// Whether an aborted transaction has records before the segment at `index`, and records or its marker behind.
    fn begins_inside_aborted(&self, index: usize) -> Result<bool, LogError> {
        let Some(segment) = self.segments.get(index) else {
            return Ok(false);
        };
        let base_offset = segment.base_offset;
        let aborted = self.aborted_transactions(base_offset, base_offset.saturating_add(1))?;
        Ok(aborted.iter().any(|entry| entry.first_offset < base_offset))
    }

    /// The facts that the planner needs of this log, whose entry in `cleaner-offset-checkpoint` is `checkpoint`. Reads the first
    /// header of each dirty segment if `max.compaction.lag.ms` asks for its time.
    pub fn to_clean(
        &self,
        checkpoint: Option<Offset>,
        rules: &CompactionRules,
    ) -> Result<LogToClean, LogError> {
        let clean_below = checkpoint.unwrap_or(self.log_start_offset);
        let mut segments = Vec::with_capacity(self.segments.len());
        let sealed = self.segments.len().saturating_sub(1);
        for (index, segment) in self.segments.iter().enumerate().take(sealed) {
            let end_offset = self.segment_end_offset(index);
            let has_limit = rules.max_compaction_lag_ms < i64::MAX;
            let first = if has_limit && end_offset > clean_below {
                segment.header_at(0, segment.bytes())?
            } else {
                None
            };
            segments.push(CleanableSegment {
                base_offset: segment.base_offset,
                end_offset,
                bytes: segment.bytes(),
                max_timestamp_ms: segment.max_timestamp_ms(),
                last_append_ms: segment.last_append_ms(),
                first_timestamp_ms: first.map_or(NO_TIMESTAMP, |header| header.max_timestamp),
            });
        }
        Ok(LogToClean {
            segments,
            log_start_offset: self.log_start_offset,
            log_end_offset: self.log_end_offset,
            last_stable_offset: self.last_stable_offset,
            checkpoint,
        })
    }

    /// The end of the last gap behind `from` that a log cleaner has left in the sealed segments, here or on the leader from which
    /// they were copied. `None` where each offset has its record. Reads headers; `pace` as in [`super::Cleaner::clean`], which gives
    /// `None` where it ends the work.
    pub fn last_gap(&self, from: Offset, pace: &mut Pace<'_>) -> Result<Option<Offset>, LogError> {
        match self.find_last_gap(from, pace) {
            Ok(found) => Ok(found),
            Err(Stop::Asked) => Ok(None),
            Err(Stop::Failed(error)) => Err(error),
        }
    }

    /// The delete horizons in the sealed segments that begin below `end_offset`. Reads headers; `None` where `pace` ends the work.
    pub fn delete_horizons(
        &self,
        end_offset: Offset,
        pace: &mut Pace<'_>,
    ) -> Result<Option<DeleteHorizons>, LogError> {
        match self.find_delete_horizons(end_offset, pace) {
            Ok(found) => Ok(Some(found)),
            Err(Stop::Asked) => Ok(None),
            Err(Stop::Failed(error)) => Err(error),
        }
    }

    fn find_delete_horizons(
        &self,
        end_offset: Offset,
        pace: &mut Pace<'_>,
    ) -> Result<DeleteHorizons, Stop> {
        let sealed = self.segments.iter();
        let sealed = sealed.take(self.segments.len().saturating_sub(1));
        let mut horizons = DeleteHorizons::default();
        for segment in sealed.take_while(|segment| segment.base_offset < end_offset) {
            let mut batches = Batches::new(segment);
            while let Some(header) = batches.next_header(pace)? {
                batches.pass(&header);
                if let Some(horizon_ms) = header.delete_horizon_ms() {
                    horizons.note(header.last_offset(), horizon_ms);
                }
            }
        }
        Ok(horizons)
    }

    fn find_last_gap(&self, from: Offset, pace: &mut Pace<'_>) -> Result<Option<Offset>, Stop> {
        let sealed = self.segments.len().saturating_sub(1);
        let mut next = from
            .max(self.local_log_start_offset)
            .max(self.log_start_offset);
        let mut last = None;
        for (index, segment) in self.segments.iter().enumerate().take(sealed) {
            if self.segment_end_offset(index) <= from {
                continue;
            }
            let mut batches = Batches::new(segment);
            while let Some(header) = batches.next_header(pace)? {
                batches.pass(&header);
                if header.end_offset() <= next {
                    continue;
                }
                if header.lacks_records() {
                    last = Some(header.end_offset());
                } else if header.base_offset > next {
                    last = Some(header.base_offset);
                }
                next = header.end_offset();
            }
        }
        Ok(last)
    }
}

#[cfg(test)]
mod tests {
    use strandline_wire::batch::TransactionResult;

    use std::ops::ControlFlow;

    use super::super::test_log::TestLog;

    #[test]
    fn segments_with_a_copy_are_no_gap_before_the_others() {
        let mut log = TestLog::new(1 << 20);
        for value in ["1", "2", "3"] {
            log.write(&[("a", Some(value))]);
            log.roll();
        }
        let view = log.log.view().behind_copies(1).unwrap();
        let gap = view.last_gap(0, &mut |_| ControlFlow::Continue(()));
        assert_eq!(gap.unwrap(), None);
    }

    #[test]
    fn compaction_begins_behind_the_copies_and_inside_no_aborted_transaction() {
        let mut log = TestLog::new(1 << 20);
        for value in ["1", "2", "3"] {
            log.write(&[("a", Some(value))]);
            log.roll();
        }
        log.transact(7, &[("b", Some("1"))]);
        log.roll();
        log.transact(7, &[("b", Some("2"))]);
        log.end(7, TransactionResult::Abort);
        log.roll();
        let view = log.log.view();
        for (copied_end, bases) in [
            (0, vec![0, 1, 2, 3, 4, 6]),
            (1, vec![1, 2, 3, 4, 6]),
            (3, vec![3, 4, 6]),
            (4, vec![6]),
            (6, vec![6]),
            (99, vec![6]),
        ] {
            let part = view.behind_copies(copied_end).unwrap();
            let found: Vec<_> = part.segments.iter().map(|s| s.base_offset).collect();
            assert_eq!(found, bases, "{copied_end}");
            assert_eq!(part.log_start_offset, found[0]);
            assert_eq!(part.log_end_offset, view.log_end_offset);
        }
    }

    #[test]
    fn the_last_gap_is_where_compaction_removed_the_last_record() {
        let mut log = TestLog::new(1 << 20);
        let gap = |log: &TestLog, from| {
            let view = log.log.view();
            view.last_gap(from, &mut |_| ControlFlow::Continue(()))
                .unwrap()
        };
        for value in ["1", "2"] {
            log.write(&[("a", Some(value)), ("b", Some(value))]);
        }
        log.write(&[("a", Some("3"))]);
        log.roll();
        assert_eq!(gap(&log, 0), None);
        log.clean();
        // Offsets 0 to 2 are gone; the batch of 2 and 3 has lost a record.
        assert_eq!(gap(&log, 0), Some(4));
        assert_eq!(gap(&log, 3), Some(4));
        assert_eq!(gap(&log, 4), None);
        log.write(&[("a", Some("4"))]);
        log.roll();
        log.clean();
        assert_eq!(gap(&log, 4), Some(5), "a batch that is gone");
        log.write(&[("c", Some("1"))]);
        assert_eq!(gap(&log, 5), None);
    }
}
