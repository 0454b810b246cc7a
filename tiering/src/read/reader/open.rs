//! Finds the batches of a remote segment in its chunks, and loads the chunks that it lacks.
//!
//! In a Parquet file, a block takes the place of a batch: it has a header with its size, its offsets
//! and its greatest timestamp. Its batches exist only after its decoding.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use strandline_table::{BlockHeader, decode_block};
use strandline_types::{Offset, RemoteLogSegmentMetadata};

use super::{BatchOutline, HEADER_BYTES, RemoteReader};
use crate::crc32c;
use crate::read::cache::{FetchError, Load, Requests};
use crate::side::{ChunkRange, SegmentIndex};

/// A missing chunk is loaded with those behind it, up to this size.
const LOOKUP_BYTES: u64 = 4 << 20;

/// Whole batches as slices of chunks.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    pub slices: Vec<Bytes>,
    pub bytes: u64,
    /// The bytes of the log object from which they come.
    pub stored_bytes: u64,
    /// The end offset of each batch, and its end in the bytes.
    pub ends: Vec<(Offset, u64)>,
}

impl Batches {
    pub fn end_offset(&self) -> Option<Offset> {
        self.ends.last().map(|(offset, _)| *offset)
    }

    pub fn slices_of(&self, range: Range<u64>) -> impl Iterator<Item = Bytes> {
        let mut position = 0;
        self.slices.iter().filter_map(move |slice| {
            let part = overlap(slice, position, &range);
            position += slice.len() as u64;
            part
        })
    }
}

/// The part of `bytes`, which begin at `position`, that lies in `range`.
fn overlap(bytes: &Bytes, position: u64, range: &Range<u64>) -> Option<Bytes> {
    let end = range.end.saturating_sub(position).min(bytes.len() as u64);
    let part = bytes.get(range.start.saturating_sub(position) as usize..end as usize)?;
    (!part.is_empty()).then(|| bytes.slice_ref(part))
}

fn outline_of_block(bytes: &[u8]) -> Option<BatchOutline> {
    let header = BlockHeader::decode(bytes).ok()?;
    Some(BatchOutline {
        base_offset: header.base_offset,
        last_offset: header.last_offset,
        max_timestamp_ms: header.max_timestamp_ms,
        size: header.block_bytes.into(),
    })
}

pub(crate) struct OpenSegment {
    reader: RemoteReader,
    segment: Arc<RemoteLogSegmentMetadata>,
    pub index: Arc<SegmentIndex>,
    /// By their end positions. The cache may evict a chunk between two of its batches.
    chunks: BTreeMap<u64, (ChunkRange, Load<Bytes>)>,
    /// Set for a lookup by timestamp: the chunks that it has requested so far, in bytes.
    looked_up_bytes: Option<u64>,
}

impl OpenSegment {
    pub fn new(
        reader: RemoteReader,
        segment: Arc<RemoteLogSegmentMetadata>,
        index: Arc<SegmentIndex>,
    ) -> Self {
        Self {
            reader,
            segment,
            index,
            chunks: BTreeMap::new(),
            looked_up_bytes: None,
        }
    }

    /// Loads only the chunks that are needed, and more as a scan gets long. Dropping the segment
    /// ends the loads. Poll it on the cache's threads.
    pub fn for_lookup(mut self) -> Self {
        self.looked_up_bytes = Some(0);
        self
    }

    pub fn hold(&mut self, loads: Vec<(ChunkRange, Load<Bytes>)>) {
        self.chunks
            .extend(loads.into_iter().map(|load| (load.0.positions.end, load)));
    }

    /// Drops the chunks that end at or before `position`, and returns their bytes.
    pub fn release(&mut self, position: u64) -> u64 {
        self.chunks
            .extract_if(..=position, |_, _| true)
            .map(|(_, (chunk, _))| chunk.bytes())
            .sum()
    }

    /// The rest of a verified chunk. With its CRC, a later turn need not download the front again.
    pub fn rest_of_chunk(&self, position: u64) -> Option<ChunkRange> {
        let (chunk, load) = self.held(position)?;
        let front_bytes = position - chunk.positions.start;
        let rest = load.peek()?.as_ref().ok()?.get(front_bytes as usize..)?;
        Some(ChunkRange {
            number: chunk.number,
            skipped_bytes: chunk.skipped_bytes + front_bytes,
            positions: position..chunk.positions.end,
            crc: crc32c(rest),
        })
    }

    /// The position of the batch with `offset`, or of the first one behind it. A wrong offset index costs a
    /// walk over the segment.
    pub async fn find_offset(&mut self, offset: Offset) -> Result<u64, FetchError> {
        let hint = self.index.positions_around(offset).start;
        let from = match self.header_at(hint).await {
            Ok(Some(first))
                if (self.segment.base_offset..=offset.min(first.last_offset))
                    .contains(&first.base_offset) =>
            {
                hint
            }
            Ok(_) | Err(FetchError::OutOfBounds { .. }) => 0,
            // The index may be right, so the bytes before the hint are not requested.
            Err(error) => return Err(error),
        };
        self.find(from, |batch| batch.last_offset >= offset).await
    }

    /// The position of the first batch from `position` on that satisfies `wanted`, or the end.
    pub async fn find(
        &mut self,
        mut position: u64,
        wanted: impl Fn(&BatchOutline) -> bool,
    ) -> Result<u64, FetchError> {
        while let Some(batch) = self.header_at(position).await?
            && !wanted(&batch)
        {
            position += batch.size;
            self.release(position);
        }
        Ok(position)
    }

    /// The batches that begin within `positions` and below the end of `offsets`: at most `max_bytes`, but at
    /// least one. In a Parquet file they come from one block, and none of them ends before `offsets`.
    pub async fn batches(
        &mut self,
        positions: Range<u64>,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> Result<Batches, FetchError> {
        if self.index.is_parquet() {
            self.decoded_batches(positions, offsets, max_bytes).await
        } else {
            self.stored_batches(positions, offsets.end, max_bytes).await
        }
    }

    async fn decoded_batches(
        &mut self,
        positions: Range<u64>,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> Result<Batches, FetchError> {
        let start = positions.start;
        let header = if positions.is_empty() {
            None
        } else {
            self.header_at(start).await?
        };
        let Some(block) = header.filter(|block| block.base_offset < offsets.end) else {
            return Ok(Batches::default());
        };
        let stored = self.slices(start..start + block.size).await?;
        let decode = move || decode_block(&stored.concat(), offsets, max_bytes as usize);
        let decoded = self.reader.cache.on_decoder(decode).await?;
        // The checksums of the chunks hold, so the block was corrupt at its upload.
        let decoded = decoded.map_err(|error| {
            tracing::debug!(segment = %self.segment.id, position = start, %error, "a block does not decode");
            self.out_of_bounds(start)
        })?;
        let ends = decoded.ends.into_iter();
        Ok(Batches {
            bytes: decoded.batches.len() as u64,
            stored_bytes: block.size,
            slices: vec![decoded.batches],
            ends: ends.map(|(offset, end)| (offset, end as u64)).collect(),
        })
    }

    /// Only the first batch can fail, so a corrupt chunk hides nothing before it.
    async fn stored_batches(
        &mut self,
        positions: Range<u64>,
        end_offset: Offset,
        max_bytes: u64,
    ) -> Result<Batches, FetchError> {
        let mut batches = Batches::default();
        let start = positions.start;
        while start + batches.bytes < positions.end {
            let bytes = batches.bytes;
            let wanted = |batch: &BatchOutline| {
                batch.base_offset < end_offset && (bytes == 0 || bytes + batch.size <= max_bytes)
            };
            match self.load_batch(start + bytes, wanted).await {
                Ok(Some(batch)) => {
                    batches.bytes += batch.size;
                    batches
                        .ends
                        .push((batch.last_offset.saturating_add(1), batches.bytes));
                }
                Err(error) if bytes == 0 => return Err(error),
                _ => break,
            }
        }
        batches.slices = self.slices(start..start + batches.bytes).await?;
        batches.stored_bytes = batches.bytes;
        Ok(batches)
    }

    async fn load_batch(
        &mut self,
        position: u64,
        wanted: impl Fn(&BatchOutline) -> bool,
    ) -> Result<Option<BatchOutline>, FetchError> {
        let batch = self.header_at(position).await?.filter(wanted);
        if let Some(batch) = batch
            && self.loaded(position, batch.size).is_none()
        {
            self.slices(position..position + batch.size).await?;
        }
        Ok(batch)
    }

    async fn header_at(&mut self, position: u64) -> Result<Option<BatchOutline>, FetchError> {
        let left_bytes = self.segment.log_bytes().saturating_sub(position);
        if left_bytes < HEADER_BYTES {
            return Ok(None);
        }
        let decode = if self.index.is_parquet() {
            outline_of_block
        } else {
            self.reader.decode
        };
        let batch = match self.loaded(position, HEADER_BYTES) {
            Some(header) => decode(header),
            None => decode(
                &self
                    .slices(position..position + HEADER_BYTES)
                    .await?
                    .concat(),
            ),
        };
        // The chunk's checksum holds, so the segment was corrupt at its upload.
        batch
            .filter(|batch| batch.size <= left_bytes)
            .map(Some)
            .ok_or_else(|| self.out_of_bounds(position))
    }

    async fn slices(&mut self, mut range: Range<u64>) -> Result<Vec<Bytes>, FetchError> {
        let mut slices = Vec::new();
        while !range.is_empty() {
            if self.held(range.start).is_none() {
                let loads = self.load_from(&range).await?;
                self.hold(loads);
            }
            let (chunk, load) = self
                .held(range.start)
                .ok_or_else(|| self.out_of_bounds(range.start))?;
            let slice = overlap(&load.clone().await?, chunk.positions.start, &range)
                .ok_or_else(|| self.out_of_bounds(range.start))?;
            range.start += slice.len() as u64;
            slices.push(slice);
        }
        Ok(slices)
    }

    /// Requests the chunk in which `range` begins, and some behind it.
    async fn load_from(
        &mut self,
        range: &Range<u64>,
    ) -> Result<Vec<(ChunkRange, Load<Bytes>)>, FetchError> {
        let cache = &self.reader.cache;
        let max_bytes = 1 + LOOKUP_BYTES.saturating_sub(self.index.chunk_bytes);
        let wanted_bytes = self.looked_up_bytes.map_or(max_bytes, |so_far| {
            (range.end - range.start).max(so_far / 4).min(max_bytes)
        });
        let chunks = self.index.chunks(range.start..range.start + wanted_bytes);
        let chunks: Vec<_> = chunks.collect();
        let Some(so_far) = &mut self.looked_up_bytes else {
            return cache.run(cache.look_up(self.segment.clone(), chunks)).await;
        };
        *so_far += chunks.iter().map(ChunkRange::bytes).sum::<u64>();
        Ok(Requests::send_lookup(cache, &self.segment, chunks))
    }

    /// `None` unless the bytes lie in one chunk that has arrived.
    fn loaded(&self, position: u64, bytes: u64) -> Option<&[u8]> {
        let (chunk, load) = self.held(position)?;
        load.peek()?
            .as_ref()
            .ok()?
            .get((position - chunk.positions.start) as usize..)?
            .get(..bytes as usize)
    }

    fn held(&self, position: u64) -> Option<&(ChunkRange, Load<Bytes>)> {
        let (_, held) = self.chunks.range(position + 1..).next()?;
        held.0.positions.contains(&position).then_some(held)
    }

    fn out_of_bounds(&self, position: u64) -> FetchError {
        FetchError::OutOfBounds {
            key: self.segment.id.to_string(),
            position,
        }
    }
}
