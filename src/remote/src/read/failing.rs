//! The partitions whose consumers keep meeting a missing or corrupt object. Pure.
//!
//! The store has responded to such a read, so its health shows nothing.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use strandline_tiering::cache::FetchError;
use strandline_types::{Offset, TopicIdPartition};

/// A read that races with retention or compaction stops failing sooner.
const LASTING: Duration = Duration::from_secs(1);
const LASTING_READS: u32 = 3;
/// A partition is forgotten this long after its last failed read.
const REPORTED: Duration = Duration::from_secs(8);
const MAX_PARTITIONS: usize = 1024;

struct Failures {
    since: Instant,
    last: Instant,
    reads: u32,
    offset: Offset,
    error: FetchError,
}

#[derive(Default)]
pub(crate) struct FailingReads(HashMap<TopicIdPartition, Failures>);

impl FailingReads {
    pub fn note(
        &mut self,
        partition: TopicIdPartition,
        offset: Offset,
        error: &FetchError,
        now: Instant,
    ) {
        if matches!(error, FetchError::Store { .. }) {
            return;
        }
        self.0.retain(|_, failures| failures.is_current(now));
        let before = self.0.remove(&partition);
        let (since, reads) = before.map_or((now, 0), |failures| (failures.since, failures.reads));
        if self.0.len() < MAX_PARTITIONS {
            let failures = Failures {
                since,
                last: now,
                reads: reads.saturating_add(1),
                offset,
                error: error.clone(),
            };
            self.0.insert(partition, failures);
        }
    }

    /// The last failed read of each partition, beginning with the one that has failed for longest.
    pub fn lasting(&self, now: Instant) -> Vec<(TopicIdPartition, Offset, FetchError)> {
        let current = self
            .0
            .iter()
            .filter(|(_, failures)| failures.is_current(now));
        let mut lasting: Vec<_> = current
            .filter(|(_, failures)| failures.is_lasting())
            .collect();
        lasting.sort_by_key(|(_, failures)| failures.since);
        lasting
            .into_iter()
            .map(|(partition, failures)| (*partition, failures.offset, failures.error.clone()))
            .collect()
    }
}

impl Failures {
    fn is_lasting(&self) -> bool {
        self.reads >= LASTING_READS && self.last.duration_since(self.since) >= LASTING
    }

    fn is_current(&self, now: Instant) -> bool {
        now.duration_since(self.last) < REPORTED
    }
}
