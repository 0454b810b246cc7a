//! A record as the browser gets it: bytes in Base64, truncated to a limit, and never interpreted.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use strandline_types::Offset;
use strandline_wire::batch::RecordView;

/// A header takes this much of the limit besides its bytes.
const HEADER_OVERHEAD_BYTES: usize = 256;

#[derive(Debug, Serialize)]
pub(super) struct Excerpt {
    base64: String,
    /// Before truncation.
    size: usize,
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
    }
}

impl RecordPreview {
    /// The key and the headers each get up to a quarter of `max_bytes`, and the value gets the rest.
    pub fn new(partition: i32, record: &RecordView<'_>, max_bytes: usize) -> Self {
        let [mut key_room, mut header_room] = [max_bytes / 4; 2];
        let key = record.key.map(|key| excerpt(key, &mut key_room));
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
            value: record.value.map(|value| excerpt(value, &mut value_room)),
            headers,
            header_count: record.headers().count(),
        }
    }
}
