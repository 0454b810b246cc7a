//! The frame of a coordinator record's flexible value: a version, then the fields.

use bytes::Bytes;
use strandline_wire::flexible::Field;
use strandline_wire::primitive::{Reader, Writer};

use crate::record::RecordDecodeError;

const VERSION: i16 = 0;

pub(crate) fn encode_value(value: &impl Field) -> Bytes {
    let mut out = Writer::with_capacity(64);
    out.i16(VERSION);
    value.write(&mut out, VERSION);
    out.split()
}

/// `None` is a tombstone.
pub(crate) fn decode_value<T: Field>(
    value: Option<&Bytes>,
) -> Result<Option<T>, RecordDecodeError> {
    let Some(value) = value else {
        return Ok(None);
    };
    let mut value = Reader::new(value.clone());
    match value.i16()? {
        VERSION => Ok(Some(T::read(&mut value, VERSION)?)),
        other => Err(RecordDecodeError::Version(other)),
    }
}

pub(crate) fn key_text(key: &mut Reader) -> Result<String, RecordDecodeError> {
    String::from_utf8(key.string(false)?.to_vec()).map_err(|_| RecordDecodeError::Damaged)
}
