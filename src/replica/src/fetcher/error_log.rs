//! Limits the log lines about replicas that cannot follow their leader. Such a replica never joins
//! the ISR, so its first error is logged, and then one error a minute.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use strandline_types::TopicIdPartition;

/// How often the same partition is logged.
const INTERVAL: Duration = Duration::from_secs(60);
/// An error that outdated metadata can cause is logged only after this time.
const GRACE: Duration = Duration::from_secs(5);
/// The errors of further partitions are not logged.
const MAX_PARTITIONS: usize = 1000;

/// When each partition was logged last, and how many of its errors were suppressed since.
#[derive(Default)]
pub(super) struct FollowErrorLog {
    logged: HashMap<TopicIdPartition, (Instant, u64)>,
    /// The first and the latest of each partition's errors that have a grace period.
    tolerated: HashMap<TopicIdPartition, (Instant, Instant)>,
}

impl FollowErrorLog {
    /// Notes an error that may end by itself, and returns whether it has outlasted its grace period.
    pub(super) fn lasts(&mut self, id: TopicIdPartition, now: Instant) -> bool {
        let is_recent = |latest: Instant| now.saturating_duration_since(latest) < INTERVAL;
        if !self
            .tolerated
            .get(&id)
            .is_some_and(|(_, at)| is_recent(*at))
        {
            self.tolerated.retain(|_, (_, at)| is_recent(*at));
            if self.tolerated.len() >= MAX_PARTITIONS {
                return true;
            }
        }
        let (first, latest) = self.tolerated.entry(id).or_insert((now, now));
        *latest = now;
        now.saturating_duration_since(*first) >= GRACE
    }

    /// The partition's next error gets a new grace period.
    pub(super) fn note_success(&mut self, id: TopicIdPartition) {
        if !self.tolerated.is_empty() {
            self.tolerated.remove(&id);
        }
    }

    /// Counts an error. If the error must be logged, returns the number of suppressed errors before
    /// it.
    pub(super) fn note(&mut self, id: TopicIdPartition, now: Instant) -> Option<u64> {
        if self.logged.len() >= MAX_PARTITIONS {
            self.logged
                .retain(|_, (at, _)| now.saturating_duration_since(*at) < INTERVAL);
        }
        if let Some((at, suppressed)) = self.logged.get_mut(&id) {
            if now.saturating_duration_since(*at) < INTERVAL {
                *suppressed += 1;
                return None;
            }
            let before = std::mem::take(suppressed);
            *at = now;
            return Some(before);
        }
        if self.logged.len() >= MAX_PARTITIONS {
            return None;
        }
        self.logged.insert(id, (now, 0));
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use strandline_types::TopicId;

    use super::*;

    fn partition(partition: i32) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: TopicId::default(),
            partition,
        }
    }

    #[test]
    fn a_partition_is_logged_once_a_minute_with_the_number_of_suppressed_errors() {
        let mut log = FollowErrorLog::default();
        let began = Instant::now();
        let second = |n| began + Duration::from_secs(n);
        assert_eq!(log.note(partition(0), began), Some(0));
        assert_eq!(log.note(partition(1), began), Some(0));
        for n in 1..60 {
            assert_eq!(log.note(partition(0), second(n)), None);
        }
        assert_eq!(log.note(partition(0), second(60)), Some(59));
        assert_eq!(log.note(partition(0), second(61)), None);
    }

    #[test]
    fn an_error_lasts_when_it_recurs_through_the_whole_grace_period() {
        let mut log = FollowErrorLog::default();
        let began = Instant::now();
        let mut lasts = |id, second| log.lasts(partition(id), began + Duration::from_secs(second));
        assert!(!lasts(0, 0) && !lasts(0, 4) && !lasts(1, 5));
        assert!(lasts(0, 5) && lasts(0, 30));
        assert!(!lasts(0, 90), "this error is a new one");
        log.note_success(partition(0));
        assert!(!log.lasts(partition(0), began + Duration::from_secs(99)));
    }

    #[test]
    fn the_number_of_partitions_is_bounded() {
        let mut log = FollowErrorLog::default();
        let now = Instant::now();
        let logged = (0..2000).filter(|n| log.note(partition(*n), now).is_some());
        assert_eq!(logged.count(), MAX_PARTITIONS);
        assert_eq!(log.note(partition(1999), now + INTERVAL), Some(0));
    }
}
