//! Prints the entries of index files. Kafka preallocates the indexes of an active segment, so an
//! entry of zeros after the first ends an index.

use bytes::Buf;
use strandline_log::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES, decode_transaction_index};

pub(super) fn offsets(bytes: &[u8], base_offset: i64) -> Result<(), String> {
    each_entry(bytes, OFFSET_ENTRY_BYTES, |mut entry| {
        let offset = base_offset.saturating_add(entry.get_u32().into());
        println!("offset: {offset} position: {}", entry.get_u32());
    })
}

pub(super) fn times(bytes: &[u8], base_offset: i64) -> Result<(), String> {
    each_entry(bytes, TIME_ENTRY_BYTES, |mut entry| {
        let timestamp = entry.get_i64();
        let offset = base_offset.saturating_add(entry.get_u32().into());
        println!("timestamp: {timestamp} offset: {offset}");
    })
}

pub(super) fn transactions(bytes: &[u8]) -> Result<(), String> {
    for aborted in decode_transaction_index(bytes).ok_or("the transaction index is corrupt")? {
        println!(
            "version: 0 producerId: {} firstOffset: {} lastOffset: {} lastStableOffset: {}",
            aborted.producer_id,
            aborted.first_offset,
            aborted.last_offset,
            aborted.last_stable_offset
        );
    }
    Ok(())
}

fn each_entry(bytes: &[u8], entry_bytes: u64, print: impl Fn(&[u8])) -> Result<(), String> {
    let entries = bytes.chunks_exact(entry_bytes as usize);
    let rest = entries.remainder().len();
    let is_used =
        |(index, entry): &(usize, &[u8])| *index == 0 || entry.iter().any(|byte| *byte != 0);
    entries
        .enumerate()
        .take_while(is_used)
        .for_each(|(_, entry)| print(entry));
    match rest {
        0 => Ok(()),
        _ => Err(format!("{rest} bytes follow the last whole entry")),
    }
}
