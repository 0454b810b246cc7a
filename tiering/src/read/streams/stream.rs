//! One reader's position in one partition, and the records that wait for its next fetches.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use strandline_metadata::RemoteLogImage;
use strandline_types::{EpochStart, Offset, TopicIdPartition};
use tokio_util::sync::CancellationToken;

use super::turn::Cursor;
use super::{PartitionRead, ReadResult};
use crate::lineage::holder;
use crate::read::cache::FetchError;
use crate::read::reader::{Batches, Holder, RemoteRecords};
use crate::read::scheduler::ReaderId;

/// Consecutive batches of one segment.
pub(super) struct Run {
    pub holder: Holder,
    pub aborted_transactions: Bytes,
    pub batches: Batches,
    /// The memory that the delivery of the last batch frees.
    pub held_bytes: u64,
}

pub(super) struct Stream {
    pub reader: ReaderId,
    pub partition: TopicIdPartition,
    /// As of the last fetch.
    pub log: Arc<RemoteLogImage>,
    pub local_start_offset: Offset,
    pub asked_ms: u64,
    pub lineage: Arc<[EpochStart]>,
    /// The start of the next turn. `None` while a turn is being planned, and after the last.
    pub cursor: Option<Cursor>,
    /// Behind the runs, the stream has read all offsets below this one and stopped, or it has failed.
    pub end: Option<Result<Offset, FetchError>>,
    pub runs: VecDeque<Run>,
    pub delivered_bytes: u64,
    /// Cancels the turns.
    pub closed: CancellationToken,
    pub has_moved: bool,
    /// No read has returned the records from this offset on.
    pub unread_offset: Offset,
    next_offset: Offset,
}

/// The memory of the runs that a stream has passed.
#[derive(Default)]
pub(super) struct Freed {
    pub delivered_bytes: u64,
    /// The reader has sought to an offset behind these runs.
    pub skipped_bytes: u64,
}

/// The stream is out of date. A new one must begin at this offset.
pub(super) struct Restart(pub Offset);

impl Stream {
    pub fn new(reader: ReaderId, read: &PartitionRead<'_>, start_offset: Offset) -> Self {
        Self {
            reader,
            partition: read.partition,
            log: read.log.clone(),
            local_start_offset: read.local_start_offset,
            asked_ms: 0,
            lineage: read.lineage.into(),
            cursor: Some(Cursor::at(start_offset)),
            end: None,
            runs: VecDeque::new(),
            delivered_bytes: 0,
            has_moved: false,
            unread_offset: read.offset,
            closed: CancellationToken::new(),
            next_offset: read.offset,
        }
    }

    pub fn reaches(&self, offset: Offset) -> bool {
        let end_offset = self.runs.back().and_then(|run| run.batches.end_offset());
        (self.next_offset..=end_offset.unwrap_or(self.next_offset)).contains(&offset)
    }

    /// Drops the records below `offset`. Returns the freed memory, if the position has changed.
    pub fn advance(&mut self, offset: Offset) -> Option<Freed> {
        if std::mem::replace(&mut self.next_offset, offset) == offset {
            return None;
        }
        self.has_moved = true;
        let mut freed = Freed::default();
        while let Some(run) = self
            .runs
            .pop_front_if(|run| run.batches.end_offset() <= Some(offset))
        {
            let first = run.batches.ends.first();
            if first.is_some_and(|(end_offset, _)| *end_offset > self.unread_offset) {
                freed.skipped_bytes += run.held_bytes;
            } else {
                freed.delivered_bytes += run.held_bytes;
                self.delivered_bytes += run.batches.bytes;
            }
        }
        Some(freed)
    }

    pub fn peek(&self, read: &PartitionRead<'_>) -> Result<ReadResult, Restart> {
        let restart = Restart(read.offset);
        if *self.lineage != *read.lineage {
            return Err(restart);
        }
        if !self.runs.is_empty() {
            let records = self.records(read);
            return (records.bytes > 0)
                .then_some(Poll::Ready(Ok(Some(records))))
                .ok_or(restart);
        }
        match &self.end {
            None => Ok(Poll::Pending),
            Some(Ok(end))
                if holder(read.log.readable_around(*end), *end, read.lineage).is_some() =>
            {
                Err(Restart(*end))
            }
            Some(Ok(_)) => Ok(Poll::Ready(Ok(None))),
            // The cause may have passed since the stream read ahead.
            Some(Err(_)) if self.delivered_bytes > 0 => Err(restart),
            Some(Err(error)) => Ok(Poll::Ready(Err(error.clone()))),
        }
    }

    fn records(&self, read: &PartitionRead<'_>) -> RemoteRecords {
        let mut records = RemoteRecords {
            next_offset: read.offset,
            ..RemoteRecords::default()
        };
        for run in &self.runs {
            let is_first = records.bytes == 0;
            // Compaction or a truncation may have replaced the segment since its download.
            let offset = records.next_offset.max(run.holder.offsets.start);
            let is_current = holder(read.log.readable_around(offset), offset, read.lineage)
                .is_some_and(|(entry, until)| {
                    entry.id == run.holder.entry && until >= run.holder.offsets.end
                });
            // A list of aborted transactions is valid for its own segment only.
            if !is_current || !is_first && records.aborted_transactions != run.aborted_transactions
            {
                break;
            }
            let ends = &run.batches.ends;
            let first = ends.partition_point(|(end_offset, _)| *end_offset <= records.next_offset);
            let start = first
                .checked_sub(1)
                .and_then(|before| ends.get(before))
                .map_or(0, |(_, end)| *end);
            let limit = start.saturating_add(read.max_bytes.saturating_sub(records.bytes) as u64);
            let count = ends
                .partition_point(|(_, end)| *end <= limit)
                .max(first + usize::from(is_first));
            let Some((end_offset, end)) = ends.get(first..count).and_then(<[_]>::last) else {
                break;
            };
            records.slices.extend(run.batches.slices_of(start..*end));
            records.bytes += (end - start) as usize;
            records.next_offset = *end_offset;
            records.aborted_transactions = run.aborted_transactions.clone();
            if count < ends.len() {
                break;
            }
        }
        records
    }
}
