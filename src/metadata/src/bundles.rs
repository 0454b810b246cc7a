//! The segment bundles in the cluster image (ADR 69). Level 3.
//!
//! No manifest page holds a bundled segment, so the image has every reference to a bundle. One released
//! entry stays while a restore point needs the bundle, so a bundle without references never gets one.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use strandline_types::{BrokerId, ObjectName, RemoteLogSegmentId, RemoteLogSegmentMetadata};

use crate::ClusterImage;
use crate::recovery::Pins;

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SegmentBundle {
    #[n(0)]
    pub id: RemoteLogSegmentId,
    #[n(1)]
    pub store: Option<String>,
    /// The broker that writes the object.
    #[n(2)]
    pub broker_id: BrokerId,
    #[n(3)]
    pub state: BundleState,
    /// The bytes of all segments and side objects, and those of the whole object.
    #[n(4)]
    pub segment_bytes: u64,
    #[n(5)]
    pub object_bytes: u64,
    /// Compaction has removed records that the object still has.
    #[n(6)]
    pub has_compacted_records: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum BundleState {
    #[n(0)]
    Started,
    #[n(1)]
    Finished,
    /// The garbage collector deletes the object.
    #[n(2)]
    Released,
    /// The same, but an upload may still write the object.
    #[n(3)]
    Abandoned,
}

impl SegmentBundle {
    pub fn started(id: RemoteLogSegmentId, store: Option<String>, broker_id: BrokerId) -> Self {
        Self {
            id,
            store,
            broker_id,
            state: BundleState::Started,
            segment_bytes: 0,
            object_bytes: 0,
            has_compacted_records: false,
        }
    }

    pub fn object(&self) -> ObjectName {
        ObjectName::of_bundle(self.store.clone(), self.id)
    }

    pub fn is_garbage(&self) -> bool {
        matches!(self.state, BundleState::Released | BundleState::Abandoned)
    }
}

impl ClusterImage {
    pub fn bundles(&self) -> impl ExactSizeIterator<Item = &SegmentBundle> {
        self.bundles.values()
    }

    pub fn bundle(&self, id: RemoteLogSegmentId) -> Option<&SegmentBundle> {
        self.bundles.get(&id)
    }

    /// Released entries that restore points would keep, although another entry keeps their bundle at
    /// least as long: a readable one, or one that was released no earlier.
    pub fn redundant_entries(&self) -> Vec<&RemoteLogSegmentMetadata> {
        if self
            .remote
            .values()
            .all(|log| log.released_after.is_empty())
        {
            return Vec::new();
        }
        let logs = self
            .remote_logs()
            .filter(|(id, _)| self.partition(**id).is_some());
        let mut keepers = BTreeMap::new();
        let mut released = Vec::new();
        for (_, log) in logs {
            for entry in log.segments() {
                let released_after = log.released_after.get(&entry.id).copied();
                let kept_until = released_after.or(entry.is_readable().then_some(u64::MAX));
                if let Some((bundle, kept_until)) = entry.bundle().zip(kept_until) {
                    let own = (kept_until, entry.partition, entry.id);
                    let keeper = keepers.entry(bundle).or_insert(own);
                    *keeper = own.max(*keeper);
                    released.extend(released_after.map(|_| (bundle, own, entry)));
                }
            }
        }
        released.retain(|(bundle, own, _)| keepers.get(bundle) != Some(own));
        released.into_iter().map(|(.., entry)| entry).collect()
    }

    /// The finished bundles that no topic and no restore point needs, and the unfinished ones of brokers that are down.
    pub fn unneeded_bundles(&self) -> Vec<&SegmentBundle> {
        if self.bundles.is_empty() || self.recovery().pauses_retention() {
            return Vec::new();
        }
        let (pins, deleted) = (
            Pins::of(self),
            self.purging().map(|(id, _)| *id).collect::<BTreeSet<_>>(),
        );
        let logs = self
            .remote_logs()
            .filter(|(id, _)| !deleted.contains(&id.topic_id) || pins.holds_topic(id.topic_id));
        let needed: BTreeSet<_> = logs
            .flat_map(|(_, log)| log.segments())
            .filter_map(RemoteLogSegmentMetadata::bundle)
            .collect();
        self.bundles()
            .filter(|bundle| match bundle.state {
                BundleState::Started => self
                    .live_brokers()
                    .all(|broker| broker.id != bundle.broker_id),
                BundleState::Finished => !needed.contains(&bundle.id),
                BundleState::Released | BundleState::Abandoned => false,
            })
            .collect()
    }
}
