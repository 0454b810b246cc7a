//! Decides which batches of the source continue one partition of a mirror. Pure.
//!
//! Invariant: the mirror has one history of the source, and no offset without a batch. After anything
//! that could hide a truncation, the last copied batch is fetched again and compared.

#[cfg(test)]
mod simulation;

use std::ops::Range;

use strandline_types::{LeaderEpoch, NO_TIMESTAMP, Offset};
use strandline_wire::batch::{
    BatchHeader, EndTransactionMarker, TransactionResult, patch_for_append, placeholder,
    split_batches, verify_crc, write_mirrored,
};
use strandline_wire::compression::Compression;

/// A gap needs a segment for every 2³¹ offsets.
const MAX_GAP: i64 = 1 << 42;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("the batch at offset {0} is unusable: {1}")]
    Unusable(Offset, String),
    #[error("the source has other records at offset {0}, and perhaps earlier; it was truncated")]
    Differs(Offset),
    #[error("the source has deleted the offsets {} to {} before they were copied", .0.start, .0.end - 1)]
    Lost(Range<Offset>),
    #[error("the source ends at offset {0} and the mirror at {1}; the source was truncated")]
    Truncated(Offset, Offset),
    #[error(
        "the source has compacted records from offset {0} on before they were copied, and it is unknown whether tombstones or markers were among them"
    )]
    Outdated(Offset),
}

/// The end of a mirror's log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Tail {
    /// No record was ever copied. The source may delete the records that are older than the mirror.
    Fresh {
        history_end: Offset,
    },
    Batch(BatchHeader),
    /// Retention or compaction has removed the last batch.
    Removed,
}

#[derive(Clone, Copy)]
pub(crate) struct Rules {
    pub leader_epoch: LeaderEpoch,
    pub producer_mask: i64,
    pub is_compacted: bool,
    /// The mirror has lagged for longer than the source keeps tombstones.
    pub is_outdated: bool,
    pub now_ms: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct Copier {
    end_offset: Offset,
    tail: Tail,
    is_compared: bool,
    /// The source's log start offset, if a fresh mirror begins there.
    first_offset: Offset,
    /// The end of a gap that may be skipped.
    resume_offset: Offset,
    /// The producers, with their epochs, whose transactions are open before that gap.
    interrupted: Vec<(i64, i16)>,
}

/// Whether a batch only marks its offsets as used.
pub(crate) fn is_placeholder(header: &BatchHeader) -> bool {
    header.record_count == 0 && !header.has_producer_id()
}

impl Copier {
    pub fn new(end_offset: Offset, tail: Tail) -> Self {
        Self {
            end_offset,
            tail,
            is_compared: false,
            first_offset: 0,
            resume_offset: 0,
            interrupted: Vec::new(),
        }
    }

    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// The mirror has no record below this offset, whatever its retention.
    pub fn first_offset(&self) -> Offset {
        self.first_offset
    }

    /// The next response must show the last batch again.
    pub fn doubt(&mut self) {
        self.is_compared = false;
    }

    pub fn is_in_doubt(&self) -> bool {
        self.doubted().is_some()
    }

    fn doubted(&self) -> Option<BatchHeader> {
        match self.tail {
            Tail::Batch(header) if !self.is_compared => Some(header),
            _ => None,
        }
    }

    pub fn fetch_offset(&self) -> Offset {
        let next = self.end_offset.max(self.resume_offset);
        self.doubted().map_or(next, |last| last.last_offset())
    }

    /// Continues behind a gap. The markers of the `open` transactions may lie in it, so these are
    /// aborted there: they would block `read_committed` for ever, or be decided by a later marker.
    pub fn skip_to(&mut self, offset: Offset, open: Vec<(i64, i16)>) {
        match &mut self.tail {
            Tail::Fresh { history_end } => (*history_end, self.first_offset) = (offset, offset),
            tail => *tail = Tail::Removed,
        }
        self.resume_offset = offset;
        self.interrupted = open;
    }

    /// Whether a response to [`Self::fetch_offset`] shows that compaction may have removed records
    /// that follow copied ones.
    pub fn meets_gap(&self, records: &[u8]) -> bool {
        let mut next = self.fetch_offset();
        let mut headers = split_batches(records).flatten().map(|(_, header)| header);
        !matches!(self.tail, Tail::Fresh { .. })
            && headers.any(|header| {
                header.base_offset > std::mem::replace(&mut next, header.end_offset())
                    || header.lacks_records()
            })
    }

    /// The source has rejected the fetch offset, and has these offsets.
    pub fn out_of_range(&mut self, source: Range<Offset>) -> Result<(), Fault> {
        if source.end < self.end_offset {
            return Err(Fault::Truncated(source.end, self.end_offset));
        } else if source.start <= self.fetch_offset() {
            return Ok(());
        }
        match self.tail {
            Tail::Fresh { history_end } if source.start > history_end => {
                return Err(Fault::Lost(history_end.max(self.end_offset)..source.start));
            }
            Tail::Fresh { .. } => {
                self.first_offset = source.start;
                self.resume_offset = source.start;
            }
            _ if source.start > self.end_offset => {
                return Err(Fault::Lost(self.end_offset..source.start));
            }
            _ => self.tail = Tail::Removed,
        }
        Ok(())
    }

    /// Returns the batches to append for a response to [`Self::fetch_offset`]. If that append fails,
    /// the copier is void. The batches before an unusable one are returned first.
    pub fn accept(
        &mut self,
        records: &[u8],
        high_watermark: Offset,
        rules: Rules,
    ) -> Result<Vec<u8>, Fault> {
        let mut copy = Vec::with_capacity(records.len());
        let mut next = self.clone();
        for found in split_batches(records) {
            let unusable = |error| Fault::Unusable(next.fetch_offset(), format!("{error}"));
            let taken = found.map_err(unusable).and_then(|(at, header)| {
                let batch = records.get(at..at + header.size()).unwrap_or_default();
                check(&header, batch, high_watermark)?;
                next.take(header, batch, rules, &mut copy)
            });
            match taken {
                Err(Fault::Unusable(..)) if !copy.is_empty() => break,
                other => other?,
            }
        }
        // A later batch cannot begin below the end of an empty source.
        if records.is_empty() && high_watermark == next.resume_offset {
            next.bridge(high_watermark, rules, &mut copy)?;
        }
        *self = next;
        Ok(copy)
    }

    fn take(
        &mut self,
        source: BatchHeader,
        batch: &[u8],
        rules: Rules,
        copy: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        if let Some(own) = self.doubted() {
            if source.last_offset() < own.last_offset() {
                return Ok(());
            } else if !is_same(&own, &rewrite(source, batch, rules, &mut Vec::new()), rules) {
                return Err(Fault::Differs(own.base_offset));
            }
            self.is_compared = true;
        }
        if source.end_offset() <= self.end_offset {
            // Only the comparison asks for copied offsets. No CRC covers a base offset.
            return if copy.is_empty() {
                Ok(())
            } else {
                Err(out_of_order(&source))
            };
        }
        let next_offset = self.end_offset.max(self.resume_offset);
        let lacks_records = source.base_offset > next_offset || source.lacks_records();
        if lacks_records && rules.is_outdated && !matches!(self.tail, Tail::Fresh { .. }) {
            return Err(Fault::Outdated(self.end_offset));
        } else if is_placeholder(&source) {
            return self.bridge(source.end_offset(), rules, copy);
        } else if source.base_offset < self.end_offset {
            return Err(Fault::Differs(source.base_offset));
        }
        self.bridge(source.base_offset, rules, copy)?;
        self.tail = Tail::Batch(rewrite(source, batch, rules, copy));
        self.is_compared = true;
        self.end_offset = source.end_offset();
        Ok(())
    }

    /// Fills the offsets below `end_offset` with empty batches.
    fn bridge(
        &mut self,
        end_offset: Offset,
        rules: Rules,
        copy: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        if end_offset.saturating_sub(self.end_offset) > MAX_GAP {
            let reason = format!("more than {MAX_GAP} offsets are missing before it");
            return Err(Fault::Unusable(end_offset, reason));
        }
        let room = usize::try_from(end_offset.min(self.resume_offset) - self.end_offset);
        let interrupted = std::mem::take(&mut self.interrupted);
        for producer in interrupted.into_iter().take(room.unwrap_or(0)) {
            copy.extend(abort(producer, self.end_offset, rules));
            self.end_offset += 1;
        }
        while self.end_offset < end_offset {
            let count = (end_offset - self.end_offset).min(i32::MAX.into());
            copy.extend(placeholder(&BatchHeader {
                base_offset: self.end_offset,
                partition_leader_epoch: rules.leader_epoch.0,
                last_offset_delta: count as i32 - 1,
                max_timestamp: NO_TIMESTAMP,
                ..BatchHeader::in_transaction(-1, -1)
            }));
            self.end_offset += count;
        }
        Ok(())
    }
}

/// A coordinator epoch of −1 fences no later marker of the source.
fn abort(producer: (i64, i16), offset: Offset, rules: Rules) -> Vec<u8> {
    let marker = EndTransactionMarker {
        result: TransactionResult::Abort,
        coordinator_epoch: -1,
    };
    let batch = marker.batch(producer, 0, rules.now_ms);
    let front = patch_for_append(&batch.header, offset, rules.leader_epoch.0);
    [&front, batch.bytes.get(front.len()..).unwrap_or_default()].concat()
}

fn out_of_order(header: &BatchHeader) -> Fault {
    Fault::Unusable(header.base_offset, "its offsets are out of order".into())
}

fn check(header: &BatchHeader, batch: &[u8], high_watermark: Offset) -> Result<(), Fault> {
    verify_crc(header, batch).map_err(|e| Fault::Unusable(header.base_offset, e.to_string()))?;
    let is_committed = header.base_offset >= 0 && header.last_offset() < high_watermark;
    let is_valid = is_committed && header.last_offset_delta >= 0 && header.record_count >= 0;
    is_valid.then_some(()).ok_or_else(|| out_of_order(header))
}

/// Adds the batch as the mirror stores it, and returns that header.
pub(crate) fn rewrite(
    source: BatchHeader,
    batch: &[u8],
    rules: Rules,
    copy: &mut Vec<u8>,
) -> BatchHeader {
    let start = copy.len();
    copy.extend_from_slice(batch);
    let stored = copy.get_mut(start..).unwrap_or_default();
    let producer_id = source
        .has_producer_id()
        .then_some(source.producer_id ^ rules.producer_mask);
    write_mirrored(stored, rules.leader_epoch.0, producer_id);
    BatchHeader::decode(stored).unwrap_or(source)
}

/// Compaction on either side may have changed the bytes, but keeps the offsets and the producer.
/// A Parquet segment on either side compresses a batch anew, which changes only its length and its CRC.
pub(crate) fn is_same(own: &BatchHeader, source: &BatchHeader, rules: Rules) -> bool {
    let identity = |batch: &BatchHeader| {
        let producer = (batch.producer_id, batch.producer_epoch, batch.base_sequence);
        (batch.base_offset, batch.last_offset_delta, producer)
    };
    let is_cleaned =
        |batch: &BatchHeader| batch.lacks_records() || batch.delete_horizon_ms().is_some();
    let is_removed = source.base_offset > own.last_offset() || is_placeholder(source);
    let may_differ = rules.is_compacted && (is_cleaned(own) || is_cleaned(source));
    let outline = |batch: &BatchHeader| {
        let times = (batch.base_timestamp, batch.max_timestamp);
        (batch.attributes, batch.record_count, times)
    };
    let is_recompressed = Compression::from_attributes(own.attributes)
        .is_ok_and(|codec| codec != Compression::None)
        && outline(own) == outline(source);
    identity(own) == identity(source) && (own.crc == source.crc || is_recompressed || may_differ)
        || rules.is_compacted && is_removed
}
