//! Writes Avro container files, and finds the note in the header of one.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::DeflateEncoder;
use serde_json::Value;

use crate::BlockError;
use crate::varint::{Cursor, put_signed};

const MAGIC: &[u8; 4] = b"Obj\x01";
const SYNC_MARKER: &[u8; 16] = b"strandline.table";
const NOTE_KEY: &str = "strandline.note";

/// Avro's `bytes` and `string`.
pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_signed(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}

/// The second branch of a union with null.
pub(super) fn put_present(out: &mut Vec<u8>) {
    put_signed(out, 1);
}

/// A map from field ids, which Iceberg writes as an optional array.
pub(super) fn put_by_field<T>(out: &mut Vec<u8>, values: &[(i64, T)], put: fn(&mut Vec<u8>, &T)) {
    put_present(out);
    put_signed(out, values.len() as i64);
    for (field_id, value) in values {
        put_signed(out, *field_id);
        put(out, value);
    }
    if !values.is_empty() {
        put_signed(out, 0);
    }
}

/// A file with `count` encoded records.
pub(super) fn container(
    schema: &Value,
    properties: &[(&str, &str)],
    note: &str,
    (count, records): (usize, &[u8]),
) -> io::Result<Vec<u8>> {
    let schema = schema.to_string();
    let own = [
        ("avro.schema", schema.as_str()),
        ("avro.codec", "deflate"),
        (NOTE_KEY, note),
    ];
    let mut file = MAGIC.to_vec();
    put_signed(&mut file, (own.len() + properties.len()) as i64);
    for (key, value) in own.iter().chain(properties) {
        put_bytes(&mut file, key.as_bytes());
        put_bytes(&mut file, value.as_bytes());
    }
    put_signed(&mut file, 0);
    file.extend(SYNC_MARKER);
    if count > 0 {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(records)?;
        put_signed(&mut file, count as i64);
        put_bytes(&mut file, &encoder.finish()?);
        file.extend(SYNC_MARKER);
    }
    Ok(file)
}

/// The note of a manifest or a manifest list; `None` for any other bytes.
pub fn note_of(file: &[u8]) -> Option<&[u8]> {
    fn bytes<'a>(rest: &mut Cursor<'a>) -> Result<&'a [u8], BlockError> {
        let length = rest.signed()?;
        rest.take(length as usize)
    }
    let mut rest = Cursor(file.strip_prefix(MAGIC)?);
    for _ in 0..rest.signed().ok()? {
        let key = bytes(&mut rest).ok()?;
        let value = bytes(&mut rest).ok()?;
        if key == NOTE_KEY.as_bytes() {
            return Some(value);
        }
    }
    None
}
