//! Turns gathered batches into a block.

use std::io;

use strandline_wire::batch::{TimestampType, crc32c};
use zstd::bulk::Compressor;

use super::frame::{FrameWriter, Kind, OwnTimestamps};
use super::gather::GatheredBatch;
use super::rows::RowWriter;
use super::{BlockHeader, GatheredBlock, JsonRenderer, MAX_ROW_BYTES};
use crate::RowRules;
use crate::parquet::{COLUMNS, Column, PageSizes, RowBounds, page_header};

/// Higher levels gain nothing on numbers, and are slow on them.
const NUMBER_LEVEL: i32 = 1;
/// A batch that is compressed anew may be larger than it was. The estimate of a block's decoded size
/// is at least its plain form divided by this.
const MAX_UNDERESTIMATE: usize = 8;

pub(crate) struct EncodedBlock {
    pub header: BlockHeader,
    pub bytes: Vec<u8>,
    pub pages: [PageSizes; COLUMNS],
    pub bounds: RowBounds,
    /// The first offset and the end offset of each batch whose committed records have no rows.
    pub omitted: Vec<(i64, i64)>,
}

pub(crate) fn encode(
    block: &GatheredBlock,
    rules: &RowRules,
    level: i32,
    mut renderer: Option<&mut (dyn JsonRenderer + '_)>,
) -> io::Result<EncodedBlock> {
    let mut frame = FrameWriter::default();
    let mut rows = RowWriter::default();
    for batch in &block.batches {
        let rows_before = rows.bounds.rows;
        let mut own: Option<OwnTimestamps> = None;
        if batch.has_rows {
            let mut records = block.records_of(batch).map_err(io::Error::other)?;
            while let Some(record) = records.next_view().map_err(io::Error::other)? {
                let seen = own.get_or_insert(OwnTimestamps {
                    first: record.timestamp,
                    greatest: record.timestamp,
                });
                seen.greatest = seen.greatest.max(record.timestamp);
                if batch.kind == Kind::RowsWithOwnTimestamps {
                    frame.add_own_timestamp(record.timestamp);
                }
                let timestamp_ms = match batch.header.timestamp_type() {
                    TimestampType::CreateTime => record.timestamp,
                    TimestampType::LogAppendTime => batch.header.max_timestamp,
                };
                if record.offset >= rules.rows_from {
                    let renderer = renderer.as_deref_mut();
                    rows.push(rules.partition, &record, timestamp_ms, renderer);
                }
            }
        }
        if batch.kind == Kind::Verbatim {
            let added = rows.bounds.rows - rows_before;
            frame.add_verbatim(&batch.header, block.original_of(batch), added);
        } else {
            frame.add_rebuilt(batch.kind, &batch.header, own.unwrap_or_default());
        }
    }
    let mut compressor = Compressor::new(level)?;
    let bounds = rows.bounds;
    let (pages, row_group) = compress_pages(rows, &mut compressor, level)?;
    let mut frame = frame.finish(&pages);
    let mut header = header_of(block, &block.plain);
    // A decoder would need the memory of a huge batch three times.
    if frame.len() <= 2 * MAX_ROW_BYTES {
        header.plain_frame_bytes = frame.len() as u32;
        compressor.set_compression_level(level)?;
        frame = compressor.compress(&frame)?;
    }
    Ok(EncodedBlock {
        bytes: header.assemble(&frame, &row_group),
        header,
        pages,
        bounds,
        omitted: offsets_of(block, |batch| batch.is_omitted),
    })
}

/// A block that has every batch as it is, and no rows. Also returns its plain form.
pub(crate) fn encode_verbatim(block: &GatheredBlock) -> (EncodedBlock, &[u8]) {
    let mut frame = FrameWriter::default();
    for batch in &block.batches {
        frame.add_verbatim(&batch.header, block.original_of(batch), 0);
    }
    let pages = [PageSizes::default(); COLUMNS];
    let mut header = header_of(block, &block.originals);
    let encoded = EncodedBlock {
        bytes: header.assemble(&frame.finish(&pages), &[]),
        header,
        pages,
        bounds: RowBounds::default(),
        omitted: offsets_of(block, |batch| batch.is_omitted || batch.has_rows),
    };
    (encoded, &block.originals)
}

fn compress_pages(
    rows: RowWriter,
    compressor: &mut Compressor<'_>,
    level: i32,
) -> io::Result<([PageSizes; COLUMNS], Vec<u8>)> {
    let mut pages = [PageSizes::default(); COLUMNS];
    let mut row_group = Vec::new();
    let row_count = rows.bounds.rows as usize;
    let header_entries = rows.header_entries;
    if row_count == 0 {
        return Ok((pages, row_group));
    }
    for (sizes, (column, plain)) in pages.iter_mut().zip(rows.into_pages()) {
        compressor.set_compression_level(if column.is_numeric() {
            NUMBER_LEVEL
        } else {
            level
        })?;
        let stored = compressor.compress(&plain)?;
        sizes.stored_bytes = stored.len();
        sizes.plain_bytes = plain.len();
        sizes.entries = match column {
            Column::HeaderKey | Column::HeaderValue => header_entries,
            _ => row_count,
        };
        let header = page_header(*sizes);
        sizes.header_bytes = header.len();
        row_group.extend(header);
        row_group.extend(stored);
    }
    Ok((pages, row_group))
}

fn header_of(block: &GatheredBlock, plain: &[u8]) -> BlockHeader {
    let headers = || block.batches.iter().map(|batch| &batch.header);
    let newest = headers().map(strandline_wire::batch::BatchHeader::newest_timestamp);
    BlockHeader {
        base_offset: headers().next().map_or(0, |first| first.base_offset),
        last_offset: headers()
            .next_back()
            .map_or(0, strandline_wire::batch::BatchHeader::last_offset),
        max_timestamp_ms: newest.max().unwrap_or(-1),
        plain_bytes: plain.len() as u32,
        plain_crc: crc32c(plain),
        decoded_bytes: block.originals.len().max(plain.len() / MAX_UNDERESTIMATE) as u32,
        ..BlockHeader::default()
    }
}

fn offsets_of(block: &GatheredBlock, is_wanted: fn(&GatheredBatch) -> bool) -> Vec<(i64, i64)> {
    let wanted = block.batches.iter().filter(|batch| is_wanted(batch));
    wanted
        .map(|batch| (batch.header.base_offset, batch.header.end_offset()))
        .collect()
}
