//! Reads manifest pages (`tiering::manifest`, ADR 51), and notes those that are lost.

use std::sync::Arc;

use strandline_tiering::cache::FetchError;
use strandline_tiering::manifest::ManifestPage;
use strandline_types::{RemoteLogSegmentId, RemoteLogSegmentMetadata};

use crate::Tier;

impl Tier {
    /// The manifest page of an entry. A missing or corrupt page is noted, so that the leader
    /// rebuilds it.
    pub async fn page(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Arc<ManifestPage>, FetchError> {
        self.reader.cache.needed_page(entry).await
    }

    /// Has the leader rebuild a page at once.
    pub fn rebuild_page(&self, page: RemoteLogSegmentId) {
        self.lost_pages().insert(page);
        self.page_is_wanted.notify_one();
    }

    /// The segments of an entry: itself, or those of a page.
    pub async fn segments_of(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Vec<RemoteLogSegmentMetadata>, FetchError> {
        self.reader.cache.segments_of(entry).await
    }
}
