//! The part of the cluster image that ties the quorum to its bucket prefixes (ADR 20).

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline_types::{PrefixHistory, PrefixView, RemoteLogSegmentId};
use uuid::Uuid;

use crate::controller::{parse_store_value, remote_store_key};
use crate::features::{LEVEL_3, STRANDLINE_VERSION};
use crate::image::ClusterImage;
use crate::record::{ConfigResource, MetadataRecord};

/// The generations of all stores, and the counter of uploads. Empty below level 3.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PrefixImage {
    /// By the id that the brokers' properties give a store.
    histories: Arc<BTreeMap<Option<String>, PrefixHistory>>,
    /// Never falls, also when the segment with this number is deleted.
    newest_upload: u64,
}

impl PrefixImage {
    pub fn set_history(&mut self, store: Option<String>, history: PrefixHistory) {
        Arc::make_mut(&mut self.histories).insert(store, history);
    }

    /// Counts an upload that a record announces.
    pub fn note_upload(&mut self, id: RemoteLogSegmentId) {
        self.raise_newest_upload(id.upload_number());
    }

    pub fn raise_newest_upload(&mut self, number: u64) {
        self.newest_upload = self.newest_upload.max(number);
    }

    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let histories = self.histories.iter();
        let histories = histories.map(|(store, history)| MetadataRecord::PrefixHistory {
            store: store.clone(),
            history: history.clone(),
        });
        let newest = self.newest_upload;
        histories.chain((newest > 0).then_some(MetadataRecord::NewestUpload(newest)))
    }
}

impl ClusterImage {
    /// The id for the next copy of a segment. At level 3 the id has an upload number, by which a
    /// rolled-back quorum recognises the object. The caller must commit the id before it uploads.
    pub fn next_segment_id(&self, random: Uuid) -> RemoteLogSegmentId {
        if self.feature_level(STRANDLINE_VERSION) < LEVEL_3 {
            return RemoteLogSegmentId(random);
        }
        RemoteLogSegmentId::numbered(self.prefixes.newest_upload.saturating_add(1), random)
    }

    /// The highest number that an upload or a restore point has taken.
    pub fn newest_upload(&self) -> u64 {
        self.prefixes.newest_upload
    }

    /// The quorum's record of a store's prefix; `None` until its first generation.
    pub fn prefix_history(&self, store: Option<&str>) -> Option<&PrefixHistory> {
        let mut histories = self.prefixes.histories.iter();
        let found = histories.find(|(id, _)| id.as_deref() == store);
        found.map(|(_, history)| history)
    }

    /// The facts that decide who owns a store's prefix.
    pub fn prefix_view(&self, store: Option<&str>) -> PrefixView<'_> {
        let configs = self.configs(&ConfigResource::Broker(None));
        let claim = configs.get(&remote_store_key(store));
        let claim = claim.and_then(|value| parse_store_value(value));
        let mut readable = self.remote_logs().flat_map(|(_, log)| log.readable());
        PrefixView {
            cluster_id: self.cluster_id.as_deref().unwrap_or_default(),
            store_id: claim.map(|(id, _)| id),
            pending_url: claim.and_then(|(_, url)| url),
            history: self.prefix_history(store),
            newest_upload: self.prefixes.newest_upload,
            has_generations: self.feature_level(STRANDLINE_VERSION) >= LEVEL_3,
            has_segments: readable.any(|segment| {
                let mut extents = segment.extents();
                extents.any(|(extent, _)| extent.store.as_deref() == store)
            }),
        }
    }

    /// Whether a setting that decides when remote segments are deleted differs in `before`. A
    /// quorum that is rolled back to `before` would delete by the old value.
    pub fn remote_retention_differs_from(&self, before: &Self) -> bool {
        let has_segments = |resource: &ConfigResource| match resource {
            ConfigResource::Broker(_) => self.remote_logs().next().is_some(),
            ConfigResource::Topic(name) => self.topic(name).is_some_and(|topic| {
                before.topic_by_id(topic.id).is_some()
                    && self
                        .remote_states_of(topic.id)
                        .any(|(_, log)| !log.is_empty())
            }),
            _ => false,
        };
        self.changed_configs(before).any(|resource| {
            retention_differs(self.configs(resource), before.configs(resource))
                && has_segments(resource)
        })
    }
}

fn retention_differs(one: &BTreeMap<String, String>, other: &BTreeMap<String, String>) -> bool {
    let decides = |(key, _): &(&String, &String)| {
        key.contains("retention")
            || key.contains("compaction.lag")
            || key.ends_with("cleanup.policy")
            || key.starts_with("remote.")
    };
    one.iter().filter(decides).ne(other.iter().filter(decides))
}
