//! Properties of the scheduler, with readers of any speed on a simulated clock.

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const MIB: u64 = 1 << 20;
const BUDGET: u64 = 128 * MIB;
const STEP_MS: u64 = 50;

#[derive(Clone, Copy, Debug)]
struct Client {
    partitions: usize,
    interval_steps: u64,
    min_turn_bytes: u64,
    /// The client stops fetching at this step, and stays connected.
    last_step: u64,
}

#[derive(Default)]
struct Partition {
    reader: usize,
    stream: Option<StreamId>,
    held_bytes: u64,
    sequential_bytes: u64,
    delivered_bytes: u64,
}

#[derive(Default)]
struct Outcome {
    partitions: Vec<Partition>,
    dropped_bytes: u64,
    longest_wait_ms: u64,
}

/// A turn arrives within a step. A fetch takes a mebibyte of each partition, or waits.
fn simulate(clients: &[Client], steps: u64) -> Outcome {
    let mut scheduler = Scheduler::new(BUDGET);
    let mut outcome = Outcome::default();
    let all = &mut outcome.partitions;
    for (reader, client) in clients.iter().enumerate() {
        all.extend((0..client.partitions).map(|_| Partition {
            reader,
            ..Partition::default()
        }));
    }
    let mut due: Vec<u64> = (0..clients.len() as u64).collect();
    for step in 0..steps {
        let now_ms = step * STEP_MS;
        for own in all.chunk_by_mut(|a, b| a.reader == b.reader) {
            let reader = own[0].reader;
            if !(due[reader]..clients[reader].last_step).contains(&step) {
                continue;
            }
            outcome.longest_wait_ms = outcome.longest_wait_ms.max((step - due[reader]) * STEP_MS);
            for partition in own {
                let id = *partition
                    .stream
                    .get_or_insert_with(|| scheduler.open(reader as u64));
                let bytes = partition.held_bytes.min(MIB);
                scheduler.ask(
                    id,
                    Demand {
                        missing_bytes: if bytes == 0 { MIB } else { 0 },
                        ahead_bytes: 16 * partition.sequential_bytes,
                    },
                    now_ms,
                );
                if bytes > 0 {
                    scheduler.deliver(id, bytes);
                    partition.held_bytes -= bytes;
                    partition.sequential_bytes += bytes;
                    partition.delivered_bytes += bytes;
                    due[reader] = step + clients[reader].interval_steps;
                }
            }
        }
        while let Some(decision) = scheduler.decide(now_ms) {
            let (Decision::Grant { stream, .. } | Decision::Revoke(stream)) = decision;
            let partition = all
                .iter_mut()
                .find(|one| one.stream == Some(stream))
                .unwrap();
            let min_bytes = clients[partition.reader].min_turn_bytes;
            match decision {
                Decision::Grant { bytes, .. } if bytes < min_bytes => {
                    scheduler.release(stream, bytes);
                    scheduler.request_again(stream, min_bytes);
                }
                Decision::Grant { bytes, .. } => {
                    partition.held_bytes += bytes;
                    scheduler.request(stream);
                }
                Decision::Revoke(_) => {
                    outcome.dropped_bytes += std::mem::take(&mut partition.held_bytes);
                    partition.stream = None;
                    partition.sequential_bytes = 0;
                }
            }
            assert!(scheduler.held_bytes() <= BUDGET);
        }
        assert_eq!(
            scheduler.held_bytes(),
            all.iter().map(|one| one.held_bytes).sum::<u64>()
        );
    }
    all.iter()
        .filter_map(|one| one.stream)
        .for_each(|id| scheduler.close(id));
    assert_eq!((scheduler.held_bytes(), scheduler.readers.len()), (0, 0));
    outcome
}

fn clients(
    interval_steps: impl Strategy<Value = u64>,
    last_step: impl Strategy<Value = u64>,
) -> impl Strategy<Value = Vec<Client>> {
    vec(
        (1..30_usize, interval_steps, 1..=5 * MIB, last_step).prop_map(
            |(partitions, interval_steps, min_turn_bytes, last_step)| Client {
                partitions,
                interval_steps,
                min_turn_bytes,
                last_step,
            },
        ),
        1..40,
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn busy_readers_lose_no_download_and_reach_every_partition(all in clients(Just(1), Just(u64::MAX))) {
        let outcome = simulate(&all, 500);
        prop_assert_eq!(outcome.dropped_bytes, 0);
        prop_assert!(outcome.partitions.iter().all(|one| one.delivered_bytes > 0));
    }

    #[test]
    fn slow_and_stopped_readers_starve_no_other(all in clients(1..200_u64, 0..2000_u64)) {
        prop_assert!(simulate(&all, 1000).longest_wait_ms <= 3 * PATIENCE_MS);
    }

    #[test]
    fn gets_cover_each_range_once(wanted in vec((0..4 * MIB, 1..100_000_u64), 0..100)) {
        let ranges = wanted.iter().map(|(start, length)| *start..start + length);
        let gets = join_ranges(ranges.zip(0..).collect());
        let mut numbers: Vec<usize> = gets.iter().flatten().map(|(_, number)| *number).collect();
        numbers.sort_unstable();
        prop_assert!(numbers.into_iter().eq(0..wanted.len()));
        for pair in gets.iter().flat_map(|get| get.windows(2)) {
            prop_assert!((pair[0].0.end..=pair[0].0.end + 65_536).contains(&pair[1].0.start));
        }
    }

    #[test]
    fn hedges_stay_within_their_budget(latencies in vec(0..3000_u64, 0..500)) {
        let mut budget = HedgeBudget::default();
        let hedged = latencies.iter().filter(|ms| {
            budget.note_response(Duration::from_millis(**ms));
            budget.try_hedge()
        });
        prop_assert_eq!(hedged.count(), latencies.len() / 25);
    }
}

#[test]
fn the_partitions_of_a_reader_advance_together() {
    let outcome = simulate(
        &[Client {
            partitions: 1000,
            interval_steps: 1,
            min_turn_bytes: MIB,
            last_step: u64::MAX,
        }],
        1500,
    );
    let delivered = || outcome.partitions.iter().map(|one| one.delivered_bytes);
    let least = delivered().min().unwrap();
    assert!(least > SHORT_TURN_BYTES && delivered().max().unwrap() <= least + SHORT_TURN_BYTES);
}

#[test]
fn adjacent_ranges_make_gets_of_the_largest_size() {
    let gets = join_ranges(
        (0..70)
            .rev()
            .map(|n| (n * MIB..(n + 1) * MIB, ()))
            .collect(),
    );
    assert_eq!(gets.iter().map(Vec::len).collect::<Vec<_>>(), [32, 32, 6]);
}

/// Asks for these streams for six seconds, and takes no records. Returns the memory of each reader.
fn keep_asking(scheduler: &mut Scheduler, streams: &[StreamId], from_ms: u64) -> Vec<u64> {
    for now_ms in (from_ms..from_ms + 6000).step_by(250) {
        for id in streams {
            scheduler.ask(
                *id,
                Demand {
                    missing_bytes: MIB,
                    ahead_bytes: 0,
                },
                now_ms,
            );
        }
        while scheduler.decide(now_ms).is_some() {}
    }
    scheduler
        .readers
        .values()
        .map(|reader| reader.held_bytes / MIB)
        .collect()
}

#[test]
fn a_new_reader_gets_its_share_and_paused_streams_leave_the_spare_memory_usable() {
    for (reader, asked_from, held) in [(1, 0, &[74, 54][..]), (0, 200, &[128])] {
        let mut scheduler = Scheduler::new(BUDGET);
        let mut streams: Vec<_> = (0..200).map(|_| scheduler.open(0)).collect();
        assert_eq!(keep_asking(&mut scheduler, &streams, 0), [96]);
        streams.extend((0..200).map(|_| scheduler.open(reader)));
        assert_eq!(
            keep_asking(&mut scheduler, &streams[asked_from..], 6000),
            held
        );
    }
}

#[test]
fn a_limited_share_holds_for_all_partitions_of_a_reader_together() {
    let mut scheduler = Scheduler::new(BUDGET);
    scheduler.limit_shares(2 * MIB);
    let streams: Vec<_> = (0..200).map(|number| scheduler.open(number % 2)).collect();
    assert_eq!(keep_asking(&mut scheduler, &streams, 0), [2, 2]);
}
