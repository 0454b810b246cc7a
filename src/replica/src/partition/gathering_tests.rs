//! A producer's requests, a state machine and a [`Gathering`], with flushes that end when the test
//! says so.

use std::time::{Duration, Instant};

use strandline_replication::machine::{
    Effect, Event, Flush, FlushResult, LogState, ReplicaMachine,
};
use strandline_types::{BrokerId, MonotonicMs, TopicId};

use super::gathering::{Appends, DirectoryLoad, Gathering, Route};
use super::table_tests::id;

const BATCH_BYTES: u64 = 16_000;

struct Replica {
    machine: ReplicaMachine<()>,
    log: LogState,
    gathering: Gathering,
    is_follower: bool,
    load: DirectoryLoad,
    now: Instant,
    /// The load of the directory's other partitions. The replica's own topic is 1.
    loaded_topic: TopicId,
    bytes_per_second: u64,
    /// The flush or the wait in flight.
    pending: Option<(Flush, Route)>,
}

impl Replica {
    fn beside(bytes_per_second: u64) -> Self {
        let now = Instant::now();
        let mut replica = Self {
            machine: ReplicaMachine::new(BrokerId(1), false, MonotonicMs::default()),
            log: LogState {
                start_offset: 0,
                end_offset: 0,
                flushed_offset: 0,
                high_watermark: 0,
                truncations: 0,
                is_offline: false,
                min_insync_replicas: 1,
                has_eligible_replicas: false,
                flush_messages: 1,
                flush_ms: i64::MAX,
                flush_until: 0,
            },
            gathering: Gathering::default(),
            is_follower: false,
            load: DirectoryLoad::new(now),
            now,
            loaded_topic: id(1),
            bytes_per_second,
            pending: None,
        };
        replica.pass(200);
        replica
    }

    fn pass(&mut self, milliseconds: u64) {
        self.now += Duration::from_millis(milliseconds);
        let bytes = self.bytes_per_second * milliseconds / 1000;
        self.load.add(self.loaded_topic, bytes, self.now);
    }

    fn step(&mut self, event: Event<()>) {
        let now = MonotonicMs::default();
        for effect in self.machine.handle(event, &self.log, now) {
            match effect {
                Effect::Flush(flush) => {
                    let count = |bytes| self.load.add(id(1), bytes, self.now);
                    let route = self.gathering.route(flush, self.is_follower, count);
                    self.pending = Some((flush, route));
                }
                Effect::MarkFlushed(offset) => self.log.flushed_offset = offset,
                _ => {}
            }
        }
    }

    fn append(&mut self, bytes: u64) {
        self.log.end_offset += 1;
        self.gathering.add(Appends { requests: 1, bytes });
        self.step(Event::Changed);
        if let Some(flush) = self.gathering.complete() {
            self.end(flush, FlushResult::Postponed);
        }
    }

    fn end(&mut self, flush: Flush, result: FlushResult) {
        self.pending.take_if(|(own, _)| *own == flush);
        self.gathering.ended(flush, result);
        self.step(Event::Flushed(flush, result));
    }

    /// A producer fills its window before each flush ends. Returns the route and the requests of
    /// each flush, and a wait only if it has run out.
    fn run(&mut self, window: i64, bytes: u64, flushes: usize) -> Vec<(Route, i64)> {
        let flush = |_| {
            while self.log.end_offset - self.log.flushed_offset < window {
                self.append(bytes);
            }
            let (flush, route) = self.pending.unwrap();
            let requests = flush.end_offset - self.log.flushed_offset;
            let result = match route {
                Route::Wait => FlushResult::Postponed,
                _ => FlushResult::Durable,
            };
            self.pass(5);
            self.end(flush, result);
            (route, requests)
        };
        (0..flushes).map(flush).collect()
    }
}

const HEAVY: u64 = 100_000_000;

fn is_by_size(flushes: &[(Route, i64)]) -> bool {
    flushes.iter().all(|(route, _)| *route == Route::BySize)
}

#[test]
fn under_a_heavy_load_one_flush_of_the_segment_covers_the_window() {
    for window in [3, 5] {
        let flushes = Replica::beside(HEAVY).run(window, BATCH_BYTES, 50);
        assert_eq!(flushes[4..], [(Route::Segment, window); 46]);
    }
}

#[test]
fn a_light_load_a_small_window_and_small_batches_never_wait() {
    for (load, window, bytes) in [
        (5_000_000, 5, BATCH_BYTES),
        (HEAVY, 1, 60_000),
        (HEAVY, 2, 30_000),
        (HEAVY, 5, 1_000),
    ] {
        let flushes = Replica::beside(load).run(window, bytes, 100);
        assert!(is_by_size(&flushes), "{load} {window} {bytes}");
    }
}

#[test]
fn a_stall_of_the_disk_makes_no_later_request_wait() {
    let mut replica = Replica::beside(HEAVY);
    (0..20).for_each(|_| replica.append(BATCH_BYTES));
    assert!(is_by_size(&replica.run(1, BATCH_BYTES, 20)));
}

#[test]
fn a_producer_that_slows_down_is_flushed_after_each_wait_and_soon_waits_no_more() {
    let mut replica = Replica::beside(HEAVY);
    replica.run(5, BATCH_BYTES, 50);
    let flushes = replica.run(1, BATCH_BYTES, 30);
    let waiting = [(Route::Wait, 1), (Route::BySize, 1)].repeat(2);
    assert_eq!(flushes[..4], waiting);
    assert!(is_by_size(&flushes[4..]));
}

#[test]
fn a_partition_tries_the_journal_in_each_period() {
    let mut replica = Replica::beside(HEAVY);
    replica.run(5, BATCH_BYTES, 50);
    replica.pass(5_000);
    let flushes = replica.run(5, BATCH_BYTES, 10);
    assert_eq!(flushes[0], (Route::BySize, 1));
    assert_eq!(flushes[1..], [(Route::Segment, 5); 9]);
}

#[test]
fn no_request_waits_after_the_load_has_ended() {
    for (window, bytes) in [(1, 100), (5, BATCH_BYTES)] {
        let mut replica = Replica::beside(HEAVY);
        replica.run(5, BATCH_BYTES, 50);
        replica.bytes_per_second = 0;
        replica.pass(3_000);
        assert!(is_by_size(&replica.run(window, bytes, 50)));
    }
}

#[test]
fn no_request_waits_for_the_load_of_another_topic() {
    let mut replica = Replica::beside(HEAVY);
    replica.loaded_topic = id(2);
    replica.pass(200);
    assert!(is_by_size(&replica.run(5, BATCH_BYTES, 100)));
}

#[test]
fn the_deadline_of_a_wait_that_has_ended_early_changes_nothing() {
    let mut replica = Replica::beside(HEAVY);
    replica.run(5, BATCH_BYTES, 50);
    replica.append(BATCH_BYTES);
    let (early, _) = replica.pending.unwrap();
    replica.run(5, BATCH_BYTES, 1);
    replica.append(BATCH_BYTES);
    replica.end(early, FlushResult::Postponed);
    assert_eq!(replica.run(5, BATCH_BYTES, 1), [(Route::Segment, 5)]);
}

#[test]
fn a_follower_never_waits_and_flushes_several_batches_in_the_segment_under_a_heavy_load() {
    for (load, batches, route) in [
        (HEAVY, 3, Route::Segment),
        (HEAVY, 1, Route::BySize),
        (0, 3, Route::BySize),
    ] {
        let mut replica = Replica::beside(load);
        replica.is_follower = true;
        let flushes = replica.run(1, batches * BATCH_BYTES, 20);
        assert_eq!(flushes, [(route, 1); 20]);
    }
}
