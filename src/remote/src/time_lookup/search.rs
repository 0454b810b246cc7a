//! The search for the first batch at or after a timestamp, and the checks of what it reads.
//!
//! The uploader writes a time entry only together with an offset entry (`upload::sections`). So the
//! first time entry that reaches the timestamp names the interval of the offset index that has the
//! batch, however disordered the timestamps are. The *anchor* is the batch of the offset entry before it.
//!
//! | bytes | check |
//! |---|---|
//! | a small segment, the side object's table, a small time index | their recorded CRC |
//! | the anchor's offset entry, and the two time entries around the timestamp | the headers of their batches |
//! | a batch, except an anchor that is too large to read | its own CRC |
//! | its base offset, which that CRC leaves out | the end of the previous batch. Behind a gap that compaction has left, the start of the next batch, and a second GET |
//! | its leader epoch, likewise | the segment's metadata |

use strandline_tiering::cache::{ChunkCache, FetchError};
use strandline_tiering::side::IndexPlaces;
use strandline_types::{
    EpochStart, LeaderEpoch, ObjectKind, Offset, RemoteLogSegmentMetadata, TimestampMs,
};
use strandline_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, crc32c, verify_crc};

use super::RangeLookup;
use super::index::{Index, IndexEntry};
use super::ranges::{Objects, Ranges, SearchError, require};

const HEADER_BYTES: u64 = BATCH_HEADER_BYTES as u64;
/// A segment up to this size is read whole, without its side object.
const WHOLE_LOG_BYTES: u64 = 128 << 10;
/// The first GET of a side object. Larger indexes are read in windows.
const FRONT_BYTES: u64 = 32 << 10;
/// So many bytes of batches are read at once, even if some of them turn out to be unneeded.
const SPAN_BYTES: u64 = 128 << 10;
/// Read with a header: the batches within the default `index.interval.bytes`.
const PEEK_BYTES: u64 = 8 << 10;

pub(super) async fn first_batch(
    objects: &dyn Objects,
    segment: &RemoteLogSegmentMetadata,
    timestamp_ms: TimestampMs,
    from: Offset,
    earlier_ms: TimestampMs,
) -> Result<RangeLookup, FetchError> {
    // A block is decoded whole, and is about as large as a chunk.
    if segment.id.format().is_parquet() {
        return Ok(RangeLookup::NeedsChunks);
    }
    let (log_bytes, log_crc) = ChunkCache::recorded(segment, ObjectKind::Log);
    let mut search = Search {
        ranges: Ranges::new(objects, segment),
        segment,
        log_bytes,
        timestamp_ms,
        from,
    };
    let found = if log_bytes <= WHOLE_LOG_BYTES {
        search.in_whole_log(log_crc).await
    } else {
        search.by_indexes(earlier_ms).await
    };
    match found {
        Ok(Some(batch)) => Ok(RangeLookup::Batch(batch.into())),
        Ok(None) => Ok(RangeLookup::NoBatch),
        Err(SearchError::NeedsChunks) => Ok(RangeLookup::NeedsChunks),
        Err(SearchError::Store(error)) => Err(error),
    }
}

struct Search<'a> {
    ranges: Ranges<'a>,
    segment: &'a RemoteLogSegmentMetadata,
    log_bytes: u64,
    timestamp_ms: TimestampMs,
    from: Offset,
}

/// The batches around an offset, according to the offset index.
struct Interval {
    anchor: Option<IndexEntry>,
    /// The position of the next indexed batch, which is the last one of the interval.
    last_position: u64,
    /// The batch ends at this position or earlier.
    end: u64,
}

impl Interval {
    fn start(&self) -> u64 {
        self.anchor.map_or(0, |anchor| anchor.value.into())
    }

    /// The end of the anchor, unless the first GET has skipped its records.
    fn held_end_of(&self, anchor: &BatchHeader) -> Option<u64> {
        let end = self.start() + anchor.size() as u64;
        (end <= self.ahead_of(self.start())).then_some(end)
    }

    /// The position up to which a GET for the batch at `position` reads.
    fn ahead_of(&self, position: u64) -> u64 {
        if position >= self.end {
            position + SPAN_BYTES / 2
        } else if self.end - position <= SPAN_BYTES || position >= self.last_position {
            self.end + HEADER_BYTES
        } else if self.anchor.is_some() && position == self.start() {
            position + PEEK_BYTES
        } else {
            self.last_position + HEADER_BYTES
        }
    }
}

impl Search<'_> {
    fn is_wanted(&self, header: &BatchHeader) -> bool {
        header.newest_timestamp() >= self.timestamp_ms && header.last_offset() >= self.from
    }

    async fn in_whole_log(&mut self, crc: u32) -> Result<Option<Vec<u8>>, SearchError> {
        let log = self.ranges.download(ObjectKind::Log, 0..self.log_bytes);
        let log = log.await?;
        require(crc32c(&log) == crc)?;
        let mut rest = log.as_slice();
        while !rest.is_empty() {
            let header = decode(rest)?;
            let split = rest.split_at_checked(header.size());
            let (batch, behind) = split.ok_or(SearchError::NeedsChunks)?;
            if self.is_wanted(&header) {
                // The object of a truncated segment holds a diverging history beyond the segment's end.
                return Ok((header.base_offset < self.segment.end_offset).then(|| batch.to_vec()));
            }
            rest = behind;
        }
        Ok(None)
    }

    async fn by_indexes(&mut self, earlier_ms: i64) -> Result<Option<Vec<u8>>, SearchError> {
        let segment = self.segment;
        let (side_bytes, side_crc) = ChunkCache::recorded(segment, ObjectKind::Side);
        // The indexes take 20 bytes for each 4 KiB of batches at most, by default.
        let front_bytes = side_bytes.min(FRONT_BYTES).min(1024 + self.log_bytes / 200);
        let front = self.ranges.read(ObjectKind::Side, 0..front_bytes, 0);
        let places = IndexPlaces::decode(front.await?, side_crc);
        let places = places.ok_or(SearchError::NeedsChunks)?;
        let is_checked = places.are_times_checked || places.times.is_empty();
        let first_ms = (earlier_ms >= 0).then_some(earlier_ms);
        let times = Index::of_times(places.times, first_ms, segment.max_timestamp_ms);
        let offsets = Index::of_offsets(places.offsets, self.relative(segment.end_offset));

        let around = times.around(&mut self.ranges, self.timestamp_ms).await?;
        let Some(reaching) = around.reaching else {
            return require(is_checked).map(|()| None);
        };
        let latest = self.absolute(reaching.value.into());
        let interval = self.interval_of(&offsets, latest.max(self.from)).await?;
        // A search that begins at `from` does not depend on the time index.
        let needs_checks = !is_checked && latest >= self.from;
        let anchor = self.anchor(&interval).await?;
        if let Some(below) = around.below.filter(|_| needs_checks) {
            self.check_time_entry(&offsets, below).await?;
        }
        let batch = self.walk(&interval, anchor).await?;
        if needs_checks {
            self.check_time_entry(&offsets, reaching).await?;
        }
        Ok(Some(batch))
    }

    async fn interval_of(
        &mut self,
        index: &Index,
        offset: Offset,
    ) -> Result<Interval, SearchError> {
        let relative = self.relative(offset);
        let around = index.around(&mut self.ranges, relative).await?;
        let position = |entry: Option<IndexEntry>| entry.map_or(self.log_bytes, |e| e.value.into());
        Ok(Interval {
            anchor: around.below,
            last_position: position(around.reaching),
            end: position(around.next),
        })
    }

    /// The header of the anchor, whose records are not needed.
    async fn anchor(&mut self, interval: &Interval) -> Result<Option<BatchHeader>, SearchError> {
        let Some(entry) = interval.anchor else {
            return Ok(None);
        };
        let start = interval.start();
        let header = self.header(start, interval.ahead_of(start)).await?;
        require(header.last_offset() == self.absolute(entry.key) && !self.is_wanted(&header))?;
        require(start + header.size() as u64 <= interval.last_position)?;
        if let Some(end) = interval.held_end_of(&header) {
            let batch = self.ranges.read(ObjectKind::Log, start..end, 0).await?;
            require(verify_crc(&header, batch).is_ok())?;
        }
        Ok(Some(header))
    }

    /// The first wanted batch behind the anchor. The segment's end is left to a search in chunks.
    async fn walk(
        &mut self,
        interval: &Interval,
        anchor: Option<BatchHeader>,
    ) -> Result<Vec<u8>, SearchError> {
        let mut position = interval.start() + anchor.map_or(0, |header| header.size() as u64);
        let mut end_offset = anchor.map_or(self.segment.base_offset, |header| header.end_offset());
        let mut has_gap = false;
        loop {
            let ahead = interval.ahead_of(position);
            let header = self.header(position, ahead).await?;
            require(header.base_offset >= end_offset)?;
            has_gap |= header.base_offset > end_offset;
            end_offset = header.end_offset();
            require(end_offset <= self.segment.end_offset)?;
            let is_wanted = self.is_wanted(&header);
            let end = position + header.size() as u64;
            let ahead = ahead.max(end + HEADER_BYTES).min(self.log_bytes);
            let batch = self.ranges.read(ObjectKind::Log, position..end, ahead);
            let batch = batch.await?;
            require(verify_crc(&header, batch).is_ok())?;
            if is_wanted {
                let batch = batch.to_vec();
                let epochs = &self.segment.segment_leader_epochs;
                let epoch = EpochStart::epoch_at(epochs, header.base_offset);
                require(epoch == Some(LeaderEpoch(header.partition_leader_epoch)))?;
                if has_gap {
                    let unchecked = anchor.filter(|header| interval.held_end_of(header).is_none());
                    let anchor = unchecked.map(|header| (interval.start(), header));
                    self.check_gap(anchor, (position, header)).await?;
                }
                return Ok(batch);
            }
            // An unchecked offset must not be the only reason to pass a batch.
            require(!has_gap || header.newest_timestamp() < self.timestamp_ms)?;
            position = end;
        }
    }

    /// A gap in the offsets may also come from a wrong base offset, or from a wrong length of the anchor.
    async fn check_gap(
        &mut self,
        anchor: Option<(u64, BatchHeader)>,
        found: (u64, BatchHeader),
    ) -> Result<(), SearchError> {
        let end = found.0 + found.1.size() as u64;
        if end < self.log_bytes {
            require(self.header(end, 0).await?.base_offset >= found.1.end_offset())?;
        }
        let ranges = &self.ranges;
        let mut repeats = Vec::new();
        for (position, header) in anchor.into_iter().chain([found]) {
            repeats.push(async move {
                let again = ranges.download(ObjectKind::Log, position..position + HEADER_BYTES);
                require(decode(&again.await?)? == header)
            });
        }
        futures::future::try_join_all(repeats).await.map(drop)
    }

    /// An entry names the last offset of the batch that has its timestamp.
    async fn check_time_entry(
        &mut self,
        offsets: &Index,
        entry: IndexEntry,
    ) -> Result<(), SearchError> {
        let last_offset = self.absolute(entry.value.into());
        let interval = self.interval_of(offsets, last_offset.saturating_add(1));
        let mut position = interval.await?.start();
        loop {
            let header = self.header(position, position + PEEK_BYTES).await?;
            if header.last_offset() >= last_offset {
                let found = (header.newest_timestamp(), header.last_offset());
                return require(found == (entry.key, last_offset));
            }
            position += header.size() as u64;
        }
    }

    async fn header(&mut self, position: u64, ahead: u64) -> Result<BatchHeader, SearchError> {
        let needed = position..position + HEADER_BYTES;
        require(needed.end <= self.log_bytes)?;
        let ahead = ahead.min(self.log_bytes);
        decode(self.ranges.read(ObjectKind::Log, needed, ahead).await?)
    }

    fn relative(&self, offset: Offset) -> i64 {
        offset.saturating_sub(self.segment.base_offset)
    }

    fn absolute(&self, relative: i64) -> Offset {
        self.segment.base_offset.saturating_add(relative)
    }
}

fn decode(bytes: &[u8]) -> Result<BatchHeader, SearchError> {
    BatchHeader::decode(bytes).map_err(|_| SearchError::NeedsChunks)
}
