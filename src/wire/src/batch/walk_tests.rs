//! The walk over a batch's records against a walk that is simple: over all of the decompressed bytes at once, through `Read`.

use std::io::{Cursor, Read, Write};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::record::RecordOutline;
use super::{BATCH_HEADER_BYTES, BatchBuilder, BatchHeader, RecordHeader, RecordToWrite, Records};
use crate::compression::Compression;

const BATCHES: u64 = 8;
const DAMAGED_FORMS: usize = 8;

type Outlines = Vec<(i64, i32, bool)>;

fn text(rng: &mut StdRng) -> Bytes {
    let most = [1, 20, 20, 200, 2_000, 20_000, 300_000][rng.random_range(0..7)];
    let mut bytes = vec![b'x'; rng.random_range(0..=most)];
    let half = bytes.len() / 2;
    rng.fill(&mut bytes[half..]);
    bytes.into()
}

fn nullable(rng: &mut StdRng) -> Option<Bytes> {
    rng.random_bool(0.8).then(|| text(rng))
}

/// A batch that is not compressed.
fn batch(rng: &mut StdRng) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    for _ in 0..rng.random_range(1..30) {
        builder.push(&RecordToWrite {
            timestamp: rng.random_range(0..1 << 41),
            key: nullable(rng),
            value: nullable(rng),
            headers: (0..rng.random_range(0..20_i32) - 16)
                .map(|_| RecordHeader {
                    key: text(rng),
                    value: nullable(rng),
                })
                .collect(),
        });
    }
    builder.build()
}

/// Also in forms of more than one frame or member, and of small blocks, which leave records across their ends.
fn compress(codec: Compression, plain: &[u8], rng: &mut StdRng) -> Vec<u8> {
    let (front, back) = plain.split_at(rng.random_range(0..=plain.len()));
    match codec {
        Compression::Gzip | Compression::Zstd if rng.random_bool(0.5) => [front, back]
            .map(|part| codec.compress(part).unwrap())
            .concat(),
        Compression::Snappy if rng.random_bool(0.3) => {
            snap::raw::Encoder::new().compress_vec(plain).unwrap()
        }
        Compression::Lz4 => {
            let info = lz4_flex::frame::FrameInfo::new()
                .block_size(lz4_flex::frame::BlockSize::Max64KB)
                .block_checksums(rng.random_bool(0.3));
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(plain).unwrap();
            encoder.finish().unwrap()
        }
        codec => codec.compress(plain).unwrap(),
    }
}

/// Cuts bytes off, or turns bits.
fn damage(bytes: &mut Vec<u8>, rng: &mut StdRng) {
    if rng.random_bool(0.3) {
        bytes.truncate(rng.random_range(0..=bytes.len()));
    }
    for _ in 0..rng.random_range(0..4) {
        if !bytes.is_empty() {
            let at = rng.random_range(0..bytes.len());
            bytes[at] ^= 1 << rng.random_range(0..8);
        }
    }
}

fn walk(header: BatchHeader, batch: &[u8]) -> Option<Outlines> {
    let mut records = Records::new(header, batch).ok()?;
    let mut outlines = Vec::new();
    while let Some(outline) = records.next_outline().ok()? {
        let RecordOutline {
            timestamp_delta,
            offset_delta,
            has_key,
        } = outline;
        outlines.push((timestamp_delta, offset_delta, has_key));
    }
    records.expect_end().ok()?;
    Some(outlines)
}

/// The same through the reader of whole records.
fn read(header: BatchHeader, batch: &[u8]) -> Option<Outlines> {
    let mut records = Records::new(header, batch).ok()?;
    let mut outlines = Vec::new();
    while let Some(record) = records.next_record().ok()? {
        outlines.push((
            record.timestamp.wrapping_sub(header.base_timestamp),
            (record.offset - header.base_offset) as i32,
            record.key.is_some(),
        ));
    }
    records.expect_end().ok()?;
    Some(outlines)
}

fn reference(header: BatchHeader, payload: &[u8]) -> Option<Outlines> {
    let codec = Compression::from_attributes(header.attributes).unwrap();
    let plain = codec.decompress(payload).ok()?;
    let mut rest = Cursor::new(&plain[..]);
    let outlines = (0..header.record_count)
        .map(|_| {
            let length = number(&mut rest, 5)?;
            let end = rest.position().checked_add_signed(length)?;
            if length < 0 || end > plain.len() as u64 {
                return None;
            }
            rest.read_exact(&mut [0]).ok()?;
            let timestamp_delta = number(&mut rest, 10)?;
            let offset_delta = number(&mut rest, 5)? as i32;
            let has_key = field(&mut rest)?;
            field(&mut rest)?;
            let headers = number(&mut rest, 5)?;
            if headers < 0 {
                return None;
            }
            for _ in 0..headers {
                field(&mut rest)?.then_some(())?;
                field(&mut rest)?;
            }
            (rest.position() == end).then_some((timestamp_delta, offset_delta, has_key))
        })
        .collect::<Option<Outlines>>()?;
    (rest.position() == plain.len() as u64).then_some(outlines)
}

fn field(rest: &mut Cursor<&[u8]>) -> Option<bool> {
    let length = number(rest, 5)?;
    rest.set_position(rest.position() + u64::try_from(length).unwrap_or(0));
    Some(length >= 0)
}

fn number(rest: &mut Cursor<&[u8]>, most: u32) -> Option<i64> {
    let mut raw = 0_u128;
    for i in 0..most {
        let mut byte = [0];
        rest.read_exact(&mut byte).ok()?;
        raw |= u128::from(byte[0] & 0x7f) << (7 * i);
        if byte[0] < 0x80 {
            let raw = raw as u64;
            let fits = most > 5 || u32::try_from(raw).is_ok();
            return fits.then_some((raw >> 1) as i64 ^ -((raw & 1) as i64));
        }
    }
    None
}

#[test]
fn a_walk_by_blocks_sees_what_a_walk_over_all_bytes_sees() {
    for codec in Compression::ALL {
        let (mut taken, mut refused) = (0, 0);
        for seed in 0..BATCHES {
            let rng = &mut StdRng::seed_from_u64(seed);
            let whole = batch(rng);
            let mut header = BatchHeader::decode(&whole).unwrap();
            header.attributes |= codec.attribute_bits();
            let (head, records) = whole.split_at(BATCH_HEADER_BYTES);
            for form in 0..=DAMAGED_FORMS {
                let mut plain = records.to_vec();
                if form % 2 == 1 {
                    damage(&mut plain, rng);
                }
                let mut payload = compress(codec, &plain, rng);
                if form > 0 && form % 2 == 0 {
                    damage(&mut payload, rng);
                }
                let expected = reference(header, &payload);
                let batch = [head, &payload].concat();
                let what = format!("{codec:?}, seed {seed}, form {form}");
                assert_eq!(walk(header, &batch), expected, "{what}");
                assert_eq!(read(header, &batch), expected, "{what}, read whole");
                assert!(form > 0 || expected.is_some(), "{what}");
                *(if expected.is_some() {
                    &mut taken
                } else {
                    &mut refused
                }) += 1;
            }
        }
        assert!(taken > 0 && refused > 0, "{codec:?}: {taken}, {refused}");
    }
}
