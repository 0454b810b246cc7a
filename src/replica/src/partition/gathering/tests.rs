//! Producers and a disk in virtual time.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use super::super::table_tests::id;
use super::*;

const MS: Duration = Duration::from_millis(1);
const BATCH: u64 = 16_000;
const DEFAULTS: GatheringLimits = GatheringLimits {
    max_wait: Duration::from_millis(50),
    min_bytes_per_second: 32 << 20,
};

/// One partition, and also its request to flush.
#[derive(Clone)]
struct Log(Rc<LogState>);

struct LogState {
    topic: TopicId,
    index: i32,
    may_wait: bool,
    appended: Cell<u64>,
    flushed: Cell<u64>,
    /// The end of the flush in flight.
    flushing: Cell<u64>,
    requested_at: Cell<Option<Instant>>,
}

impl Unflushed for Log {
    fn partition(&self) -> (TopicId, i32) {
        (self.0.topic, self.0.index)
    }

    fn bytes(&self) -> Option<u64> {
        Some(self.0.appended.get() - self.0.flushed.get())
    }

    fn may_wait(&self) -> bool {
        self.0.may_wait
    }
}

/// Each request has a batch for every partition of the producer.
struct Producer {
    logs: Vec<Log>,
    batch: u64,
    max_in_flight: usize,
    interval_ms: u64,
    sent: u64,
    totals: Totals,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    journaled: u64,
    bypassed: u64,
    flushes: u64,
    /// The flushes that were not routed at once.
    delayed: u64,
    max_delay: Duration,
}

impl Totals {
    fn bytes(self) -> u64 {
        self.journaled + self.bypassed
    }
}

impl Producer {
    /// Sends whenever it has fewer than `max_in_flight` requests without a response.
    fn new(topic: u8, partitions: i32, max_in_flight: usize) -> Self {
        Self::with_role(topic, partitions, max_in_flight, true)
    }

    fn with_role(topic: u8, partitions: i32, max_in_flight: usize, may_wait: bool) -> Self {
        let log = |index| LogState {
            topic: id(topic.into()),
            index,
            may_wait,
            appended: Cell::new(0),
            flushed: Cell::new(0),
            flushing: Cell::new(0),
            requested_at: Cell::new(None),
        };
        Self {
            logs: (0..partitions).map(|i| Log(Rc::new(log(i)))).collect(),
            batch: BATCH,
            max_in_flight,
            interval_ms: 1,
            sent: 0,
            totals: Totals::default(),
        }
    }

    fn with_pace(mut self, batch: u64, interval_ms: u64) -> Self {
        (self.batch, self.interval_ms) = (batch, interval_ms);
        self
    }

    fn send(&mut self, ms: u64) {
        let flushed = self.logs.iter().map(|log| log.0.flushed.get()).min();
        let in_flight = (self.sent - flushed.unwrap()) / self.batch;
        if ms.is_multiple_of(self.interval_ms) && in_flight < self.max_in_flight as u64 {
            self.sent += self.batch;
            for log in &self.logs {
                log.0.appended.set(self.sent);
            }
        }
    }
}

struct Directory {
    gathering: Gathering<Log>,
    limits: GatheringLimits,
    /// The time that the disk reports for a commit. Every flush takes as long, and at least 2 ms.
    commit_time: Duration,
    producers: Vec<Producer>,
    flushing: VecDeque<(u64, Log)>,
    began: Instant,
    ms: u64,
}

impl Directory {
    fn new(producers: impl Into<Vec<Producer>>) -> Self {
        let began = Instant::now();
        Self {
            gathering: Gathering::new(began),
            limits: DEFAULTS,
            commit_time: 2 * MS,
            producers: producers.into(),
            flushing: VecDeque::new(),
            began,
            ms: 0,
        }
    }

    /// Returns each producer's totals of this time.
    fn run<const N: usize>(&mut self, ms: u64) -> [Totals; N] {
        (0..ms).for_each(|_| self.tick());
        std::array::from_fn(|n| std::mem::take(&mut self.producers[n].totals))
    }

    fn tick(&mut self) {
        self.ms += 1;
        let now = self.began + Duration::from_millis(self.ms);
        while let Some((_, log)) = self.flushing.pop_front_if(|(end, _)| *end <= self.ms) {
            log.0.flushed.set(log.0.flushing.get());
            self.gathering.note_committed(&log);
            log.0.requested_at.set(None);
        }
        let mut requests = Vec::new();
        for producer in &mut self.producers {
            producer.send(self.ms);
            for log in &producer.logs {
                if log.bytes() > Some(0) && log.0.requested_at.get().is_none() {
                    log.0.requested_at.set(Some(now));
                    requests.push(log.clone());
                }
            }
        }
        if requests.is_empty() && !self.gathering.has_waiting() {
            return;
        }
        let routes = self.gathering.route(requests, self.limits, now);
        if !routes.journal.is_empty() {
            self.gathering.note_commit(self.commit_time);
        }
        let journaled = routes.journal.into_iter().map(|log| (log, true));
        for (log, is_journaled) in journaled.chain(routes.segments.into_iter().map(|l| (l, false)))
        {
            let is_own = |p: &&mut Producer| p.logs.iter().any(|own| Rc::ptr_eq(&own.0, &log.0));
            let totals = &mut self.producers.iter_mut().find(is_own).unwrap().totals;
            let bytes = log.bytes().unwrap();
            totals.journaled += if is_journaled { bytes } else { 0 };
            totals.bypassed += if is_journaled { 0 } else { bytes };
            let delay = now - log.0.requested_at.get().unwrap();
            totals.flushes += 1;
            totals.delayed += u64::from(!delay.is_zero());
            totals.max_delay = totals.max_delay.max(delay);
            log.0.flushing.set(log.0.appended.get());
            let flush_ms = self.commit_time.as_millis().max(2) as u64;
            self.flushing.push_back((self.ms + flush_ms, log));
        }
    }
}

#[test]
fn each_flush_of_a_saturating_producer_covers_all_its_requests_and_bypasses_the_journal() {
    for in_flight in [3, 4, 5] {
        let mut directory = Directory::new([Producer::new(1, 48, in_flight)]);
        let [first] = directory.run(1000);
        assert!(first.journaled < 20 << 20, "{first:?}");
        let [totals] = directory.run(5000);
        assert_eq!(totals.journaled, 0);
        assert_eq!(totals.bypassed / totals.flushes, in_flight as u64 * BATCH);
        // The flushes begin with the last request, and wait for no silence.
        assert_eq!(totals.max_delay, (in_flight as u32 - 1) * MS);
    }
}

#[test]
fn the_goal_rises_again_with_the_requests_in_flight() {
    let mut directory = Directory::new([Producer::new(1, 48, 3)]);
    directory.run::<0>(1000);
    directory.producers[0].max_in_flight = 5;
    directory.run::<1>(11_000);
    let [totals] = directory.run(1000);
    assert_eq!(totals.bypassed / totals.flushes, 5 * BATCH);
}

#[test]
fn the_flushes_of_light_topics_small_appends_and_followers_never_wait_beside_a_busy_topic() {
    let mut directory = Directory::new([
        Producer::new(1, 48, 5),
        Producer::new(2, 4, 5).with_pace(BATCH, 100),
        Producer::new(3, 100, 1).with_pace(8000, 1),
        Producer::with_role(4, 48, 1, false),
        Producer::with_role(5, 48, 1, false).with_pace(3 * BATCH, 1),
    ]);
    directory.run::<5>(1000);
    let [busy, light, small, follower, busy_follower] = directory.run(5000);
    assert_eq!(busy.journaled, 0);
    for totals in [light, small, follower] {
        assert_eq!((totals.delayed, totals.bypassed), (0, 0));
        assert!(totals.journaled > 0);
    }
    assert_eq!((busy_follower.delayed, busy_follower.journaled), (0, 0));
    assert!(busy_follower.bypassed > 0);
}

#[test]
fn batches_that_bypass_the_journal_by_themselves_never_wait() {
    let mut directory = Directory::new([Producer::new(1, 8, 1).with_pace(50_000, 1)]);
    let [totals] = directory.run(5000);
    assert_eq!(totals.delayed, 0);
    assert!(totals.bypassed > 10 * totals.journaled, "{totals:?}");
}

#[test]
fn no_flush_waits_below_the_rate_on_a_disk_with_bandwidth_to_spare_or_with_the_setting_0() {
    let changes: [fn(&mut Directory); 3] = [
        |directory| directory.limits.min_bytes_per_second = 1 << 30,
        |directory| directory.commit_time = MS / 2,
        |directory| directory.limits.max_wait = Duration::ZERO,
    ];
    for change in changes {
        let mut directory = Directory::new([Producer::new(1, 48, 5)]);
        change(&mut directory);
        let [totals] = directory.run(5000);
        assert_eq!((totals.delayed, totals.bypassed), (0, 0));
        assert!(totals.journaled > 1 << 30);
    }
}

#[test]
fn a_producer_that_waits_for_each_response_is_never_tried() {
    let [totals] = Directory::new([Producer::new(1, 8, 1)]).run(5000);
    assert_eq!((totals.delayed, totals.bypassed), (0, 0));
}

#[test]
fn a_producer_that_waits_for_each_response_seldom_waits_beside_a_busy_one_of_its_topic() {
    // On the slower disk, the topic falls silent during each flush.
    for commit_ms in [2, 20] {
        let mut waiting = Producer::new(1, 9, 1);
        waiting.logs.drain(..8);
        let mut directory = Directory::new([Producer::new(1, 8, 5), waiting]);
        directory.limits.min_bytes_per_second = (64 << 20) / u64::from(commit_ms);
        directory.commit_time = commit_ms * MS;
        let [busy, waiting] = directory.run(30_000);
        assert!(busy.bypassed > 20 * busy.journaled, "{busy:?}");
        assert!(
            waiting.delayed <= 6 && waiting.flushes > 20_000 / u64::from(commit_ms),
            "{waiting:?}"
        );
    }
}

#[test]
fn a_producer_with_too_few_requests_in_flight_is_tried_ever_more_seldom() {
    let mut directory = Directory::new([Producer::new(1, 8, 2)]);
    let mut trials = Vec::new();
    for second in 0..100 {
        let [totals] = directory.run(1000);
        assert!(totals.max_delay <= 13 * MS);
        if totals.delayed > 0 && trials.last().is_none_or(|last| second > last + 1) {
            trials.push(second);
        }
    }
    assert_eq!(trials, [0, 10, 31, 72]);
}

#[test]
fn no_flush_waits_longer_than_the_setting_and_none_once_it_is_0() {
    let producer = Producer::new(1, 48, 100).with_pace(BATCH, 10);
    let mut directory = Directory::new([producer]);
    directory.limits.max_wait = 25 * MS;
    directory.commit_time = 12 * MS;
    let [totals] = directory.run(3000);
    assert_eq!(totals.max_delay, 25 * MS);
    while !directory.gathering.has_waiting() {
        directory.tick();
    }
    directory.limits = GatheringLimits::default();
    directory.tick();
    assert!(!directory.gathering.has_waiting());
}

#[test]
fn a_topic_returns_to_the_journal_after_its_burst() {
    let mut directory = Directory::new([Producer::new(1, 48, 5)]);
    directory.run::<0>(1000);
    directory.producers[0].interval_ms = 100;
    directory.run::<1>(1500);
    let [totals] = directory.run(2000);
    assert_eq!((totals.delayed, totals.bytes()), (0, 20 * 48 * BATCH));
    assert!(directory.gathering.topics.is_empty());
}
