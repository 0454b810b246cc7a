//! Turns a block into batches. No byte is interpreted before the block's CRC holds.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, crc32c};
use zstd::bulk::Decompressor;

use super::frame::{Entry, FrameReader, Kind};
use super::plain::{begin_batch, end_batch, is_compressed, put_record, seal_batch};
use super::recompress::Recompressor;
use super::rows::RowReader;
use super::{BlockError, BlockHeader, MAX_SECTION_BYTES};
use crate::parquet::{COLUMNS, Column, PageSizes};
use crate::varint::Cursor;

const NO_ZSTD: BlockError = BlockError::Malformed("a section does not decompress");

/// Whole batches, one behind the other.
#[derive(Debug, Default)]
pub struct DecodedBlock {
    pub batches: Bytes,
    /// The end offset of each batch, and its end in the bytes.
    pub ends: Vec<(i64, usize)>,
}

struct PlainBatch {
    header: BatchHeader,
    bytes: Range<usize>,
    needs_compression: bool,
}

#[derive(Default)]
pub(crate) struct PlainBlock {
    pub bytes: Vec<u8>,
    batches: Vec<PlainBatch>,
}

/// The batches of a block that have any of `offsets`: at most `max_bytes`, but at least one.
pub fn decode_block(
    block: &[u8],
    offsets: Range<i64>,
    max_bytes: usize,
) -> Result<DecodedBlock, BlockError> {
    let plain = rebuild(block)?;
    let is_wanted = |batch: &&PlainBatch| {
        batch.header.end_offset() > offsets.start && batch.header.base_offset < offsets.end
    };
    let is_final = |batch: &PlainBatch| is_wanted(&batch) && !batch.needs_compression;
    if plain.bytes.len() <= max_bytes && plain.batches.iter().all(is_final) {
        let ends = plain.batches.iter();
        let ends = ends.map(|batch| (batch.header.end_offset(), batch.bytes.end));
        return Ok(DecodedBlock {
            ends: ends.collect(),
            batches: plain.bytes.into(),
        });
    }
    let mut recompressor = Recompressor::default();
    let mut out = Vec::new();
    let mut ends = Vec::new();
    for batch in plain.batches.iter().filter(is_wanted) {
        let start = out.len();
        let bytes = plain.bytes.get(batch.bytes.clone()).unwrap_or_default();
        if batch.needs_compression {
            begin_batch(&mut out);
            let records = bytes.get(BATCH_HEADER_BYTES..).unwrap_or_default();
            recompressor.append(batch.header.attributes, records, &mut out)?;
            end_batch(&mut out, start, &batch.header);
            seal_batch(&mut out, start);
        } else {
            out.extend_from_slice(bytes);
        }
        if out.len() > max_bytes && start > 0 {
            out.truncate(start);
            break;
        }
        ends.push((batch.header.end_offset(), out.len()));
    }
    // The batches may wait for their fetch, within a budget of memory.
    out.shrink_to_fit();
    Ok(DecodedBlock {
        batches: out.into(),
        ends,
    })
}

/// The plain form of a block.
pub(crate) fn rebuild(block: &[u8]) -> Result<PlainBlock, BlockError> {
    let (header, frame, row_group) = BlockHeader::open(block)?;
    if header.is_last() {
        return Ok(PlainBlock::default());
    }
    let mut decompressor = Decompressor::new().map_err(|_| NO_ZSTD)?;
    let frame = match header.plain_frame_bytes {
        0 => Cow::Borrowed(frame),
        bytes => Cow::Owned(decompress(&mut decompressor, frame, bytes as usize)?),
    };
    let mut frame = FrameReader::open(&frame)?;
    let pages = decompress_pages(&mut decompressor, &frame.pages, row_group)?;
    let mut rows = RowReader::open(&pages)?;
    let max_bytes = (header.plain_bytes as usize).min(MAX_SECTION_BYTES.max(block.len()));
    let mut plain = PlainBlock {
        bytes: Vec::with_capacity(max_bytes),
        batches: Vec::new(),
    };
    while let Some(entry) = frame.next_entry()? {
        let start = plain.bytes.len();
        let (header, needs_compression) = match entry {
            Entry::Verbatim {
                header,
                batch,
                rows: count,
            } => {
                (0..count).try_for_each(|_| rows.next_row().map(drop))?;
                plain.bytes.extend_from_slice(batch);
                (header, false)
            }
            Entry::Rebuilt(kind, header) => {
                let header = rebuild_batch(kind, header, &mut frame, &mut rows, &mut plain.bytes)?;
                (header, is_compressed(&header))
            }
        };
        if plain.bytes.len() > max_bytes {
            return Err(BlockError::Malformed("the batches are too long"));
        }
        plain.batches.push(PlainBatch {
            header,
            bytes: start..plain.bytes.len(),
            needs_compression,
        });
    }
    if crc32c(&plain.bytes) != header.plain_crc {
        return Err(BlockError::Checksum);
    }
    Ok(plain)
}

/// Returns the header with its true timestamps.
fn rebuild_batch(
    kind: Kind,
    mut header: BatchHeader,
    frame: &mut FrameReader<'_>,
    rows: &mut RowReader<'_>,
    out: &mut Vec<u8>,
) -> Result<BatchHeader, BlockError> {
    let start = begin_batch(out);
    let mut greatest = i64::MIN;
    for number in 0..header.record_count {
        let row = rows.next_row()?;
        let timestamp = match kind {
            Kind::RowsWithOwnTimestamps => frame.own_timestamp()?,
            _ => row.timestamp_ms,
        };
        if number == 0 {
            header.base_timestamp = header.base_timestamp.wrapping_add(timestamp);
        }
        greatest = greatest.max(timestamp);
        let deltas = (
            timestamp.wrapping_sub(header.base_timestamp),
            row.offset.wrapping_sub(header.base_offset),
        );
        put_record(out, deltas, (row.key, row.value), || {
            rows.headers.iter().copied()
        });
    }
    header.max_timestamp = header.max_timestamp.wrapping_add(greatest);
    end_batch(out, start, &header);
    if !is_compressed(&header) {
        seal_batch(out, start);
    }
    Ok(header)
}

fn decompress_pages(
    decompressor: &mut Decompressor<'_>,
    sizes: &[PageSizes; COLUMNS],
    row_group: &[u8],
) -> Result<[Vec<u8>; COLUMNS], BlockError> {
    let mut pages = <[Vec<u8>; COLUMNS]>::default();
    let mut rest = Cursor(row_group);
    for ((column, sizes), page) in Column::ALL.into_iter().zip(sizes).zip(&mut pages) {
        rest.take(sizes.header_bytes)?;
        let stored = rest.take(sizes.stored_bytes)?;
        if RowReader::needs(column) && !stored.is_empty() {
            *page = decompress(decompressor, stored, sizes.plain_bytes)?;
        }
    }
    Ok(pages)
}

fn decompress(
    decompressor: &mut Decompressor<'_>,
    stored: &[u8],
    plain_bytes: usize,
) -> Result<Vec<u8>, BlockError> {
    if plain_bytes > MAX_SECTION_BYTES {
        return Err(BlockError::Malformed("a section is too long"));
    }
    let plain = decompressor.decompress(stored, plain_bytes).ok();
    plain
        .filter(|plain| plain.len() == plain_bytes)
        .ok_or(NO_ZSTD)
}
