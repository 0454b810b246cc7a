//! Finds corrupt batches in a segment, and overwrites them with an intact copy.
//!
//! A repair restores the exact bytes, so positions and indexes stay valid. Crash consistency: a
//! torn repair leaves corrupt only the bytes that were corrupt before.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use strandline_types::{LeaderEpoch, Offset};
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, split_batches, verify_crc};

use crate::error::LogError;
use crate::partition_log::PartitionLog;
use crate::read::LogSlice;
use crate::segment::Segment;
use crate::view::LogView;

/// The places of a batch's CRC, and of the bytes that it covers.
const CRC_AT: usize = 17;
const COVERED_AT: usize = 21;
const BLOCK_BYTES: u64 = 1 << 20;

/// A walk over one segment, which halts in front of each corrupt batch.
#[derive(Clone, Debug)]
pub struct SegmentScan {
    segment: Arc<Segment>,
    bytes: u64,
    truncations: u64,
    end_offset: Offset,
    latest_epoch: Option<LeaderEpoch>,
    position: u64,
    offset: Offset,
}

impl Segment {
    /// Fails while records may be missing at the segment's end.
    pub fn check_complete(&self) -> Result<(), LogError> {
        if !self.is_short.load(Ordering::Acquire) {
            return Ok(());
        }
        Err(LogError::Corrupt {
            path: self.log_path.clone(),
            position: self.bytes(),
            offset: self.base_offset,
            reason: "records are missing before the next segment".to_owned(),
        })
    }

    /// Readers and uploads fail at the segment's end, until a [`SegmentScan`] has decided about it.
    pub fn mark_short(&self) {
        self.is_short.store(true, Ordering::Release);
    }
}

/// No CRC covers a batch's leader epoch, but no batch is newer than its log's latest epoch.
fn is_ahead(header: &BatchHeader, latest: Option<LeaderEpoch>) -> bool {
    latest.is_some_and(|latest| header.partition_leader_epoch > latest.0)
}

impl LogView {
    /// Fails if one of `batches`, which were read from `slice`, has an impossible leader epoch.
    pub fn check_epochs(&self, slice: &LogSlice, batches: &[u8]) -> Result<(), LogError> {
        split_batches(batches)
            .map_while(Result::ok)
            .find(|(_, header)| is_ahead(header, self.epochs.latest()))
            .map_or(Ok(()), |(at, header)| {
                Err(LogError::Corrupt {
                    path: slice.segment.log_path.clone(),
                    position: slice.position.saturating_add(at as u64),
                    offset: header.base_offset,
                    reason: "the batch has a later leader epoch than the log".to_owned(),
                })
            })
    }

    /// The sealed segments that end below the next one, although a roll began that one: a file was cut or
    /// removed. Reads the last batch headers of each.
    pub fn short_segments(&self) -> impl Iterator<Item = &Arc<Segment>> {
        self.segments
            .iter()
            .zip(self.segments.iter().skip(1))
            .filter_map(|(segment, next)| {
                // Readers report a header that cannot be read.
                let (_, end_offset) = segment.last_end(0, segment.bytes()).ok()?;
                let end_offset = end_offset
                    .unwrap_or(segment.base_offset)
                    .max(self.log_start_offset);
                (end_offset < next.base_offset && next.log_path.with_extension("snapshot").exists())
                    .then_some(segment)
            })
    }
}

impl SegmentScan {
    /// `None` if the log has no such segment.
    pub fn of(view: &LogView, path: &Path) -> Option<Self> {
        let (index, segment) = view
            .segments
            .iter()
            .enumerate()
            .find(|(_, segment)| segment.log_path == path)?;
        Some(Self {
            segment: segment.clone(),
            bytes: view.published_end(index, segment),
            truncations: segment.durability.now().truncations,
            end_offset: view.segment_end_offset(index),
            latest_epoch: view.epochs.latest(),
            position: 0,
            offset: segment.base_offset,
        })
    }

    /// Whether the log still has the bytes that the scan began with.
    pub fn is_current(&self, view: &LogView) -> bool {
        self.segment.durability.now().truncations == self.truncations
            && view
                .segments
                .iter()
                .any(|segment| Arc::ptr_eq(segment, &self.segment))
    }

    /// Advances to the next corrupt batch, and returns the end offset of the batches before it. Blocks.
    pub fn next_corruption(&mut self) -> Result<Option<Offset>, LogError> {
        while self.position < self.bytes {
            let Some(header) = self.intact_at(self.position)?.filter(|header| {
                header.base_offset >= self.offset && !is_ahead(header, self.latest_epoch)
            }) else {
                return Ok(Some(self.offset));
            };
            let next = self.position.saturating_add(header.size() as u64);
            // No CRC covers the base offset.
            if header.base_offset > self.offset
                && header.end_offset()
                    > self
                        .offset_at(next)?
                        .filter(|offset| *offset > self.offset)
                        .unwrap_or(self.end_offset)
            {
                return Ok(Some(self.offset));
            }
            self.position = next;
            self.offset = header.end_offset();
        }
        if self.offset >= self.end_offset {
            self.accept_gap();
        }
        Ok(self.gap_end().map(|_| self.offset))
    }

    /// The next segment's base offset, if the scan has halted at missing records.
    pub fn gap_end(&self) -> Option<Offset> {
        (self.position == self.bytes && self.segment.is_short.load(Ordering::Acquire))
            .then_some(self.end_offset)
    }

    /// No copy has records in the gap, so readers may pass it.
    pub fn accept_gap(&self) {
        self.segment.is_short.store(false, Ordering::Release);
    }

    /// Overwrites the corrupt batch. `copy` has committed batches from the offset that
    /// [`Self::next_corruption`] returned. `false`: the copy is not known to have the original bytes.
    pub fn repair(&self, log: &mut PartitionLog, copy: &[u8]) -> Result<bool, LogError> {
        if !self.is_current(&log.view()) {
            return Ok(false);
        }
        let Some(original) = self.original(log, copy)? else {
            return Ok(false);
        };
        let path = &self.segment.log_path;
        let writing = File::options().write(true).open(path).and_then(|file| {
            // Retention may depend on the time.
            let modified = file.metadata()?.modified()?;
            file.write_all_at(original, self.position)?;
            let _ = file.set_modified(modified);
            file.sync_all()
        });
        writing.map(|()| true).map_err(LogError::io(path))
    }

    /// The batch that has the corrupt one's CRC or contents. Else a run without gaps that ends where
    /// the segment is intact again, in bytes and in offsets.
    fn original<'a>(
        &self,
        log: &PartitionLog,
        copy: &'a [u8],
    ) -> Result<Option<&'a [u8]>, LogError> {
        let mut run_end = Some(self.offset);
        for (at, header) in split_batches(copy).map_while(Result::ok) {
            let end = at.saturating_add(header.size());
            let batch = copy.get(at..end).unwrap_or_default();
            let has_lineage = log.epochs().epoch_of(header.last_offset())
                == Some(LeaderEpoch(header.partition_leader_epoch));
            if !has_lineage
                || header.base_offset < self.offset
                || verify_crc(&header, batch).is_err()
            {
                break;
            }
            if self.resembles(&header, batch)? {
                return Ok(Some(batch));
            }
            run_end = (run_end == Some(header.base_offset) && !header.lacks_records())
                .then(|| header.end_offset());
            if run_end.is_some()
                && run_end == self.offset_at(self.position.saturating_add(end as u64))?
            {
                return Ok(copy.get(..end));
            }
        }
        Ok(None)
    }

    fn resembles(&self, header: &BatchHeader, batch: &[u8]) -> Result<bool, LogError> {
        if self.position.saturating_add(batch.len() as u64) > self.readable_bytes()? {
            return Ok(false);
        }
        let local = self.read(self.position, batch.len() as u64)?;
        let has_place = header.base_offset == self.offset
            || local.starts_with(&header.base_offset.to_be_bytes());
        let has_crc = local.get(CRC_AT..COVERED_AT) == batch.get(CRC_AT..COVERED_AT);
        Ok(local != batch
            && has_place
            && (has_crc || local.get(COVERED_AT..) == batch.get(COVERED_AT..)))
    }

    /// The offset at a position, if an intact batch begins or the segment ends there.
    fn offset_at(&self, position: u64) -> Result<Option<Offset>, LogError> {
        if position == self.bytes {
            return Ok(Some(self.end_offset));
        }
        Ok(self.intact_at(position)?.map(|header| header.base_offset))
    }

    fn intact_at(&self, position: u64) -> Result<Option<BatchHeader>, LogError> {
        let bytes = self.readable_bytes()?;
        let header = match self.segment.header_at(position, bytes) {
            Ok(Some(header)) => header,
            Ok(None) | Err(LogError::Corrupt { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let end = position.saturating_add(header.size() as u64);
        if end > bytes || header.size() < BATCH_HEADER_BYTES {
            return Ok(None);
        }
        // A corrupt length must not decide how much memory is used.
        let mut crc = 0;
        for from in (position.saturating_add(COVERED_AT as u64)..end).step_by(BLOCK_BYTES as usize)
        {
            crc = crc32c::crc32c_append(
                crc,
                &self.read(from, BLOCK_BYTES.min(end.saturating_sub(from)))?,
            );
        }
        Ok((crc == header.crc).then_some(header))
    }

    /// Another program may have cut the file.
    fn readable_bytes(&self) -> Result<u64, LogError> {
        let file = self
            .segment
            .write_buffer()
            .and_then(|()| self.segment.file());
        let metadata = file.and_then(|file| file.metadata());
        Ok(metadata
            .map_err(LogError::io(&self.segment.log_path))?
            .len()
            .min(self.bytes))
    }

    fn read(&self, position: u64, length: u64) -> Result<Vec<u8>, LogError> {
        let mut bytes = vec![0; length as usize];
        let read = self.segment.read_at(&mut bytes, position);
        read.map(|()| bytes)
            .map_err(LogError::io(&self.segment.log_path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario_tests::filled;

    #[test]
    fn any_corrupt_byte_and_a_lost_sector_are_repaired_exactly() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = filled(directory.path(), 40);
        let path = log.view().segments[1].log_path.clone();
        let intact = std::fs::read(&path).unwrap();
        let batches: Vec<_> = split_batches(&intact).map(Result::unwrap).collect();
        let starts = [0, batches[2].0, batches.last().unwrap().0];
        // Bytes 12 to 15 are the leader epoch, which nothing in the file confirms.
        let bytes = starts
            .into_iter()
            .flat_map(|start| (0..12).chain(16..70).map(move |at| (start + at, 1)));
        for (at, length) in bytes.chain([(100, intact.len() / 2), (0, intact.len())]) {
            let mut corrupt = intact.clone();
            corrupt[at..at + length]
                .iter_mut()
                .for_each(|byte| *byte ^= 0x12);
            std::fs::write(&path, &corrupt).unwrap();
            let mut scan = SegmentScan::of(&log.view(), &path).unwrap();
            while let Some(offset) = scan.next_corruption().unwrap() {
                let (from, header) = batches
                    .iter()
                    .find(|(_, header)| header.base_offset == offset)
                    .unwrap();
                let later = &intact[from + header.size()..];
                assert!(!scan.repair(&mut log, later).unwrap(), "byte {at}");
                assert!(
                    scan.repair(&mut log, &intact[*from..]).unwrap(),
                    "byte {at}"
                );
            }
            assert!(std::fs::read(&path).unwrap() == intact, "byte {at}");
        }
    }
}
