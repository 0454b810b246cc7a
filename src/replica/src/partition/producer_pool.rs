//! Shares `strandline.producer.memory.bytes` between the replicas of a broker.
//!
//! The pool limits the producers that leaders *admit*. A follower or a recovery cannot reject a
//! batch, and to forget its producer could duplicate a retry. Such producers are only *known*: they
//! make idle ones expire early, but keep new ones out only at [`KNOWN_PER_ADMITTED`] times the
//! limit, because most may have ended long ago.
//!
//! The pool's users are topics, because a follower and a recovered log know no principal. A topic
//! gets a part of the memory that the other topics leave, so the largest topic stops first. An
//! eighth of the pool is divided by the number of replicas, in case many large topics leave
//! nothing.
//!
//! A replica locks the pool only when its number of producers changes, and at each expiry.
//! `producer_admission.rs` has the leader's side, and `producer_expiry.rs` forgets producers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_log::PartitionLog;
use strandline_metadata::config::{BrokerConfig, keys};
use strandline_node::limits::pool::{PoolUnit, PoolUsage};
use strandline_node::runtime::clock::monotonic;
use strandline_types::Offset;
use strandline_types::sync::Mutex;

use super::table::PartitionManager;

/// One producer in one replica, with all its batches, in a hash table that has just grown.
const PRODUCER_BYTES: usize = 512;
/// Three replicas of a flood stay below this. A restart or an election begins a new count of
/// admitted producers, so a series of them would otherwise add up without a bound.
const KNOWN_PER_ADMITTED: usize = 3;
/// A follower with fewer producers is not worth a request to its leader.
const MIN_SURPLUS: usize = 256;
/// The pool counts as full for so long after a claim has failed.
const RECENT: Duration = Duration::from_secs(60);

/// The producers for which a replica wants memory. Each kind gets more than the one before.
#[derive(Clone, Copy)]
pub(super) enum Claim {
    /// Producers that no longer retry.
    Idle,
    New,
    /// A forgotten producer that continues.
    Returning,
}

#[derive(Clone, Copy, Default)]
struct Count {
    known: usize,
    admitted: usize,
    /// Since the active segments began.
    forgotten: usize,
    replicas: usize,
}

impl Claim {
    /// The producers that count against this claim.
    fn counted(self, count: Count) -> usize {
        match self {
            Self::Idle => count.known,
            Self::New | Self::Returning => count.admitted,
        }
    }

    /// The most producers that `topic` may have in a pool of `limit` producers.
    fn allowance(self, limit: usize, all: Count, topic: Count) -> usize {
        let others = self.counted(all) - self.counted(topic);
        let shared = limit - limit / 8;
        let reserved = (limit / 8).saturating_mul(topic.replicas);
        let reserved = reserved.checked_div(all.replicas).unwrap_or(0);
        let left = shared.saturating_sub(others).max(reserved);
        let allowance = match self {
            Self::Idle => (shared / 2).saturating_sub(others).max(reserved / 2),
            Self::New => left * 12 / 16,
            Self::Returning => left * 13 / 16,
        };
        allowance.min(limit.saturating_sub(others))
    }
}

#[derive(Default)]
pub(super) struct ProducerPool(Mutex<Ledger>);

#[derive(Default)]
struct Ledger {
    /// In producers.
    limit: usize,
    all: Count,
    topics: HashMap<Arc<str>, Count>,
    last_shortage: Option<Instant>,
}

impl Ledger {
    fn change(&mut self, topic: &Arc<str>, change: impl Fn(&mut Count)) {
        change(&mut self.all);
        let count = self.topics.entry(topic.clone()).or_default();
        change(count);
        if count.replicas == 0 {
            debug_assert_eq!((count.known, count.admitted), (0, 0));
            self.topics.remove(topic);
        }
    }

    /// Whether the topic may have one more producer.
    fn has_space(&self, topic: &str, claim: Claim) -> bool {
        let topic = self.topics.get(topic).copied().unwrap_or_default();
        claim.counted(topic) < claim.allowance(self.limit, self.all, topic)
            && !self.knows_too_many(topic)
    }

    /// Whether known producers are at their bound, and this topic is one of the causes.
    fn knows_too_many(&self, topic: Count) -> bool {
        let most = self.limit.saturating_mul(KNOWN_PER_ADMITTED);
        self.all.known >= most
            && topic.known >= most / 64
            && topic.known.saturating_mul(self.all.replicas) >= most.saturating_mul(topic.replicas)
    }
}

impl ProducerPool {
    pub(super) fn configure(&self, config: &BrokerConfig) {
        let bytes = config.number_of(keys::STRANDLINE_PRODUCER_MEMORY_BYTES);
        let limit = usize::try_from(bytes).unwrap_or(usize::MAX) / PRODUCER_BYTES;
        self.0.lock().limit = limit;
    }

    pub(super) fn account(self: &Arc<Self>, topic: Arc<str>) -> ProducerAccount {
        self.0.lock().change(&topic, |count| count.replicas += 1);
        ProducerAccount {
            pool: self.clone(),
            topic,
            known: 0,
            admitted: 0,
            searched: 0,
            compared: 0,
            forgotten: 0,
            active_base_offset: 0,
        }
    }
}

/// One replica's part of the pool.
pub(super) struct ProducerAccount {
    pool: Arc<ProducerPool>,
    topic: Arc<str>,
    known: usize,
    admitted: usize,
    /// The fewest producers since the last search for idle ones.
    searched: usize,
    /// The fewest producers since [`Self::settle`] last reported a surplus.
    compared: usize,
    /// The producers that were forgotten since the segment at `active_base_offset` began.
    forgotten: usize,
    active_base_offset: Offset,
}

impl ProducerAccount {
    /// Takes the memory for one more producer, if the topic may.
    pub(super) fn admit(&mut self, claim: Claim) -> bool {
        let mut ledger = self.pool.0.lock();
        if !ledger.has_space(&self.topic, claim) {
            ledger.last_shortage = Some(Instant::now());
            return false;
        }
        ledger.change(&self.topic, |count| count.admitted += 1);
        self.admitted += 1;
        true
    }

    /// Whether the log should forget its idle producers.
    pub(super) fn is_crowded(&self) -> bool {
        !self.pool.0.lock().has_space(&self.topic, Claim::Idle)
    }

    /// Counts the log's producers after a change. Idle ones free memory for a new deployment at
    /// once. Returns whether they have doubled while memory is short.
    pub(super) fn settle(&mut self, log: &mut PartitionLog) -> bool {
        self.count(log.producers().len());
        if self.active_base_offset != log.active_base_offset() {
            self.active_base_offset = log.active_base_offset();
            self.clear_forgotten();
        }
        let mut has_surplus = false;
        self.compared = self.compared.min(self.known);
        // A search visits every producer, so it waits for an eighth more of them.
        self.searched = self.searched.min(self.known);
        if self.known > self.searched + self.searched / 8 {
            if self.is_crowded() {
                log.expire_idle_producers(monotonic());
                self.count(log.producers().len());
                has_surplus = self.known > 2 * self.compared + MIN_SURPLUS;
            }
            self.searched = self.known;
        }
        if has_surplus {
            self.compared = self.known;
        }
        has_surplus
    }

    /// Whether the active segments have a quarter of a pool of forgotten producers, and this
    /// replica has at least the average.
    pub(super) fn must_roll(&self) -> bool {
        let ledger = self.pool.0.lock();
        let all = ledger.all;
        all.forgotten > ledger.limit / 4
            && self.forgotten.saturating_mul(all.replicas) >= all.forgotten
    }

    pub(super) fn clear_forgotten(&mut self) {
        let forgotten = std::mem::take(&mut self.forgotten);
        let mut ledger = self.pool.0.lock();
        ledger.change(&self.topic, |count| count.forgotten -= forgotten);
    }

    fn count(&mut self, known: usize) {
        let admitted = self.admitted.min(known);
        if (known, admitted) == (self.known, self.admitted) {
            return;
        }
        let forgotten = self.known.saturating_sub(known);
        self.forgotten += forgotten;
        self.pool.0.lock().change(&self.topic, |count| {
            count.forgotten += forgotten;
            count.known = count.known - self.known + known;
            count.admitted = count.admitted - self.admitted + admitted;
        });
        self.known = known;
        self.admitted = admitted;
    }
}

impl Drop for ProducerAccount {
    fn drop(&mut self) {
        self.count(0);
        self.clear_forgotten();
        self.pool
            .0
            .lock()
            .change(&self.topic, |count| count.replicas -= 1);
    }
}

impl PartitionManager {
    #[doc(hidden)]
    pub fn producer_pool_usage(&self) -> PoolUsage {
        let ledger = self.producer_pool.0.lock();
        // The report follows the bound that is closer.
        let by_known = ledger.all.known / KNOWN_PER_ADMITTED > ledger.all.admitted;
        let bytes = |count: &Count| {
            let known = (count.known / KNOWN_PER_ADMITTED).min(ledger.limit);
            PRODUCER_BYTES * if by_known { known } else { count.admitted }
        };
        let used = bytes(&ledger.all);
        let limit = ledger.limit * PRODUCER_BYTES;
        let usage = PoolUsage::new("producer-ids", PoolUnit::Bytes, used, limit);
        let topics = ledger.topics.iter();
        let largest = topics.max_by_key(|(_, count)| bytes(count));
        PoolUsage {
            is_full: ledger.last_shortage.is_some_and(|at| at.elapsed() < RECENT),
            largest_user: largest.map(|(name, count)| (format!("topic {name}"), bytes(count))),
            ..usage.set_by(keys::STRANDLINE_PRODUCER_MEMORY_BYTES.name())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_do_not_add_up_to_more_than_three_pools() {
        let mut known = 0;
        for _ in 0..10 {
            let pool = Arc::new(ProducerPool::default());
            pool.0.lock().limit = 1000;
            let mut bystander = pool.account("bystander".into());
            let mut offender = pool.account("offender".into());
            offender.count(known);
            while offender.admit(Claim::New) {
                known += 1;
                offender.count(known);
            }
            assert!((0..100).all(|_| bystander.admit(Claim::New)));
        }
        assert_eq!(known, 3000);
    }

    #[test]
    fn many_large_topics_stay_within_the_pool_and_leave_each_topic_its_reserve() {
        let pool = Arc::new(ProducerPool::default());
        pool.0.lock().limit = 80_000;
        let mut bystander = pool.account("bystander".into());
        let topics = (0..99).map(|number| pool.account(number.to_string().into()));
        let mut offenders: Vec<_> = topics.collect();
        for offender in &mut offenders {
            while offender.admit(Claim::Returning) {}
        }
        assert!((0..75).all(|_| bystander.admit(Claim::New)));
        assert!(!bystander.admit(Claim::New));
        assert!(bystander.admit(Claim::Returning));
        assert!(pool.0.lock().all.admitted <= 80_000);
        drop(offenders);
        assert_eq!(pool.0.lock().topics.len(), 1);
        assert!((0..50_000).all(|_| bystander.admit(Claim::New)));
        bystander.count(50_076);
        assert!(bystander.is_crowded());
        bystander.count(16);
        assert!(!bystander.is_crowded() && pool.0.lock().all.admitted == 16);
    }
}
