//! Finds the matching records in one fetch response. Blocks.

use std::error::Error;
use std::time::{Duration, Instant};

use kafka_protocol::messages::fetch_response::PartitionData;
use strandline_client::AbortedTransactions;
use strandline_wire::batch::{Records, split_batches, verify_crc};

use super::decoder::Decoder;
use super::fetch::record_bytes;
use super::filter::Filter;
use super::merge::{Direction, Merge, Read, Scanned};
use super::preview::RecordPreview;
use crate::console::error::check;

#[derive(Default)]
pub(super) struct Progress {
    /// The number of records that were searched.
    pub records: u64,
    /// The ranges of these partitions are left for the next search.
    pub failures: Vec<(i32, String)>,
}

pub(super) struct Scanner {
    pub decoder: Decoder,
    pub filter: Option<Filter>,
    pub direction: Direction,
    pub limit: usize,
    /// Of each record.
    pub shown_bytes: usize,
    pub began: Instant,
    pub budget: Duration,
}

impl Scanner {
    pub fn time_left(&self) -> Duration {
        self.budget.saturating_sub(self.began.elapsed())
    }

    pub fn scan_all(
        &mut self,
        merge: &mut Merge,
        reads: &[Read],
        fetched: &[PartitionData],
    ) -> Progress {
        let mut progress = Progress::default();
        let mut unserved = Vec::new();
        for (at, (read, data)) in reads.iter().zip(fetched).enumerate() {
            match self.scan(read, data) {
                // Only the first partition of a fetch is sure to get a batch that exceeds its limit.
                Ok(_) if record_bytes(data) == 0 && (at > 0 || merge.awaits(read.partition)) => {
                    unserved.push(read.partition);
                }
                Ok(scanned) => progress.records += merge.complete(read, scanned),
                Err(error) => progress.failures.push((read.partition, error)),
            }
        }
        merge.postpone(unserved);
        progress
    }

    fn scan(&mut self, read: &Read, data: &PartitionData) -> Result<Scanned, String> {
        check(data.error_code, None).map_err(|error| error.to_string())?;
        let mut scanned = Scanned::at(read.offsets.start);
        match self.walk(read, data, &mut scanned) {
            Ok(()) => Ok(scanned),
            Err(error) => Err(format!("offset {}: {error}", scanned.offsets.end)),
        }
    }

    fn walk(
        &mut self,
        read: &Read,
        data: &PartitionData,
        scanned: &mut Scanned,
    ) -> Result<(), Box<dyn Error>> {
        let bytes = data.records.as_deref().unwrap_or_default();
        let mut aborted = AbortedTransactions::default();
        aborted.learn(data.aborted_transactions.as_deref().unwrap_or_default());
        for batch in split_batches(bytes) {
            let (at, header) = batch?;
            let batch = bytes.get(at..at + header.size()).unwrap_or_default();
            verify_crc(&header, batch)?;
            let mut records = Records::new(header, batch)?;
            let is_hidden = aborted.hides(&header, &mut records) || header.is_control();
            while !is_hidden && let Some(record) = records.next_view()? {
                let is_full =
                    self.direction == Direction::Forward && scanned.matches.len() >= self.limit;
                if is_full || self.time_left().is_zero() {
                    return Ok(());
                } else if record.offset >= read.offsets.end {
                    break;
                } else if record.offset < read.offsets.start {
                    continue;
                }
                let decoder = &mut self.decoder;
                if self
                    .filter
                    .as_mut()
                    .is_none_or(|filter| filter.matches(&record, decoder))
                {
                    let preview =
                        RecordPreview::new(read.partition, &record, decoder, self.shown_bytes);
                    scanned.push(preview, self.limit);
                }
                scanned.records += 1;
                scanned.offsets.end = record.offset.saturating_add(1);
            }
            let end = scanned.offsets.end.max(header.end_offset());
            scanned.offsets.end = end.min(read.offsets.end);
            if scanned.offsets.end == read.offsets.end {
                break;
            }
            scanned.bytes += batch.len() as u64;
        }
        Ok(())
    }
}
