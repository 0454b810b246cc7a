//! The requests of lookups by timestamp.
//!
//! These GETs take none of the permits of fetches, so a lookup that hangs delays no consumer. The
//! caller limits their number. Unlike a load for the cache, a request ends when its caller is dropped.

use std::ops::Range;
use std::sync::Arc;

use object_store::{GetOptions, ObjectStore};
use strandline_types::{ObjectKind, RemoteLogSegmentMetadata};
use tokio_util::task::AbortOnDropHandle;

use super::loading::{fetch_error, recorded};
use super::{ChunkCache, FetchError, Requests, SidePart, stopped};
use crate::crc32c;
use crate::manifest::ManifestPage;
use crate::meter::Operation;
use crate::read::governor::Way;
use crate::side::SideObject;
use crate::store::Caller;

impl ChunkCache {
    /// Runs a lookup on the cache's threads, until it ends or the returned future is dropped.
    #[doc(hidden)]
    pub fn run_lookup<T: Send + 'static>(
        &self,
        lookup: impl Future<Output = Result<T, FetchError>> + Send + 'static,
    ) -> impl Future<Output = Result<T, FetchError>> {
        let task = AbortOnDropHandle::new(self.start(Caller::Seek.scope(lookup)));
        async { task.await.ok().flatten().ok_or_else(stopped)? }
    }

    /// The length and the CRC-32C that an entry records for its bytes of one kind.
    #[doc(hidden)]
    pub fn recorded(entry: &RemoteLogSegmentMetadata, kind: ObjectKind) -> (u64, u32) {
        recorded(entry, kind)
    }

    /// Unchecked bytes of an entry, which may be too few. Call it within [`Self::run_lookup`].
    #[doc(hidden)]
    pub async fn download_range(
        &self,
        entry: &RemoteLogSegmentMetadata,
        kind: ObjectKind,
        range: Range<u64>,
    ) -> Result<Vec<u8>, FetchError> {
        let inner = &self.inner;
        let mut bytes = Vec::new();
        for piece in inner.locate(entry, kind, range)?.pieces {
            let store = inner.store_of(&piece.name)?;
            let path = store.keys.object(&piece.name.key);
            let length = (piece.range.end - piece.range.start) as usize;
            inner.throttle.acquire(length as u64).await;
            inner.governor.pass(Way::FromBucket, length).await;
            let attempt = || async {
                let options = GetOptions {
                    range: Some(piece.range.clone().into()),
                    ..GetOptions::default()
                };
                let mut body = store.reads.get_opts(&path, options).await?.into_stream();
                let mut part = Vec::with_capacity(length);
                while let Some(run) = store
                    .next_bytes_of_whole(&piece.name.key, &mut body)
                    .await?
                    && part.len() + run.len() <= length
                {
                    part.extend_from_slice(&run);
                }
                Ok::<_, object_store::Error>(part)
            };
            let part = store.hedged(Caller::Seek, Operation::Get, attempt).await;
            let part = part.map_err(|error| fetch_error(path.to_string(), &error))?;
            if bytes.is_empty() {
                bytes = part;
            } else {
                bytes.extend(part);
            }
        }
        Ok(bytes)
    }

    /// As [`Self::needed_page`]. Call it within [`Self::run_lookup`].
    #[doc(hidden)]
    pub async fn page_for_lookup(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<ManifestPage>, FetchError> {
        if let Some(page) = self.inner.pages.get(&entry.id).await {
            return Ok(page);
        }
        let (length, crc) = recorded(entry, ObjectKind::Page);
        let downloading = self.download_range(entry, ObjectKind::Page, 0..length);
        let page = match downloading.await {
            Ok(bytes) if crc32c(&bytes) == crc => ManifestPage::decode(&bytes).ok(),
            // A store rejects a range that begins beyond the end of a truncated object.
            Err(error @ FetchError::Store { .. }) => {
                if !self.is_truncated(entry).await {
                    return Err(error);
                }
                None
            }
            _ => None,
        };
        let Some(page) = page else {
            // The cache's own load tells a corrupt response from a lost page.
            return self.needed_page(entry).await;
        };
        let page = Arc::new(page.seen_by(entry.partition.topic_id));
        self.inner.pages.insert(entry.id, page.clone()).await;
        Ok(page)
    }

    async fn is_truncated(&self, page: &RemoteLogSegmentMetadata) -> bool {
        let Some((extent, kind)) = page.extents().next() else {
            return false;
        };
        let object = page.object_of(extent, kind);
        let found = self.inner.store.head_size(&object).await;
        found.is_ok_and(|bytes| bytes < extent.offset.saturating_add(extent.length))
    }

    /// As [`Self::side_head`]. Call it within [`Self::run_lookup`].
    pub(crate) async fn side_head_for_lookup(
        &self,
        segment: &Arc<RemoteLogSegmentMetadata>,
    ) -> Result<Arc<SideObject>, FetchError> {
        let key = (segment.id, SidePart::Head);
        if let Some(side) = self.inner.sides.get(&key).await {
            return Ok(side);
        }
        let side = Requests::send_now(self, |requests| requests.side_head(segment)).await?;
        self.inner.sides.insert(key, side.clone()).await;
        Ok(side)
    }
}
