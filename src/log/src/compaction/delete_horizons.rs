//! When the tombstones and markers of a log's clean part expire, so that a round can remove them from a log without new records.

use strandline_types::{Offset, TimestampMs};

/// Horizons rise with the offset as a rule, and then one entry is enough.
const MOST_ENTRIES: usize = 16;

/// The batches with a delete horizon that is earlier than that of every batch before them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteHorizons {
    /// Last offsets rise, and horizons fall.
    entries: Vec<(Offset, TimestampMs)>,
}

impl DeleteHorizons {
    /// Notes a batch; offsets must rise from call to call.
    pub(super) fn note(&mut self, last_offset: Offset, horizon_ms: TimestampMs) {
        let earliest = self.entries.last();
        if earliest.is_none_or(|(_, earliest_ms)| horizon_ms < *earliest_ms) {
            // A batch that is left out is removed with one before it.
            self.entries.truncate(MOST_ENTRIES - 1);
            self.entries.push((last_offset, horizon_ms));
        }
    }

    /// The last offset of the first batch whose horizon has passed.
    pub fn first_expired(&self, now_ms: TimestampMs) -> Option<Offset> {
        let mut entries = self.entries.iter();
        let expired = entries.find(|(_, horizon_ms)| *horizon_ms <= now_ms);
        expired.map(|(last_offset, _)| *last_offset)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::super::test_log::{RETENTION_MS, TestLog, offsets};
    use super::*;

    #[test]
    fn the_first_expired_batch_is_found_in_any_order_of_horizons() {
        let mut horizons = DeleteHorizons::default();
        for (last_offset, horizon_ms) in [(1, 50), (2, 60), (3, 30), (4, 30), (5, 10)] {
            horizons.note(last_offset, horizon_ms);
        }
        let found = [9, 10, 30, 49, 50].map(|now_ms| horizons.first_expired(now_ms));
        assert_eq!(found, [None, Some(5), Some(3), Some(3), Some(1)]);
        (6..100).for_each(|offset| horizons.note(offset, 10 - offset));
        assert_eq!(horizons.entries.len(), MOST_ENTRIES);
        assert_eq!(horizons.first_expired(-89), Some(99));
    }

    #[test]
    fn a_round_and_a_scan_find_the_tombstones_that_stay() {
        let mut log = TestLog::new(1 << 20);
        for (key, value) in [("a", Some("1")), ("a", None), ("b", None), ("c", Some("1"))] {
            log.write(&[(key, value)]);
        }
        log.roll_and_clean();
        assert_eq!(log.horizons.first_expired(log.now_ms), None);
        log.now_ms += RETENTION_MS;
        for (limit, left, expired) in [
            (0, vec![1, 2, 3], Some(1)),
            (2, vec![2, 3], Some(2)),
            (4, vec![3], None),
        ] {
            log.removal_limit = limit;
            log.clean();
            assert_eq!(offsets(&log.log), left);
            assert_eq!(log.horizons.first_expired(log.now_ms), expired);
            let view = log.log.view();
            let scanned = view.delete_horizons(4, &mut |_| ControlFlow::Continue(()));
            assert_eq!(scanned.unwrap().as_ref(), Some(&log.horizons));
        }
    }
}
