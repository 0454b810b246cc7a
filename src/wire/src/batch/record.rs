//! The records of a batch, read one by one: from the batch's own bytes, or from a compressed batch a block at a time, so that
//! the memory of a walk is bounded by a block. `fields` has the format of a record.

use std::io;

use bytes::Bytes;
use thiserror::Error;

use super::fields::{self, FieldError, Spanning};
use super::header::{BATCH_HEADER_BYTES, BatchHeader, TimestampType};
use super::input::Input;
use crate::compression::{Compression, CompressionError, MAX_DECOMPRESSED_BYTES};

#[derive(Debug, Error)]
pub enum RecordError {
    #[error(transparent)]
    Compression(#[from] CompressionError),
    #[error("the records are truncated or corrupt: {0}")]
    Io(#[from] io::Error),
    #[error("record {index} has an impossible length or count")]
    Length { index: i32 },
    #[error("bytes follow the last record")]
    TrailingBytes,
}

impl RecordError {
    /// Whether more bytes come out of a compressed batch than the caller allows.
    pub(super) fn exceeds_limit(&self) -> bool {
        match self {
            Self::Io(error) | Self::Compression(CompressionError::Corrupt(error)) => {
                error.kind() == io::ErrorKind::QuotaExceeded
            }
            _ => false,
        }
    }

    /// Whether a record is longer than [`Records::limit_compressed_records`] allows.
    pub(super) fn exceeds_record_limit(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::FileTooLarge)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

/// One record with its absolute offset and timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<RecordHeader>,
}

/// A record as it lies in its batch, until the next one is read.
#[derive(Clone, Copy, Debug)]
pub struct RecordView<'a> {
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    headers: &'a [u8],
    /// The offset delta and all that follows: it does not depend on the batch's base timestamp.
    pub(super) behind_timestamp: &'a [u8],
}

impl RecordView<'_> {
    /// The key and the value of each header.
    pub fn headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        // Their form was checked when the record was read.
        fields::headers(self.headers)
    }

    /// A copy that may be kept.
    pub fn to_record(&self) -> Record {
        let headers = self.headers().map(|(key, value)| RecordHeader {
            key: Bytes::copy_from_slice(key),
            value: value.map(Bytes::copy_from_slice),
        });
        Record {
            offset: self.offset,
            timestamp: self.timestamp,
            key: self.key.map(Bytes::copy_from_slice),
            value: self.value.map(Bytes::copy_from_slice),
            headers: headers.collect(),
        }
    }
}

/// The parts of a record that validation looks at.
#[derive(Clone, Copy, Debug)]
pub struct RecordOutline {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub has_key: bool,
}

/// Reads the records of one batch in order.
pub struct Records<'a> {
    input: Input<'a>,
    header: BatchHeader,
    next: i32,
    /// Bytes at the front of the input that the last view shows.
    shown: usize,
    /// The last record, if it lay across two blocks.
    gathered: Bytes,
    /// No record may be longer than this.
    plausible_bytes: u64,
    /// Whether a topic's setting has lowered `plausible_bytes`.
    is_limited: bool,
}

impl<'a> Records<'a> {
    /// `batch` is one whole batch; its header must already have been decoded from the same bytes.
    pub fn new(header: BatchHeader, batch: &'a [u8]) -> Result<Self, RecordError> {
        Self::within(header, batch, MAX_DECOMPRESSED_BYTES)
    }

    /// The same, with another limit of the bytes that come out of a compressed batch.
    pub(super) fn within(
        header: BatchHeader,
        batch: &'a [u8],
        limit: u64,
    ) -> Result<Self, RecordError> {
        let compression = Compression::from_attributes(header.attributes)?;
        let payload = batch.get(BATCH_HEADER_BYTES..).unwrap_or_default();
        let plausible_bytes = match compression {
            Compression::None => payload.len() as u64,
            _ => MAX_DECOMPRESSED_BYTES,
        };
        let input = Input::new(compression, payload, limit)?;
        Ok(Self::of(header, input, plausible_bytes))
    }

    /// The same over records that are not compressed, or not any more.
    pub(super) fn plain(header: BatchHeader, records: &'a [u8]) -> Self {
        Self::of(header, Input::Plain(records), records.len() as u64)
    }

    fn of(header: BatchHeader, input: Input<'a>, plausible_bytes: u64) -> Self {
        Self {
            input,
            header,
            next: 0,
            shown: 0,
            gathered: Bytes::new(),
            plausible_bytes,
            is_limited: false,
        }
    }

    /// Rejects a compressed record of more than `bytes` by its declared length, before it is decompressed.
    pub(super) fn limit_compressed_records(&mut self, bytes: u64) {
        if matches!(self.input, Input::Compressed(_)) && bytes < self.plausible_bytes {
            self.plausible_bytes = bytes;
            self.is_limited = true;
        }
    }

    /// Reads past one record without keeping its key, value or headers.
    pub fn next_outline(&mut self) -> Result<Option<RecordOutline>, RecordError> {
        if self.next >= self.header.record_count {
            return Ok(None);
        }
        let length = self.record_length()?;
        let outline = match self.input.unread().get(..length) {
            Some(mut record) => {
                let outline = fields::outline(&mut record);
                self.input.consume(length);
                outline
            }
            None => fields::outline(&mut self.spanning(length)),
        };
        let outline = outline.map_err(|error| self.refused(error))?;
        self.next += 1;
        Ok(Some(outline))
    }

    /// Reads one record and keeps a copy.
    pub fn next_record(&mut self) -> Result<Option<Record>, RecordError> {
        Ok(self.next_view()?.map(|record| record.to_record()))
    }

    /// Reads one record and copies nothing, unless it lies across two blocks.
    pub fn next_view(&mut self) -> Result<Option<RecordView<'_>>, RecordError> {
        if self.next >= self.header.record_count {
            return Ok(None);
        }
        let length = self.record_length()?;
        let is_here = length <= self.input.unread().len();
        if is_here {
            self.shown = length;
        } else {
            self.gathered = self.input.bytes(length)?;
        }
        let record = if is_here {
            self.input.unread().get(..length).unwrap_or_default()
        } else {
            &self.gathered
        };
        let record = fields::whole(record).map_err(|error| self.refused(error))?;
        self.next += 1;
        let delta = i64::from(record.offset_delta);
        let timestamp = match self.header.timestamp_type() {
            TimestampType::LogAppendTime => self.header.max_timestamp,
            TimestampType::CreateTime => {
                let base = self.header.base_timestamp;
                base.wrapping_add(record.timestamp_delta)
            }
        };
        Ok(Some(RecordView {
            offset: self.header.base_offset.saturating_add(delta),
            timestamp,
            key: record.key,
            value: record.value,
            headers: record.headers,
            behind_timestamp: record.behind_timestamp,
        }))
    }

    /// How many bytes follow the records that were read: of those that are here, if the batch is compressed.
    pub(super) fn bytes_behind(&self) -> usize {
        self.input.unread().len().saturating_sub(self.shown)
    }

    /// After the last record: nothing may follow.
    pub fn expect_end(&mut self) -> Result<(), RecordError> {
        self.pass_shown();
        if self.input.unread().is_empty() && !self.input.more()? {
            Ok(())
        } else {
            Err(RecordError::TrailingBytes)
        }
    }

    #[inline]
    fn pass_shown(&mut self) {
        if self.shown > 0 {
            self.input.consume(std::mem::take(&mut self.shown));
        }
    }

    fn record_length(&mut self) -> Result<usize, RecordError> {
        self.pass_shown();
        let length = self.input.varint()?;
        match usize::try_from(length) {
            Ok(length) if length as u64 <= self.plausible_bytes => Ok(length),
            Ok(_) if self.is_limited => Err(RecordError::Io(io::Error::new(
                io::ErrorKind::FileTooLarge,
                "a record exceeds its limit",
            ))),
            _ => Err(RecordError::Length { index: self.next }),
        }
    }

    fn spanning(&mut self, length: usize) -> Spanning<'_, 'a> {
        Spanning {
            input: &mut self.input,
            left: length,
        }
    }

    fn refused(&self, error: FieldError) -> RecordError {
        match error {
            FieldError::Length => RecordError::Length { index: self.next },
            FieldError::Io(error) => error.into(),
        }
    }
}
