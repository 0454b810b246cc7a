//! Reads the batches of a remote segment with one GET, past the caches. No byte is used before its chunk's checksum holds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use strandline_log::{AbortedTransaction, decode_transaction_index};
use strandline_table::LogDecoder;
use strandline_tiering::compaction::Survey;
use strandline_tiering::governor::Way;
use strandline_tiering::side::{
    KeyHash, SectionKind, SideObject, decode_keys, decode_transactions,
};
use strandline_tiering::store::RangeStream;
use strandline_types::{ObjectKind, Offset, RemoteLogSegmentMetadata};
use strandline_wire::batch::{
    BATCH_HEADER_BYTES, BatchHeader, EndTransactionMarker, RecordError, Records, verify_crc,
};
use tokio::task::block_in_place;

use super::Rewriter;
use crate::{RemoteLogError, ensure};

pub(super) struct Input<'a> {
    rewriter: &'a Rewriter<'a>,
    entry: &'a RemoteLogSegmentMetadata,
    pub side: Arc<SideObject>,
    /// The log object, if it has been downloaded and checked already.
    staged: Option<Bytes>,
    /// By producer id and the offset of the marker.
    aborted: BTreeMap<(i64, Offset), AbortedTransaction>,
}

impl<'a> Input<'a> {
    pub async fn open(
        rewriter: &'a Rewriter<'a>,
        entry: &'a RemoteLogSegmentMetadata,
    ) -> Result<Self, RemoteLogError> {
        ensure(rewriter.is_current(), RemoteLogError::Overtaken)?;
        let staged = rewriter
            .staged
            .as_ref()
            .and_then(|staged| block_in_place(|| staged.read(entry)));
        let (staged, side) = match staged {
            Some((log, side)) => (Some(log), Arc::new(side)),
            None => (None, rewriter.manager.tier.reader.cache.side(entry).await?),
        };
        let index = side.section(SectionKind::AbortedTransactions);
        let Some(aborted) = decode_transaction_index(&index.unwrap_or_default()) else {
            return Err(RemoteLogError::unknown_aborts(entry.id));
        };
        Ok(Self {
            rewriter,
            entry,
            side,
            staged,
            aborted: aborted
                .into_iter()
                .map(|one| ((one.producer_id, one.last_offset), one))
                .collect(),
        })
    }

    pub fn corrupt(&self, reason: impl std::fmt::Display) -> RemoteLogError {
        RemoteLogError::Corrupt(self.entry.id, reason.to_string())
    }

    /// The aborted transaction to which a batch of records belongs.
    pub fn aborted(&self, header: &BatchHeader) -> Option<AbortedTransaction> {
        self.aborted_at(header.producer_id, header.base_offset)
            .filter(|_| header.is_transactional() && !header.is_control())
    }

    /// The aborted transactions whose markers lie behind the segment.
    pub fn aborted_later(&self) -> Vec<AbortedTransaction> {
        self.aborted
            .values()
            .filter(|one| one.last_offset >= self.entry.end_offset)
            .copied()
            .collect()
    }

    fn aborted_at(&self, producer_id: i64, offset: Offset) -> Option<AbortedTransaction> {
        let (_, next) = self.aborted.range((producer_id, offset)..).next()?;
        (next.producer_id == producer_id && next.first_offset <= offset).then_some(*next)
    }

    /// Feeds the segment to a survey: from the side object's sections where they will do, or else from the records.
    pub async fn survey(&self, survey: &mut Survey) -> Result<(), RemoteLogError> {
        // A clone's keys have other hashes. Sections of releases without topic names are not relied on.
        let is_own = self.side.section(SectionKind::TopicName).is_some()
            && self.side.segment().is_ok_and(|own| {
                own.id == self.entry.id && own.end_offset == self.entry.end_offset
            });
        let keys = self.side.section(SectionKind::Keys);
        let sections = keys.zip(self.side.section(SectionKind::Transactions));
        let Some((keys, transactions)) = sections.filter(|_| is_own) else {
            let surveying = self.for_each_batch(|header, batch| {
                self.survey_batch(survey, header, batch)
                    .map_err(|error| self.corrupt(error))
            });
            return surveying.await;
        };
        block_in_place(|| {
            for (hash, offset, is_tombstone) in decode_keys(&keys, self.entry.base_offset) {
                if is_tombstone {
                    survey.note_tombstone(hash, offset);
                } else {
                    survey.note_value(hash, offset);
                }
            }
            for (producer_id, first, marker) in decode_transactions(&transactions) {
                if let Some(first) = first {
                    self.survey_transactional(survey, producer_id, first);
                }
                if let Some(marker) = marker {
                    survey.note_marker(producer_id, marker);
                }
            }
        });
        Ok(())
    }

    fn survey_transactional(&self, survey: &mut Survey, producer_id: i64, offset: Offset) {
        survey.note_transactional(producer_id, offset);
        if self.aborted_at(producer_id, offset).is_some() {
            survey.note_garbage(offset);
        }
    }

    fn survey_batch(
        &self,
        survey: &mut Survey,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), RecordError> {
        if header.is_control() || header.record_count == 0 {
            if EndTransactionMarker::decode(header, batch).is_some() {
                survey.note_marker(header.producer_id, header.last_offset());
            }
            return Ok(());
        }
        if header.is_transactional() {
            self.survey_transactional(survey, header.producer_id, header.base_offset);
        }
        if self.aborted(header).is_some() {
            return Ok(());
        }
        let mut records = Records::new(*header, batch)?;
        let topic_id = self.entry.partition.topic_id;
        while let Some(record) = records.next_view()? {
            let hash = record.key.map(|key| KeyHash::of(topic_id, key));
            match (hash, record.value) {
                (None, _) => survey.note_garbage(record.offset),
                (Some(hash), None) => survey.note_tombstone(hash, record.offset),
                (Some(hash), Some(_)) => survey.note_value(hash, record.offset),
            }
        }
        Ok(())
    }

    /// Visits the batches below the entry's end. `visit` may block.
    pub async fn for_each_batch(
        &self,
        mut visit: impl FnMut(&BatchHeader, &[u8]) -> Result<(), RemoteLogError>,
    ) -> Result<(), RemoteLogError> {
        let incomplete = || self.corrupt("the last batch is incomplete");
        if let Some(log) = &self.staged {
            let used = block_in_place(|| self.visit_batches(log, &mut visit))?;
            ensure(used == log.len(), incomplete())?;
            return self.pace(used).await;
        }
        let tier = &self.rewriter.manager.tier;
        let chunk_bytes = self.side.chunk_bytes as usize;
        let mut decoder = LogDecoder::default();
        // The front of a batch whose end is in the next chunk.
        let mut batches = Vec::new();
        let mut filled = 0;
        let mut crc = 0;
        let mut chunk = 0;
        let mut left = self.entry.log_bytes();
        for (extent, kind) in self.entry.extents() {
            let object = self.entry.object_of(extent, kind);
            let mut stream = RangeStream::new(tier.store.clone(), object, extent.range());
            while kind == ObjectKind::Log
                && let Some(run) = stream.read(chunk_bytes - filled).await?
            {
                tier.governor.pass(Way::FromBucket, run.len()).await;
                decoder.push(&run);
                filled += run.len();
                crc = crc32c::crc32c_append(crc, &run);
                left = left.saturating_sub(run.len() as u64);
                if filled < chunk_bytes && left > 0 {
                    continue;
                }
                if self.side.chunk_checksum(chunk) != Some(crc) {
                    return Err(self.corrupt(format!("chunk {chunk} has another checksum")));
                }
                block_in_place(|| {
                    while let Some(bytes) = decoder.next_bytes().map_err(|e| self.corrupt(e))? {
                        batches.extend_from_slice(&bytes);
                        let used = self.visit_batches(&batches, &mut visit)?;
                        batches.drain(..used);
                    }
                    Ok::<_, RemoteLogError>(())
                })?;
                self.pace(filled).await?;
                (filled, crc, chunk) = (0, 0, chunk + 1);
            }
        }
        ensure(batches.is_empty() && decoder.finish().is_ok(), incomplete())
    }

    /// Returns the bytes of the whole batches.
    fn visit_batches(
        &self,
        bytes: &[u8],
        visit: &mut impl FnMut(&BatchHeader, &[u8]) -> Result<(), RemoteLogError>,
    ) -> Result<usize, RemoteLogError> {
        let mut rest = bytes;
        while rest.len() >= BATCH_HEADER_BYTES {
            let header = BatchHeader::decode(rest).map_err(|error| self.corrupt(error))?;
            let Some(batch) = rest.split_off(..header.size()) else {
                break;
            };
            verify_crc(&header, batch).map_err(|error| self.corrupt(error))?;
            if header.base_offset < self.entry.end_offset {
                visit(&header, batch)?;
            }
        }
        Ok(bytes.len() - rest.len())
    }

    /// Obeys `log.cleaner.io.max.bytes.per.second`.
    async fn pace(&self, bytes: usize) -> Result<(), RemoteLogError> {
        let throttle = &self.rewriter.manager.cleaner.throttle;
        throttle.spend(bytes);
        while let Some(wait) = throttle.wait(Instant::now()) {
            tokio::time::sleep(wait.min(Duration::from_secs(1))).await;
        }
        ensure(self.rewriter.is_current(), RemoteLogError::Overtaken)
    }
}
