//! Counts the partitions in produce and fetch responses, by topic. Only topics of the cluster have
//! counters, so clients cannot add any.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use strandline_types::sync::{Mutex, RwLock};
use strandline_wire::ErrorCode;
use strandline_wire::produce::TopicKey;
use uuid::Uuid;

/// All produces, failed produces, all fetches and failed fetches.
type Totals = [u64; 4];

#[derive(Default)]
struct RequestCounts {
    total: AtomicU64,
    failed: AtomicU64,
}

#[derive(Default)]
struct TopicRequestCounts {
    produce: RequestCounts,
    fetch: RequestCounts,
    has_series: AtomicBool,
}

#[derive(Default)]
#[doc(hidden)]
pub struct TopicRequests {
    topics: RwLock<Topics>,
    /// Of the topics without a series of their own. Only scrapes take this lock.
    rest: Mutex<Totals>,
}

impl TopicRequestCounts {
    fn all(&self) -> [&AtomicU64; 4] {
        [
            &self.produce.total,
            &self.produce.failed,
            &self.fetch.total,
            &self.fetch.failed,
        ]
    }
}

#[derive(Default)]
struct Topics {
    by_name: HashMap<Arc<str>, Arc<TopicRequestCounts>>,
    by_id: HashMap<Uuid, Arc<TopicRequestCounts>>,
}

impl RequestCounts {
    /// As in Kafka, an error that only sends a client elsewhere is no failure.
    fn add(&self, errors: impl Iterator<Item = ErrorCode>) {
        let mut total = 0;
        for error in errors {
            total += 1;
            if !matches!(
                error,
                ErrorCode::None
                    | ErrorCode::NotLeaderOrFollower
                    | ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::FencedLeaderEpoch
                    | ErrorCode::UnknownLeaderEpoch
                    | ErrorCode::OffsetOutOfRange
            ) {
                self.failed.fetch_add(1, Ordering::Relaxed);
            }
        }
        self.total.fetch_add(total, Ordering::Relaxed);
    }
}

impl TopicRequests {
    /// Takes the code of each partition of a topic.
    pub fn produced(&self, topic: &TopicKey, errors: impl Iterator<Item = ErrorCode>) {
        if let Some(counts) = self.topics.read().find(topic) {
            counts.produce.add(errors);
        }
    }

    pub fn fetched(&self, topic: &TopicKey, errors: impl Iterator<Item = ErrorCode>) {
        if let Some(counts) = self.topics.read().find(topic) {
            counts.fetch.add(errors);
        }
    }

    /// The totals of at most `limit` topics, and those of the rest under `None`. A topic keeps its
    /// series, and the counts of the others move to the rest, so no total ever falls.
    pub fn series(&self, limit: usize) -> Vec<(Option<Arc<str>>, Totals)> {
        let mut rest = self.rest.lock();
        let topics = self.topics.read().by_name.clone();
        let has_series = |counts: &TopicRequestCounts| counts.has_series.load(Ordering::Relaxed);
        let mut taken = topics.values().filter(|counts| has_series(counts)).count();
        let mut series = Vec::new();
        for (name, counts) in topics {
            let totals = counts.all().map(|count| count.load(Ordering::Relaxed));
            if !has_series(&counts) && totals != Totals::default() && taken < limit {
                counts.has_series.store(true, Ordering::Relaxed);
                taken += 1;
            }
            if has_series(&counts) {
                series.push((Some(name), totals));
            } else {
                for (sum, count) in rest.iter_mut().zip(counts.all()) {
                    *sum += count.swap(0, Ordering::Relaxed);
                }
            }
        }
        series.extend((*rest != Totals::default()).then_some((None, *rest)));
        series.sort();
        series
    }

    pub(super) fn follow(&self, names: &HashMap<Uuid, Arc<str>>) {
        let mut next = Topics::default();
        let known = self.topics.read();
        if known.by_id.len() == names.len() && names.keys().all(|id| known.by_id.contains_key(id)) {
            return;
        }
        for (id, name) in names {
            let counts = known.by_id.get(id).cloned().unwrap_or_default();
            next.by_name.insert(name.clone(), counts.clone());
            next.by_id.insert(*id, counts);
        }
        drop(known);
        // Requests do not wait while the old maps are freed.
        std::mem::swap(&mut *self.topics.write(), &mut next);
    }
}

impl Topics {
    fn find(&self, topic: &TopicKey) -> Option<&Arc<TopicRequestCounts>> {
        match topic {
            TopicKey::Name(_) => self.by_name.get(topic.name()?),
            TopicKey::Id(id) => self.by_id.get(id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_only_grows_when_topics_come_and_go() {
        let requests = TopicRequests::default();
        let follow = |ids: &[u128]| {
            let named = ids
                .iter()
                .map(|id| (Uuid::from_u128(*id), id.to_string().into()));
            requests.follow(&named.collect());
        };
        let produce = |id| {
            let topic = TopicKey::Id(Uuid::from_u128(id));
            requests.produced(&topic, [ErrorCode::None].into_iter());
            let series = requests.series(1).into_iter();
            let totals =
                series.map(|(name, totals)| format!("{}={}", name.unwrap_or_default(), totals[0]));
            totals.collect::<Vec<_>>().join(" ")
        };
        follow(&[1, 2, 3]);
        assert_eq!(
            [3, 1, 2, 9].map(produce),
            ["3=1", "=1 3=1", "=2 3=1", "=2 3=1"]
        );
        follow(&[2]);
        assert_eq!(produce(2), "=2 2=1");
    }
}
