//! Tests of the codec as a whole.

mod round_trips;
mod sizes;

use bytes::Bytes;
use strandline_wire::batch::{
    BATCH_HEADER_BYTES, BatchBuilder, BatchHeader, RecordToWrite, crc32c, split_batches, verify_crc,
};
use strandline_wire::compression::Compression;

use crate::{Effort, FileSummary, FileWriter, LogDecoder, RowRules};

fn record(timestamp: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> RecordToWrite {
    RecordToWrite {
        timestamp,
        key: key.map(Bytes::copy_from_slice),
        value: value.map(Bytes::copy_from_slice),
        headers: Vec::new(),
    }
}

fn batch(codec: Compression, base_offset: i64, records: &[RecordToWrite]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(codec);
    records.iter().for_each(|record| builder.push(record));
    let mut batch = builder.build().to_vec();
    batch[..8].copy_from_slice(&base_offset.to_be_bytes());
    batch
}

/// Overwrites bytes of a batch, and renews its length and its CRC.
fn patch(batch: &mut [u8], at: usize, bytes: &[u8]) {
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    let length = batch.len() as i32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// Pushes the segment in pieces, so that batches span them.
fn encode(segment: &[u8], rules: RowRules) -> (Vec<u8>, FileSummary) {
    let mut writer = FileWriter::new(rules);
    let mut file = Vec::new();
    for piece in segment.chunks(70_001) {
        writer.push(piece);
        while let Some(block) = writer.next_block().unwrap() {
            file.extend(writer.encode(&block, Effort::Normal, None).unwrap());
        }
    }
    if let Some(block) = writer.last_block() {
        file.extend(writer.encode(&block, Effort::Normal, None).unwrap());
    }
    assert_eq!(writer.differing_blocks(), 0);
    let (end, summary) = writer.finish();
    file.extend(end);
    (file, summary)
}

fn decode(file: &[u8]) -> Result<(Vec<u8>, Option<FileSummary>), crate::BlockError> {
    let mut decoder = LogDecoder::default();
    let mut segment = Vec::new();
    for piece in file.chunks(5_003) {
        decoder.push(piece);
        while let Some(bytes) = decoder.next_bytes()? {
            segment.extend_from_slice(&bytes);
        }
    }
    Ok((segment, decoder.finish()?))
}

/// Each batch without its length and CRC, and with its records decompressed. Checks the CRCs.
fn contents(segment: &[u8]) -> Vec<(BatchHeader, Vec<u8>)> {
    let batches = split_batches(segment).map(Result::unwrap);
    batches
        .map(|(at, header)| {
            let batch = &segment[at..at + header.size()];
            verify_crc(&header, batch).unwrap();
            let payload = &batch[BATCH_HEADER_BYTES..];
            let codec = Compression::from_attributes(header.attributes).unwrap();
            let records = codec.decompress_past(payload, usize::MAX);
            let header = BatchHeader {
                batch_length: 0,
                crc: 0,
                ..header
            };
            (header, records.unwrap_or_else(|_| payload.to_vec()))
        })
        .collect()
}
