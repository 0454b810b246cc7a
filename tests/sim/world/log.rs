//! A log in memory, on a disk that flushes late and loses the rest with the power.

use strandline_log::LeaderEpochs;
use strandline_replication::fetch::LogRange;
use strandline_replication::machine::{Effect, Flush, LogState};
use strandline_types::LeaderEpoch;

use crate::replica::{EMPTY_LOG, ReplicatedLog, SimulatedLog};

/// A record: the epoch that wrote it, and its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub epoch: i32,
    pub value: u32,
}

#[derive(Debug, Default)]
pub struct Log {
    pub records: Vec<Record>,
    pub epochs: LeaderEpochs,
    pub high_watermark: i64,
    pub checkpointed_high_watermark: i64,
    pub min_insync_replicas: usize,
    pub has_eligible_replicas: bool,
    /// As the replica believes.
    pub flushed: i64,
    /// The records that really survive a power failure.
    on_disk: i64,
    /// The flush in flight, and the end of the records that it covers.
    flush: Option<(Flush, i64)>,
    truncations: u64,
}

impl Log {
    pub fn end(&self) -> i64 {
        self.records.len() as i64
    }

    pub fn push(&mut self, record: Record) {
        self.epochs.assign(LeaderEpoch(record.epoch), self.end());
        self.records.push(record);
    }

    pub fn truncate(&mut self, to: i64) {
        self.truncations += 1;
        self.records.truncate(to as usize);
        self.epochs.truncate_from_end(to);
        let covered = self.flush.as_mut().map(|(_, end)| end);
        for offset in [
            &mut self.flushed,
            &mut self.on_disk,
            &mut self.high_watermark,
        ]
        .into_iter()
        .chain(covered)
        {
            *offset = to.min(*offset);
        }
    }

    pub fn end_flush(&mut self, succeeds: bool) -> Option<Flush> {
        let (flush, end) = self.flush.take()?;
        if succeeds {
            self.on_disk = self.on_disk.max(end);
        }
        Some(flush)
    }

    pub fn lose_power(&mut self) {
        self.flush = None;
        self.high_watermark = self.checkpointed_high_watermark;
        self.truncate(self.on_disk);
        self.flushed = self.on_disk;
        // Recovery reads the epochs from the records, and so forgets one that wrote nothing.
        self.epochs = LeaderEpochs::default();
        for record in std::mem::take(&mut self.records) {
            self.push(record);
        }
    }
}

impl SimulatedLog for Log {
    fn state(&self) -> LogState {
        LogState {
            end_offset: self.end(),
            flushed_offset: self.flushed,
            high_watermark: self.high_watermark,
            truncations: self.truncations,
            min_insync_replicas: self.min_insync_replicas,
            has_eligible_replicas: self.has_eligible_replicas,
            flush_messages: 1,
            ..EMPTY_LOG
        }
    }

    fn execute<W>(&mut self, effect: Effect<W>) -> Option<Effect<W>> {
        match effect {
            Effect::Flush(flush) => assert!(self.flush.replace((flush, self.end())).is_none()),
            Effect::MarkFlushed(offset) => {
                assert!(
                    offset <= self.on_disk,
                    "records count as flushed that are not on the disk"
                );
                self.flushed = self.flushed.max(offset);
            }
            Effect::AdvanceHighWatermark(offset) => {
                self.high_watermark = self.high_watermark.max(offset);
            }
            Effect::Truncate(offset) => self.truncate(offset),
            other => return Some(other),
        }
        None
    }
}

impl ReplicatedLog for Log {
    fn range(&self) -> LogRange {
        LogRange {
            log_start_offset: 0,
            local_log_start_offset: 0,
            log_end_offset: self.end(),
        }
    }

    fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }
}
