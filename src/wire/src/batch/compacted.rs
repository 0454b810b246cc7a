//! The rest of a batch after compaction: fewer records under the same header, or the header alone.
//!
//! Offsets, sequences, producer and leader epoch of a batch never change, so a compacted batch may hold fewer records than
//! its offsets span. The first pass that keeps a tombstone, or a marker whose transaction has no records left, stamps the
//! batch with its *delete horizon* (KIP-534): attribute bit 6, and the time in the field of the base timestamp.

use std::borrow::Cow;

use super::builder::{assemble, put_header, put_moved_record};
use super::header::{
    BATCH_HEADER_BYTES, BatchHeader, CONTROL_BIT, DELETE_HORIZON_BIT, TRANSACTIONAL_BIT,
    TimestampType,
};
use super::record::{RecordError, RecordView, Records};
use crate::compression::Compression;

/// The bits of the attributes that name the codec.
const CODEC_BITS: i16 = 0x7;

/// Whether a batch gets a delete horizon. A batch that has one keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteHorizon {
    /// For a kept record without a value, in milliseconds since 1970.
    OfTombstones(i64),
    /// For the batch as it is: a marker.
    OfMarker(i64),
}

/// A batch after compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compacted {
    /// All records stay, and the batch gets no delete horizon: its old bytes are right.
    Unchanged,
    /// The bytes of the new batch.
    Changed(Vec<u8>),
    /// No record is left.
    Empty,
}

/// Rewrites a whole batch with the records for which `keep` holds. They stay as they are, byte for byte, unless the batch gets
/// a delete horizon.
pub fn compacted(
    header: &BatchHeader,
    batch: &[u8],
    horizon: DeleteHorizon,
    keep: impl FnMut(&RecordView<'_>) -> bool,
) -> Result<Compacted, RecordError> {
    compacted_with(header, batch, Some(horizon), keep)
}

/// As [`compacted`]. With `None`, the batch gets no delete horizon.
pub fn compacted_with(
    header: &BatchHeader,
    batch: &[u8],
    horizon: Option<DeleteHorizon>,
    mut keep: impl FnMut(&RecordView<'_>) -> bool,
) -> Result<Compacted, RecordError> {
    let codec = Compression::from_attributes(header.attributes)?;
    let payload = batch.get(BATCH_HEADER_BYTES..).unwrap_or_default();
    let payload = match codec {
        Compression::None => Cow::Borrowed(payload),
        _ => Cow::Owned(codec.decompress(payload)?),
    };
    let mut records = Records::plain(*header, &payload);
    // The new batch, with room for its header, up to the run of kept records that begins at `run` and ends at `at`.
    let mut new = Vec::new();
    let (mut run, mut at) = (0, 0);
    let (mut count, mut newest, mut has_tombstone) = (0, i64::MIN, false);
    while let Some(record) = records.next_view()? {
        let stays = keep(&record);
        if stays {
            count += 1;
            newest = newest.max(record.timestamp);
            has_tombstone |= record.value.is_none();
        }
        let end = payload.len() - records.bytes_behind();
        if !stays {
            append(&mut new, payload.get(run..at));
            run = end;
        }
        at = end;
    }
    if count == 0 {
        return Ok(Compacted::Empty);
    }
    let stamp = match horizon.filter(|_| header.delete_horizon_ms().is_none()) {
        None => None,
        Some(DeleteHorizon::OfTombstones(at)) => has_tombstone.then_some(at),
        Some(DeleteHorizon::OfMarker(at)) => Some(at),
    };
    if count == header.record_count && stamp.is_none() {
        return Ok(Compacted::Unchanged);
    }
    append(&mut new, payload.get(run..at));
    let mut header = BatchHeader {
        record_count: count,
        ..*header
    };
    if let Some(stamp) = stamp {
        new = moved(&header, &new, stamp)?;
        header.attributes |= DELETE_HORIZON_BIT;
        header.base_timestamp = stamp;
    }
    if header.timestamp_type() == TimestampType::CreateTime {
        header.max_timestamp = newest;
    }
    if codec != Compression::None {
        let payload = codec.compress(new.get(BATCH_HEADER_BYTES..).unwrap_or_default())?;
        return Ok(Compacted::Changed(assemble(&header, &payload).0));
    }
    put_header(&mut new, &header);
    Ok(Compacted::Changed(new))
}

/// Appends records to a batch whose header is written last.
fn append(batch: &mut Vec<u8>, records: Option<&[u8]>) {
    if batch.is_empty() {
        batch.resize(BATCH_HEADER_BYTES, 0);
    }
    batch.extend_from_slice(records.unwrap_or_default());
}

/// The same batch with its records' timestamps relative to `base_timestamp`.
fn moved(header: &BatchHeader, batch: &[u8], base_timestamp: i64) -> Result<Vec<u8>, RecordError> {
    let mut new = Vec::with_capacity(batch.len());
    append(&mut new, None);
    let records = batch.get(BATCH_HEADER_BYTES..).unwrap_or_default();
    let mut records = Records::plain(*header, records);
    while let Some(record) = records.next_view()? {
        let delta = record.timestamp.wrapping_sub(base_timestamp);
        put_moved_record(&mut new, delta, record.behind_timestamp);
    }
    Ok(new)
}

/// The batch without any record: what is left says which offsets and sequences its producer has used.
pub fn emptied(header: &BatchHeader) -> Vec<u8> {
    let header = BatchHeader {
        batch_length: (BATCH_HEADER_BYTES - 12) as i32,
        attributes: header.attributes & !(CODEC_BITS | DELETE_HORIZON_BIT),
        base_timestamp: strandline_types::NO_TIMESTAMP,
        record_count: 0,
        ..*header
    };
    assemble(&header, &[]).0
}

/// An empty batch that says nothing but which offsets are used: neither a producer nor a transaction has a part in it, so no
/// marker has to stay for it.
pub fn placeholder(header: &BatchHeader) -> Vec<u8> {
    emptied(&BatchHeader {
        attributes: header.attributes & !(TRANSACTIONAL_BIT | CONTROL_BIT),
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        ..*header
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::{
        BatchBuilder, EndTransactionMarker, Record, RecordHeader, RecordToWrite, TransactionResult,
        patch_for_append, split_batches, verify_crc,
    };
    use super::*;

    const LATER: DeleteHorizon = DeleteHorizon::OfTombstones(9000);

    /// Offsets 100 to 104, timestamps 1000 to 1004; the record at 103 is a tombstone.
    fn batch(codec: Compression) -> (BatchHeader, Vec<u8>) {
        let mut builder = BatchBuilder::new(codec);
        builder.producer_id = 7;
        builder.producer_epoch = 2;
        builder.base_sequence = 40;
        for i in 0..5i64 {
            builder.push(&RecordToWrite {
                timestamp: 1000 + i,
                key: Some(Bytes::from(format!("key {i}"))),
                value: (i != 3).then(|| Bytes::from(format!("value {i}"))),
                headers: vec![RecordHeader {
                    key: "h".into(),
                    value: None,
                }],
            });
        }
        let (bytes, header) = builder.build_with_header();
        let mut bytes = bytes.to_vec();
        bytes[..16].copy_from_slice(&patch_for_append(&header, 100, 6));
        (BatchHeader::decode(&bytes).unwrap(), bytes)
    }

    fn records(bytes: &[u8]) -> (BatchHeader, Vec<Record>) {
        let header = BatchHeader::decode(bytes).unwrap();
        assert_eq!(header.size(), bytes.len());
        verify_crc(&header, bytes).unwrap();
        let mut records = Records::new(header, bytes).unwrap();
        let mut all = Vec::new();
        while let Some(record) = records.next_record().unwrap() {
            all.push(record);
        }
        records.expect_end().unwrap();
        (header, all)
    }

    fn changed(compacted: Compacted) -> Vec<u8> {
        match compacted {
            Compacted::Changed(bytes) => bytes,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn kept_records_and_the_header_s_identity_stay_as_they_were_under_every_codec() {
        for codec in Compression::ALL {
            let (header, bytes) = batch(codec);
            let before = records(&bytes).1;
            let new = compacted(&header, &bytes, LATER, |r| {
                r.offset == 101 || r.offset == 102
            });
            let (now, left) = records(&changed(new.unwrap()));
            assert_eq!(left, before[1..3], "{codec:?}");
            let expected = BatchHeader {
                batch_length: now.batch_length,
                crc: now.crc,
                max_timestamp: 1002,
                record_count: 2,
                ..header
            };
            assert_eq!(now, expected, "{codec:?}");
            assert_eq!((now.end_offset(), now.last_sequence()), (105, 44));
        }
    }

    #[test]
    fn the_first_pass_that_keeps_a_tombstone_stamps_the_batch_and_later_ones_do_not() {
        for codec in Compression::ALL {
            let (header, bytes) = batch(codec);
            let before = records(&bytes).1;
            let stamped = changed(compacted(&header, &bytes, LATER, |_| true).unwrap());
            let (now, left) = records(&stamped);
            assert_eq!(now.delete_horizon_ms(), Some(9000));
            assert_eq!((left, now.max_timestamp), (before, 1004));
            let again = DeleteHorizon::OfTombstones(20_000);
            let again = compacted(&now, &stamped, again, |_| true).unwrap();
            assert_eq!(again, Compacted::Unchanged);
            let fewer = compacted(&now, &stamped, LATER, |r| r.offset == 103).unwrap();
            let (fewer, left) = records(&changed(fewer));
            assert_eq!(fewer.delete_horizon_ms(), Some(9000));
            assert_eq!((left.len(), left[0].timestamp), (1, 1003));
            let without = compacted(&header, &bytes, LATER, |r| r.offset != 103).unwrap();
            assert_eq!(records(&changed(without)).0.delete_horizon_ms(), None);
        }
    }

    #[test]
    fn a_batch_without_records_keeps_its_offsets_and_sequences() {
        let (header, bytes) = batch(Compression::Zstd);
        let empty = compacted(&header, &bytes, LATER, |_| false).unwrap();
        assert_eq!(empty, Compacted::Empty);
        let bytes = emptied(&header);
        assert_eq!(bytes.len(), BATCH_HEADER_BYTES);
        let (now, left) = records(&bytes);
        assert!(left.is_empty());
        assert_eq!((now.base_offset, now.end_offset()), (100, 105));
        assert_eq!((now.producer_id, now.last_sequence()), (7, 44));
        assert_eq!(now.partition_leader_epoch, 6);
        assert_eq!(now.max_timestamp, 1004);
        assert_eq!(split_batches(&bytes).count(), 1);
    }

    #[test]
    fn a_stamped_marker_grows_as_in_kafka_and_still_says_the_same() {
        let marker = EndTransactionMarker {
            result: TransactionResult::Abort,
            coordinator_epoch: 3,
        };
        let batch = marker.batch((9, 1), 2, 1_700_000_000_000);
        let horizon = DeleteHorizon::OfMarker(1_700_086_400_000);
        let stamped = compacted(&batch.header, &batch.bytes, horizon, |_| true).unwrap();
        let stamped = changed(stamped);
        assert!(stamped.len() > batch.bytes.len());
        let (header, _) = records(&stamped);
        assert_eq!(header.delete_horizon_ms(), Some(1_700_086_400_000));
        assert_eq!(header.max_timestamp, 1_700_000_000_000);
        let decoded = EndTransactionMarker::decode(&header, &stamped);
        assert_eq!(decoded, Some(marker));
        let empty = emptied(&header);
        let header = BatchHeader::decode(&empty).unwrap();
        assert!(header.is_control() && header.is_transactional());
        assert_eq!(EndTransactionMarker::decode(&header, &empty), None);
        let nobody_s = BatchHeader::decode(&placeholder(&header)).unwrap();
        assert!(!nobody_s.is_control() && !nobody_s.is_transactional());
        assert!(!nobody_s.has_producer_id());
        assert_eq!(nobody_s.end_offset(), header.end_offset());
    }
}
