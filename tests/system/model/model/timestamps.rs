//! The checks of ListOffsets by timestamp.

use super::{Before, Entry, FetchedRecord, Model, TopicId};
use crate::violation::{Rule, Violation};

/// A look-up and its result.
#[derive(Clone, Copy, Debug)]
pub struct Lookup {
    pub target_ms: i64,
    /// Offset and timestamp; `None` if the broker found no record.
    pub found: Option<(i64, i64)>,
}

impl Lookup {
    fn wrong(self, topic: TopicId, reason: &str) -> Violation {
        Rule::TimestampLookup.broken(format!("t{topic} returns {self:?}, but {reason}"))
    }

    fn passed_below(self) -> i64 {
        self.found.map_or(i64::MAX, |(offset, _)| offset)
    }
}

impl Model {
    /// The timestamp of the first known record at or behind `offset`.
    pub fn timestamp_from(&self, topic: TopicId, offset: i64) -> Option<i64> {
        let (_, record) = self.records_in(topic, offset, i64::MAX).next()?;
        Some(record.payload.timestamp_ms)
    }

    /// The result is a record that is not older than the target, and no such record that must exist lies before it.
    pub fn check_lookup(
        &self,
        before: Before,
        lookup: Lookup,
        now_ms: i64,
    ) -> Result<(), Violation> {
        let topic = before.topic;
        if let Some((offset, timestamp_ms)) = lookup.found {
            if timestamp_ms < lookup.target_ms {
                return Err(lookup.wrong(topic, "that is before the target"));
            }
            if offset < before.deleted_below {
                return Err(lookup.wrong(topic, "that offset was deleted"));
            }
            if let Some(Entry::Record(id)) = self.logs[topic].entries.get(&offset)
                && self.records[id.0].payload.timestamp_ms != timestamp_ms
            {
                return Err(lookup.wrong(topic, "that record has another timestamp"));
            }
        }
        let start = self.deletable_below(topic, now_ms);
        let end = lookup.passed_below().min(before.end_offset);
        let skipped = self.records_in(topic, start, end).find(|(offset, record)| {
            record.payload.timestamp_ms >= lookup.target_ms
                && self.compacted(*offset, record, now_ms).is_none()
        });
        skipped.map_or(Ok(()), |(offset, _)| {
            Err(lookup.wrong(topic, &format!("offset {offset} matches")))
        })
    }
}

/// Compares a look-up with full scans of the same leader before and after it. Between the scans records only disappear.
pub fn check_lookup_against_scans(
    topic: TopicId,
    lookup: Lookup,
    earlier: &[FetchedRecord],
    later: &[FetchedRecord],
) -> Result<(), Violation> {
    let matching = later.iter().find(|r| r.timestamp_ms() >= lookup.target_ms);
    if let Some(record) = matching.filter(|r| r.offset < lookup.passed_below()) {
        return Err(lookup.wrong(topic, &format!("a scan finds offset {}", record.offset)));
    }
    let Some((offset, timestamp_ms)) = lookup.found else {
        return Ok(());
    };
    // A coordinator may repeat a marker behind the end of the earlier scan, and retention may pass the scan's start.
    let is_covered = earlier.first().is_some_and(|first| first.offset <= offset)
        && earlier.last().is_some_and(|last| offset <= last.offset);
    let mut scanned = earlier.iter().map(|r| (r.offset, r.timestamp_ms()));
    if is_covered && !scanned.any(|record| record == (offset, timestamp_ms)) {
        return Err(lookup.wrong(topic, "a scan has no such record"));
    }
    Ok(())
}
