//! Reads manifest pages (`tiering::manifest`, ADR 51), and notes those that are lost.

use std::sync::Arc;

use strandline_metadata::RemoteLogImage;
use strandline_metadata::controller::TierAction;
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

    /// The actions that give the segments of each manifest page with one of `inputs` entries of their own.
    pub(crate) async fn page_expansions(
        &self,
        log: &RemoteLogImage,
        inputs: &[RemoteLogSegmentMetadata],
    ) -> Result<Vec<TierAction>, FetchError> {
        let mut actions = Vec::new();
        for entry in log.readable() {
            let offsets = entry.base_offset..entry.end_offset;
            let mut starts = inputs.iter().map(|input| input.base_offset);
            if entry.page().is_some() && starts.any(|start| offsets.contains(&start)) {
                let segments = self.page(entry).await?.left(entry).to_vec();
                actions.push(TierAction::ExpandPage(entry.clone(), segments));
            }
        }
        Ok(actions)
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
