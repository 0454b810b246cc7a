//! A replica's log on its disk.

use strandline_log::LeaderEpochs;
use strandline_replication::fetch::LogRange;
use strandline_replication::machine::{Effect, LogState};
use strandline_tiering::lineage::LocalLog;
use strandline_tiering::machine::Sealed;
use strandline_tiering::planner::LocalSegment;
use strandline_types::LeaderEpoch;

use super::{Kind, Record};
use crate::replica::{EMPTY_LOG, ReplicatedLog, SimulatedLog};

#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub record_bytes: u64,
    pub log_start: i64,
    /// Offset of the first record here.
    pub start: i64,
    pub records: Vec<Record>,
    /// When each record was appended here.
    pub appended_ms: Vec<i64>,
    pub epochs: LeaderEpochs,
    /// Where segments begin; the last one is active.
    pub bases: Vec<i64>,
    pub flushed: i64,
    pub high_watermark: i64,
    /// Where local retention, or a restart behind the remote segments, has made the log begin.
    pub trimmed_to: i64,
    pub cleaned_offset: i64,
    /// The whole log is compacted below, with the segments that have a remote copy.
    pub first_dirty_offset: i64,
}

impl Disk {
    pub fn new(record_bytes: u64) -> Self {
        Self {
            record_bytes,
            bases: vec![0],
            ..Self::default()
        }
    }

    pub fn end(&self) -> i64 {
        self.start + self.records.len() as i64
    }

    pub fn get(&self, offset: i64) -> Option<Record> {
        let at = usize::try_from(offset - self.start).ok()?;
        self.records.get(at).copied()
    }

    pub fn append(&mut self, record: Record, now: i64) {
        self.appended_ms.push(now);
        self.epochs.assign(LeaderEpoch(record.epoch), self.end());
        self.records.push(record);
    }

    pub fn flush(&mut self) {
        self.flushed = self.end();
    }

    pub fn roll(&mut self) {
        if self.bases.last().is_none_or(|base| *base < self.end()) {
            self.bases.push(self.end());
        }
    }

    pub fn truncate(&mut self, to: i64) {
        if to >= self.end() {
            return;
        }
        if to <= self.start {
            self.restart(to);
            self.log_start = self.log_start.min(to);
            return;
        }
        self.records.truncate((to - self.start) as usize);
        self.appended_ms.truncate(self.records.len());
        self.cleaned_offset = self.cleaned_offset.min(to);
        self.first_dirty_offset = self.first_dirty_offset.min(to);
        self.bases.retain(|base| *base < to);
        self.flushed = self.flushed.min(to);
        self.high_watermark = self.high_watermark.min(to);
        self.epochs.truncate_from_end(to);
    }

    /// Begins again, empty.
    pub fn restart(&mut self, at: i64) {
        self.records.clear();
        self.appended_ms.clear();
        self.cleaned_offset = 0;
        self.first_dirty_offset = 0;
        self.start = at;
        self.bases = vec![at];
        self.flushed = at;
        self.high_watermark = self.high_watermark.min(at);
        self.epochs.truncate_from_end(at);
    }

    pub fn begin_behind_tier(&mut self, at: i64, log_start: i64, mut lineage: LeaderEpochs) {
        self.restart(at);
        lineage.truncate_from_end(at);
        self.epochs = lineage;
        self.log_start = log_start;
        self.high_watermark = at;
        self.trimmed_to = at;
    }

    /// The power fails: unflushed records are gone.
    pub fn lose_power(&mut self) {
        self.truncate(self.flushed);
    }

    /// Deletes segments that lie wholly below `offset`, never the active one.
    pub fn delete_below(&mut self, offset: i64) {
        let first = self
            .bases
            .iter()
            .copied()
            .filter(|base| *base <= offset)
            .max();
        let Some(first) = first.filter(|first| *first > self.start) else {
            return;
        };
        self.bases.retain(|base| *base >= first);
        self.records.drain(..(first - self.start) as usize);
        self.appended_ms.drain(..(first - self.start) as usize);
        self.start = first;
    }

    pub fn advance_log_start(&mut self, to: i64) {
        self.log_start = self.log_start.max(to.min(self.high_watermark));
        self.delete_below(self.log_start);
    }

    pub fn local_start(&self) -> i64 {
        self.start.max(self.log_start)
    }

    pub fn last_stable_offset(&self) -> i64 {
        let last = self.get(self.high_watermark - 1);
        last.and_then(|record| record.open_since)
            .unwrap_or(self.high_watermark)
    }

    /// One round of compaction over the sealed, stable segments from `from` on. The first two become one.
    pub fn compact(&mut self, from: i64) {
        let stable = self.last_stable_offset();
        let borders = self
            .bases
            .iter()
            .copied()
            .filter(|base| (from..=stable).contains(base));
        let borders: Vec<_> = borders.collect();
        let [first, second, ..] = borders[..] else {
            return;
        };
        let last = borders[borders.len() - 1];
        self.remove_superseded(first..last);
        if second < last {
            self.bases.retain(|base| *base != second);
        }
        self.cleaned_offset = last;
    }

    /// Follows a remote compaction up to `end`.
    pub fn compact_whole(&mut self, end: i64) {
        let end = end.min(self.last_stable_offset()).max(self.start);
        self.remove_superseded(self.start..end);
        self.first_dirty_offset = self.first_dirty_offset.max(end);
    }

    fn remove_superseded(&mut self, offsets: std::ops::Range<i64>) {
        let mut seen = [false; 256];
        let cleaned = (offsets.start - self.start) as usize..(offsets.end - self.start) as usize;
        let records = self.records[cleaned].iter_mut().rev();
        for record in records.filter(|record| record.kind != Kind::Marker) {
            record.is_removed |= std::mem::replace(&mut seen[usize::from(record.key)], true);
        }
    }

    pub fn active_bytes(&self) -> u64 {
        (self.end() - self.bases[self.bases.len() - 1]) as u64 * self.record_bytes
    }

    pub fn local_log(&self) -> LocalLog<'_> {
        LocalLog {
            lineage: self.epochs.entries(),
            log_start_offset: self.log_start,
            local_start_offset: self.local_start(),
            end_offset: self.end(),
        }
    }

    /// All records are mirrored ones, with timestamps long before their append.
    pub fn sealed(&self) -> Vec<Sealed> {
        let pairs = self.bases.windows(2);
        pairs
            .map(|pair| Sealed {
                segment: LocalSegment {
                    base_offset: pair[0],
                    end_offset: pair[1],
                    bytes: (pair[1] - pair[0]) as u64 * self.record_bytes,
                    newest_record_ms: 0,
                },
                max_timestamp_ms: 0,
                last_append_ms: self.appended_ms[(pair[1] - 1 - self.start) as usize],
            })
            .collect()
    }
}

/// The disk flushes with each append or at random, and never on request.
impl SimulatedLog for Disk {
    fn state(&self) -> LogState {
        LogState {
            start_offset: self.log_start,
            end_offset: self.end(),
            flushed_offset: self.flushed,
            high_watermark: self.high_watermark,
            ..EMPTY_LOG
        }
    }

    fn execute<W>(&mut self, effect: Effect<W>) -> Option<Effect<W>> {
        match effect {
            Effect::AdvanceHighWatermark(offset) => {
                self.high_watermark = self.high_watermark.max(offset);
            }
            Effect::AdvanceLogStart(offset) => self.advance_log_start(offset),
            other => return Some(other),
        }
        None
    }
}

impl ReplicatedLog for Disk {
    fn range(&self) -> LogRange {
        LogRange {
            log_start_offset: self.log_start,
            local_log_start_offset: self.local_start(),
            log_end_offset: self.end(),
        }
    }

    fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }
}
