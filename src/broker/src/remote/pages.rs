//! Reads manifest pages (`tiering::manifest`, ADR 51), and rebuilds a lost one from the side objects.

use std::sync::Arc;

use strandline_metadata::RemoteLogImage;
use strandline_tiering::cache::FetchError;
use strandline_tiering::manifest::{ManifestPage, RebuildError, rebuild};
use strandline_tiering::store::RemoteStore;
use strandline_types::{ObjectKey, RemoteLogSegmentMetadata};

use super::Tier;

impl Tier {
    /// The page of an entry that stands for one. A page that is lost or damaged is noted, so that the leader makes it anew.
    pub async fn page(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<ManifestPage>, FetchError> {
        let page = self.reader.cache.page(entry).await;
        if let Err(FetchError::Page { .. }) = &page {
            self.lost_pages().insert(entry.id);
        }
        page
    }

    /// The segments of an entry: itself, or those of a page.
    pub async fn segments_of(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Vec<RemoteLogSegmentMetadata>, FetchError> {
        match entry.page() {
            Some(_) => Ok(self.page(entry).await?.named_by(entry)),
            None => Ok(vec![entry.clone()]),
        }
    }
}

/// The page of an entry as the side objects in the bucket tell it.
pub(super) async fn rebuilt_page(
    store: &RemoteStore,
    log: &RemoteLogImage,
    entry: &RemoteLogSegmentMetadata,
) -> Result<ManifestPage, RebuildError> {
    // Copies overlap: the entry behind the page may begin in it.
    let mut readable = log.readable();
    let behind = readable.find(|s| s.base_offset > entry.base_offset);
    let is_known = |key: &ObjectKey| {
        log.find(key.id).is_some() || behind.is_some_and(|s| key.base_offset >= s.base_offset)
    };
    rebuild(store, entry, is_known).await
}
