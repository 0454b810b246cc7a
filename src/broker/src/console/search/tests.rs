//! Drives the merge and the scanner over random logs.

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::PartitionData;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_wire::batch::{BatchBuilder, RecordToWrite};
use strandline_wire::compression::Compression;

use super::*;

#[derive(Default)]
struct Log {
    /// Each with its end offset.
    batches: Vec<(i64, Vec<u8>)>,
    matches: Vec<i64>,
    end: i64,
}

/// Has gaps, as after compaction. Timestamps are out of order if `steps_ms` has negative values.
fn random_log(rng: &mut StdRng, steps_ms: std::ops::Range<i64>) -> Log {
    let (mut log, mut timestamp, share) = (Log::default(), 1_000_000, rng.random());
    for _ in 0..rng.random_range(0..25) {
        log.end += [0, 0, 3, 5000][rng.random_range(0..4)];
        let (mut builder, base_offset) = (BatchBuilder::new(Compression::None), log.end);
        for _ in 0..rng.random_range(1..12) {
            let is_match = rng.random_bool(share);
            timestamp += rng.random_range(steps_ms.clone());
            let value = Some(Bytes::from(if is_match { "a Needle." } else { "needles" }));
            builder.push(&RecordToWrite {
                timestamp,
                value,
                ..RecordToWrite::default()
            });
            log.matches.extend(is_match.then_some(log.end));
            log.end += 1;
        }
        let mut batch = builder.build().to_vec();
        batch[..8].copy_from_slice(&base_offset.to_be_bytes());
        log.batches.push((log.end, batch));
    }
    log
}

/// Continues a search to its end, with a limit of `fetches` in each request.
fn search_all(
    rng: &mut StdRng,
    logs: &[Log],
    direction: Direction,
    fetches: usize,
) -> Vec<preview::RecordPreview> {
    let filter = serde_json::from_value(json!({"pattern": "needle."})).unwrap();
    let mut scanner = Scanner {
        filter: Some(Filter::new(filter, strandline_decode::Dates::Numbers).unwrap()),
        ..scanner(direction, rng.random_range(1..30))
    };
    let (mut all, mut ranges) = (
        Vec::new(),
        (0..logs.len() as i32)
            .map(UnreadRange::whole)
            .collect::<Vec<_>>(),
    );
    for _ in 0..10_000 {
        let mut merge = Merge::new(direction, scanner.limit);
        for range in ranges {
            merge.add(range, Some(0..logs[range.partition as usize].end));
        }
        for _ in 0..fetches {
            let reads = merge.next_reads(rng.random_range(1..5), 1000, |partition| partition % 2);
            let Some(first) = reads.first() else {
                break;
            };
            assert!(reads.iter().all(|r| r.partition % 2 == first.partition % 2));
            let fetched = reads.iter().map(|read| {
                let batches = logs[read.partition as usize]
                    .batches
                    .iter()
                    .filter(|(end, _)| *end > read.offsets.start);
                let bytes = batches
                    .take(rng.random_range(0..5))
                    .flat_map(|(_, batch)| batch.clone());
                PartitionData::default().with_records(Some(bytes.collect()))
            });
            let progress = scanner.scan_all(&mut merge, &reads, &fetched.collect::<Vec<_>>());
            assert_eq!(progress.failures, []);
        }
        let records;
        (records, ranges) = merge.finish();
        assert!(records.len() <= scanner.limit);
        all.extend(records);
        if ranges.is_empty() {
            if direction == Direction::Backward {
                all.reverse();
            }
            return all;
        }
    }
    panic!("the search does not end");
}

fn scanner(direction: Direction, limit: usize) -> Scanner {
    Scanner {
        decoder: Decoder::default(),
        filter: None,
        direction,
        limit,
        shown_bytes: 100,
        began: Instant::now(),
        budget: Duration::MAX,
    }
}

#[test]
fn a_partition_without_data_keeps_its_turn_and_a_failed_one_keeps_its_range() {
    let mut merge = Merge::new(Direction::Forward, 10);
    for partition in 0..5 {
        merge.add(UnreadRange::whole(partition), Some(0..1));
    }
    let reads = merge.next_reads(4, 1000, |_| ());
    let fetched = [0, 0, 6, 0].map(|code| PartitionData::default().with_error_code(code));
    let progress = scanner(Direction::Forward, 10).scan_all(&mut merge, &reads, &fetched);
    assert!(matches!(progress.failures[..], [(2, _)]));
    let next = merge.next_reads(5, 1000, |_| ());
    let turns: Vec<_> = next.iter().map(|read| read.partition).collect();
    assert_eq!(turns, [0, 1, 3, 4]);
    assert_eq!(merge.finish().1.len(), 5);
}

#[test]
fn a_search_waits_for_a_late_partition_but_only_once_for_a_hung_store() {
    let mut merge = Merge::new(Direction::Forward, 10);
    for partition in 0..3 {
        merge.add(UnreadRange::whole(partition), Some(0..1));
    }
    let turns = [(); 25].map(|()| {
        let reads = merge.next_reads(1, 1000, |_| ());
        scanner(Direction::Forward, 10).scan_all(&mut merge, &reads, &[PartitionData::default()]);
        reads[0].partition
    });
    assert_eq!(turns[..21], [0; 21]);
    assert_eq!(turns[21..], [1, 2, 0, 1]);
}

#[test]
fn continued_searches_return_every_match_once_whatever_their_budget() {
    for seed in 0..300 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let logs: Vec<_> = (0..=seed % 8).map(|_| random_log(rng, -5..9)).collect();
        for direction in [Direction::Forward, Direction::Backward] {
            let found = search_all(rng, &logs, direction, [1, 3, 1000][seed as usize % 3]);
            for (log, partition) in logs.iter().zip(0..) {
                let offsets = found
                    .iter()
                    .filter(|r| r.partition == partition)
                    .map(|r| r.offset);
                assert_eq!(
                    offsets.collect::<Vec<_>>(),
                    log.matches,
                    "seed {seed}, {direction:?}"
                );
            }
        }
    }
}

#[test]
fn partitions_are_merged_by_timestamp_while_the_budget_lasts() {
    for seed in 0..100 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let logs: Vec<_> = (0..7).map(|_| random_log(rng, 0..9)).collect();
        for direction in [Direction::Forward, Direction::Backward] {
            let found = search_all(rng, &logs, direction, 100_000);
            assert!(
                found.is_sorted_by_key(|record| record.timestamp),
                "seed {seed}, {direction:?}"
            );
        }
    }
}
