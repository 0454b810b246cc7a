//! The bytes, the GETs and the simulated time that each way of reading history costs.

use super::consumers::{Consumer, Outcome, replay, sequential};

const MB: u64 = 1_000_000;
const LIMIT_MS: u64 = 40_000;

#[test]
fn a_sequential_replay_downloads_each_byte_once_in_large_gets() {
    for (partitions, range_bytes, gets, bytes_per_ms) in [
        (1, 1000 * MB, 40, 90_000.0),
        (16, 125 * MB, 100, 200_000.0),
        (320, 5 * MB, 500, 350_000.0),
    ] {
        let outcome = replay(&[sequential(partitions, range_bytes)], LIMIT_MS);
        assert_eq!(outcome.downloaded_bytes, partitions as u64 * range_bytes);
        assert_eq!(outcome.delivered_bytes, outcome.downloaded_bytes);
        assert!(
            outcome.gets <= gets && outcome.speed() >= bytes_per_ms,
            "{outcome:?}"
        );
    }
}

fn aligned(partitions: usize, range_bytes: u64) -> Consumer {
    Consumer {
        lead_bytes: 200_000,
        ..sequential(partitions, range_bytes)
    }
}

fn beside_sequential(consumer: Consumer) -> (Outcome, f64) {
    let control = sequential(consumer.partitions, consumer.range_bytes);
    let outcome = replay(&[consumer], LIMIT_MS);
    assert!(outcome.elapsed_ms < LIMIT_MS, "{consumer:?}: {outcome:?}");
    (
        outcome,
        outcome.speed() / replay(&[control], LIMIT_MS).speed(),
    )
}

#[test]
fn a_consumer_that_pauses_the_partitions_ahead_keeps_its_speed_and_its_downloads() {
    for (partitions, range_bytes) in [(32, 16 * MB), (320, 10 * MB)] {
        for (lead_bytes, late_fetches) in [(200_000, 0), (200_000, 1), (200_000, 2), (4 * MB, 1)] {
            let consumer = Consumer {
                lead_bytes,
                late_fetches,
                ..sequential(partitions, range_bytes)
            };
            let (outcome, speed) = beside_sequential(consumer);
            assert!(
                speed >= 0.7 && outcome.download_ratio() <= 1.1,
                "{consumer:?}: {speed:.2} of the speed, {outcome:?}"
            );
        }
    }
}

/// One batch of each of 320 partitions is more than the memory.
#[test]
fn paused_partitions_with_large_batches_yield_their_memory() {
    for partitions in [32, 320] {
        let (outcome, speed) = beside_sequential(Consumer {
            batch_bytes: MB,
            late_fetches: 1,
            ..aligned(partitions, 5 * MB)
        });
        assert!(
            speed >= 0.6 && outcome.download_ratio() <= 1.3,
            "{partitions}: {speed:.2} of the speed, {outcome:?}"
        );
    }
}

#[test]
fn a_consumer_that_refetches_after_each_pause_wastes_little_read_ahead() {
    for (partitions, range_bytes) in [(32, 16 * MB), (320, 5 * MB)] {
        let (outcome, _) = beside_sequential(Consumer {
            refetches: true,
            ..aligned(partitions, range_bytes)
        });
        assert!(outcome.download_ratio() <= 1.3, "{partitions}: {outcome:?}");
    }
}

#[test]
fn several_aligned_consumers_lose_no_download() {
    let consumer = Consumer {
        late_fetches: 1,
        ..aligned(32, 8 * MB)
    };
    let outcome = replay(&[consumer; 4], LIMIT_MS);
    assert_eq!(outcome.delivered_bytes, 4 * 32 * 8 * MB);
    assert!(outcome.download_ratio() <= 1.05, "{outcome:?}");
}

#[test]
fn ranges_of_any_length_waste_a_fixed_part_of_their_bytes() {
    for range_bytes in [100_000, 2 * MB, 3 * MB, 10 * MB, 30 * MB] {
        for (more_ranges, reconnects) in [(30, false), (30, true), (300, false), (300, true)] {
            let consumer = Consumer {
                more_ranges,
                reconnects,
                ..sequential(1, range_bytes)
            };
            let outcome = replay(&[consumer], 10 * LIMIT_MS);
            assert!(outcome.download_ratio() <= 1.8, "{consumer:?}: {outcome:?}");
        }
    }
}

#[test]
fn slow_readers_lose_no_download_and_read_little_ahead() {
    for (count, partitions) in [(16, 1), (16, 8), (160, 1), (160, 2)] {
        for sleep_ms in [1_000, 3_000] {
            let slow = |number: u64| Consumer {
                start_ms: 30 * number,
                sleep_ms,
                ..sequential(partitions, 1_000_000 * MB)
            };
            let outcome = replay(&(0..count).map(slow).collect::<Vec<_>>(), LIMIT_MS);
            assert!(
                outcome.download_ratio() <= 1.2 && outcome.revocations == 0,
                "{count} x {partitions}, {sleep_ms} ms: {outcome:?}"
            );
        }
    }
}
