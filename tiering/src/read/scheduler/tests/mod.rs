//! Properties of the scheduler, with readers of any speed on a simulated clock.

mod consumers;
mod patterns;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const MIB: u64 = 1 << 20;
const BUDGET: u64 = 128 * MIB;
const STEP_MS: u64 = 50;

#[derive(Clone, Copy, Debug)]
struct Client {
    tenant: TenantId,
    first_step: u64,
    /// The client pauses after an empty response too.
    is_impatient: bool,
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
    longest_wait_ms: u64,
    dropped_bytes: u64,
}

const BUSY: Client = Client {
    tenant: 0,
    first_step: 0,
    is_impatient: false,
    partitions: 1,
    interval_steps: 1,
    min_turn_bytes: MIB,
    last_step: u64::MAX,
};

/// A turn arrives within a step. A fetch takes a mebibyte of each partition, or waits.
fn simulate(clients: &[Client], steps: u64) -> Vec<Partition> {
    let mut scheduler = Scheduler::new(BUDGET);
    let mut all = Vec::new();
    for (reader, client) in clients.iter().enumerate() {
        all.extend((0..client.partitions).map(|_| Partition {
            reader,
            ..Partition::default()
        }));
    }
    let mut due: Vec<u64> = clients.iter().map(|client| client.first_step).collect();
    for step in 0..steps {
        let now_ms = step * STEP_MS;
        for own in all.chunk_by_mut(|a, b| a.reader == b.reader) {
            let reader = own[0].reader;
            if !(due[reader]..clients[reader].last_step).contains(&step) {
                continue;
            }
            own[0].longest_wait_ms = own[0].longest_wait_ms.max((step - due[reader]) * STEP_MS);
            if clients[reader].is_impatient {
                due[reader] = step + clients[reader].interval_steps;
            }
            for partition in own {
                let id = *partition
                    .stream
                    .get_or_insert_with(|| scheduler.open(reader as u64, clients[reader].tenant));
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
            scheduler.end_pass(reader as u64);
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
                    partition.dropped_bytes += std::mem::take(&mut partition.held_bytes);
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
    all
}

fn clients(
    interval_steps: impl Strategy<Value = u64>,
    last_step: impl Strategy<Value = u64>,
) -> impl Strategy<Value = Vec<Client>> {
    vec(
        (
            0..4_u64,
            0..40_u64,
            1..30_usize,
            interval_steps,
            1..=5 * MIB,
            last_step,
        )
            .prop_map(
                |(tenant, first_step, partitions, interval_steps, min_turn_bytes, last_step)| {
                    Client {
                        tenant,
                        first_step,
                        is_impatient: false,
                        partitions,
                        interval_steps,
                        min_turn_bytes,
                        last_step,
                    }
                },
            ),
        1..40,
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn busy_readers_lose_no_download_and_reach_every_partition(all in clients(Just(1), Just(u64::MAX))) {
        let partitions = simulate(&all, 500);
        prop_assert!(partitions.iter().all(|one| one.dropped_bytes == 0));
        prop_assert!(partitions.iter().all(|one| one.delivered_bytes > 0));
    }

    #[test]
    fn slow_and_stopped_readers_starve_no_other(all in clients(1..200_u64, 0..2000_u64)) {
        prop_assert!(simulate(&all, 1000).iter().all(|one| one.longest_wait_ms <= 3 * PATIENCE_MS));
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
}

#[test]
fn the_partitions_of_a_reader_advance_together() {
    let partitions = simulate(
        &[Client {
            partitions: 1000,
            ..BUSY
        }],
        1500,
    );
    let delivered = || partitions.iter().map(|one| one.delivered_bytes);
    let least = delivered().min().unwrap();
    assert!(least > SHORT_TURN_BYTES && delivered().max().unwrap() <= least + SHORT_TURN_BYTES);
}

/// So many readers fetch every 20 s, and a busy reader joins them. Returns its partition, and theirs.
fn beside_slow_readers(count: u64, tenant_of: fn(u64) -> TenantId) -> (Partition, Vec<Partition>) {
    let slow = (1..=count).map(|number| Client {
        tenant: tenant_of(number),
        first_step: number % 100,
        is_impatient: true,
        interval_steps: 400,
        ..BUSY
    });
    let bystander = Client {
        first_step: 100,
        ..BUSY
    };
    let mut partitions = simulate(&slow.chain([bystander]).collect::<Vec<_>>(), 1000);
    (partitions.pop().unwrap(), partitions)
}

#[test]
fn the_slow_readers_of_one_tenant_delay_no_other_tenant() {
    let (alone, _) = beside_slow_readers(0, |_| 1);
    for count in [30, 300, 1000] {
        let (bystander, slow) = beside_slow_readers(count, |_| 1);
        assert_eq!(bystander.longest_wait_ms, alone.longest_wait_ms, "{count}");
        assert_eq!(bystander.dropped_bytes, 0, "{count}");
        assert!(
            bystander.delivered_bytes >= alone.delivered_bytes * 9 / 10,
            "{count}"
        );
        assert!(slow.iter().filter(|one| one.delivered_bytes > 0).count() >= 30);
    }
}

#[test]
fn readers_that_do_not_come_for_their_records_keep_only_half_of_the_memory() {
    let (bystander, slow) = beside_slow_readers(300, |number| number);
    assert!(
        bystander.longest_wait_ms <= 3 * PATIENCE_MS,
        "{}",
        bystander.longest_wait_ms
    );
    assert!(slow.iter().filter(|one| one.delivered_bytes > 0).count() >= 64);
}

#[test]
fn small_tenants_leave_a_large_one_its_read_ahead() {
    let readers = (0..47_u64).map(|number| (number.min(15), 1));
    let shares = Shares::new(BUDGET, readers);
    assert_eq!([0, 15].map(|id| shares.reader_bytes(id) / MIB), [7, 2]);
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
        (0..2).for_each(|reader| scheduler.end_pass(reader));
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
    for (reader, asked_from, held) in [(1, 0, &[74, 54][..]), (0, 200, &[127])] {
        let mut scheduler = Scheduler::new(BUDGET);
        let mut streams: Vec<_> = (0..200).map(|_| scheduler.open(0, 0)).collect();
        assert_eq!(keep_asking(&mut scheduler, &streams, 0), [96]);
        streams.extend((0..200).map(|_| scheduler.open(reader, reader)));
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
    let streams: Vec<_> = (0..200)
        .map(|number| scheduler.open(number % 2, 0))
        .collect();
    assert_eq!(keep_asking(&mut scheduler, &streams, 0), [2, 2]);
}

/// The bytes that a partition delivers in six seconds, while the GET of another one hangs.
fn delivered_beside_hung_download(mut scheduler: Scheduler, fetch_bytes: u64) -> u64 {
    let hung = scheduler.open(0, 0);
    let healthy = scheduler.open(0, 0);
    let demand = |missing_bytes| Demand {
        missing_bytes,
        ahead_bytes: 192 * MIB,
    };
    let mut arrived_bytes = 0;
    let mut delivered_bytes = 0;
    for now_ms in (0..6000).step_by(50) {
        scheduler.ask(hung, demand(fetch_bytes), now_ms);
        let missing_bytes = if arrived_bytes == 0 { fetch_bytes } else { 0 };
        scheduler.ask(healthy, demand(missing_bytes), now_ms);
        scheduler.deliver(healthy, arrived_bytes);
        delivered_bytes += std::mem::take(&mut arrived_bytes);
        scheduler.end_pass(0);
        while let Some(Decision::Grant { stream, bytes }) = scheduler.decide(now_ms) {
            scheduler.request(stream);
            if stream == healthy {
                arrived_bytes += bytes;
            }
        }
    }
    delivered_bytes
}

#[test]
fn a_download_that_hangs_leaves_the_credit_to_the_other_partitions() {
    for wasted_bytes in [0, BUDGET] {
        for fetch_bytes in [100_000, MIB] {
            let mut scheduler = Scheduler::new(BUDGET);
            scheduler.advance.note_wasted(wasted_bytes);
            let bytes = delivered_beside_hung_download(scheduler, fetch_bytes);
            assert!(bytes >= BUDGET, "{wasted_bytes}, {fetch_bytes}: {bytes}");
        }
    }
}

/// A search visits every reader, under a lock that the threads of all connections need.
#[test]
fn waiting_fetches_that_a_stall_has_made_late_cause_no_search_each() {
    for readers in [1_000, 3_000] {
        let mut scheduler = Scheduler::new(8 * MIB);
        let demand = Demand {
            missing_bytes: MIB,
            ahead_bytes: 0,
        };
        let streams: Vec<_> = (0..readers).map(|id| (id, scheduler.open(id, 0))).collect();
        for (reader, stream) in &streams {
            scheduler.request_again(*stream, MIB);
            scheduler.ask(*stream, demand, 0);
            scheduler.end_pass(*reader);
        }
        while scheduler.decide(0).is_some() {}
        // The downloads hang, and a round of all fetches takes longer than a pause.
        let round_ms = 2 * PAUSED_MS;
        let mut searches = 0;
        for (reader, stream) in &streams {
            let now_ms = PAUSED_MS / 2 + reader * round_ms / readers;
            if scheduler.streams.contains_key(stream) {
                scheduler.ask(*stream, demand, now_ms);
                scheduler.end_pass(*reader);
                searches += u64::from(!scheduler.is_settled);
                while scheduler.decide(now_ms).is_some() {}
            }
        }
        assert!(searches <= round_ms / SEARCH_INTERVAL_MS, "{searches}");

        let newcomer = scheduler.open(readers, 1);
        let now_ms = PAUSED_MS / 2 + round_ms;
        scheduler.ask(newcomer, demand, now_ms);
        scheduler.end_pass(readers);
        let decision = scheduler.decide(now_ms);
        assert!(
            matches!(decision, Some(Decision::Grant { stream, .. }) if stream == newcomer),
            "another tenant does not wait behind them: {decision:?}"
        );
    }
}
