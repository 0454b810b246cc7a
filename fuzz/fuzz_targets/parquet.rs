//! Parquet blocks: the decoder on any bytes, and the encoder on any batch. Lengths and CRCs are made to
//! fit, so that the input reaches what lies behind them.
#![no_main]

use libfuzzer_sys::fuzz_target;
use strandline_table::{BLOCK_HEADER_BYTES, Effort, FileSummary, FileWriter, LogDecoder, RowRules, decode_block};
use strandline_wire::batch::{BATCH_HEADER_BYTES, crc32c};

fuzz_target!(|data: &[u8]| {
    let _ = FileSummary::decode(data);
    let _ = strandline_table::iceberg::note_of(data);
    if data.len() > BLOCK_HEADER_BYTES && data[0] == b'P' {
        decode_any(data.to_vec());
    } else if data.len() >= BATCH_HEADER_BYTES {
        round_trip(data.to_vec());
    }
});

fn decode_any(mut block: Vec<u8>) {
    let length = (block.len() as u32).to_be_bytes();
    block[..8].copy_from_slice(b"PAR1STR1");
    block[8..12].copy_from_slice(&length);
    let crc = crc32c(&block[16..]).to_be_bytes();
    block[12..16].copy_from_slice(&crc);
    let _ = decode_block(&block, 1..100, 1000);
    let mut decoder = LogDecoder::default();
    decoder.push(&block);
    let _ = decoder.next_bytes();
    let _ = decoder.finish();
}

/// No block may differ from its batch, and an uncompressed batch returns byte for byte.
fn round_trip(mut batch: Vec<u8>) {
    batch[..2].fill(0);
    let length = (batch.len() as i32 - 12).to_be_bytes();
    batch[8..12].copy_from_slice(&length);
    batch[16] = 2;
    let crc = crc32c(&batch[21..]).to_be_bytes();
    batch[17..21].copy_from_slice(&crc);
    let mut writer = FileWriter::new(RowRules::new(0, 1, []));
    writer.push(&batch);
    assert!(writer.next_block().unwrap().is_none());
    let block = writer.last_block().unwrap();
    let encoded = writer.encode(&block, Effort::Low, None).unwrap();
    assert_eq!(writer.differing_blocks(), 0);
    let decoded = decode_block(&encoded, i64::MIN..i64::MAX, usize::MAX).unwrap();
    let is_compressed = batch[22] & 7 != 0;
    assert!(is_compressed || decoded.batches == batch);
}
