//! Kafka's `.snapshot` file: an entry for each producer, with its last batch and its open transaction.
//!
//! Entries for a producer's earlier batches precede that entry, so that a retry of any batch in flight is
//! recognised. Kafka and older releases keep only the last entry of a producer.

use std::collections::VecDeque;
use std::io;
use std::path::Path;

use bytes::{Buf, BufMut, BytesMut};
use strandline_types::Offset;
use strandline_wire::batch::crc32c;

use super::{BATCHES_KEPT, Batch, Producer, ProducerState};
use crate::checkpoint::write_atomically;
use crate::error::LogError;

const SNAPSHOT_VERSION: i16 = 1;
const SNAPSHOT_ENTRY_BYTES: usize = 8 + 2 + 4 + 8 + 4 + 8 + 4 + 8;
/// Only so many producers, which have written last, get entries for their earlier batches.
const RECENT_PRODUCERS: usize = 1000;
/// Each reader of a remote segment downloads its snapshot, so a small segment has fewer such producers.
const SEGMENT_BYTES_PER_PRODUCER: u64 = 64 << 10;
const MIN_RECENT_PRODUCERS: usize = 16;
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
        self.encode_with(RECENT_PRODUCERS)
    }

    /// The snapshot for the side object of a segment of so many bytes.
    #[doc(hidden)]
    pub fn encode_for_segment(&self, log_bytes: u64) -> BytesMut {
        let producers = (log_bytes / SEGMENT_BYTES_PER_PRODUCER) as usize;
        self.encode_with(producers.clamp(MIN_RECENT_PRODUCERS, RECENT_PRODUCERS))
    }

    fn encode_with(&self, recent_producers: usize) -> BytesMut {
        let mut out = BytesMut::with_capacity(10 + self.producers.len() * SNAPSHOT_ENTRY_BYTES);
        out.put_i16(SNAPSHOT_VERSION);
        out.put_u32(0);
        out.put_i32(0);
        let mut ids: Vec<_> = self.producers.keys().copied().collect();
        ids.sort_unstable();
        let recent_from = self.start_of_recent(recent_producers);
        for id in ids {
            let producer = &self.producers[&id];
            let mut put = |batch: Option<&Batch>, timestamp_ms| {
                out.put_i64(id);
                out.put_i16(producer.epoch);
                out.put_i32(batch.map_or(-1, |b| b.last_sequence));
                out.put_i64(batch.map_or(-1, |b| b.last_offset));
                out.put_i32(batch.map_or(0, |b| b.offset_delta));
                out.put_i64(timestamp_ms);
                out.put_i32(producer.coordinator_epoch);
                out.put_i64(producer.current_transaction_first_offset.unwrap_or(-1));
            };
            let mut batches = producer.batches.iter();
            let last = batches.next_back();
            if last.is_some_and(|last| last.last_offset >= recent_from) {
                // A coordinator's batches have no sequence, and are never retried.
                for batch in batches.filter(|batch| batch.last_sequence >= 0) {
                    put(Some(batch), batch.timestamp_ms);
                }
            }
            put(last, producer.last_timestamp_ms);
        }
        let count = ((out.len() - 10) / SNAPSHOT_ENTRY_BYTES) as i32;
        out[6..10].copy_from_slice(&count.to_be_bytes());
        let crc = crc32c(&out[6..]);
        out[2..6].copy_from_slice(&crc.to_be_bytes());
        out
    }

    /// The lowest last offset among so many producers with several batches, which have written last.
    fn start_of_recent(&self, producers: usize) -> Offset {
        let several = self.producers.values().filter(|p| p.batches.len() > 1);
        let last = several.filter_map(|producer| Some(producer.batches.back()?.last_offset));
        let mut offsets: Vec<_> = last.collect();
        match offsets.len().checked_sub(producers) {
            Some(older) => *offsets.select_nth_unstable(older).1,
            None => Offset::MIN,
        }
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
        let precedes = |earlier: &Producer| {
            earlier.epoch == epoch
                && earlier.last_offset < batch.last_offset
                && earlier.batches.len() < BATCHES_KEPT
        };
        let earlier = state.producers.remove(&id).filter(precedes);
        let mut batches = earlier.map_or_else(VecDeque::new, |earlier| earlier.batches);
        if is_batch {
            batches.reserve_exact(1);
            batches.push_back(batch);
        }
        let producer = Producer {
            batches,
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
