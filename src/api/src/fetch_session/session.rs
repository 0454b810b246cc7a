//! One session: the partitions that a client fetches, and those of them that may have something to say.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use strandline_replica::partition::{Interest, Partition, Watch};
use strandline_wire::fetch::{FetchPartition, FetchRequest};
use strandline_wire::produce::TopicKey;

/// Bytes of one partition in a session, but for the topic's name, which is there twice.
pub(super) const SLOT_BYTES: usize = 400;
/// The shortest time between two visits of all partitions. Partitions announce their changes, so
/// such a visit finds nothing unless one was missed.
const LOOK_AT_ALL: Duration = Duration::from_secs(5);
/// A large session waits this long for each partition, so that its idle cost does not grow with its size.
const LOOK_AT_ALL_PER_PARTITION: Duration = Duration::from_millis(20);

/// Partitions that a consumer's session looks at in one go. An answer has room for the records of fewer, and the others are
/// looked at for the next one.
const MOST_VISITS: usize = 1024;

/// A partition of a session, by topic and number.
type Key = (TopicKey, i32);

pub(super) struct Slot {
    topic: TopicKey,
    request: FetchPartition,
    /// The high watermark of the last answer to the client.
    pub(super) high_watermark: i64,
    pub(super) log_start_offset: i64,
    pub(super) order: u64,
    /// The partition that announces news to this slot.
    watched: Weak<Partition>,
}

/// The partitions that a client fetches. A request outside of a session has a `Session` for itself.
pub struct Session {
    pub(super) next_epoch: i32,
    pub(super) uses_topic_ids: bool,
    pub(super) slots: HashMap<u32, Slot>,
    numbers: HashMap<Key, u32>,
    next_number: u32,
    pub(super) next_order: u64,
    /// Estimated from the partitions.
    pub(super) bytes: usize,
    interest: Interest,
    pub(super) watch: Arc<Watch>,
    looked_at_all: Option<Instant>,
}

/// A partition that is to be looked at.
pub struct Visit {
    pub slot: u32,
    pub order: u64,
    pub topic: TopicKey,
    pub request: FetchPartition,
}

/// Estimated bytes of a partition in a session.
fn slot_bytes(topic: &TopicKey) -> usize {
    SLOT_BYTES + 2 * topic.name().map_or(0, str::len)
}

impl Session {
    pub(super) fn new(uses_topic_ids: bool, interest: Interest) -> Self {
        Self {
            next_epoch: 1,
            uses_topic_ids,
            slots: HashMap::new(),
            numbers: HashMap::new(),
            next_number: 0,
            next_order: 0,
            bytes: 0,
            interest,
            watch: Watch::new(interest),
            looked_at_all: None,
        }
    }

    pub(super) fn update(&mut self, request: &FetchRequest) {
        for topic in &request.topics {
            for wanted in &topic.partitions {
                self.ask(&topic.topic, *wanted);
            }
        }
        for (topic, partitions) in &request.forgotten {
            for partition in partitions {
                if let Some(number) = self.numbers.remove(&(topic.clone(), *partition)) {
                    self.bytes = self.bytes.saturating_sub(slot_bytes(topic));
                    let gone = self.slots.remove(&number);
                    if let Some(partition) = gone.and_then(|slot| slot.watched.upgrade()) {
                        partition.unwatch(&self.watch, number);
                    }
                    self.watch.forget(number);
                }
            }
        }
    }

    fn ask(&mut self, topic: &TopicKey, request: FetchPartition) {
        let key = (topic.clone(), request.partition);
        let known = self.numbers.get(&key).copied();
        let topic = if known.is_some() {
            topic.clone()
        } else {
            topic.detached()
        };
        let number = known.unwrap_or_else(|| {
            self.next_number += 1;
            self.bytes += slot_bytes(&topic);
            let key = (topic.clone(), request.partition);
            self.numbers.insert(key, self.next_number);
            self.next_number
        });
        let order = self.next_order;
        self.next_order += 1;
        self.slots
            .entry(number)
            .and_modify(|slot| slot.request = request)
            .or_insert(Slot {
                topic,
                request,
                high_watermark: -1,
                log_start_offset: -1,
                order,
                watched: Weak::new(),
            });
        self.watch.settle(number, true);
    }

    /// The partitions to look at now, in their order, from behind one of them if it is given; and whether more are left behind these.
    pub fn visits(&mut self, behind: Option<u64>) -> (Vec<Visit>, bool) {
        let busy = self.watch.take();
        let interval =
            LOOK_AT_ALL.max(LOOK_AT_ALL_PER_PARTITION.saturating_mul(self.slots.len() as u32));
        let is_due = |at: Instant| at.elapsed() >= interval;
        let looks_at_all = self.looked_at_all.is_none_or(is_due);
        let numbers: Vec<u32> = if looks_at_all {
            self.looked_at_all = Some(Instant::now());
            self.slots.keys().copied().collect()
        } else {
            busy
        };
        let ordered = numbers.into_iter().filter_map(|number| {
            let order = self.slots.get(&number)?.order;
            behind
                .is_none_or(|behind| order > behind)
                .then_some((order, number))
        });
        let mut numbers: Vec<(u64, u32)> = ordered.collect();
        numbers.sort_unstable();
        // The positions of a follower vouch for records: its leader needs all of them.
        let is_cut =
            !looks_at_all && self.interest == Interest::Committed && numbers.len() > MOST_VISITS;
        if is_cut {
            numbers.truncate(MOST_VISITS);
        }
        let visit = |(order, number)| {
            let slot = self.slots.get(&number)?;
            Some(Visit {
                slot: number,
                order,
                topic: slot.topic.clone(),
                request: slot.request,
            })
        };
        (numbers.into_iter().filter_map(visit).collect(), is_cut)
    }

    /// Lets `partition` announce its news to this session from now on. Look at its view after this.
    pub fn watch(&mut self, number: u32, partition: &Arc<Partition>) {
        if let Some(slot) = self.slots.get_mut(&number)
            && !std::ptr::eq(slot.watched.as_ptr(), Arc::as_ptr(partition))
        {
            slot.watched = Arc::downgrade(partition);
            partition.watch(&self.watch, number);
        }
    }

    /// Whether a partition that was looked at may have more to say without telling of news.
    pub fn settle(&mut self, number: u32, busy: bool) {
        let is_here = self.slots.contains_key(&number);
        self.watch.settle(number, busy && is_here);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_idle_session_visits_its_partitions_less_often() {
        for (partitions, seconds, visited) in [(250, 5, 250), (2500, 5, 0), (2500, 50, 2500)] {
            let mut session = Session::new(true, Interest::Appended);
            let topic = TopicKey::Id(uuid::Uuid::nil());
            for partition in 0..partitions {
                session.ask(
                    &topic,
                    FetchPartition {
                        partition,
                        current_leader_epoch: -1,
                        fetch_offset: 0,
                        last_fetched_epoch: -1,
                        log_start_offset: 0,
                        max_bytes: 1,
                    },
                );
            }
            for visit in session.visits(None).0 {
                session.settle(visit.slot, false);
            }
            session.looked_at_all = Instant::now().checked_sub(Duration::from_secs(seconds));
            assert_eq!(
                session.visits(None).0.len(),
                visited,
                "{partitions} after {seconds} s"
            );
        }
    }
}
