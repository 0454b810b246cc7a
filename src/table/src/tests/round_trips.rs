//! A file gives back its batches, and has rows for exactly the committed records.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use strandline_wire::batch::{RecordHeader, RecordView, emptied};

use super::*;
use crate::block::{MAX_ROW_BYTES, encode as encode_block};
use crate::{BLOCK_HEADER_BYTES, BlockError, BlockHeader, JsonRenderer, decode_block};

const ATTRIBUTES_AT: usize = 21;
const LOG_APPEND_TIME: u8 = 1 << 3;
const TRANSACTIONAL: u8 = 1 << 4;
const CONTROL: u8 = 1 << 5;

fn any_bytes() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        vec(any::<u8>(), 0..40).prop_map(Bytes::from),
        "\\PC{0,200}".prop_map(Bytes::from),
    ]
}

fn any_record() -> impl Strategy<Value = RecordToWrite> {
    let timestamp = prop_oneof![
        8 => 1_800_000_000_000..1_800_000_100_000_i64,
        1 => Just(-1),
        1 => -(1_i64 << 61)..1 << 61,
    ];
    let key = prop_oneof![9 => "[a-z]{0,8}".prop_map(Bytes::from), 1 => any_bytes()];
    let header =
        (key, option::of(any_bytes())).prop_map(|(key, value)| RecordHeader { key, value });
    let fields = (option::of(any_bytes()), option::of(any_bytes()));
    (timestamp, fields, vec(header, 0..3)).prop_map(|(timestamp, (key, value), headers)| {
        RecordToWrite {
            timestamp,
            key,
            value,
            headers,
        }
    })
}

/// A batch at offset 0 whose header fields have any values, with the offsets that it leaves unused.
fn any_batch() -> impl Strategy<Value = (Vec<u8>, i64)> {
    let codec = prop::sample::select(Compression::ALL.to_vec());
    let producer = prop_oneof![
        (0..3_i64, 0..2_i16, 0..9_i32),
        Just((-1, -1, -1)),
        Just((1, 0, i32::MAX)),
        any::<(i64, i16, i32)>(),
    ];
    let flags = prop::sample::select(vec![0, 0, 0, LOG_APPEND_TIME, TRANSACTIONAL, 1 << 6]);
    let changes = (
        flags,
        producer,
        option::weighted(0.2, any::<i64>()),
        0..3_i32,
    );
    (codec, vec(any_record(), 1..6), changes, 0..3_i64).prop_map(
        |(codec, records, (flags, (id, epoch, sequence), max_timestamp, removed), gap)| {
            let mut batch = batch(codec, 0, &records);
            let attributes = batch[ATTRIBUTES_AT + 1] | flags;
            patch(&mut batch, ATTRIBUTES_AT + 1, &[attributes]);
            patch(&mut batch, 12, &(removed * 7).to_be_bytes());
            let last_delta = records.len() as i32 - 1 + removed;
            patch(&mut batch, 23, &last_delta.to_be_bytes());
            max_timestamp.inspect(|ms| patch(&mut batch, 35, &ms.to_be_bytes()));
            patch(&mut batch, 43, &id.to_be_bytes());
            patch(&mut batch, 51, &epoch.to_be_bytes());
            patch(&mut batch, 53, &sequence.to_be_bytes());
            (batch, gap)
        },
    )
}

fn any_segment() -> impl Strategy<Value = Vec<u8>> {
    vec(any_batch(), 1..12).prop_map(|batches| {
        let mut segment = Vec::new();
        let mut offset = 1000;
        for (mut batch, gap) in batches {
            batch[..8].copy_from_slice(&(offset + gap).to_be_bytes());
            offset = BatchHeader::decode(&batch).unwrap().end_offset();
            segment.extend(batch);
        }
        segment
    })
}

proptest! {
    #[test]
    fn any_batches_return_with_their_records_fields_and_codecs(
        segment in any_segment(),
        rows_from in 990..1030_i64,
    ) {
        let (file, summary) = encode(&segment, RowRules::new(3, rows_from, []));
        let (decoded, found) = decode(&file).unwrap();
        let original = contents(&segment);
        prop_assert_eq!(contents(&decoded), original.clone());
        let offsets = original.iter().flat_map(|(header, _)| {
            header.base_offset..header.base_offset + i64::from(header.record_count)
        });
        let rows = offsets.filter(|offset| *offset >= rows_from).count();
        prop_assert_eq!((summary.facts.rows, summary.facts.omitted.len()), (rows as u64, 0));
        prop_assert_eq!(summary.facts.segment_crc, crc32c(&segment));
        prop_assert_eq!(FileSummary::decode(&summary.encode()), Some(summary.clone()));
        prop_assert_eq!(found, Some(summary));
    }

    #[test]
    fn uncompressed_batches_return_byte_for_byte_whatever_their_records_are(
        records in vec(any_record(), 1..4),
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 0..3),
    ) {
        let mut segment = batch(Compression::None, 7, &records);
        for (at, byte) in changes {
            // From the record count on.
            let at = 57 + at.index(segment.len() - 57);
            patch(&mut segment, at, &[byte]);
        }
        let (file, _) = encode(&segment, RowRules::default());
        prop_assert_eq!(decode(&file).unwrap().0, segment);
    }

    /// The block's CRC is renewed, so the change reaches the decoder.
    #[test]
    fn a_changed_block_never_gives_other_records(
        segment in any_segment(),
        at in any::<prop::sample::Index>(),
        bit in 0..8,
    ) {
        let (mut file, _) = encode(&segment, RowRules::default());
        file.truncate(BlockHeader::decode(&file).unwrap().block_bytes as usize);
        let at = 16 + at.index(file.len() - 16);
        file[at] ^= 1_u8 << bit;
        let all = i64::MIN..i64::MAX;
        let unchecked = decode_block(&file, all.clone(), usize::MAX).err();
        prop_assert_eq!(unchecked, Some(BlockError::Checksum));
        let crc = crc32c(&file[16..]);
        file[12..16].copy_from_slice(&crc.to_be_bytes());
        if let Ok(decoded) = decode_block(&file, all, usize::MAX) {
            prop_assert_eq!(contents(&decoded.batches), contents(&segment));
        }
    }
}

fn text(offset: i64, count: usize) -> Vec<u8> {
    let records = vec![record(1000 + offset, Some(b"k"), Some(b"value")); count];
    batch(Compression::None, offset, &records)
}

fn of_producer(mut batch: Vec<u8>, id: i64, flags: u8) -> Vec<u8> {
    patch(&mut batch, ATTRIBUTES_AT + 1, &[flags]);
    patch(&mut batch, 43, &id.to_be_bytes());
    batch
}

/// Returns the offsets of the rows.
struct RowOffsets(Vec<i64>);

impl JsonRenderer for RowOffsets {
    fn render(&mut self, record: &RecordView<'_>) -> Option<String> {
        self.0.push(record.offset);
        Some(format!("{{\"offset\":{}}}", record.offset))
    }
}

/// Two interleaved transactions of which the first aborts, a commit of the same producer, an emptied
/// batch and a batch with every optional field.
fn mixed_segment() -> Vec<u8> {
    let marker = |offset, id| of_producer(text(offset, 1), id, TRANSACTIONAL | CONTROL);
    let mut full = record(-1, None, Some(b"\0\0\0\0\x01binary"));
    full.headers = Vec::from(
        [(&b"a"[..], Some(&b"1"[..])), (b"b", None)].map(|(key, value)| RecordHeader {
            key: Bytes::from(key),
            value: value.map(Bytes::from),
        }),
    );
    [
        of_producer(text(0, 2), 1, TRANSACTIONAL),
        of_producer(text(2, 2), 2, TRANSACTIONAL),
        marker(4, 1),
        of_producer(text(5, 1), 1, TRANSACTIONAL),
        marker(6, 2),
        marker(7, 1),
        emptied(&BatchHeader::decode(&text(8, 2)).unwrap()),
        batch(
            Compression::Lz4,
            10,
            &[full, record(5, Some(b"gone"), None)],
        ),
    ]
    .concat()
}

fn mixed_file() -> (Vec<u8>, Vec<i64>) {
    let mut writer = FileWriter::new(RowRules::new(3, 0, [(1, 0..4)]));
    writer.push(&mixed_segment());
    assert!(writer.next_block().unwrap().is_none());
    let block = writer.last_block().unwrap();
    let mut offsets = RowOffsets(Vec::new());
    let encoded = writer.encode(&block, Effort::Normal, Some(&mut offsets));
    ([encoded.unwrap(), writer.finish().0].concat(), offsets.0)
}

#[test]
fn aborted_records_and_markers_have_no_rows_and_still_return() {
    let (file, offsets) = mixed_file();
    assert_eq!(offsets, [2, 3, 5, 10, 11]);
    let (decoded, summary) = decode(&file).unwrap();
    assert_eq!(contents(&decoded), contents(&mixed_segment()));
    let facts = summary.unwrap().facts;
    assert_eq!((facts.rows, facts.offsets), (5, Some((2, 11))));
    assert_eq!(facts.timestamps, Some((5_000, 1_005_000)));
    assert_eq!((facts.null_timestamps, facts.omitted), (1, Vec::new()));
}

#[test]
fn a_record_before_the_base_offset_of_its_batch_costs_no_other_record_its_row() {
    let mut odd = text(2, 1);
    // The offset delta is -15.
    patch(&mut odd, BATCH_HEADER_BYTES + 3, &[29]);
    let segment = [text(0, 2), odd, text(3, 2)].concat();
    let (file, summary) = encode(&segment, RowRules::default());
    assert_eq!(decode(&file).unwrap().0, segment);
    assert_eq!(summary.facts.rows, 4);
}

/// Level 5 has written the fixture, and every later release must read it.
#[test]
fn the_frozen_file_decodes() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/fixtures/segment.parquet"
    );
    if std::env::var_os("FREEZE_PARQUET").is_some() {
        std::fs::write(path, mixed_file().0).unwrap();
    }
    let (decoded, summary) = decode(&std::fs::read(path).unwrap()).unwrap();
    assert_eq!(contents(&decoded), contents(&mixed_segment()));
    let summary = summary.unwrap();
    assert_eq!(
        (summary.facts.rows, summary.facts.offsets),
        (5, Some((2, 11)))
    );
    assert_eq!(
        (summary.blocks.len(), summary.blocks[0].last_offset),
        (1, 11)
    );
}

#[test]
fn a_batch_that_expands_too_far_stays_as_it_is_and_is_named() {
    let zeros = vec![0; MAX_ROW_BYTES];
    for codec in [Compression::Zstd, Compression::None] {
        let huge = batch(codec, 2, &[record(0, None, Some(&zeros))]);
        let segment = [text(0, 2), huge, text(3, 2)].concat();
        let (file, summary) = encode(&segment, RowRules::default());
        assert!(decode(&file).unwrap().0 == segment);
        assert_eq!(
            (summary.facts.rows, summary.facts.omitted),
            (4, vec![(2, 3)])
        );
    }
}

#[test]
fn a_block_that_differs_is_stored_without_rows_and_is_named() {
    let gathered = |segment: &[u8]| {
        let mut writer = FileWriter::new(RowRules::default());
        writer.push(segment);
        assert!(writer.next_block().unwrap().is_none());
        (writer.last_block().unwrap(), writer)
    };
    let segment = batch(Compression::Gzip, 0, &[record(1, None, Some(b"right"))]);
    let (block, mut writer) = gathered(&segment);
    let other = batch(Compression::Gzip, 0, &[record(1, None, Some(b"wrong"))]);
    let wrong = encode_block(&gathered(&other).0, &RowRules::default(), 1, None);
    let mut file = writer.accept(&block, wrong.ok()).unwrap();
    assert_eq!(
        (writer.differing_blocks(), writer.omitted_batches()),
        (1, 1)
    );
    let (end, summary) = writer.finish();
    file.extend(end);
    assert_eq!(decode(&file).unwrap().0, segment);
    assert_eq!(
        (summary.facts.rows, summary.facts.omitted),
        (0, vec![(0, 1)])
    );
}

#[test]
fn a_read_gets_the_batches_of_its_offsets_within_its_limit() {
    let segment: Vec<_> = (0..10).flat_map(|n| text(n * 2, 2)).collect();
    let (file, summary) = encode(&segment, RowRules::default());
    let block = &file[..BlockHeader::decode(&file).unwrap().block_bytes as usize];
    let ends = |offsets, max_bytes| {
        let decoded = decode_block(block, offsets, max_bytes).unwrap();
        assert_eq!(
            decoded.ends.last().map_or(0, |end| end.1),
            decoded.batches.len()
        );
        Vec::from_iter(decoded.ends.into_iter().map(|(offset, _)| offset))
    };
    assert_eq!(ends(5..9, usize::MAX), [6, 8, 10]);
    assert_eq!(ends(5..20, 2 * text(0, 2).len()), [6, 8]);
    assert_eq!(ends(5..20, 0), [6]);
    assert_eq!(ends(20..30, 0), [0_i64; 0]);
    assert_eq!(summary.blocks[0].decoded_bytes as usize, segment.len());
}

#[test]
fn a_file_that_is_cut_or_continued_is_an_error_and_a_plain_segment_passes() {
    let segment = text(0, 3);
    let (file, _) = encode(&segment, RowRules::default());
    let first_block = BlockHeader::decode(&file).unwrap().block_bytes as usize;
    for length in [3, BLOCK_HEADER_BYTES, first_block, file.len() - 1] {
        assert_eq!(decode(&file[..length]).err(), Some(BlockError::Truncated));
    }
    assert!(decode(&[&file[..], b"x"].concat()).is_err());
    assert_eq!(decode(&segment).unwrap(), (segment, None));
}

#[test]
fn a_large_batch_leaves_the_writer_at_once() {
    let value = vec![b'a'; 4 << 20];
    let mut writer = FileWriter::new(RowRules::default());
    writer.push(&batch(
        Compression::Zstd,
        0,
        &[record(0, None, Some(&value))],
    ));
    assert!(writer.next_block().unwrap().unwrap().bytes() > value.len());
    assert!(writer.last_block().is_none());
}
