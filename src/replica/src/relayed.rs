//! The bodies of batches that a follower has got through the bucket, and the references to them in
//! fetch responses (ADR 83, `docs/FORMATS.md`).
//!
//! A reference is a batch's header with another magic byte, and the number of its body. A leader
//! refers to a body once, so the fetch after a miss gets the whole batch.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use strandline_types::BrokerId;
use strandline_types::sync::Mutex;
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader};

const MAGIC_AT: usize = 16;
const BATCH_MAGIC: u8 = 2;
const REFERENCE_MAGIC: u8 = 0x82;
pub const REFERENCE_BYTES: usize = BATCH_HEADER_BYTES + size_of::<u64>();

/// By leader and number, each with its expiry.
type Bodies = BTreeMap<(BrokerId, u64), (Bytes, Instant)>;

#[derive(Default)]
pub struct RelayedBodies {
    bodies: Mutex<Bodies>,
    pub misses: AtomicU64,
}

pub fn write_reference(records: &mut Vec<u8>, header: &[u8], number: u64) {
    write_header(records, header, REFERENCE_MAGIC);
    records.extend(number.to_be_bytes());
}

fn write_header(records: &mut Vec<u8>, header: &[u8], magic: u8) {
    let start = records.len();
    records.extend_from_slice(header);
    if let Some(byte) = records.get_mut(start + MAGIC_AT) {
        *byte = magic;
    }
}

/// The whole batches before the first reference, and the rest.
fn split_at_reference(records: &[u8]) -> (&[u8], &[u8]) {
    let mut at = 0;
    while let Some(rest) = records.get(at..) {
        match BatchHeader::decode(rest) {
            Ok(header) => at += header.size(),
            Err(_) if rest.get(MAGIC_AT) == Some(&REFERENCE_MAGIC) => {
                return (records.get(..at).unwrap_or_default(), rest);
            }
            Err(_) => break,
        }
    }
    (records, &[])
}

impl RelayedBodies {
    pub fn add(&self, leader: BrokerId, bodies: Vec<(u64, Bytes)>, expiry: Instant) {
        let keyed = bodies
            .into_iter()
            .map(|(number, body)| ((leader, number), (body, expiry)));
        self.bodies.lock().extend(keyed);
    }

    pub fn expire(&self, now: Instant) {
        self.bodies.lock().retain(|_, (_, expiry)| now < *expiry);
    }

    /// Replaces each reference with its batch, and ends before the first whose body is missing.
    /// The append checks the CRC.
    pub(crate) fn resolve(&self, leader: BrokerId, records: Bytes) -> Bytes {
        let (whole, mut rest) = split_at_reference(&records);
        if rest.is_empty() {
            return records;
        }
        let mut resolved = whole.to_vec();
        let mut is_complete = true;
        while let Some((header, behind)) = rest.split_first_chunk::<BATCH_HEADER_BYTES>()
            && let Some((number, behind)) = behind.split_first_chunk()
        {
            let key = (leader, u64::from_be_bytes(*number));
            let found = self.bodies.lock().remove(&key);
            let whole;
            (whole, rest) = split_at_reference(behind);
            match found {
                Some((body, _)) if is_complete => {
                    write_header(&mut resolved, header, BATCH_MAGIC);
                    resolved.extend_from_slice(&body);
                    resolved.extend_from_slice(whole);
                }
                _ => {
                    is_complete = false;
                    self.misses.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
        resolved.into()
    }
}

#[cfg(test)]
mod tests {
    use strandline_wire::batch::{BatchBuilder, RecordToWrite};
    use strandline_wire::compression::Compression;

    use super::*;

    /// Every mix of whole batches, references and missing bodies.
    #[test]
    fn a_response_resolves_to_the_batches_before_its_first_missing_body() {
        for mix in 0..3_u32.pow(5) {
            let store = RelayedBodies::default();
            let (mut response, mut expected, mut has_miss) = (Vec::new(), Vec::new(), false);
            for number in 0..5 {
                let mut builder = BatchBuilder::new(Compression::None);
                let value = Some(vec![REFERENCE_MAGIC; 30 * number as usize].into());
                builder.push(&RecordToWrite {
                    value,
                    ..RecordToWrite::default()
                });
                let batch = builder.build();
                let kind = mix / 3_u32.pow(number) % 3;
                if kind == 0 {
                    response.extend(&batch);
                } else {
                    write_reference(&mut response, &batch[..BATCH_HEADER_BYTES], number.into());
                    let body = (number.into(), batch.slice(BATCH_HEADER_BYTES..));
                    // The body of another leader does not count.
                    store.add(BrokerId(kind as i32), vec![body], Instant::now());
                }
                has_miss |= kind == 2;
                expected.extend(batch.iter().filter(|_| !has_miss));
            }
            assert_eq!(
                store.resolve(BrokerId(1), response.clone().into()),
                expected,
                "{mix}"
            );
            assert!(store.bodies.lock().keys().all(|(leader, _)| leader.0 == 2));
            for length in 0..response.len() {
                let torn = store.resolve(BrokerId(1), response[..length].to_vec().into());
                assert!(torn.len() <= length);
            }
        }
    }
}
