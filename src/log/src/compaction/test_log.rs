//! A log for the tests of compaction: batches of any producer, rounds of cleaning, restarts, and what a consumer reads.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use strandline_types::{Offset, TopicPartition};
use strandline_wire::batch::{
    BatchBuilder, BatchHeader, EndTransactionMarker, RecordToWrite, Records, TransactionResult,
    patch_for_append, split_batches, verify_crc,
};
use strandline_wire::compression::Compression;
use tempfile::TempDir;

use super::{
    Cleaned, Cleaner, CleaningPlan, CleaningRound, CompactionRules, DeleteHorizons, LastBatches,
};
use crate::scenario_tests::{EPOCH, flush};
use crate::{LogConfig, OpenOptions, PartitionLog};

pub(crate) const RETENTION_MS: i64 = 1000;
const MAP_BYTES: usize = 1 << 16;

/// Offset, key and value.
pub(crate) type Seen = (Offset, String, Option<String>);

pub(crate) struct TestLog {
    pub directory: TempDir,
    pub log: PartitionLog,
    pub now_ms: i64,
    pub checkpoint: Option<Offset>,
    pub codec: Compression,
    /// The producers that count as live; `None` for those of the log.
    pub producers: Option<LastBatches>,
    pub removal_limit: Offset,
    pub stays_from: Offset,
    /// Of the last round.
    pub horizons: DeleteHorizons,
    sequences: HashMap<i64, i32>,
    segment_bytes: u64,
}

pub(crate) fn open(path: &Path, segment_bytes: u64, recovery_point: Offset) -> PartitionLog {
    let config = LogConfig {
        segment_bytes,
        index_interval_bytes: 200,
        ..LogConfig::default()
    };
    let options = OpenOptions {
        recovery_point,
        ..OpenOptions::new(config)
    };
    let mut log = PartitionLog::open(TopicPartition::new("t", 0), path, options).unwrap();
    log.start_leader_epoch(EPOCH);
    log.advance_high_watermark(Offset::MAX);
    log
}

impl TestLog {
    pub fn new(segment_bytes: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self {
            log: open(directory.path(), segment_bytes, 0),
            directory,
            now_ms: 1_000_000,
            checkpoint: None,
            codec: Compression::None,
            producers: Some(LastBatches::new()),
            removal_limit: Offset::MAX,
            stays_from: Offset::MAX,
            horizons: DeleteHorizons::default(),
            sequences: HashMap::new(),
            segment_bytes,
        }
    }

    fn append(&mut self, header: &BatchHeader, batch: &[u8]) -> Offset {
        let base_offset = self.log.log_end_offset();
        let mut bytes = batch.to_vec();
        bytes[..16].copy_from_slice(&patch_for_append(header, base_offset, EPOCH.0));
        let appended = self.log.append_fetched(&Bytes::from(bytes), self.now_ms);
        appended.unwrap();
        self.log.advance_high_watermark(Offset::MAX);
        base_offset
    }

    fn batch(&mut self, mut builder: BatchBuilder, records: &[(&str, Option<&str>)]) -> Offset {
        if builder.producer_id >= 0 {
            let next = self.sequences.entry(builder.producer_id).or_default();
            builder.base_sequence = *next;
            builder.producer_epoch = 0;
            *next += records.len() as i32;
        }
        for (key, value) in records {
            builder.push(&RecordToWrite {
                timestamp: self.now_ms,
                key: (!key.is_empty()).then(|| Bytes::copy_from_slice(key.as_bytes())),
                value: value.map(|value| Bytes::copy_from_slice(value.as_bytes())),
                headers: Vec::new(),
            });
        }
        let (bytes, header) = builder.build_with_header();
        self.append(&header, &bytes)
    }

    /// One batch of records without a producer id. An empty key is none.
    pub fn write(&mut self, records: &[(&str, Option<&str>)]) -> Offset {
        self.batch(BatchBuilder::new(self.codec), records)
    }

    /// One batch of an idempotent producer.
    pub fn produce(&mut self, producer_id: i64, records: &[(&str, Option<&str>)]) -> Offset {
        let mut builder = BatchBuilder::new(self.codec);
        builder.producer_id = producer_id;
        self.batch(builder, records)
    }

    /// One batch of a transaction.
    pub fn transact(&mut self, producer_id: i64, records: &[(&str, Option<&str>)]) -> Offset {
        let mut builder = BatchBuilder::new(self.codec);
        builder.producer_id = producer_id;
        builder.is_transactional = true;
        self.batch(builder, records)
    }

    pub fn end(&mut self, producer_id: i64, result: TransactionResult) -> Offset {
        let marker = EndTransactionMarker {
            result,
            coordinator_epoch: 1,
        };
        let batch = marker.batch((producer_id, 0), 2, self.now_ms);
        self.append(&batch.header, &batch.bytes)
    }

    pub fn roll(&mut self) {
        self.log.seal_active().unwrap();
        flush(&mut self.log);
    }

    pub fn rules(&self) -> CompactionRules {
        CompactionRules {
            delete_retention_ms: RETENTION_MS,
            ..CompactionRules::new(&self.log.config)
        }
    }

    /// From the checkpoint to the active segment, or to the first open transaction.
    pub fn plan(&self) -> CleaningPlan {
        let view = self.log.view();
        let to_clean = view.to_clean(self.checkpoint, &self.rules()).unwrap();
        let found = super::Dirtiness::of(&to_clean, &self.rules(), self.now_ms);
        CleaningPlan {
            first_dirty_offset: found.first_dirty_offset,
            end_offset: found.first_uncleanable_offset,
            stays_from: found.first_uncleanable_offset.min(self.stays_from),
            dirty_ratio: found.ratio(),
            is_overdue: false,
            removal_limit: self.removal_limit,
        }
    }

    /// One round, whether it is due or not, with a map of so many bytes.
    pub fn clean_within(&mut self, memory_bytes: usize) -> Cleaned {
        let view = self.log.view();
        let (plan, rules) = (self.plan(), self.rules());
        let of_log = self.log.producers().last_batches();
        let round = CleaningRound {
            view: &view,
            producers: self.producers.as_ref().unwrap_or(&of_log),
            plan: &plan,
            rules: &rules,
            now_ms: self.now_ms,
        };
        let log = &mut self.log;
        let mut cleaner = Cleaner::new(memory_bytes);
        let cleaned = cleaner.clean(&round, &mut |_| ControlFlow::Continue(()), &mut |group| {
            log.replace_cleaned(group)
        });
        let cleaned = cleaned.unwrap().expect("nobody ended the round");
        self.horizons = cleaner.delete_horizons().clone();
        self.checkpoint = Some(cleaned.end_offset);
        cleaned
    }

    pub fn clean(&mut self) -> Cleaned {
        self.clean_within(MAP_BYTES)
    }

    /// Rolls, and then cleans everything.
    pub fn roll_and_clean(&mut self) {
        self.roll();
        self.clean();
    }

    /// Opens the log again as after a kill.
    pub fn restart(&mut self) {
        let recovery_point = self.log.flushed_offset();
        let epochs = self.log.epochs().clone();
        crate::write_leader_epochs(self.directory.path(), &epochs).unwrap();
        self.log = open(self.directory.path(), self.segment_bytes, recovery_point);
    }

    pub fn files(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.directory.path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }
}

/// All batches up to `limit_offset`, whole.
pub(crate) fn batches(log: &PartitionLog, limit_offset: Offset) -> Vec<(BatchHeader, Vec<u8>)> {
    let view = log.view();
    let mut offset = view.local_log_start_offset;
    let mut all: Vec<(BatchHeader, Vec<u8>)> = Vec::new();
    while let Some(slice) = view.slice(offset, 1000, limit_offset).unwrap() {
        let mut bytes = vec![0; slice.length];
        slice.segment.read_at(&mut bytes, slice.position).unwrap();
        for found in split_batches(&bytes) {
            let (at, header) = found.unwrap();
            let batch = &bytes[at..at + header.size()];
            verify_crc(&header, batch).unwrap();
            assert!(header.base_offset >= offset, "offsets rise");
            offset = header.end_offset();
            all.push((header, batch.to_vec()));
        }
    }
    all
}

/// The records that a `read_committed` consumer gets.
pub(crate) fn committed(log: &PartitionLog) -> Vec<Seen> {
    let view = log.view();
    let aborted = view
        .aborted_transactions(0, view.last_stable_offset)
        .unwrap();
    let mut seen = Vec::new();
    for (header, batch) in batches(log, view.last_stable_offset) {
        let is_aborted = aborted.iter().any(|transaction| {
            transaction.producer_id == header.producer_id
                && header.is_transactional()
                && (transaction.first_offset..transaction.last_offset).contains(&header.base_offset)
        });
        if header.is_control() || is_aborted {
            continue;
        }
        let mut records = Records::new(header, &batch).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
            let key = record.key.map_or_default(text);
            seen.push((record.offset, key, record.value.map(text)));
        }
    }
    seen
}

/// Offsets of the records that a consumer gets.
pub(crate) fn offsets(log: &PartitionLog) -> Vec<Offset> {
    committed(log)
        .into_iter()
        .map(|(offset, ..)| offset)
        .collect()
}
