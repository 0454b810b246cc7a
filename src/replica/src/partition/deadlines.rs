//! The time of each replica's next check, so that an idle replica costs nothing until then.
//!
//! A check (`housekeeping.rs`) leaves a replica idle, with its next deadline or without one. Any
//! message that may change the replica wakes it, and makes a check due. So a busy replica has one
//! check a second.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use strandline_types::MonotonicMs;
use strandline_types::sync::Mutex;

/// Work that follows changes also runs this often without one. A few states, such as the closed gaps
/// of a compacted log, change without a message.
const MAX_UNCHANGED: Duration = Duration::from_secs(60);

/// Replicas are named by [`super::Partition::key`]. Each has at most one deadline.
#[derive(Default)]
pub(super) struct Deadlines {
    queue: Mutex<Queue>,
    changes: AtomicU64,
}

#[derive(Default)]
struct Queue {
    by_time: BTreeSet<(MonotonicMs, u64)>,
    by_key: HashMap<u64, MonotonicMs>,
}

impl Queue {
    fn remove(&mut self, key: u64) {
        if let Some(deadline) = self.by_key.remove(&key) {
            self.by_time.remove(&(deadline, key));
        }
    }
}

impl Deadlines {
    /// An earlier deadline stays, because another thread may have just requested a check.
    pub fn schedule(&self, key: u64, deadline: MonotonicMs) {
        let mut queue = self.queue.lock();
        if queue.by_key.get(&key).is_none_or(|known| deadline < *known) {
            queue.remove(key);
            queue.by_key.insert(key, deadline);
            queue.by_time.insert((deadline, key));
        }
    }

    pub fn schedule_now(&self, key: u64) {
        self.schedule(key, MonotonicMs::new(i64::MIN));
    }

    pub fn remove(&self, key: u64) {
        self.queue.lock().remove(key);
    }

    pub fn take_due(&self, now: MonotonicMs) -> Vec<u64> {
        let mut queue = self.queue.lock();
        let due = queue.by_time.range(..=(now, u64::MAX));
        let keys: Vec<u64> = due.map(|(_, key)| *key).collect();
        for key in &keys {
            queue.remove(*key);
        }
        keys
    }

    pub fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Rises after each change of the metadata, and at the next check after any other change of a
    /// replica.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }
}

/// Lets work that visits every replica skip its runs while none has changed.
#[derive(Default)]
pub(crate) struct LastVisit(Option<(u64, Instant)>);

impl LastVisit {
    /// `changes` is [`super::PartitionManager::changes`].
    pub fn is_current(&self, changes: u64) -> bool {
        self.0
            .is_some_and(|(seen, at)| seen == changes && at.elapsed() < MAX_UNCHANGED)
    }

    /// Records a complete visit. `changes` was read before it began.
    pub fn note(&mut self, changes: u64) {
        self.0 = Some((changes, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_due_once_and_at_its_earliest_deadline() {
        let deadlines = Deadlines::default();
        for (key, ms) in [(1, 30), (1, 10), (1, 20), (2, 20), (3, 5)] {
            deadlines.schedule(key, MonotonicMs::new(ms));
        }
        deadlines.remove(3);
        let due = [9, 10, 40, 50].map(|ms| deadlines.take_due(MonotonicMs::new(ms)));
        assert_eq!(due, [vec![], vec![1], vec![2], vec![]]);
    }
}
