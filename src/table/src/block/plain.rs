//! Writes batches in Kafka's format, with the shortest form of each number.

use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, crc32c};

use crate::varint::{put_signed, signed_bytes};

const CODEC_BITS: i16 = 0x7;
pub(super) const LOG_APPEND_TIME_BIT: i16 = 1 << 3;
const CRC_COVERED_FROM: usize = 21;

/// A header's key and value.
pub(super) type HeaderPair<'a> = (&'a [u8], Option<&'a [u8]>);

pub(super) fn is_compressed(header: &BatchHeader) -> bool {
    header.attributes & CODEC_BITS != 0
}

/// The header with which the decompressed records are read, each with its own timestamp.
pub(super) fn for_own_fields(header: &BatchHeader) -> BatchHeader {
    BatchHeader {
        attributes: header.attributes & !(CODEC_BITS | LOG_APPEND_TIME_BIT),
        ..*header
    }
}

#[inline]
fn field_bytes(field: Option<&[u8]>) -> usize {
    field.map_or(1, |bytes| signed_bytes(bytes.len() as i64) + bytes.len())
}

#[inline]
fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    put_signed(out, field.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(field.unwrap_or_default());
}

#[inline]
pub(super) fn put_record<'a, Headers: Iterator<Item = HeaderPair<'a>>>(
    out: &mut Vec<u8>,
    (timestamp_delta, offset_delta): (i64, i64),
    (key, value): (Option<&[u8]>, Option<&[u8]>),
    headers: impl Fn() -> Headers,
) {
    let mut header_count = 0;
    let mut bytes = 1 + signed_bytes(timestamp_delta) + signed_bytes(offset_delta);
    for (name, content) in headers() {
        header_count += 1;
        bytes += field_bytes(Some(name)) + field_bytes(content);
    }
    bytes += field_bytes(key) + field_bytes(value) + signed_bytes(header_count);
    put_signed(out, bytes as i64);
    out.push(0);
    put_signed(out, timestamp_delta);
    put_signed(out, offset_delta);
    put_field(out, key);
    put_field(out, value);
    put_signed(out, header_count);
    for (name, content) in headers() {
        put_field(out, Some(name));
        put_field(out, content);
    }
}

/// Appends the place of a header, and returns its position. The records follow.
pub(super) fn begin_batch(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; BATCH_HEADER_BYTES]);
    start
}

/// Writes the header of the batch that begins at `start` and ends with `out`, with a CRC of 0.
pub(super) fn end_batch(out: &mut [u8], start: usize, header: &BatchHeader) {
    let batch = out.get_mut(start..).unwrap_or_default();
    let length = batch.len().saturating_sub(12) as i32;
    let fields: [&[u8]; 12] = [
        &header.base_offset.to_be_bytes(),
        &length.to_be_bytes(),
        &header.partition_leader_epoch.to_be_bytes(),
        &[2, 0, 0, 0, 0],
        &header.attributes.to_be_bytes(),
        &header.last_offset_delta.to_be_bytes(),
        &header.base_timestamp.to_be_bytes(),
        &header.max_timestamp.to_be_bytes(),
        &header.producer_id.to_be_bytes(),
        &header.producer_epoch.to_be_bytes(),
        &header.base_sequence.to_be_bytes(),
        &header.record_count.to_be_bytes(),
    ];
    for (place, byte) in batch.iter_mut().zip(fields.into_iter().flatten()) {
        *place = *byte;
    }
}

/// Sets the CRC of the batch that begins at `start` and ends with `out`.
pub(super) fn seal_batch(out: &mut [u8], start: usize) {
    let batch = out.get_mut(start..).unwrap_or_default();
    if let Some((front, covered)) = batch.split_at_mut_checked(CRC_COVERED_FROM)
        && let Some(crc) = front.last_chunk_mut()
    {
        *crc = crc32c(covered).to_be_bytes();
    }
}
