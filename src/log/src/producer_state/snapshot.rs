//! Kafka's `.snapshot` file: one entry per producer, with its last batch and its open transaction.

use std::collections::VecDeque;
use std::io;
use std::path::Path;

use bytes::{Buf, BufMut, BytesMut};
use strandline_wire::batch::crc32c;

use super::{Batch, Producer, ProducerState};
use crate::checkpoint::write_atomically;
use crate::error::LogError;

const SNAPSHOT_VERSION: i16 = 1;
const SNAPSHOT_ENTRY_BYTES: usize = 8 + 2 + 4 + 8 + 4 + 8 + 4 + 8;
/// An empty file beside snapshots that lack expired producers. Without it, such a producer would
/// have to begin at sequence 0 after a restart, and that error is fatal to librdkafka.
pub(crate) const EXPIRED_MARKER: &str = "producers-expired.tmp";

impl ProducerState {
    /// Writes Kafka's `.snapshot` file.
    pub fn write_snapshot(&self, path: &Path) -> io::Result<()> {
        self.write_marker(&path.with_file_name(EXPIRED_MARKER))?;
        write_atomically(path, &self.encode())
    }

    /// Creates the [`EXPIRED_MARKER`] if it is needed. The caller flushes the directory.
    pub(crate) fn write_marker(&self, path: &Path) -> io::Result<()> {
        if self.lacks_idle {
            std::fs::File::create(path)?;
        }
        Ok(())
    }

    /// The bytes of Kafka's `.snapshot` file.
    pub fn encode(&self) -> BytesMut {
        let mut out = BytesMut::with_capacity(10 + self.producers.len() * SNAPSHOT_ENTRY_BYTES);
        out.put_i16(SNAPSHOT_VERSION);
        out.put_u32(0);
        out.put_i32(self.producers.len() as i32);
        let mut ids: Vec<_> = self.producers.keys().copied().collect();
        ids.sort_unstable();
        for id in ids {
            let producer = &self.producers[&id];
            let last = producer.batches.back();
            out.put_i64(id);
            out.put_i16(producer.epoch);
            out.put_i32(last.map_or(-1, |b| b.last_sequence));
            out.put_i64(last.map_or(-1, |b| b.last_offset));
            out.put_i32(last.map_or(0, |b| b.offset_delta));
            out.put_i64(producer.last_timestamp_ms);
            out.put_i32(producer.coordinator_epoch);
            out.put_i64(producer.current_transaction_first_offset.unwrap_or(-1));
        }
        let crc = crc32c(&out[6..]);
        out[2..6].copy_from_slice(&crc.to_be_bytes());
        out
    }
}

/// Reads a snapshot file; `None` if it is absent, of another version or damaged.
pub fn read_snapshot(path: &Path) -> Option<ProducerState> {
    decode_snapshot(&std::fs::read(path).ok()?)
}

/// The state in a snapshot file, for a log that is opened or truncated; `None` where the file is missing or damaged.
///
/// # Errors
/// The file exists and cannot be read: its contents are unknown.
pub(crate) fn load_snapshot(path: &Path) -> Result<Option<ProducerState>, LogError> {
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(LogError::io(path)(error)),
    };
    let mut state = decode_snapshot(&bytes);
    if let Some(state) = &mut state {
        if path.with_file_name(EXPIRED_MARKER).exists() {
            state.note_foreign();
        }
    } else {
        tracing::warn!(path = %path.display(), "a producer snapshot is corrupt and is rebuilt from the records");
    }
    Ok(state)
}

/// The state in a snapshot file's bytes.
pub fn decode_snapshot(bytes: &[u8]) -> Option<ProducerState> {
    let mut header = bytes.get(..10)?;
    if header.get_i16() != SNAPSHOT_VERSION || header.get_u32() != crc32c(&bytes[6..]) {
        return None;
    }
    let count = usize::try_from(header.get_i32()).ok()?;
    let mut entries = &bytes[10..];
    if entries.len() != count.checked_mul(SNAPSHOT_ENTRY_BYTES)? {
        return None;
    }
    let mut state = ProducerState::default();
    for _ in 0..count {
        let id = entries.get_i64();
        let epoch = entries.get_i16();
        let batch = Batch {
            last_sequence: entries.get_i32(),
            last_offset: entries.get_i64(),
            offset_delta: entries.get_i32(),
            timestamp_ms: entries.get_i64(),
        };
        let coordinator_epoch = entries.get_i32();
        let first = entries.get_i64();
        // A coordinator's batch has no sequence, and its offset.
        let is_batch = batch.last_sequence >= 0 || batch.last_offset >= 0;
        let producer = Producer {
            batches: is_batch
                .then_some(batch)
                .into_iter()
                .collect::<VecDeque<_>>(),
            is_whole: false,
            coordinator_epoch,
            current_transaction_first_offset: (first >= 0).then_some(first),
            last_offset: batch.last_offset,
            last_timestamp_ms: batch.timestamp_ms,
            ..Producer::new(epoch)
        };
        if coordinator_epoch >= 0 || first >= 0 {
            state.transactions.may_have_changed_anywhere();
        }
        state.producers.insert(id, producer);
    }
    state.find_open_transactions();
    Some(state)
}
