//! Reads a segment from its first batch to its last, a block at a time, and checks each batch that is read whole: a damaged one
//! must not get a new checksum.

use std::ops::{ControlFlow, Range};

use strandline_types::Offset;
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, verify_crc};

use crate::error::LogError;
use crate::segment::Segment;

/// So much is read at once. Small enough to stay in the processor's cache until it is checked and parsed.
const BLOCK_BYTES: usize = 128 << 10;
/// Behind a passed batch of this size, no more than the next header is read: that batch may be passed too.
const LARGE_BATCH_BYTES: usize = 16 << 10;

/// Hears of every byte that is read or written, and may end the work.
pub(super) type Pace<'a> = dyn FnMut(u64) -> ControlFlow<()> + 'a;

/// The reason why a round ends early.
pub(super) enum Stop {
    /// The caller ended the round, or the log has changed.
    Asked,
    Failed(LogError),
}

impl From<LogError> for Stop {
    fn from(error: LogError) -> Self {
        Self::Failed(error)
    }
}

pub(super) fn note_work(pace: &mut Pace<'_>, bytes: u64) -> Result<(), Stop> {
    match pace(bytes) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(Stop::Asked),
    }
}

/// The batches of a sealed segment.
pub(super) struct Batches<'a> {
    segment: &'a Segment,
    limit: u64,
    /// Of the next batch.
    position: u64,
    /// A buffer that is as long as the largest batch needed it.
    block: Vec<u8>,
    /// The bytes in it, from the next batch on.
    unread: Range<usize>,
    /// How much is read at once.
    read_ahead: usize,
}

impl<'a> Batches<'a> {
    pub fn new(segment: &'a Segment) -> Self {
        Self {
            segment,
            limit: segment.bytes(),
            position: 0,
            block: Vec::new(),
            unread: 0..0,
            read_ahead: BLOCK_BYTES,
        }
    }

    /// The header of the next batch, to be followed by [`Batches::read`] or [`Batches::pass`].
    pub fn next_header(&mut self, pace: &mut Pace<'_>) -> Result<Option<BatchHeader>, Stop> {
        if self.position >= self.limit {
            return Ok(None);
        }
        self.fill(BATCH_HEADER_BYTES, pace)?;
        let front = self.block.get(self.unread.clone()).unwrap_or_default();
        let Some(front) = front.first_chunk() else {
            return Err(self.corrupt("the batch header is truncated".into()).into());
        };
        Ok(Some(self.segment.decode_header(front, self.position)?))
    }

    /// The whole batch with this header.
    pub fn read(&mut self, header: &BatchHeader, pace: &mut Pace<'_>) -> Result<&[u8], Stop> {
        let size = header.size();
        self.read_ahead = BLOCK_BYTES;
        self.fill(size, pace)?;
        let from = self.unread.start;
        let batch = self.block.get(from..from.saturating_add(size));
        let batch = batch.unwrap_or_default();
        if let Err(error) = verify_crc(header, batch) {
            return Err(self.corrupt(error.to_string()).into());
        }
        self.unread.start += batch.len();
        self.position += size as u64;
        Ok(batch)
    }

    /// Leaves out the batch with this header.
    pub fn pass(&mut self, header: &BatchHeader) {
        let size = header.size();
        self.position += size as u64;
        self.unread.start += size.min(self.unread.len());
        self.read_ahead = if size < LARGE_BATCH_BYTES {
            BLOCK_BYTES
        } else {
            BATCH_HEADER_BYTES
        };
    }

    /// Brings at least so many bytes of the next batch into the block.
    fn fill(&mut self, bytes: usize, pace: &mut Pace<'_>) -> Result<(), Stop> {
        let have = self.unread.len();
        if have >= bytes {
            return Ok(());
        }
        let left = self.limit.saturating_sub(self.position);
        if bytes as u64 > left {
            return Err(self.corrupt("the batch is truncated".into()).into());
        }
        let wanted = left.min(bytes.max(self.read_ahead) as u64) as usize;
        self.block.copy_within(self.unread.clone(), 0);
        if self.block.len() < wanted {
            self.block.resize(wanted, 0);
        }
        let missing = self.block.get_mut(have..wanted).unwrap_or_default();
        let read = self
            .segment
            .read_at(missing, self.position.saturating_add(have as u64));
        read.map_err(LogError::io(&self.segment.log_path))?;
        self.unread = 0..wanted;
        note_work(pace, wanted.saturating_sub(have) as u64)
    }

    fn corrupt(&self, reason: String) -> LogError {
        corrupt(
            self.segment,
            self.segment.base_offset,
            self.position,
            reason,
        )
    }
}

pub(super) fn corrupt(
    segment: &Segment,
    offset: Offset,
    position: u64,
    reason: String,
) -> LogError {
    LogError::Corrupt {
        path: segment.log_path.clone(),
        position,
        offset,
        reason,
    }
}
