//! Searches in segments whose batches are made on demand, compared with a scan.

use std::ops::Range;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_tiering::cache::FetchError;
use strandline_tiering::side::{SectionKind, SideBuilder};
use strandline_types::sync::Mutex;
use strandline_types::{
    BrokerId, Contents, EpochStart, LeaderEpoch, ObjectKind, Offset, RemoteLogSegmentId,
    RemoteLogSegmentMetadata, RemoteLogSegmentState, TopicId, TopicIdPartition,
};
use strandline_wire::batch::{BatchBuilder, BatchHeader, RecordToWrite, crc32c, patch_for_append};
use strandline_wire::compression::Compression;

use super::{LookupKey, LookupResults, Objects, RangeLookup, first_batch};
use crate::upload::sections::{Claimed, Sections};

const BASE_OFFSET: Offset = 5000;
const START_MS: i64 = 1_700_000_000_000;
const EPOCH: i32 = 3;
const MAX_BYTES: u64 = 300_000;

/// A batch of one record.
#[derive(Clone, Copy)]
struct Batch {
    offset: Offset,
    timestamp: i64,
    value_bytes: usize,
}

impl Batch {
    fn bytes(self) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&RecordToWrite {
            timestamp: self.timestamp,
            value: Some(vec![0; self.value_bytes].into()),
            ..RecordToWrite::default()
        });
        let (bytes, header) = builder.build_with_header();
        [&patch_for_append(&header, self.offset, EPOCH), &bytes[16..]].concat()
    }
}

#[derive(Clone, Copy, Debug)]
struct Flip {
    kind: ObjectKind,
    bit: u64,
    /// Only the first response with that byte is corrupt.
    is_in_transit: bool,
}

struct Segment {
    metadata: RemoteLogSegmentMetadata,
    /// Each with its position.
    batches: Vec<(u64, Batch)>,
    side: Bytes,
    flip: Mutex<Option<Flip>>,
    gets: Mutex<Vec<(ObjectKind, Range<u64>)>>,
}

impl Segment {
    fn new(index_interval_bytes: u64, planned: impl Iterator<Item = Batch>) -> Self {
        let mut sections = Sections::new(Claimed {
            base_offset: BASE_OFFSET,
            index_interval_bytes,
            ..Claimed::default()
        });
        let mut templates = std::collections::HashMap::new();
        let mut batches = Vec::new();
        let mut log_bytes = 0;
        for batch in planned {
            let template = templates.entry(batch.value_bytes);
            let header = BatchHeader {
                base_offset: batch.offset,
                max_timestamp: batch.timestamp,
                ..*template.or_insert_with(|| BatchHeader::decode(&batch.bytes()).unwrap())
            };
            sections.note(&header, None, log_bytes);
            batches.push((log_bytes, batch));
            log_bytes += header.size() as u64;
        }
        let walked = sections.finish();
        let side = SideBuilder::default()
            .section(SectionKind::OffsetIndex, walked.offset_index)
            .section(SectionKind::TimeIndex, walked.time_index)
            .section(SectionKind::Keys, vec![7; 100_000])
            .section(SectionKind::TopicName, "t")
            .build();
        let small = batches.iter().take_while(|_| log_bytes < MAX_BYTES);
        let log: Vec<u8> = small.flat_map(|(_, batch)| batch.bytes()).collect();
        let metadata = RemoteLogSegmentMetadata {
            id: RemoteLogSegmentId(uuid::Uuid::nil()),
            partition: TopicIdPartition {
                topic_id: TopicId::default(),
                partition: 0,
            },
            base_offset: BASE_OFFSET,
            end_offset: batches.last().unwrap().1.offset + 1,
            max_timestamp_ms: walked.max_timestamp_ms,
            broker_id: BrokerId(1),
            leader_epoch: LeaderEpoch(EPOCH),
            event_timestamp_ms: 0,
            segment_leader_epochs: vec![EpochStart {
                epoch: LeaderEpoch(EPOCH),
                start_offset: 0,
            }],
            state: RemoteLogSegmentState::CopySegmentFinished,
            contents: Contents::own(
                (log_bytes, crc32c(&log)),
                (side.len() as u64, crc32c(&side)),
            ),
        };
        Self {
            metadata,
            batches,
            side,
            flip: Mutex::default(),
            gets: Mutex::default(),
        }
    }

    fn of_times(value_bytes: usize, times: impl Iterator<Item = i64>) -> Self {
        let batches = (BASE_OFFSET..).zip(times).map(|(offset, time)| Batch {
            offset,
            timestamp: START_MS + time,
            value_bytes,
        });
        Self::new(4096, batches)
    }

    fn scan(&self, at: i64, from: Offset) -> RangeLookup {
        let mut batches = self.batches.iter().map(|(_, batch)| batch);
        let found = batches.find(|batch| batch.timestamp >= at && batch.offset >= from);
        found.map_or(RangeLookup::NoBatch, |b| {
            RangeLookup::Batch(b.bytes().into())
        })
    }

    fn search(&self, at: i64, from: Offset, earlier_ms: i64) -> RangeLookup {
        self.gets.lock().clear();
        let searching = first_batch(self, &self.metadata, at, from, earlier_ms);
        searching.now_or_never().unwrap().unwrap()
    }

    /// The GETs and the bytes of a search that must succeed.
    fn cost(&self, at: i64, earlier_ms: i64) -> (usize, u64) {
        let is_right = self.search(at, 0, earlier_ms) == self.scan(at, 0);
        let gets = self.gets.lock();
        assert!(is_right, "at {}: {gets:?}", at - START_MS);
        (gets.len(), gets.iter().map(|(_, r)| r.end - r.start).sum())
    }

    fn log(&self, range: &Range<u64>) -> Vec<u8> {
        let first = self.batches.partition_point(|(at, _)| *at <= range.start) - 1;
        let batches = self.batches[first..].iter();
        let mut bytes = Vec::new();
        for (_, batch) in batches.take_while(|(at, _)| *at < range.end) {
            bytes.extend(batch.bytes());
        }
        let skipped = (range.start - self.batches[first].0) as usize;
        bytes[skipped..][..(range.end - range.start) as usize].to_vec()
    }
}

impl Objects for Segment {
    fn get<'a>(
        &'a self,
        _: &'a RemoteLogSegmentMetadata,
        kind: ObjectKind,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Vec<u8>, FetchError>> {
        if kind == ObjectKind::Log && range.end > self.metadata.log_bytes() {
            let error = FetchError::OutOfBounds {
                key: String::new(),
                position: range.end,
            };
            return ready(Err(error)).boxed();
        }
        let mut bytes = match kind {
            ObjectKind::Log => self.log(&range),
            _ => self.side[range.start as usize..range.end as usize].to_vec(),
        };
        let mut flip = self.flip.lock();
        if let Some(one) = flip.filter(|f| f.kind == kind && range.contains(&(f.bit / 8))) {
            bytes[(one.bit / 8 - range.start) as usize] ^= 1 << (one.bit % 8);
            flip.take_if(|one| one.is_in_transit);
        }
        self.gets.lock().push((kind, range));
        ready(Ok(bytes)).boxed()
    }
}

/// Batches of many sizes with disordered timestamps. Compaction leaves up to `max_gap` offsets between them.
fn disordered(random: &mut StdRng, count: i64, max_gap: i64) -> Segment {
    let mut offset = BASE_OFFSET - 1;
    let batches = (0..count).map(|number| {
        offset += 1 + random.random_range(0..=max_gap);
        let time = START_MS + number * 1000 + random.random_range(0..20_000);
        Batch {
            offset,
            timestamp: if number % 17 == 5 { -1 } else { time },
            value_bytes: random.random_range(0..100),
        }
    });
    Segment::new(300, batches)
}

#[test]
fn a_search_finds_the_batch_that_a_scan_finds() {
    let mut random = StdRng::seed_from_u64(1);
    for (count, max_gap) in [(100, 3), (3000, 0), (3000, 3), (30_000, 0), (30_000, 3)] {
        let segment = disordered(&mut random, count, max_gap);
        let metadata = &segment.metadata;
        for _ in 0..100 {
            let at = random.random_range(START_MS - 10..=metadata.max_timestamp_ms);
            segment.cost(at, [-1, 0, START_MS, i64::MAX][at as usize % 4]);
            let from = random.random_range(BASE_OFFSET..metadata.end_offset - 50);
            let found = segment.search(at, from, -1);
            let may_need_chunks = max_gap > 0 && found == RangeLookup::NeedsChunks;
            assert!(
                may_need_chunks || found == segment.scan(at, from),
                "{at} {from}"
            );
        }
        segment.cost(0, -1);
        segment.cost(metadata.max_timestamp_ms, -1);
    }
}

#[test]
fn a_search_of_any_segment_costs_a_few_gets_and_300_kb_at_most() {
    let mut random = StdRng::seed_from_u64(2);
    let steady = |count: i64| (0..count).map(|number| number * 100);
    // A day of records, of which nearly all arrive in its last minutes.
    let burst = (0..60_000).map(|number: i64| number.min(1000) * 86_400 + number);
    let one_from_the_future = steady(60_000).map(|time| if time == 500 { 1 << 40 } else { time });
    for (name, segment, max_gets) in [
        ("100 kB", Segment::of_times(1000, steady(100)), 1),
        ("4 MB", Segment::of_times(16_000, steady(250)), 2),
        ("100 kB batches", Segment::of_times(100_000, steady(100)), 3),
        ("130 kB batches", Segment::of_times(130_000, steady(100)), 3),
        ("1 GB", Segment::of_times(16_000, steady(65_000)), 5),
        ("small batches", Segment::of_times(1000, steady(300_000)), 5),
        (
            "equal times",
            Segment::of_times(16_000, steady(65_000).map(|t| t / 900)),
            6,
        ),
        ("burst", Segment::of_times(16_000, burst), 14),
        ("future", Segment::of_times(16_000, one_from_the_future), 4),
    ] {
        for _ in 0..30 {
            let (_, batch) = segment.batches[random.random_range(0..segment.batches.len())];
            let (gets, bytes) = segment.cost(batch.timestamp, START_MS - 100);
            let all = segment.gets.lock();
            assert!(
                gets <= max_gets && bytes <= MAX_BYTES,
                "{name}: {bytes} bytes in {all:?}"
            );
        }
    }
}

#[test]
fn a_batch_of_the_default_maximum_is_read_alone_and_a_larger_one_needs_chunks() {
    let segment = Segment::of_times(1_048_000, 0..5);
    assert!(segment.cost(START_MS + 3, -1).1 < 1_100_000);
    segment.cost(START_MS + 1, -1);
    let segment = Segment::of_times(1_100_000, 0..5);
    assert_eq!(
        segment.search(START_MS + 3, 0, -1),
        RangeLookup::NeedsChunks
    );
}

#[test]
fn a_truncated_segment_yields_no_batch_behind_its_end() {
    for value_bytes in [100, 10_000] {
        let mut segment = Segment::of_times(value_bytes, 0..100);
        segment.metadata.end_offset = BASE_OFFSET + 50;
        segment.cost(START_MS + 49, -1);
        let found = segment.search(START_MS + 50, 0, -1);
        assert!(!matches!(found, RangeLookup::Batch(_)));
    }
}

/// Flips each bit of the table, and of the entries and headers around the result.
#[test]
fn no_flipped_bit_changes_the_result() {
    let mut random = StdRng::seed_from_u64(3);
    for max_gap in [0, 20] {
        let segment = disordered(&mut random, 12_000, max_gap);
        let number_at =
            |at: usize| u32::from_be_bytes(segment.side[at..at + 4].try_into().unwrap());
        let [offsets, times, keys] = [16, 32, 48].map(|at| number_at(at) as usize);
        for number in [7001, 9500] {
            let at = START_MS + number * 1000;
            let right = segment.scan(at, 0);
            let found = segment.batches.iter().position(|(_, b)| b.timestamp >= at);
            let found = found.unwrap();
            let relative = (segment.batches[found].1.offset - BASE_OFFSET) as u32;
            let near = |entries: Range<usize>, size: usize, offset_at: usize| {
                let mut starts = entries.step_by(size);
                let start = starts
                    .find(|at| number_at(at + offset_at) >= relative)
                    .unwrap();
                (
                    ObjectKind::Side,
                    (start - 2 * size) as u64..(start + 2 * size) as u64,
                )
            };
            let mut places = vec![
                (ObjectKind::Side, 0..76),
                near(offsets..times, 8, 0),
                near(times..keys, 12, 8),
            ];
            let headers = segment.batches[found - 4..found + 2].iter();
            places.extend(headers.map(|(at, _)| (ObjectKind::Log, *at..at + 43)));
            let mut noticed = 0;
            for (kind, bytes) in places {
                for bit in bytes.start * 8..bytes.end * 8 {
                    // Within a gap, a stored base offset has nothing to contradict it.
                    let is_in_transit = max_gap > 0 && kind == ObjectKind::Log;
                    let flip = Flip {
                        kind,
                        bit,
                        is_in_transit,
                    };
                    *segment.flip.lock() = Some(flip);
                    let result = segment.search(at, 0, START_MS);
                    noticed += usize::from(result == RangeLookup::NeedsChunks);
                    assert!(
                        result == right || result == RangeLookup::NeedsChunks,
                        "{flip:?}"
                    );
                }
            }
            assert!(noticed > 1000, "{noticed}");
            *segment.flip.lock() = None;
            segment.cost(at, START_MS);
        }
    }
}

#[test]
fn results_are_bounded_and_one_in_use_stays() {
    let segment = Segment::of_times(1, 0..1).metadata;
    let key = |timestamp| LookupKey {
        partition: segment.partition,
        segment: segment.id,
        timestamp,
        offsets: 0..1,
        last_epoch: None,
    };
    let results = LookupResults::default();
    results.insert(key(0), Some((1, 2, 3)));
    for timestamp in 1..100_000 {
        results.insert(key(timestamp), None);
        assert_eq!(results.get(&key(0)), Some(Some((1, 2, 3))));
    }
    assert_eq!(results.get(&key(1)), None);
    assert_eq!(results.get(&key(99_999)), Some(None));
    assert!(results.heap_bytes() < 4 << 20);
}
