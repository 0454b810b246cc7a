//! Collects the batches of a block, and decides for each whether it gets rows and whether those rebuild it.

use std::ops::Range;

use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, RecordError, RecordView, Records};
use strandline_wire::compression::Compression;

use super::frame::Kind;
use super::plain::{
    LOG_APPEND_TIME_BIT, begin_batch, end_batch, for_own_fields, is_compressed, put_record,
};
use super::rows::is_row_timestamp;
use super::{BLOCK_BYTES, MAX_ROW_BYTES};
use crate::RowRules;

pub(super) struct GatheredBatch {
    pub header: BatchHeader,
    pub kind: Kind,
    /// The records from [`RowRules::rows_from`] on have rows.
    pub has_rows: bool,
    /// The batch has committed records that get no rows.
    pub is_omitted: bool,
    original: Range<usize>,
    plain: Range<usize>,
}

/// The decompressed bytes for which a file still gets rows.
pub(crate) struct Allowance(pub u64);

/// The batches of one block, before its encoding.
#[derive(Default)]
pub struct GatheredBlock {
    pub(super) batches: Vec<GatheredBatch>,
    pub(super) originals: Vec<u8>,
    pub(crate) plain: Vec<u8>,
    /// The bytes of all batches, with those that have rows decompressed.
    expanded_bytes: usize,
    rebuilt_record: Vec<u8>,
}

impl GatheredBlock {
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether a batch of this stored size belongs into the next block.
    pub(crate) fn is_full_before(&self, header: &BatchHeader) -> bool {
        !self.is_empty() && self.expanded_bytes + header.size() > BLOCK_BYTES
    }

    pub(crate) fn is_full(&self) -> bool {
        self.expanded_bytes >= BLOCK_BYTES
    }

    /// The size of the batches, with those that have rows decompressed.
    pub fn bytes(&self) -> usize {
        self.expanded_bytes
    }

    pub(crate) fn original_bytes(&self) -> usize {
        self.originals.len()
    }

    pub(crate) fn add(
        &mut self,
        header: BatchHeader,
        batch: &[u8],
        rules: &RowRules,
        allowance: &mut Allowance,
    ) {
        let start = self.plain.len();
        let wants_rows = rules.wants_rows(&header);
        let inspected = wants_rows
            .then(|| self.inspect(&header, batch, allowance))
            .flatten();
        let has_rows = inspected.is_some();
        let expanded_bytes = self.plain.len() - start;
        self.expanded_bytes += batch.len().max(if has_rows { expanded_bytes } else { 0 });
        let kind = inspected.filter(|_| header.base_offset >= rules.rows_from);
        let kind = kind.unwrap_or(Kind::Verbatim);
        if kind == Kind::Verbatim {
            self.plain.truncate(start);
            self.plain.extend_from_slice(batch);
        }
        self.batches.push(GatheredBatch {
            header,
            kind,
            has_rows,
            is_omitted: wants_rows && !has_rows,
            original: self.originals.len()..self.originals.len() + batch.len(),
            plain: start..self.plain.len(),
        });
        self.originals.extend_from_slice(batch);
    }

    /// Appends the decompressed batch to the plain form. `None` if the batch cannot have rows.
    fn inspect(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        allowance: &mut Allowance,
    ) -> Option<Kind> {
        let payload = batch.get(BATCH_HEADER_BYTES..)?;
        if allowance.0 == 0 || payload.len() > MAX_ROW_BYTES {
            return None;
        }
        let start = self.plain.len();
        if is_compressed(header) {
            let codec = Compression::from_attributes(header.attributes).ok()?;
            let records = codec.decompress_past(payload, MAX_ROW_BYTES);
            let bytes = records.as_ref().map_or(MAX_ROW_BYTES, Vec::len);
            allowance.0 = allowance.0.saturating_sub(bytes as u64);
            let records = records.ok().filter(|_| bytes <= MAX_ROW_BYTES)?;
            begin_batch(&mut self.plain);
            self.plain.extend(records);
            end_batch(&mut self.plain, start, header);
        } else {
            self.plain.extend_from_slice(batch);
        }
        kind_of(header, self.plain.get(start..)?, &mut self.rebuilt_record).ok()
    }

    pub(super) fn original_of(&self, batch: &GatheredBatch) -> &[u8] {
        let bytes = self.originals.get(batch.original.clone());
        bytes.unwrap_or_default()
    }

    /// The records of a batch that its rows rebuild come with their own timestamps. The records of a
    /// verbatim batch come with the timestamps that a consumer sees.
    pub(super) fn records_of(&self, batch: &GatheredBatch) -> Result<Records<'_>, RecordError> {
        let bytes = self.plain.get(batch.plain.clone()).unwrap_or_default();
        match batch.kind {
            Kind::Verbatim => Records::new(batch.header, bytes),
            _ => Records::new(for_own_fields(&batch.header), bytes),
        }
    }

    /// Visits the records of the batches that get rows, until `visit` fails.
    pub fn try_for_each_record<E>(
        &self,
        mut visit: impl FnMut(&RecordView<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        for batch in self.batches.iter().filter(|batch| batch.has_rows) {
            // The records were read when the batch was added.
            let Ok(mut records) = self.records_of(batch) else {
                continue;
            };
            while let Ok(Some(record)) = records.next_view() {
                visit(&record)?;
            }
        }
        Ok(())
    }
}

/// Rebuilds each record as a decoder would. Fails if a record is unreadable.
fn kind_of(header: &BatchHeader, batch: &[u8], rebuilt: &mut Vec<u8>) -> Result<Kind, RecordError> {
    let mut rest = batch.get(BATCH_HEADER_BYTES..);
    let mut needs_timestamps = header.attributes & LOG_APPEND_TIME_BIT != 0;
    let mut records = Records::new(for_own_fields(header), batch)?;
    while let Some(record) = records.next_view()? {
        needs_timestamps |= !is_row_timestamp(record.timestamp);
        let deltas = (
            record.timestamp.wrapping_sub(header.base_timestamp),
            record.offset.wrapping_sub(header.base_offset),
        );
        rebuilt.clear();
        put_record(rebuilt, deltas, (record.key, record.value), || {
            record.headers()
        });
        let has_text_keys = record.headers().all(|(key, _)| str::from_utf8(key).is_ok());
        rest = rest.and_then(|rest| rest.strip_prefix(rebuilt.as_slice()));
        // A record before its batch's base offset may be before the first row too.
        rest = rest.filter(|_| has_text_keys && record.offset >= header.base_offset);
    }
    Ok(match rest {
        Some([]) if needs_timestamps => Kind::RowsWithOwnTimestamps,
        Some([]) => Kind::Rows,
        _ => Kind::Verbatim,
    })
}
