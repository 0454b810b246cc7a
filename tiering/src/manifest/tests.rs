//! A page's entry covers the same ranges as its segments, and releases them one after the other.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_types::{BrokerId, LeaderEpoch};
use uuid::Uuid;

use super::*;
use crate::lineage::{LocalLog, agreed_end_offset, compare, first_held_offset, holder};
use crate::planner::tests::remote_segment;

const LEADER: (BrokerId, LeaderEpoch) = (BrokerId(1), LeaderEpoch(9));

fn entry(page: &ManifestPage) -> RemoteLogSegmentMetadata {
    let id = RemoteLogSegmentId(Uuid::from_u128(1 << 100));
    entry_of(id, page, Extent::own(9, 9), LEADER, 0).unwrap()
}

/// Leader epochs that begin at ascending offsets.
fn lineage(random: &mut StdRng, end: Offset) -> Vec<EpochStart> {
    let (mut epoch, mut start_offset) = (0, 0);
    let mut lineage = Vec::new();
    while start_offset < end {
        lineage.push(EpochStart {
            epoch: LeaderEpoch(epoch),
            start_offset,
        });
        epoch += random.random_range(1..3);
        start_offset += random.random_range(1..60);
    }
    lineage
}

/// Segments of one history, without a hole; some overlap.
fn segments(random: &mut StdRng, lineage: &[EpochStart]) -> Vec<RemoteLogSegmentMetadata> {
    let (mut segments, mut end) = (Vec::new(), random.random_range(0..30));
    for number in 0..random.random_range(2..12) {
        let base: Offset = end - random.random_range(0..4).min(end);
        end = base.max(end) + random.random_range(1..20);
        let within = lineage.iter().rposition(|e| e.start_offset <= base);
        let epochs = lineage.iter().skip(within.unwrap_or(0));
        segments.push(RemoteLogSegmentMetadata {
            id: RemoteLogSegmentId(Uuid::from_u128(number)),
            segment_leader_epochs: epochs
                .take_while(|e| e.start_offset < end)
                .copied()
                .collect(),
            ..remote_segment(base, end)
        });
    }
    segments.sort_by_key(|s| (s.base_offset, s.id));
    segments
}

#[test]
fn an_entry_covers_the_same_ranges_as_its_segments() {
    for seed in 0..3000 {
        let random = &mut StdRng::seed_from_u64(seed);
        let history = lineage(random, 250);
        let segments = segments(random, &history);
        let page = ManifestPage::new(segments.clone()).unwrap();
        let entry = entry(&page);
        // The same history, or one that parts from it.
        let parted = random.random_range(0..300);
        let mut own: Vec<_> = history.clone();
        own.retain(|e| e.start_offset < parted);
        own.push(EpochStart {
            epoch: LeaderEpoch(1000),
            start_offset: parted,
        });
        let local_start_offset = random.random_range(0..250);
        let local = LocalLog {
            lineage: &own,
            log_start_offset: random.random_range(0..=local_start_offset),
            local_start_offset,
            end_offset: random.random_range(local_start_offset..300),
        };
        let page_only = [&entry];
        assert_eq!(
            compare(page_only, &local),
            compare(&segments, &local),
            "{seed}"
        );
        let held = first_held_offset(&segments, &local);
        assert_eq!(first_held_offset(page_only, &local), held, "{seed}");
        let agreed = agreed_end_offset(&segments, &local);
        assert_eq!(agreed_end_offset(page_only, &local), agreed, "{seed}");
        let bytes = distinct_bytes(&segments, 0);
        assert_eq!(
            (entry.log_bytes(), entry.segment_count()),
            (bytes, segments.len() as u64)
        );
        for offset in 0..300 {
            let found = page.holder(&entry, offset, &own);
            assert_eq!(
                found,
                holder(segments.iter(), offset, &own),
                "{seed}, {offset}"
            );
        }
    }
}

#[test]
fn a_page_gives_out_its_segments_once_and_names_the_rest() {
    for seed in 0..500 {
        let random = &mut StdRng::seed_from_u64(seed);
        let history = lineage(random, 250);
        let segments = segments(random, &history);
        let page = ManifestPage::new(segments.clone()).unwrap();
        let mut entry = entry(&page);
        if random.random_range(0..3) == 0 {
            // A diverging history was truncated.
            entry.end_offset = random.random_range(entry.base_offset + 1..=entry.end_offset);
        }
        let mut given = Vec::new();
        loop {
            let until = random.random_range(0..300);
            let taken = page.take(&entry, until, random.random_range(1..4));
            given.extend(taken.segments.iter().map(|s| s.id));
            let Some(rest) = taken.rest else { break };
            assert_eq!(rest.end_offset, entry.end_offset);
            assert!(rest.base_offset >= entry.base_offset);
            let named = page.named_by(&rest);
            assert!(
                named
                    .iter()
                    .all(|s| !given.contains(&s.id) && page.names(&rest, s.id))
            );
            assert_eq!(rest.segment_count(), named.len() as u64);
            assert!(named.iter().all(|s| s.end_offset <= rest.end_offset));
            assert_eq!(
                taken.segments.is_empty(),
                rest.base_offset == entry.base_offset
            );
            entry = rest;
        }
        let all: Vec<_> = segments.iter().map(|s| s.id).collect();
        assert_eq!(given, all, "{seed}");
    }
}

/// Invariant 9: corrupt bytes give an error or a result, and never a panic.
#[test]
fn no_bytes_of_a_page_panic() {
    let random = &mut StdRng::seed_from_u64(1);
    let history = lineage(random, 250);
    let page = ManifestPage::new(segments(random, &history)).unwrap();
    let good = page.encode();
    assert_eq!(ManifestPage::decode(&good), Ok(page.clone()));
    for at in 0..good.len() {
        assert!(ManifestPage::decode(&good[..at]).is_err(), "cut at {at}");
        for bit in 0..8 {
            let mut bad = good.to_vec();
            bad[at] ^= 1 << bit;
            if let Ok(read) = ManifestPage::decode(&bad) {
                let entry = entry(&page);
                let _ = (read.named_by(&entry), read.take(&entry, 50, 2));
            }
        }
    }
}

#[test]
fn a_page_is_written_when_its_segments_have_cost_enough() {
    let chain = |count: i64| (0..count).map(|n| remote_segment(n * 10, n * 10 + 10));
    let planned = |entries: &[RemoteLogSegmentMetadata]| {
        let entries: Vec<_> = entries.iter().collect();
        plan_page(&entries)
    };
    // Two requests each; the newest eight stay.
    let enough: Vec<_> = chain(136).collect();
    assert_eq!(planned(&enough[1..]), None);
    assert_eq!(planned(&enough), Some(0..128));
    // Segments in many parts cost more.
    let large = enough.iter().take(30).cloned().map(|mut segment| {
        segment.contents = Contents::own((1 << 30, 1), (1, 1));
        segment
    });
    assert_eq!(planned(&large.collect::<Vec<_>>()), Some(0..22));
    // A gap ends a page: it has no side object from which it could be made anew.
    let mut gap = chain(200).collect::<Vec<_>>();
    gap[20].contents = Contents::Gap;
    assert_eq!(planned(&gap), Some(21..192));
    let mut hole = chain(200).collect::<Vec<_>>();
    hole.remove(20);
    assert_eq!(planned(&hole), Some(20..191));
    // A page that is not full is written again with more segments, and a full one stays.
    for (inside, from) in [(500, 0), (950, 1)] {
        let page = ManifestPage::new(chain(inside).collect()).unwrap();
        let live = chain(inside + 200).skip(inside as usize);
        let entries: Vec<_> = [entry(&page)].into_iter().chain(live).collect();
        assert_eq!(planned(&entries), Some(from..193), "{inside}");
    }
}
