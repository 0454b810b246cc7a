//! The ranges of a segment's objects that one search has downloaded. Nothing here is checked.

use std::ops::Range;

use futures::future::BoxFuture;
use strandline_tiering::cache::FetchError;
use strandline_types::{ObjectKind, RemoteLogSegmentMetadata};

/// One range holds a batch of the default `max.message.bytes`, and the header behind it.
const MAX_RANGE_BYTES: u64 = (1 << 20) + (16 << 10);
/// A longer search is a scan, for which chunks are better, because they are cached.
const MAX_DOWNLOADED_BYTES: u64 = 4 << 20;
/// Before a download, the older ranges of the log are dropped if they have more.
const KEPT_LOG_BYTES: usize = 256 << 10;

pub(super) trait Objects: Sync {
    /// Positions count over all extents of the kind. The bytes may be too few.
    fn get<'a>(
        &'a self,
        segment: &'a RemoteLogSegmentMetadata,
        kind: ObjectKind,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Vec<u8>, FetchError>>;
}

/// The reason why a search has no result.
#[derive(Debug)]
pub(super) enum SearchError {
    Store(FetchError),
    NeedsChunks,
}

pub(super) fn require(holds: bool) -> Result<(), SearchError> {
    holds.then_some(()).ok_or(SearchError::NeedsChunks)
}

struct HeldRange {
    kind: ObjectKind,
    start: u64,
    bytes: Vec<u8>,
}

impl HeldRange {
    /// The bytes from `position` to the end of this range.
    fn rest(&self, kind: ObjectKind, position: u64) -> Option<&[u8]> {
        let skipped = position.checked_sub(self.start)?;
        self.bytes
            .get(skipped as usize..)
            .filter(|_| self.kind == kind)
    }
}

pub(super) struct Ranges<'a> {
    objects: &'a dyn Objects,
    segment: &'a RemoteLogSegmentMetadata,
    held: Vec<HeldRange>,
    downloaded_bytes: u64,
}

impl<'a> Ranges<'a> {
    pub fn new(objects: &'a dyn Objects, segment: &'a RemoteLogSegmentMetadata) -> Self {
        Self {
            objects,
            segment,
            held: Vec::new(),
            downloaded_bytes: 0,
        }
    }

    /// The bytes of `needed`. If some are missing, the GET continues up to the position `ahead`.
    pub async fn read(
        &mut self,
        kind: ObjectKind,
        needed: Range<u64>,
        ahead: u64,
    ) -> Result<&[u8], SearchError> {
        let length = needed.end.saturating_sub(needed.start);
        require(length <= MAX_RANGE_BYTES)?;
        if (self.held_from(kind, needed.start).len() as u64) < length {
            let mut bytes = self.held_from(kind, needed.start).to_vec();
            let end = ahead.max(needed.end).min(needed.start + MAX_RANGE_BYTES);
            let missing = needed.start + bytes.len() as u64..end;
            self.downloaded_bytes += missing.end - missing.start;
            require(self.downloaded_bytes <= MAX_DOWNLOADED_BYTES)?;
            let of_log = self.held.iter().filter(|held| held.kind == ObjectKind::Log);
            if of_log.map(|held| held.bytes.len()).sum::<usize>() > KEPT_LOG_BYTES {
                self.held.retain(|held| held.kind != ObjectKind::Log);
            }
            bytes.extend(self.download(kind, missing).await?);
            let start = needed.start;
            self.held.push(HeldRange { kind, start, bytes });
        }
        let bytes = self.held_from(kind, needed.start).get(..length as usize);
        bytes.ok_or(SearchError::NeedsChunks)
    }

    /// Sends a GET, even if the bytes are held.
    pub async fn download(
        &self,
        kind: ObjectKind,
        range: Range<u64>,
    ) -> Result<Vec<u8>, SearchError> {
        let length = range.end.saturating_sub(range.start);
        if length == 0 {
            return Ok(Vec::new());
        }
        match self.objects.get(self.segment, kind, range).await {
            Ok(bytes) => require(bytes.len() as u64 == length).map(|()| bytes),
            // An unchecked position may point anywhere.
            Err(FetchError::OutOfBounds { .. }) => Err(SearchError::NeedsChunks),
            Err(error) => Err(SearchError::Store(error)),
        }
    }

    /// The positions that can be read without a GET.
    pub fn held(&self, kind: ObjectKind) -> impl Iterator<Item = Range<u64>> {
        let of_kind = self.held.iter().filter(move |held| held.kind == kind);
        of_kind.map(|held| held.start..held.start + held.bytes.len() as u64)
    }

    fn held_from(&self, kind: ObjectKind, position: u64) -> &[u8] {
        let rests = self
            .held
            .iter()
            .filter_map(|held| held.rest(kind, position));
        rests.max_by_key(|rest| rest.len()).unwrap_or_default()
    }
}
