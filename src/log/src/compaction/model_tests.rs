//! Random histories against a model that knows every committed record of each key.

use std::collections::BTreeMap;

use strandline_types::Offset;
use strandline_wire::batch::TransactionResult;
use strandline_wire::compression::Compression;

use super::test_log::{RETENTION_MS, TestLog, committed};

const SEEDS: u64 = 40;
const STEPS: usize = 150;
const PRODUCERS: usize = 3;

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) as usize % limit
    }
}

/// The values of each key by offset.
type History = BTreeMap<String, BTreeMap<Offset, Option<String>>>;

#[derive(Default)]
struct Model {
    committed: History,
    /// Records of open transactions, by producer.
    open: BTreeMap<usize, Vec<(Offset, String, Option<String>)>>,
}

impl Model {
    fn commit(&mut self, records: Vec<(Offset, String, Option<String>)>) {
        for (offset, key, value) in records {
            self.committed.entry(key).or_default().insert(offset, value);
        }
    }

    /// A consumer must get the end of each key's history: how much of its beginning is gone does not matter.
    fn check(&self, log: &TestLog, what: &str) {
        let last_stable = log.log.last_stable_offset();
        let first_open = self.open.values().filter_map(|records| records.first());
        let first_open = first_open.map(|(offset, ..)| *offset).min();
        let end_offset = log.log.log_end_offset();
        assert_eq!(last_stable, first_open.unwrap_or(end_offset), "{what}");
        let mut seen = History::new();
        for (offset, key, value) in committed(&log.log) {
            seen.entry(key).or_default().insert(offset, value);
        }
        let none = BTreeMap::new();
        for (key, history) in &self.committed {
            let history: Vec<_> = history.range(..last_stable).collect();
            let seen: Vec<_> = seen.get(key).unwrap_or(&none).iter().collect();
            assert!(
                history.ends_with(&seen),
                "{what}, {key}: {seen:?} of {history:?}"
            );
            let has_value = history.last().is_some_and(|(_, value)| value.is_some());
            assert!(!has_value || !seen.is_empty(), "{what}: {key} is lost");
        }
        let is_known = |key: &String| self.committed.contains_key(key);
        assert!(seen.keys().all(is_known), "{what}: an aborted key is read");
    }
}

fn run(seed: u64) {
    let mut random = Random(seed);
    let mut log = TestLog::new(600 + 200 * (seed % 5));
    // In every other history the cleaner takes all producers for expired.
    if seed.is_multiple_of(2) {
        log.producers = None;
    }
    let mut model = Model::default();
    for step in 0..STEPS {
        let what = format!("seed {seed}, step {step}");
        let end_offset = log.log.log_end_offset();
        log.now_ms += random.below(300) as i64;
        match random.below(20) {
            0..12 => {
                log.codec = Compression::ALL[random.below(Compression::ALL.len())];
                let records: Vec<_> = (0..=random.below(3))
                    .map(|n| {
                        let key = format!("k{}", random.below(8));
                        let value = (random.below(4) > 0).then(|| format!("{step}.{n}"));
                        (end_offset + n as i64, key, value)
                    })
                    .collect();
                let batch: Vec<_> = records
                    .iter()
                    .map(|(_, key, value)| (key.as_str(), value.as_deref()))
                    .collect();
                let producer = random.below(PRODUCERS + 2);
                if producer < PRODUCERS {
                    log.transact(producer as i64, &batch);
                    model.open.entry(producer).or_default().extend(records);
                } else {
                    log.write(&batch);
                    model.commit(records);
                }
            }
            12..15 => {
                let producer = random.below(PRODUCERS);
                if let Some(records) = model.open.remove(&producer) {
                    let result = if random.below(2) == 0 {
                        TransactionResult::Abort
                    } else {
                        model.commit(records);
                        TransactionResult::Commit
                    };
                    log.end(producer as i64, result);
                }
            }
            15 => log.roll(),
            16..19 => {
                log.now_ms += random.below(3) as i64 * RETENTION_MS;
                if log.plan().end_offset > log.plan().first_dirty_offset {
                    log.clean_within([random.below(400), 1 << 16][random.below(2)]);
                }
                assert_eq!(log.log.log_end_offset(), end_offset, "{what}");
                model.check(&log, &what);
            }
            _ => {
                flush_and_restart(&mut log);
                assert_eq!(log.log.log_end_offset(), end_offset, "{what}");
                model.check(&log, &what);
            }
        }
    }
    model.check(&log, &format!("seed {seed}, end"));
}

fn flush_and_restart(log: &mut TestLog) {
    crate::scenario_tests::flush(&mut log.log);
    log.restart();
    // Without the checksums, a start compares every index with its segment.
    let checksums = log
        .directory
        .path()
        .join(crate::transaction_checksums::CHECKPOINT);
    if checksums.exists() {
        std::fs::remove_file(checksums).unwrap();
        log.restart();
    }
    assert!(!crate::aborted_scan::REPORTED.get(), "an intact index");
}

#[test]
fn a_consumer_gets_the_end_of_each_key_s_history_under_any_schedule() {
    (0..SEEDS).for_each(run);
}
