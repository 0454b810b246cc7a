//! Searches the remote segments of one partition, as far as they lie between the log start and the
//! local log.
//!
//! The search takes one of its client's turns before its first request to the store, and keeps the
//! turn to its end. So the partitions that have begun are finished first. Dropping the search ends its requests.

use std::cmp::Reverse;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use strandline_log::LogView;
use strandline_node::lanes::Turn;
use strandline_remote::{LargeTurn, LookupKey, RangeLookup, Tier};
use strandline_tiering::cache::FetchError;
use strandline_types::{LeaderEpoch, NO_TIMESTAMP, Offset, RemoteLogSegmentMetadata, TimestampMs};
use strandline_wire::ErrorCode;
use strandline_wire::batch::{BatchHeader, Records};
use strandline_wire::special_timestamp::MAX_TIMESTAMP;

use super::{LookupError, NOTHING, OffsetAndTimestamp, Reach, is_beaten, is_older, later_of};
use crate::Call;
use crate::fetch::remote_error;

type Searched = Result<Option<OffsetAndTimestamp>, LookupError>;

pub(super) struct RemoteSearch<'a> {
    call: &'a Call,
    tier: &'a Tier,
    /// The leader's: records of another history do not count.
    view: &'a LogView,
    reach: Reach,
    turn: Option<Turn>,
}

impl<'a> RemoteSearch<'a> {
    pub fn new(call: &'a Call, tier: &'a Tier, view: &'a LogView, reach: Reach) -> Self {
        Self {
            call,
            tier,
            view,
            reach,
            turn: None,
        }
    }

    /// The first record at or above `at` in a segment or a manifest page. `earlier_ms` is the
    /// largest timestamp of the previous entry, which helps to guess a place in a time index.
    pub async fn first_from(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
        at: TimestampMs,
        mut earlier_ms: TimestampMs,
    ) -> Searched {
        let key = self.key(entry, at);
        if let Some(known) = self.tier.lookup_results.get(&key) {
            return Ok(known);
        }
        self.take_turn().await?;
        let mut found = None;
        for segment in self.segments_of(entry).await? {
            if !is_older(&segment, at) {
                found = self.first_in_segment(&segment, at, earlier_ms).await?;
            }
            if found.is_some() {
                break;
            }
            earlier_ms = segment.max_timestamp_ms;
        }
        self.tier.lookup_results.insert(key, found);
        Ok(found)
    }

    /// The first record with the largest timestamp in a segment or a manifest page.
    pub async fn largest(&mut self, entry: &RemoteLogSegmentMetadata) -> Searched {
        let key = self.key(entry, MAX_TIMESTAMP);
        if let Some(known) = self.tier.lookup_results.get(&key) {
            return Ok(known);
        }
        self.take_turn().await?;
        let mut segments = self.segments_of(entry).await?;
        segments.sort_by_key(|s| Reverse(s.max_timestamp_ms));
        let mut best = NOTHING;
        for segment in segments {
            if !is_beaten(&segment, best) {
                best = later_of(best, self.largest_in_segment(&segment).await?);
            }
        }
        let found = (best != NOTHING).then_some(best);
        self.tier.lookup_results.insert(key, found);
        Ok(found)
    }

    /// The entry itself, or the segments of its manifest page.
    async fn segments_of(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Vec<RemoteLogSegmentMetadata>, LookupError> {
        if entry.page().is_none() {
            return Ok(vec![entry.clone()]);
        }
        let segments = self.tier.segments_for_lookup(entry).await;
        let mut segments = segments.map_err(|error| self.failed(entry, &error))?;
        segments.retain(|s| self.end_of(s) > self.view.log_start_offset.max(s.base_offset));
        Ok(segments)
    }

    async fn first_in_segment(
        &self,
        segment: &RemoteLogSegmentMetadata,
        at: TimestampMs,
        earlier_ms: TimestampMs,
    ) -> Searched {
        let mut next = self.first_batch(segment, at, earlier_ms).await?;
        let is_first =
            move |record: OffsetAndTimestamp, found: Option<_>| found.is_none() && record.1 >= at;
        while let Some(batch) = next {
            let from = next_offset(&batch)?;
            if let Some(found) = self.choose(segment, batch, None, is_first).await? {
                return Ok(Some(found));
            }
            // The batch has its timestamp in records below the log start.
            next = self.batch_in_chunks(segment, at, from).await?;
        }
        Ok(None)
    }

    async fn largest_in_segment(&self, segment: &RemoteLogSegmentMetadata) -> Searched {
        let at = segment.max_timestamp_ms.max(0);
        let first = self.first_in_segment(segment, at, NO_TIMESTAMP).await?;
        // Without a known largest timestamp, this has found out whether any record has a timestamp.
        if first.is_some() == (segment.max_timestamp_ms >= 0) {
            return Ok(first);
        }
        // The record with the largest timestamp is below the log start. Look at each batch whose timestamps exceed the
        // best so far.
        let mut from = self.view.log_start_offset;
        let mut best = None::<OffsetAndTimestamp>;
        loop {
            let above = best.map_or(0, |b| b.1.saturating_add(1));
            let Some(batch) = self.batch_in_chunks(segment, above, from).await? else {
                return Ok(best);
            };
            let is_later = |record: OffsetAndTimestamp, best: Option<OffsetAndTimestamp>| {
                record.1 >= 0 && best.is_none_or(|b| record.1 > b.1)
            };
            from = next_offset(&batch)?;
            best = self.choose(segment, batch, best, is_later).await?;
        }
    }

    async fn take_turn(&mut self) -> Result<(), LookupError> {
        if self.reach == Reach::Broker {
            return Err(LookupError::NeedsStore);
        }
        if self.turn.is_none() {
            let lane = &self.call.lanes().remote_lookups;
            self.turn = Some(lane.take(&self.call.peer).await);
        }
        Ok(())
    }

    fn end_of(&self, segment: &RemoteLogSegmentMetadata) -> Offset {
        self.view.local_log_start_offset.min(segment.end_offset)
    }

    fn key(&self, segment: &RemoteLogSegmentMetadata, timestamp: i64) -> LookupKey {
        let end = self.end_of(segment);
        LookupKey {
            partition: segment.partition,
            segment: segment.id,
            timestamp,
            offsets: self.view.log_start_offset.max(segment.base_offset)..end,
            last_epoch: self.view.epochs.epoch_of(end - 1),
        }
    }

    fn large_turn(&self) -> LargeTurn {
        let services = self.call.services.clone();
        let peer = self.call.peer.clone();
        let taking = async move {
            let lane = &services.node.lanes.remote_large_lookups;
            Arc::new(lane.take(&peer).await)
        };
        taking.boxed().shared()
    }

    /// The first batch from the log start on that may have a record at or above `at`.
    async fn first_batch(
        &self,
        segment: &RemoteLogSegmentMetadata,
        at: TimestampMs,
        earlier_ms: TimestampMs,
    ) -> Result<Option<Bytes>, ErrorCode> {
        let from = self.view.log_start_offset;
        let turn = self.large_turn();
        let finding = self
            .tier
            .find_in_ranges(segment, at, from, earlier_ms, turn.clone());
        let found = finding.await;
        match found.map_err(|error| self.failed(segment, &error))? {
            RangeLookup::Batch(batch) => Ok(Some(with_turn(batch, turn))),
            RangeLookup::NoBatch => Ok(None),
            RangeLookup::NeedsChunks => {
                drop(turn);
                self.batch_in_chunks(segment, at, from).await
            }
        }
    }

    /// The first batch with records from `from` on that may have one at or above `at`.
    async fn batch_in_chunks(
        &self,
        segment: &RemoteLogSegmentMetadata,
        at: TimestampMs,
        from: Offset,
    ) -> Result<Option<Bytes>, ErrorCode> {
        if from >= self.end_of(segment) {
            return Ok(None);
        }
        let turn = self.large_turn();
        drop(turn.clone().await);
        let batch = self.tier.find_timestamp(segment, at, from).await;
        let batch = batch.map_err(|error| self.failed(segment, &error))?;
        Ok(batch.map(|batch| with_turn(batch, turn)))
    }

    fn failed(&self, entry: &RemoteLogSegmentMetadata, error: &FetchError) -> ErrorCode {
        let (partition, offset) = (entry.partition, entry.base_offset);
        if let Some(suppressed) = self.tier.note_read_error(partition, offset, error) {
            tracing::warn!(segment = %entry.id, %error, suppressed, "a lookup by timestamp failed in remote storage");
        }
        remote_error(error)
    }

    /// Of the records of a batch that count, each one that `is_better` replaces `chosen`.
    async fn choose(
        &self,
        segment: &RemoteLogSegmentMetadata,
        batch: Bytes,
        mut chosen: Option<OffsetAndTimestamp>,
        is_better: impl Fn(OffsetAndTimestamp, Option<OffsetAndTimestamp>) -> bool + Send + 'static,
    ) -> Result<Option<OffsetAndTimestamp>, ErrorCode> {
        let offsets = self.view.log_start_offset..self.end_of(segment);
        let lineage = self.view.epochs.clone();
        let walk = move || {
            let header = BatchHeader::decode(&batch).map_err(|_| ErrorCode::CorruptMessage)?;
            let mut records =
                Records::new(header, &batch).map_err(|_| ErrorCode::CorruptMessage)?;
            let epoch = LeaderEpoch(header.partition_leader_epoch);
            while let Some(record) = records.next_view().map_err(|_| ErrorCode::CorruptMessage)? {
                let counts = offsets.contains(&record.offset)
                    && lineage.epoch_of(record.offset) == Some(epoch);
                let found = (record.offset, record.timestamp, epoch.0);
                if counts && is_better(found, chosen) {
                    chosen = Some(found);
                }
            }
            Ok(chosen)
        };
        let lookups = &self.call.lanes().timestamp_lookups;
        let walked = lookups.run(&self.call.peer, walk).await;
        walked.unwrap_or(Err(ErrorCode::UnknownServerError))
    }
}

/// The turn bounds the memory of large batches, so it lasts as long as the batch.
fn with_turn(batch: Bytes, turn: LargeTurn) -> Bytes {
    Bytes::from_owner(BatchWithTurn { batch, _turn: turn })
}

struct BatchWithTurn {
    batch: Bytes,
    _turn: LargeTurn,
}

impl AsRef<[u8]> for BatchWithTurn {
    fn as_ref(&self) -> &[u8] {
        &self.batch
    }
}

fn next_offset(batch: &[u8]) -> Result<Offset, ErrorCode> {
    let header = BatchHeader::decode(batch).map_err(|_| ErrorCode::CorruptMessage)?;
    Ok(header.end_offset())
}
