//! A source that grows, compacts, expires, truncates and corrupts its log, and a mirror that restarts.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline_wire::batch::{BatchBuilder, RecordToWrite, Records, patch_for_append};
use strandline_wire::compression::Compression;

use super::*;

const MASK: i64 = 0x5a5a << 48;

struct Batch {
    header: BatchHeader,
    bytes: Vec<u8>,
}

#[derive(Default)]
struct World {
    source: Vec<Batch>,
    offsets: Range<Offset>,
    /// Every value of the source's current history, also after its removal.
    history: BTreeMap<Offset, u64>,
    written: u64,
    /// The source's end when the mirror was created.
    history_end: Offset,
    was_truncated: bool,
    /// The gaps that the copier has reported, and was told to skip.
    skipped: Vec<Range<Offset>>,
    mirror: Vec<Batch>,
}

fn batches(bytes: &[u8]) -> impl Iterator<Item = Batch> {
    split_batches(bytes)
        .map(Result::unwrap)
        .map(|(at, header)| Batch {
            header,
            bytes: bytes[at..at + header.size()].to_vec(),
        })
}

fn values(log: &[Batch]) -> BTreeMap<Offset, u64> {
    let mut values = BTreeMap::new();
    for batch in log {
        verify_crc(&batch.header, &batch.bytes).unwrap();
        let mut records = Records::new(batch.header, &batch.bytes).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            values.insert(
                record.offset,
                u64::from_be_bytes(record.value.unwrap()[..].try_into().unwrap()),
            );
        }
    }
    values
}

impl World {
    fn produce(&mut self, rng: &mut StdRng) {
        let mut builder = BatchBuilder::new(Compression::None);
        if rng.random() {
            (
                builder.producer_id,
                builder.producer_epoch,
                builder.base_sequence,
            ) = (3, 0, 0);
        }
        for offset in self.offsets.end..self.offsets.end + rng.random_range(1..4) {
            self.written += 1;
            self.history.insert(offset, self.written);
            builder.push(&RecordToWrite {
                value: Some(self.written.to_be_bytes().to_vec().into()),
                ..RecordToWrite::default()
            });
        }
        let (bytes, header) = builder.build_with_header();
        let bytes = [
            &patch_for_append(&header, self.offsets.end, 99),
            &bytes[16..],
        ]
        .concat();
        self.source.extend(batches(&bytes));
        self.offsets.end += i64::from(header.record_count);
    }

    fn truncate(&mut self, rng: &mut StdRng) {
        let kept = rng.random_range(0..self.source.len());
        let end = self.source[kept].header.base_offset;
        if end >= self.offsets.start {
            self.source.truncate(kept);
            self.history.split_off(&end);
            self.offsets.end = end;
            self.was_truncated = true;
        }
    }

    fn restart(&self) -> Copier {
        let last = self
            .mirror
            .iter()
            .rfind(|batch| !is_placeholder(&batch.header));
        let end = self
            .mirror
            .last()
            .map_or(0, |batch| batch.header.end_offset());
        Copier::new(
            end,
            last.map_or(
                Tail::Fresh {
                    history_end: self.history_end,
                },
                |last| Tail::Batch(last.header),
            ),
        )
    }

    fn fetch(&mut self, copier: &mut Copier, rules: Rules, rng: &mut StdRng) -> Result<(), Fault> {
        let offset = copier.fetch_offset();
        if !(self.offsets.start..=self.offsets.end).contains(&offset) {
            return copier.out_of_range(self.offsets.clone());
        }
        let wanted = self
            .source
            .iter()
            .filter(|batch| batch.header.last_offset() >= offset);
        let mut bytes: Vec<_> = wanted.flat_map(|batch| batch.bytes.clone()).collect();
        bytes.truncate(rng.random_range(130..600));
        let is_corrupt = !bytes.is_empty() && rng.random_ratio(1, 20);
        if is_corrupt {
            bytes[rng.random_range(17..70)] ^= 1;
        }
        match copier.accept(&bytes, self.offsets.end, rules) {
            Err(Fault::Unusable(..)) if is_corrupt => copier.doubt(),
            copy => self.mirror.extend(batches(&copy?)),
        }
        Ok(())
    }

    fn check_form(&self) {
        let mut end = 0;
        for Batch { header, .. } in &self.mirror {
            assert_eq!(
                (header.base_offset, header.partition_leader_epoch),
                (end, 7)
            );
            assert!([-1, 3 ^ MASK].contains(&header.producer_id));
            end = header.end_offset();
        }
    }
}

/// Returns the fault that has ended the copy.
fn run(seed: u64) -> Option<Fault> {
    let rng = &mut StdRng::seed_from_u64(seed);
    // A removed last batch hides a truncation, so no run has both.
    let [compacts, expires, truncates] = [0, 1, 2].map(|kind| seed % 3 == kind);
    let skips = seed.is_multiple_of(2);
    let rules = Rules {
        leader_epoch: LeaderEpoch(7),
        producer_mask: MASK,
        is_compacted: compacts,
        is_outdated: false,
        now_ms: 0,
    };
    let start = [0, 5, 5 << 31][rng.random_range(0..3)];
    let mut world = World {
        offsets: start..start,
        ..World::default()
    };
    (0..rng.random_range(0..3)).for_each(|_| world.produce(rng));
    world.history_end = world.offsets.end;
    let mut copier = world.restart();
    for step in 0..300 {
        let count = world.source.len();
        match if step < 200 {
            rng.random_range(0..20)
        } else {
            19
        } {
            0..7 => world.produce(rng),
            7 if compacts && count > 1 => drop(world.source.remove(rng.random_range(0..count - 1))),
            7 if expires => {
                world.offsets.start =
                    (world.offsets.start + rng.random_range(0..12)).min(world.offsets.end);
            }
            7 if truncates && count > 0 && rng.random_ratio(1, 4) => {
                world.truncate(rng);
                copier.doubt();
            }
            8 => {
                // A new leader may lack the last batches.
                world
                    .mirror
                    .truncate(world.mirror.len().saturating_sub(rng.random_range(0..3)));
                copier = world.restart();
            }
            _ => {
                let before = values(&world.mirror).len();
                let fetched = world.fetch(&mut copier, rules, rng);
                if let (Err(Fault::Lost(lost)), true) = (&fetched, skips) {
                    assert_eq!(lost.end, world.offsets.start, "seed {seed}");
                    world.skipped.push(lost.clone());
                    copier.skip_to(lost.end, Vec::new());
                } else if let Err(fault) = fetched {
                    let is_due = match &fault {
                        Fault::Lost(lost) => {
                            lost.end == world.offsets.start
                                && [world.restart().end_offset, world.history_end]
                                    .contains(&lost.start)
                        }
                        Fault::Differs(_) | Fault::Truncated(..) => world.was_truncated,
                        _ => false,
                    };
                    assert!(is_due, "seed {seed}: {fault}");
                    return Some(fault);
                }
                let copied = values(&world.mirror);
                let is_one_history = copied
                    .iter()
                    .all(|(at, value)| world.history.get(at) == Some(value));
                assert!(
                    copied.len() == before || is_one_history,
                    "seed {seed} mixes two histories"
                );
            }
        }
    }
    world.check_form();
    let copied = values(&world.mirror);
    let needed = world.offsets.start.min(world.history_end);
    let readable = values(&world.source).split_off(&needed);
    let is_whole = readable
        .iter()
        .filter(|(at, _)| !world.skipped.iter().any(|gap| gap.contains(at)))
        .all(|(at, value)| copied.get(at) == Some(value));
    assert!(
        copier.is_in_doubt() || is_whole && copier.end_offset == world.offsets.end,
        "seed {seed}"
    );
    assert!(
        !copier.is_in_doubt() || copier.end_offset > world.offsets.end || !truncates,
        "seed {seed}"
    );
    None
}

/// `SEEDS` sets the number of runs.
#[test]
fn a_mirror_has_one_history_of_its_source_or_fails_for_a_true_reason() {
    let seeds = std::env::var("SEEDS").map_or(150, |seeds| seeds.parse().unwrap());
    let mut outcomes = [0; 3];
    for seed in 0..seeds {
        outcomes[run(seed).map_or(0, |fault| 1 + usize::from(matches!(fault, Fault::Lost(_))))] +=
            1;
    }
    assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
}

#[test]
fn an_outdated_copy_fails_at_the_first_gap_and_an_enormous_gap_is_unusable() {
    let rng = &mut StdRng::seed_from_u64(0);
    let mut world = World::default();
    (0..4).for_each(|_| world.produce(rng));
    let rules = Rules {
        leader_epoch: LeaderEpoch(7),
        producer_mask: MASK,
        is_compacted: true,
        is_outdated: true,
        now_ms: 0,
    };
    let mut copier = world.restart();
    let mut accept = |index: usize| {
        copier
            .accept(&world.source[index].bytes, Offset::MAX, rules)
            .map(drop)
    };
    assert_eq!([accept(0), accept(1)], [Ok(()), Ok(())]);
    assert_eq!(
        accept(3),
        Err(Fault::Outdated(world.source[2].header.base_offset))
    );
    let mut far = world.source[0].bytes.clone();
    far[0] = 1;
    assert!(matches!(
        world.restart().accept(&far, Offset::MAX, rules),
        Err(Fault::Unusable(..))
    ));
}
