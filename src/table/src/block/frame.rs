//! The frame of a block: all that its rows do not say about its batches.
//!
//! Each header field has a stream of its own, with the differences from a prediction. Most
//! differences are 0, so a batch of two records costs about one byte after the compression.

use std::collections::HashMap;

use strandline_wire::batch::{BatchHeader, increment_sequence};

use super::BlockError;
use crate::parquet::{COLUMNS, PageSizes};
use crate::varint::{Cursor, put_signed, put_unsigned};

/// The way in which a block holds a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The rows rebuild the batch.
    Rows = 0,
    /// The same, but the frame has the timestamps, because those of the rows differ.
    RowsWithOwnTimestamps = 1,
    /// The frame has the bytes of the batch. Some or all of its records may have rows too.
    Verbatim = 2,
}

#[derive(Default)]
struct Streams<T> {
    kinds: T,
    /// The rows of each batch.
    counts: T,
    attributes: T,
    leader_epochs: T,
    offset_gaps: T,
    removed_records: T,
    base_timestamps: T,
    max_timestamps: T,
    producers: T,
    new_producers: T,
    sequences: T,
    own_timestamps: T,
    verbatim: T,
}

impl<T> Streams<T> {
    fn in_order(&mut self) -> [&mut T; 13] {
        [
            &mut self.kinds,
            &mut self.counts,
            &mut self.attributes,
            &mut self.leader_epochs,
            &mut self.offset_gaps,
            &mut self.removed_records,
            &mut self.base_timestamps,
            &mut self.max_timestamps,
            &mut self.producers,
            &mut self.new_producers,
            &mut self.sequences,
            &mut self.own_timestamps,
            &mut self.verbatim,
        ]
    }
}

struct Producer {
    id: i64,
    epoch: i16,
    next_sequence: i32,
}

impl Producer {
    fn new(id: i64, epoch: i16) -> Self {
        Self {
            id,
            epoch,
            next_sequence: -1,
        }
    }

    fn note(&mut self, header: &BatchHeader) {
        self.next_sequence = if header.base_sequence < 0 || header.last_offset_delta < 0 {
            -1
        } else {
            increment_sequence(header.last_sequence(), 1)
        };
    }
}

/// The values from which the next batch is predicted.
#[derive(Default)]
struct Previous {
    end_offset: i64,
    leader_epoch: i32,
    own_timestamp: i64,
    producers: Vec<Producer>,
}

/// The first and the greatest of the timestamps that the records of a batch have themselves.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OwnTimestamps {
    pub first: i64,
    pub greatest: i64,
}

#[derive(Default)]
pub(super) struct FrameWriter {
    streams: Streams<Vec<u8>>,
    previous: Previous,
    numbers: HashMap<(i64, i16), usize>,
}

impl FrameWriter {
    pub fn add_verbatim(&mut self, header: &BatchHeader, batch: &[u8], rows: u64) {
        self.streams.kinds.push(Kind::Verbatim as u8);
        put_unsigned(&mut self.streams.counts, rows);
        self.streams.verbatim.extend_from_slice(batch);
        self.previous.end_offset = header.end_offset();
    }

    /// For each record of a batch of [`Kind::RowsWithOwnTimestamps`].
    pub fn add_own_timestamp(&mut self, timestamp: i64) {
        let before = std::mem::replace(&mut self.previous.own_timestamp, timestamp);
        let stream = &mut self.streams.own_timestamps;
        put_signed(stream, timestamp.wrapping_sub(before));
    }

    pub fn add_rebuilt(&mut self, kind: Kind, header: &BatchHeader, own: OwnTimestamps) {
        let streams = &mut self.streams;
        let previous = &mut self.previous;
        streams.kinds.push(kind as u8);
        put_unsigned(&mut streams.counts, header.record_count as u64);
        let mut put = |stream: fn(&mut Streams<Vec<u8>>) -> &mut Vec<u8>, value, predicted| {
            put_signed(stream(streams), i64::wrapping_sub(value, predicted));
        };
        put(|s| &mut s.attributes, header.attributes.into(), 0);
        let epoch = header.partition_leader_epoch.into();
        put(
            |s| &mut s.leader_epochs,
            epoch,
            previous.leader_epoch.into(),
        );
        put(
            |s| &mut s.offset_gaps,
            header.base_offset,
            previous.end_offset,
        );
        let offsets = i64::from(header.last_offset_delta) + 1;
        put(
            |s| &mut s.removed_records,
            offsets,
            header.record_count.into(),
        );
        put(|s| &mut s.base_timestamps, header.base_timestamp, own.first);
        put(
            |s| &mut s.max_timestamps,
            header.max_timestamp,
            own.greatest,
        );
        let known = previous.producers.len();
        let key = (header.producer_id, header.producer_epoch);
        let number = *self.numbers.entry(key).or_insert(known);
        put(|s| &mut s.producers, number as i64, 0);
        if number == known {
            put(|s| &mut s.new_producers, key.0, 0);
            put(|s| &mut s.new_producers, key.1.into(), 0);
            previous.producers.push(Producer::new(key.0, key.1));
        }
        if let Some(producer) = previous.producers.get_mut(number) {
            let sequence = header.base_sequence.into();
            put(
                |s| &mut s.sequences,
                sequence,
                producer.next_sequence.into(),
            );
            producer.note(header);
        }
        previous.leader_epoch = header.partition_leader_epoch;
        previous.end_offset = header.end_offset();
    }

    /// The frame before its compression. A block without rows has pages of no bytes.
    pub fn finish(mut self, pages: &[PageSizes; COLUMNS]) -> Vec<u8> {
        let mut frame = Vec::new();
        for page in pages {
            for bytes in [page.header_bytes, page.stored_bytes, page.plain_bytes] {
                put_unsigned(&mut frame, bytes as u64);
            }
        }
        for stream in self.streams.in_order() {
            put_unsigned(&mut frame, stream.len() as u64);
            frame.append(stream);
        }
        frame
    }
}

/// The next batch of a frame.
pub(super) enum Entry<'a> {
    Verbatim {
        header: BatchHeader,
        batch: &'a [u8],
        rows: u64,
    },
    /// The timestamps of the header are differences from the batch's [`OwnTimestamps`].
    Rebuilt(Kind, BatchHeader),
}

pub(super) struct FrameReader<'a> {
    pub pages: [PageSizes; COLUMNS],
    streams: Streams<Cursor<'a>>,
    previous: Previous,
}

impl<'a> FrameReader<'a> {
    pub fn open(frame: &'a [u8]) -> Result<Self, BlockError> {
        let mut rest = Cursor(frame);
        let mut pages = [PageSizes::default(); COLUMNS];
        for page in &mut pages {
            page.header_bytes = rest.length()?;
            page.stored_bytes = rest.length()?;
            page.plain_bytes = rest.length()?;
        }
        let mut streams = Streams::default();
        for stream in streams.in_order() {
            let bytes = rest.length()?;
            *stream = Cursor(rest.take(bytes)?);
        }
        Ok(Self {
            pages,
            streams,
            previous: Previous::default(),
        })
    }

    pub fn next_entry(&mut self) -> Result<Option<Entry<'a>>, BlockError> {
        let Ok([kind]) = self.streams.kinds.array() else {
            return Ok(None);
        };
        let rows = self.streams.counts.unsigned()?;
        let entry = match kind {
            0 => Entry::Rebuilt(Kind::Rows, self.header(rows)?),
            1 => Entry::Rebuilt(Kind::RowsWithOwnTimestamps, self.header(rows)?),
            2 => {
                let header = BatchHeader::decode(self.streams.verbatim.0);
                let header = header.map_err(|_| BlockError::Malformed("a batch has no header"))?;
                self.previous.end_offset = header.end_offset();
                Entry::Verbatim {
                    batch: self.streams.verbatim.take(header.size())?,
                    header,
                    rows,
                }
            }
            _ => return Err(BlockError::Malformed("the kind of a batch is unknown")),
        };
        Ok(Some(entry))
    }

    pub fn own_timestamp(&mut self) -> Result<i64, BlockError> {
        let previous = &mut self.previous.own_timestamp;
        *previous = previous.wrapping_add(self.streams.own_timestamps.signed()?);
        Ok(*previous)
    }

    /// A value that does not fit its field is cut, and the CRC of the plain form then fails.
    fn header(&mut self, rows: u64) -> Result<BatchHeader, BlockError> {
        let streams = &mut self.streams;
        let previous = &mut self.previous;
        let number = streams.producers.signed()? as usize;
        if number == previous.producers.len() {
            let id = streams.new_producers.signed()?;
            let epoch = streams.new_producers.signed()? as i16;
            previous.producers.push(Producer::new(id, epoch));
        }
        let producer = previous.producers.get_mut(number);
        let producer = producer.ok_or(BlockError::Malformed("a producer is unknown"))?;
        let plus = |stream: &mut Cursor<'_>, predicted: i64| {
            stream.signed().map(|value| value.wrapping_add(predicted))
        };
        let epoch = plus(&mut streams.leader_epochs, previous.leader_epoch.into())?;
        let header = BatchHeader {
            base_offset: plus(&mut streams.offset_gaps, previous.end_offset)?,
            batch_length: 0,
            partition_leader_epoch: epoch as i32,
            crc: 0,
            attributes: streams.attributes.signed()? as i16,
            last_offset_delta: plus(&mut streams.removed_records, (rows as i64).wrapping_sub(1))?
                as i32,
            base_timestamp: streams.base_timestamps.signed()?,
            max_timestamp: streams.max_timestamps.signed()?,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence: plus(&mut streams.sequences, producer.next_sequence.into())? as i32,
            record_count: rows as i32,
        };
        producer.note(&header);
        previous.leader_epoch = header.partition_leader_epoch;
        previous.end_offset = header.end_offset();
        Ok(header)
    }
}
