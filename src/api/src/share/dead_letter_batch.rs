//! Builds a batch of dead letters, with the headers of KIP-1191. As in Kafka, a dead letter lacks
//! the headers and the timestamp of its record.

use std::iter::Peekable;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use strandline_coordinator::share::DeadRecords;
use strandline_types::{Offset, SharedLogWindow, TopicPartition};
use strandline_wire::batch::{
    BATCH_HEADER_BYTES, BatchBuilder, RecordHeader, RecordToWrite, RecordView, Records,
    split_batches, verify_crc,
};
use strandline_wire::compression::Compression;

/// A batch with more than one dead letter stays below this.
const BATCH_BYTES: usize = 1 << 20;
/// The most that the lengths, deltas and attributes of a dead letter take.
const FRAME_BYTES: usize = 80;
/// Tells the dead letter of a record that the log has lost from that of an empty record.
const MISSING_HEADER: &str = "__dlq.errors.record.missing";

static MISSING_LINES: LazyLock<SharedLogWindow> =
    LazyLock::new(|| SharedLogWindow::new(5, Duration::from_secs(60)));

pub(super) struct DeadLetterBatch<'a> {
    pub group: &'a str,
    pub source: &'a TopicPartition,
    /// `max.message.bytes` of the dead-letter topic.
    pub max_bytes: usize,
    pub timestamp_ms: i64,
    pub copies_records: bool,
}

struct Filling<'a, I: Iterator> {
    batch: &'a DeadLetterBatch<'a>,
    due: Peekable<I>,
    builder: BatchBuilder,
    bytes: usize,
    missing: usize,
}

impl DeadLetterBatch<'_> {
    /// `log` has all records of `dead` that still exist below `end_offset`; the others get a dead
    /// letter without key and value. Returns the batch, and the offset below which it is complete.
    pub fn build(
        &self,
        dead: &[DeadRecords],
        log: &[u8],
        end_offset: Offset,
    ) -> Result<(Bytes, Offset), String> {
        let each = dead
            .iter()
            .flat_map(|run| run.offsets.clone().map(move |offset| (offset, run)));
        let mut filling = Filling {
            batch: self,
            due: each.peekable(),
            builder: BatchBuilder::new(Compression::None),
            bytes: BATCH_HEADER_BYTES,
            missing: 0,
        };
        let has_room = filling
            .copy(log, end_offset)
            .map_err(|error| format!("The record cannot be read: {error}"))?;
        if has_room {
            filling.push_missing(end_offset);
        }
        if filling.missing > 0 && MISSING_LINES.admit().is_some() {
            tracing::warn!(group = self.group, partition = %self.source, records = filling.missing, "dead letters lack their records, which have left the log");
        }
        // The record may have been below the limit only because its producer compressed it.
        if filling.bytes > self.max_bytes {
            filling.builder.compression = Compression::Zstd;
        }
        let end = filling
            .due
            .peek()
            .map_or(Offset::MAX, |(offset, _)| *offset);
        Ok((filling.builder.build(), end))
    }

    fn headers(&self, offset: Offset, run: &DeadRecords) -> Vec<RecordHeader> {
        let message = if run.is_rejected {
            "Offset rejected by client."
        } else {
            "Offset delivery count exceeded the threshold."
        };
        let headers = [
            ("__dlq.errors.topic", self.source.topic.to_string()),
            ("__dlq.errors.partition", self.source.partition.to_string()),
            ("__dlq.errors.offset", offset.to_string()),
            ("__dlq.errors.group", self.group.to_owned()),
            (
                "__dlq.errors.delivery.count",
                run.delivery_count.to_string(),
            ),
            ("__dlq.errors.message", message.to_owned()),
        ];
        let headers = headers.map(|(key, value)| RecordHeader {
            key: key.into(),
            value: Some(value.into()),
        });
        headers.into()
    }
}

/// Each method returns whether the batch has room for more.
impl<'a, I: Iterator<Item = (Offset, &'a DeadRecords)>> Filling<'a, I> {
    fn copy(&mut self, log: &[u8], end_offset: Offset) -> Result<bool, Box<dyn std::error::Error>> {
        for found in split_batches(log).map_while(Result::ok) {
            let (at, header) = found;
            let is_due = self
                .due
                .peek()
                .is_some_and(|(offset, _)| *offset < header.end_offset());
            if !is_due || header.base_offset >= end_offset || header.is_control() {
                continue;
            }
            let batch = log
                .get(at..at + header.size())
                .ok_or("its batch is truncated")?;
            verify_crc(&header, batch)?;
            let mut records = Records::new(header, batch)?;
            while let Some(record) = records.next_view()? {
                let is_due = |due: &mut Peekable<I>| {
                    due.peek()
                        .is_some_and(|(offset, _)| *offset == record.offset)
                };
                if !self.push_missing(record.offset)
                    || is_due(&mut self.due) && !self.push(Some(&record))
                {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn push_missing(&mut self, end_offset: Offset) -> bool {
        while self
            .due
            .peek()
            .is_some_and(|(offset, _)| *offset < end_offset)
        {
            if !self.push(None) {
                return false;
            }
        }
        true
    }

    /// Adds the next dead letter. The first one always fits.
    fn push(&mut self, record: Option<&RecordView>) -> bool {
        let Some(&(offset, run)) = self.due.peek() else {
            return false;
        };
        let key = record.and_then(|record| record.key);
        let value = record.and_then(|record| record.value);
        let is_missing = record.is_none() && self.batch.copies_records;
        let mut headers = self.batch.headers(offset, run);
        headers.extend(is_missing.then(|| RecordHeader {
            key: MISSING_HEADER.into(),
            value: Some("true".into()),
        }));
        let of_headers = headers
            .iter()
            .flat_map(|header| [Some(&*header.key), header.value.as_deref()]);
        let parts = of_headers.chain([key, value]).flatten();
        let bytes = self.bytes + FRAME_BYTES + parts.map(<[u8]>::len).sum::<usize>();
        if bytes > self.batch.max_bytes.min(BATCH_BYTES) && !self.builder.is_empty() {
            return false;
        }
        self.builder.push(&RecordToWrite {
            timestamp: self.batch.timestamp_ms,
            key: key.map(Bytes::copy_from_slice),
            value: value.map(Bytes::copy_from_slice),
            headers,
        });
        self.bytes = bytes;
        self.missing += usize::from(is_missing);
        self.due.next();
        true
    }
}
