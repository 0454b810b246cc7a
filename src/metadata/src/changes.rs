//! The differences between two images. Images share the parts that have not changed, so the work
//! follows the change, and not the size of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use strandline_types::TopicIdPartition;

use crate::{ClusterImage, ConfigResource, MetadataRecord};

fn changed_keys<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    before.diff(after).map(|item| match item {
        DiffItem::Add(key, _)
        | DiffItem::Remove(key, _)
        | DiffItem::Update { new: (key, _), .. } => key,
    })
}

impl ClusterImage {
    /// The names of the topics that were created or deleted, or whose partitions or settings differ.
    pub fn changed_topics<'a>(&'a self, before: &'a Self) -> BTreeSet<&'a str> {
        let configured = self
            .changed_configs(before)
            .filter_map(|resource| match resource {
                ConfigResource::Topic(name) => Some(name.as_str()),
                _ => None,
            });
        let changed = changed_keys(&before.topics, &self.topics);
        changed.map(|name| &**name).chain(configured).collect()
    }

    pub(crate) fn changed_configs<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = &'a ConfigResource> {
        changed_keys(&before.configs, &self.configs)
    }

    /// The partitions whose [`Self::remote_state`] differs.
    pub fn changed_remote_states<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = TopicIdPartition> {
        changed_keys(&before.remote, &self.remote).copied()
    }

    /// The records of all remote segments and segment bundles.
    pub fn segment_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let segments = self.remote.values().flat_map(|log| log.segments());
        let segments = segments.cloned().map(MetadataRecord::RemoteSegment);
        segments.chain(self.bundles().cloned().map(MetadataRecord::Bundle))
    }

    /// The records that lead from the [`Self::segment_records`] of `before` to those of this image.
    pub fn segment_records_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = MetadataRecord> {
        let segments = self
            .changed_remote_states(before)
            .flat_map(move |partition| {
                let [old, new] = [before, self].map(|image| {
                    let log = image.remote_state(partition);
                    log.map_or(const { &BTreeMap::new() }, |log| &log.segments)
                });
                let removed = old.keys().filter(|key| !new.contains_key(key));
                let removed = removed
                    .map(move |&(_, id)| MetadataRecord::RemoveRemoteSegment { partition, id });
                let added = new
                    .iter()
                    .filter(|(key, entry)| old.get(key) != Some(entry));
                removed
                    .chain(added.map(|(_, entry)| MetadataRecord::RemoteSegment((**entry).clone())))
            });
        let bundles = changed_keys(&before.bundles, &self.bundles).map(|id| {
            let bundle = self.bundle(*id).cloned();
            bundle.map_or(MetadataRecord::RemoveBundle(*id), MetadataRecord::Bundle)
        });
        segments.chain(bundles)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Restore points rely on the library's comparison of maps that share nodes.
        #[test]
        fn the_changed_keys_are_those_that_a_full_comparison_finds(
            size in 0..3000_u32,
            changes in prop::collection::vec((0..3100_u32, 1..60_u32, prop::option::of(0..2_u8)), 0..12),
        ) {
            let before: OrdMap<u32, u8> = (0..size).map(|key| (key, 0_u8)).collect();
            let mut after = before.clone();
            for (first, count, value) in changes {
                for key in first..first + count {
                    match value {
                        Some(value) => after.insert(key, value),
                        None => after.remove(&key),
                    };
                }
            }
            let expected: Vec<_> = (0..3200).filter(|key| before.get(key) != after.get(key)).collect();
            prop_assert_eq!(changed_keys(&before, &after).copied().collect::<Vec<_>>(), &*expected);
            prop_assert_eq!(changed_keys(&after, &before).copied().collect::<Vec<_>>(), expected);
        }
    }
}
