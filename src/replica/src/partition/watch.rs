//! Lets a fetch wait for changes of many partitions at once, and find out which of them have
//! changed.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use strandline_types::sync::Mutex;
use strandline_types::{BrokerEpoch, BrokerId, MonotonicMs};
use tokio::sync::Notify;

/// The kind of change that wakes a watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// A new high watermark or log start, which consumers see.
    Committed,
    /// More records in the log, which followers see. A new high watermark or log start is noted,
    /// but wakes nobody.
    Appended,
}

/// A watcher of partitions, each under a number that the watcher chose.
#[derive(Debug)]
pub struct Watch {
    interest: Interest,
    changed: Mutex<BTreeSet<u32>>,
    /// Partitions that may have more records to return, or whose last read has failed.
    busy: Mutex<BTreeSet<u32>>,
    woken: Notify,
    follower: Mutex<Option<WaitingFollower>>,
}

/// A follower whose fetch session has left its fetch offset of a partition unchanged.
#[derive(Clone, Copy, Debug)]
pub struct WaitingFollower {
    pub id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// The time of its last fetch.
    pub at: MonotonicMs,
}

impl Watch {
    pub fn new(interest: Interest) -> Arc<Self> {
        Arc::new(Self {
            interest,
            changed: Mutex::default(),
            busy: Mutex::default(),
            follower: Mutex::default(),
            woken: Notify::new(),
        })
    }

    /// The partitions that are busy, or have changed since the last call.
    pub fn take(&self) -> Vec<u32> {
        let changed = std::mem::take(&mut *self.changed.lock());
        // Busy until they are settled: a request may end half-way.
        let mut busy = self.busy.lock();
        busy.extend(changed);
        busy.iter().copied().collect()
    }

    /// Records whether the partition must be read again even if it does not change.
    pub fn settle(&self, number: u32, is_busy: bool) {
        let mut busy = self.busy.lock();
        if is_busy {
            busy.insert(number);
        } else {
            busy.remove(&number);
        }
    }

    /// Forgets a partition that is no longer watched.
    pub fn forget(&self, number: u32) {
        self.changed.lock().remove(&number);
        self.busy.lock().remove(&number);
    }

    /// Notes a fetch of the follower whose session this is.
    pub fn fetched(&self, follower: WaitingFollower) {
        *self.follower.lock() = Some(follower);
    }

    /// The follower, if it fetches the partition and waits for new records.
    fn waiting(&self, number: u32) -> Option<WaitingFollower> {
        let is_busy = self.busy.lock().contains(&number);
        self.follower.lock().filter(|_| !is_busy)
    }

    /// Returns when a change of interest has happened since the last return.
    pub async fn woken(&self) {
        self.woken.notified().await;
    }

    fn notify(&self, number: u32, wake: bool) {
        self.changed.lock().insert(number);
        if wake {
            self.woken.notify_one();
        }
    }
}

/// The watchers of one partition. Watchers that have gone away are dropped when the list is full,
/// so that a fetch without a session does not visit the watchers of all other consumers.
#[derive(Default)]
pub(super) struct Watchers(Mutex<Vec<(Weak<Watch>, u32)>>);

impl Watchers {
    pub fn add(&self, watch: &Arc<Watch>, number: u32) {
        let mut watchers = self.0.lock();
        if watchers.len() == watchers.capacity() {
            watchers.retain(|(other, _)| other.strong_count() > 0);
            let live = watchers.len();
            watchers.shrink_to(2 * live + 4);
            watchers.reserve_exact(live + 4);
        }
        watchers.push((Arc::downgrade(watch), number));
    }

    pub fn remove(&self, watch: &Arc<Watch>, number: u32) {
        let is_this_watch = |(other, of): &(Weak<Watch>, u32)| {
            *of == number && std::ptr::eq(other.as_ptr(), Arc::as_ptr(watch))
        };
        self.0.lock().retain(|watcher| !is_this_watch(watcher));
    }

    /// The followers that wait for new records.
    pub fn waiting(&self) -> Vec<WaitingFollower> {
        let watchers = self.0.lock();
        let waiting = watchers
            .iter()
            .filter_map(|(watch, number)| watch.upgrade()?.waiting(*number));
        waiting.collect()
    }

    /// Notifies the watchers that the `committed` or the `appended` records have changed.
    pub fn notify(&self, committed: bool, appended: bool) {
        for (watch, number) in self.0.lock().iter() {
            let Some(watch) = watch.upgrade() else {
                continue;
            };
            match watch.interest {
                Interest::Committed if committed => watch.notify(*number, true),
                Interest::Appended => watch.notify(*number, appended),
                Interest::Committed => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_waits_where_it_is_neither_busy_nor_gone() {
        let (partition, watch) = (Watchers::default(), Watch::new(Interest::Appended));
        partition.add(&watch, 7);
        let waits = || partition.waiting().len();
        assert_eq!(waits(), 0, "nobody has fetched");
        watch.fetched(WaitingFollower {
            id: BrokerId(2),
            broker_epoch: BrokerEpoch(5),
            at: MonotonicMs::default(),
        });
        assert_eq!(waits(), 1);
        // Its last fetch of the partition gave an error, or had more to come.
        watch.settle(7, true);
        assert_eq!(waits(), 0);
        watch.settle(7, false);
        assert_eq!(waits(), 1);
        partition.notify(false, true);
        partition.remove(&watch, 7);
        watch.forget(7);
        assert_eq!((waits(), watch.take()), (0, Vec::new()));
    }
}
