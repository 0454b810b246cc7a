//! Appends: a leader's batches get their sequences checked and their offsets; a follower's are written as they come.
//!
//! Crash consistency: a batch is in the log when its bytes are published. A crash before its flush leaves a torn tail,
//! which recovery truncates, or a shorter log if the batch was in the write buffer.

use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use strandline_types::{LeaderEpoch, Offset, TimestampMs};
use strandline_wire::batch::{
    BATCH_HEADER_BYTES, BatchHeader, EndTransactionMarker, ValidatedBatch, patch_for_append,
    split_batches, verify_crc,
};

use super::PartitionLog;
use crate::epochs::LeaderEpochs;
use crate::error::{AppendError, FetchedError, LogError, same};
use crate::index::{EntrySpacing, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::producer_state::SequenceError;
use crate::segment::Segment;
use crate::transaction_index::AbortedTransaction;

/// Where a batch went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    pub base_offset: Offset,
    /// Exclusive; an `acks=all` answer waits until the high watermark reaches it.
    pub end_offset: Offset,
    /// −1 unless the broker stamped the records.
    pub log_append_time_ms: TimestampMs,
    /// The producer sent this batch before; nothing was appended now.
    pub duplicate: bool,
}

impl PartitionLog {
    /// Appends batches as the leader in `epoch`: checks sequences, gives offsets, writes them with as few system calls
    /// as segments allow. One result per batch, in order; a refused batch does not touch its neighbours.
    pub fn append(
        &mut self,
        batches: &[ValidatedBatch],
        epoch: LeaderEpoch,
        now_ms: TimestampMs,
    ) -> Vec<Result<AppendInfo, AppendError>> {
        self.append_by(self.writes(), batches, epoch, now_ms)
    }

    /// As [`PartitionLog::append`], for batches that are acknowledged before their flush. They bypass
    /// the write buffer, so they survive a crash of the process.
    pub fn append_unbuffered(
        &mut self,
        batches: &[ValidatedBatch],
        epoch: LeaderEpoch,
        now_ms: TimestampMs,
    ) -> Vec<Result<AppendInfo, AppendError>> {
        self.append_by(Writes::Unbuffered, batches, epoch, now_ms)
    }

    /// Whether an append of these batches stays in memory, if it comes next and does not roll the segment.
    #[doc(hidden)]
    pub fn appends_in_memory(&self, headers: impl Iterator<Item = BatchHeader>) -> bool {
        let active = self.active();
        let mut spacing = EntrySpacing::new(
            self.config.index_interval_bytes,
            self.bytes_since_index_entry,
        );
        let (mut bytes, mut entries) = (0, 0);
        for header in headers {
            // An abort marker adds to the transaction index.
            if header.is_control() {
                return false;
            }
            bytes += header.size();
            entries += u64::from(spacing.passes(header.size() as u64));
        }
        let indexes_in_memory = || {
            active
                .offset_index
                .0
                .pushes_in_memory(entries * OFFSET_ENTRY_BYTES)
                && active
                    .time_index
                    .0
                    .pushes_in_memory(entries * TIME_ENTRY_BYTES)
        };
        // The first append creates the index files.
        active.bytes() > 0
            && self.writes() == Writes::Buffered
            && (entries == 0 || indexes_in_memory())
            && active.promise_buffer(bytes)
    }

    fn writes(&self) -> Writes {
        if self.config.flushes_every_append() {
            Writes::Buffered
        } else {
            Writes::Unbuffered
        }
    }

    fn append_by(
        &mut self,
        writes: Writes,
        batches: &[ValidatedBatch],
        epoch: LeaderEpoch,
        now_ms: TimestampMs,
    ) -> Vec<Result<AppendInfo, AppendError>> {
        let mut results = Vec::with_capacity(batches.len());
        let mut run = PendingWrite::new(writes);
        for batch in batches {
            let result = self.stage(batch, epoch, now_ms, &mut run, &mut results);
            results.push(result);
        }
        // Each batch of the run has its own result.
        let _ = self.write_run(&mut run, now_ms, &mut results);
        results
    }

    /// Gives one batch its place in the run that will be written next, writing the run first where the batch must go
    /// into a new segment.
    fn stage(
        &mut self,
        batch: &ValidatedBatch,
        epoch: LeaderEpoch,
        now_ms: TimestampMs,
        run: &mut PendingWrite,
        results: &mut [Result<AppendInfo, AppendError>],
    ) -> Result<AppendInfo, AppendError> {
        let log_append_time_ms = match batch.header.timestamp_type() {
            strandline_wire::batch::TimestampType::LogAppendTime => batch.header.max_timestamp,
            strandline_wire::batch::TimestampType::CreateTime => -1,
        };
        match self.check_producer(batch) {
            Err(SequenceError::Duplicate {
                base_offset,
                timestamp_ms,
            }) => {
                return Ok(AppendInfo {
                    base_offset,
                    end_offset: base_offset + i64::from(batch.header.last_offset_delta) + 1,
                    log_append_time_ms: if log_append_time_ms < 0 {
                        -1
                    } else {
                        timestamp_ms
                    },
                    duplicate: true,
                });
            }
            Err(refused) => return Err(refused.into()),
            Ok(()) => {}
        }
        let size = batch.bytes.len() as u64;
        if size > self.config.segment_bytes {
            return Err(AppendError::LargerThanSegment {
                size,
                max: self.config.segment_bytes,
            });
        }
        let end = run.end_offset.unwrap_or(self.log_end_offset);
        if self.must_roll(&batch.header, run.bytes, end) {
            self.write_run(run, now_ms, results)?;
            self.roll()?;
        }
        let base_offset = run.end_offset.unwrap_or(self.log_end_offset);
        let header = BatchHeader {
            base_offset,
            partition_leader_epoch: epoch.0,
            ..batch.header
        };
        let marker = EndTransactionMarker::decode(&header, &batch.bytes);
        let aborted = self.producers.update(&header, marker.as_ref());
        run.aborted.extend(aborted);
        self.verifications.appended(&header, batch.origin);
        run.push(
            header,
            patch_for_append(&batch.header, base_offset, epoch.0),
            &batch.bytes,
            results.len(),
        );
        Ok(AppendInfo {
            base_offset,
            end_offset: header.end_offset(),
            log_append_time_ms,
            duplicate: false,
        })
    }

    /// Appends whole batches as the leader wrote them: offsets and epochs are final. Every batch is checked; batches
    /// behind a bad one are not appended.
    pub fn append_fetched(
        &mut self,
        records: &Bytes,
        now_ms: TimestampMs,
    ) -> Result<(), FetchedError> {
        let mut run = PendingWrite::new(self.writes());
        let mut results = Vec::new();
        let mut bad = None;
        let mut epochs = LeaderEpochs::clone(&self.epochs);
        for found in split_batches(records) {
            let staged = found
                .map_err(|e| FetchedError::Corrupt(e.to_string()))
                .and_then(|(at, header)| {
                    let bytes = records.slice(at..at + header.size());
                    let previous_end = run.end_offset.unwrap_or(self.log_end_offset);
                    self.stage_fetched(header, bytes, now_ms, &mut run, &mut results)?;
                    let epoch = LeaderEpoch(header.partition_leader_epoch);
                    epochs.observe(epoch, header.base_offset..header.end_offset(), previous_end);
                    Ok(())
                });
            if let Err(error) = staged {
                bad = Some(error);
                break;
            }
        }
        let written = self.write_run(&mut run, now_ms, &mut results);
        let result = match written {
            Ok(()) => bad.map_or(Ok(()), Err),
            Err(error) => Err(error.into()),
        };
        if result.is_err() {
            // Drop the epochs of batches that were not written.
            epochs.truncate_from_end(self.log_end_offset.max(1));
            if self.log_end_offset < self.log_start_offset {
                // The log had begun with a batch that then was not written.
                self.restart_at(self.log_start_offset)?;
            }
        }
        self.set_epochs(epochs);
        result
    }

    fn stage_fetched(
        &mut self,
        header: BatchHeader,
        bytes: Bytes,
        now_ms: TimestampMs,
        run: &mut PendingWrite,
        results: &mut Vec<Result<AppendInfo, AppendError>>,
    ) -> Result<(), FetchedError> {
        let corrupt = |e: &dyn std::fmt::Display| {
            FetchedError::Corrupt(format!("offset {}: {e}", header.base_offset))
        };
        verify_crc(&header, &bytes).map_err(|e| corrupt(&e))?;
        let end = run.end_offset.unwrap_or(self.log_end_offset);
        if header.base_offset < end && !self.begin_with(&header)? {
            return Err(FetchedError::Overlaps {
                base_offset: header.base_offset,
                log_end_offset: end,
            });
        }
        if self.must_roll(&header, run.bytes, header.base_offset) {
            self.write_run(run, now_ms, results)?;
            self.roll()?;
        }
        let marker = EndTransactionMarker::decode(&header, &bytes);
        let aborted = self.producers.update(&header, marker.as_ref());
        run.aborted.extend(aborted);
        let mut front = [0; 16];
        front.copy_from_slice(&bytes[..16]);
        run.push(header, front, &bytes, results.len());
        results.push(Ok(AppendInfo {
            base_offset: header.base_offset,
            end_offset: header.end_offset(),
            log_append_time_ms: -1,
            duplicate: false,
        }));
        Ok(())
    }

    /// Writes the batches of the run. After an error, the result of each batch of the run has the error, and no batch
    /// that was checked against them may follow.
    fn write_run(
        &mut self,
        run: &mut PendingWrite,
        now_ms: TimestampMs,
        results: &mut [Result<AppendInfo, AppendError>],
    ) -> Result<(), LogError> {
        let run = std::mem::replace(run, PendingWrite::new(run.writes));
        if run.batches.is_empty() {
            return Ok(());
        }
        let active = self.active().clone();
        let start = active.bytes();
        let ready = prepare(&active, run.bytes);
        // First: a marker without its entry would show records that were aborted.
        let mut aborted = run.aborted.iter();
        let noted = ready.and_then(|()| aborted.try_for_each(|a| active.transaction_index.push(a)));
        if let Err(error) = noted.and_then(|()| run.write(&active, start)) {
            // The bytes behind `start` are garbage that no reader can see; the next append overwrites them. The
            // producer state already counts these batches.
            if !active.recycled.is_recycled() {
                let _ = active.file().and_then(|file| file.set_len(start));
            }
            // An entry without its marker hides nothing.
            let _ = active.transaction_index.truncate(self.log_end_offset);
            let failed = || LogError::Io {
                path: active.log_path.clone(),
                source: same(&error),
            };
            for at in &run.result_at {
                results[*at] = Err(AppendError::Log(failed()));
            }
            // If the original batch failed to be written, its retry must not be answered as a duplicate.
            for result in results.iter_mut() {
                if matches!(result, Ok(info) if info.end_offset > self.log_end_offset) {
                    *result = Err(AppendError::Log(failed()));
                }
            }
            self.take_back_producers(self.log_end_offset)?;
            return Err(failed());
        }
        if start == 0 {
            active.first_append_ms.store(now_ms, Ordering::Release);
            self.active_first_timestamp_ms = run.batches.first().map(|b| b.header.max_timestamp);
        }
        let since_entry = self.bytes_since_index_entry;
        let mut spacing = EntrySpacing::new(self.config.index_interval_bytes, since_entry);
        let mut position = start;
        for batch in &run.batches {
            let size = batch.header.size() as u64;
            active.note_timestamp(batch.header.newest_timestamp(), batch.header.last_offset());
            if spacing.passes(size) {
                // A missing entry costs a longer scan and nothing else, so a failed write here is no error.
                let _ = active.push_index_entries(batch.header.last_offset(), position);
            }
            position += size;
        }
        self.bytes_since_index_entry = spacing.since_entry;
        active.note_append(now_ms);
        active.publish_bytes(position);
        self.log_end_offset = run.end_offset.expect("a run that is not empty has an end");
        active.publish_end_offset(self.log_end_offset);
        Ok(())
    }
}

/// Readies the files of the active segment for so many more bytes.
fn prepare(active: &Segment, bytes: u64) -> std::io::Result<()> {
    if !active.recycled.has_space_for(active.bytes() + bytes) {
        active.trim()?;
    }
    if active.bytes() == 0 {
        active.make_indexes()?;
    }
    Ok(())
}

/// Whether an append may stay in its segment's write buffer.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Writes {
    Buffered,
    #[default]
    Unbuffered,
}

/// Batches of one append that go to the same segment.
#[derive(Default)]
struct PendingWrite {
    writes: Writes,
    batches: Vec<StagedBatch>,
    result_at: Vec<usize>,
    bytes: u64,
    end_offset: Option<Offset>,
    /// Transactions that markers of the run abort.
    aborted: Vec<AbortedTransaction>,
}

struct StagedBatch {
    header: BatchHeader,
    front: [u8; 16],
    rest: Bytes,
}

impl PendingWrite {
    fn new(writes: Writes) -> Self {
        Self {
            writes,
            ..Self::default()
        }
    }

    fn push(&mut self, header: BatchHeader, front: [u8; 16], bytes: &Bytes, result_at: usize) {
        debug_assert!(bytes.len() >= BATCH_HEADER_BYTES);
        self.bytes += bytes.len() as u64;
        self.end_offset = Some(header.end_offset());
        self.result_at.push(result_at);
        self.batches.push(StagedBatch {
            header,
            front,
            rest: bytes.slice(16..),
        });
    }

    fn write(&self, segment: &Arc<Segment>, position: u64) -> std::io::Result<()> {
        let mut slices = Vec::with_capacity(self.batches.len() * 2);
        for batch in &self.batches {
            slices.push(IoSlice::new(&batch.front));
            slices.push(IoSlice::new(&batch.rest));
        }
        let buffer = || self.writes == Writes::Buffered && segment.buffer_append(&slices, position);
        if buffer() {
            return Ok(());
        }
        segment.write_buffer()?;
        if buffer() {
            return Ok(());
        }
        segment.write_at(&slices, position)
    }
}
