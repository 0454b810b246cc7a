//! A record as the browser gets it: bytes in Base64 and their decoded text, each truncated to a limit.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use strandline_types::Offset;
use strandline_wire::batch::RecordView;

use super::decoder::{Decoder, Part};

/// A header takes this much of the limit besides its bytes.
const HEADER_OVERHEAD_BYTES: usize = 256;

#[derive(Debug, Serialize)]
pub(super) struct Excerpt {
    base64: String,
    /// Before truncation.
    size: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<DecodedExcerpt>,
    /// The reason why `decoded` is missing or lacks a part.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

#[derive(Debug, Serialize)]
struct DecodedExcerpt {
    format: &'static str,
    /// JSON, unless it is truncated.
    text: String,
    /// Before truncation.
    size: usize,
    is_truncated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_id: Option<String>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct RecordPreview {
    pub partition: i32,
    pub offset: Offset,
    pub timestamp: i64,
    pub key: Option<Excerpt>,
    pub value: Option<Excerpt>,
    pub headers: Vec<(Excerpt, Option<Excerpt>)>,
    pub header_count: usize,
}

/// Takes as many bytes as `room` has left.
fn excerpt(bytes: &[u8], room: &mut usize) -> Excerpt {
    let shown = bytes.get(..*room).unwrap_or(bytes);
    *room -= shown.len();
    Excerpt {
        base64: STANDARD.encode(shown),
        size: bytes.len(),
        decoded: None,
        problem: None,
    }
}

/// The decoded text gets as much space as the bytes.
fn decoded_excerpt(
    record: &RecordView<'_>,
    part: Part,
    decoder: &mut Decoder,
    room: &mut usize,
) -> Option<Excerpt> {
    let max_bytes = *room;
    let mut excerpt = excerpt(part.of(record)?, room);
    match decoder.decode(record, part) {
        None => {}
        Some(Err(error)) => excerpt.problem = Some(error.to_string()),
        Some(Ok(decoded)) => {
            let shown = decoded
                .text
                .get(..decoded.text.floor_char_boundary(max_bytes));
            excerpt.problem = decoded.omission;
            excerpt.decoded = Some(DecodedExcerpt {
                format: decoded.format,
                text: shown.unwrap_or_default().to_owned(),
                size: decoded.text.len(),
                is_truncated: decoded.text.len() > max_bytes,
                schema_id: decoded.schema.map(|id| id.to_string()),
            });
        }
    }
    Some(excerpt)
}

impl RecordPreview {
    /// The key and the headers each get up to a quarter of `max_bytes`, and the value gets the rest.
    pub fn new(
        partition: i32,
        record: &RecordView<'_>,
        decoder: &mut Decoder,
        max_bytes: usize,
    ) -> Self {
        let [mut key_room, mut header_room] = [max_bytes / 4; 2];
        let key = decoded_excerpt(record, Part::Key, decoder, &mut key_room);
        let headers = record.headers().map_while(|(key, value)| {
            header_room = header_room.checked_sub(HEADER_OVERHEAD_BYTES)?;
            Some((
                excerpt(key, &mut header_room),
                value.map(|value| excerpt(value, &mut header_room)),
            ))
        });
        let headers = headers.collect();
        let mut value_room = max_bytes / 2 + key_room + header_room;
        Self {
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key,
            value: decoded_excerpt(record, Part::Value, decoder, &mut value_room),
            headers,
            header_count: record.headers().count(),
        }
    }
}
