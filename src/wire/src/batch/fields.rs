//! The fields of one record, behind its length. Most records lie whole in the bytes that are there and are read as a slice; a
//! record across two blocks is passed over field by field, and no part of it is kept.

use std::io;

use super::input::Input;
use super::record::RecordOutline;
use super::varint::{VarintError, varint, varlong};

/// The reason why a record's fields are refused.
pub(super) enum FieldError {
    /// A field is longer than the record, or the record longer than its fields.
    Length,
    Io(io::Error),
}

impl From<io::Error> for FieldError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<VarintError> for FieldError {
    #[cold]
    fn from(error: VarintError) -> Self {
        match error {
            VarintError::Cut => Self::Length,
            _ => Self::Io(io::Error::other(error)),
        }
    }
}

/// The fields of one record that are not read yet.
pub(super) trait Fields {
    fn varint(&mut self) -> Result<i32, FieldError>;
    fn varlong(&mut self) -> Result<i64, FieldError>;
    fn skip(&mut self, bytes: usize) -> Result<(), FieldError>;
    fn is_empty(&self) -> bool;
}

/// A record that is there whole.
impl Fields for &[u8] {
    #[inline]
    fn varint(&mut self) -> Result<i32, FieldError> {
        let (value, length) = varint(self)?;
        self.skip(length)?;
        Ok(value)
    }

    #[inline]
    fn varlong(&mut self) -> Result<i64, FieldError> {
        let (value, length) = varlong(self)?;
        self.skip(length)?;
        Ok(value)
    }

    #[inline]
    fn skip(&mut self, bytes: usize) -> Result<(), FieldError> {
        *self = self.get(bytes..).ok_or(FieldError::Length)?;
        Ok(())
    }

    #[inline]
    fn is_empty(&self) -> bool {
        <[u8]>::is_empty(self)
    }
}

/// A record that ends in a later block, or nowhere.
pub(super) struct Spanning<'i, 'a> {
    pub input: &'i mut Input<'a>,
    /// Bytes of the record that are left by its own account.
    pub left: usize,
}

impl Spanning<'_, '_> {
    fn take(&mut self, bytes: usize) -> Result<(), FieldError> {
        self.left = self.left.checked_sub(bytes).ok_or(FieldError::Length)?;
        Ok(())
    }
}

impl Fields for Spanning<'_, '_> {
    fn varint(&mut self) -> Result<i32, FieldError> {
        let (value, length) = self.input.number(varint)?;
        self.take(length)?;
        Ok(value)
    }

    fn varlong(&mut self) -> Result<i64, FieldError> {
        let (value, length) = self.input.number(varlong)?;
        self.take(length)?;
        Ok(value)
    }

    fn skip(&mut self, bytes: usize) -> Result<(), FieldError> {
        self.take(bytes)?;
        Ok(self.input.skip(bytes)?)
    }

    fn is_empty(&self) -> bool {
        self.left == 0
    }
}

/// A record's fields, its offset and timestamp relative to the batch.
pub(super) struct RecordFields<'a> {
    pub timestamp_delta: i64,
    /// The offset delta and all that follows.
    pub behind_timestamp: &'a [u8],
    pub offset_delta: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// Their count and the headers.
    pub headers: &'a [u8],
}

/// Passes over a record.
#[inline]
pub(super) fn outline(record: &mut impl Fields) -> Result<RecordOutline, FieldError> {
    let (timestamp_delta, offset_delta) = front(record)?;
    let has_key = skip_nullable(record)?;
    skip_nullable(record)?;
    skip_headers(record)?;
    Ok(RecordOutline {
        timestamp_delta,
        offset_delta,
        has_key,
    })
}

/// Reads a record that is there whole.
pub(super) fn whole(mut record: &[u8]) -> Result<RecordFields<'_>, FieldError> {
    let rest = &mut record;
    rest.skip(1)?;
    let timestamp_delta = rest.varlong()?;
    let behind_timestamp = *rest;
    let offset_delta = rest.varint()?;
    let (key, value) = (nullable(rest)?, nullable(rest)?);
    let headers = *rest;
    skip_headers(rest)?;
    Ok(RecordFields {
        timestamp_delta,
        behind_timestamp,
        offset_delta,
        key,
        value,
        headers,
    })
}

/// The headers of a record that [`whole`] has read.
pub(super) fn headers(mut rest: &[u8]) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    let count = count(&mut rest).unwrap_or(0);
    (0..count).map_while(move |_| Some((nullable(&mut rest).ok()??, nullable(&mut rest).ok()?)))
}

/// Passes over the attributes, which have no meaning yet, and reads the timestamp delta and the offset delta.
#[inline]
fn front(record: &mut impl Fields) -> Result<(i64, i32), FieldError> {
    record.skip(1)?;
    Ok((record.varlong()?, record.varint()?))
}

/// The number of headers.
#[inline]
fn count(record: &mut impl Fields) -> Result<i32, FieldError> {
    let count = record.varint()?;
    if count < 0 {
        return Err(FieldError::Length);
    }
    Ok(count)
}

/// Passes over the headers; nothing may follow them.
#[inline]
fn skip_headers(record: &mut impl Fields) -> Result<(), FieldError> {
    for _ in 0..count(record)? {
        if !skip_nullable(record)? {
            return Err(FieldError::Length);
        }
        skip_nullable(record)?;
    }
    if record.is_empty() {
        Ok(())
    } else {
        Err(FieldError::Length)
    }
}

/// Whether the field is there; a negative length stands for null.
#[inline]
fn skip_nullable(record: &mut impl Fields) -> Result<bool, FieldError> {
    let length = record.varint()?;
    if length > 0 {
        record.skip(length as usize)?;
    }
    Ok(length >= 0)
}

#[inline]
fn nullable<'a>(record: &mut &'a [u8]) -> Result<Option<&'a [u8]>, FieldError> {
    let length = record.varint()?;
    let Ok(length) = usize::try_from(length) else {
        return Ok(None);
    };
    let (field, rest) = record.split_at_checked(length).ok_or(FieldError::Length)?;
    *record = rest;
    Ok(Some(field))
}
