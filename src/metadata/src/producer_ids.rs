//! The range of a cluster's producer ids.
//!
//! Kafka counts from 0. A producer that follows its bootstrap name to this cluster keeps its id, and
//! a leader would drop its batches as duplicates if another producer had the same. So from level 5
//! on, each cluster counts from a high number that its id determines.

use crate::ClusterImage;
use crate::features::{LEVEL_5, STRANDLINE_VERSION};

/// All ids lie between this and 2^53, so JSON carries each exactly.
const LOWEST_BASE: i64 = 1 << 48;
const BASE_STEP: i64 = 1 << 20;
/// Above the base of every cluster.
const RESTORED_BASE: i64 = LOWEST_BASE + (BASE_STEP << 32);
const IDS_PER_RESTORE: i64 = 1 << 40;

impl ClusterImage {
    /// No lower id may be assigned.
    #[doc(hidden)]
    pub fn producer_id_base(&self) -> i64 {
        // An image without a level belongs to a cluster that is being founded at the highest.
        let has_range = !(1..LEVEL_5).contains(&self.feature_level(STRANDLINE_VERSION))
            || self.next_producer_id >= LOWEST_BASE;
        let cluster_id = self.cluster_id.as_ref().filter(|_| has_range);
        cluster_id.map_or(0, |id| {
            LOWEST_BASE + i64::from(crc32c::crc32c(id.as_bytes())) * BASE_STEP
        })
    }

    /// The first id after a restore with this number, in an image that has the new cluster id. The
    /// lost cluster had another base, and has assigned ids since its restore point; all are lower.
    #[doc(hidden)]
    pub fn first_restored_producer_id(&self, restore: u32) -> i64 {
        // The base spreads the clusters over half of the restore's range.
        let start = match self.producer_id_base() {
            0 => 0,
            base => RESTORED_BASE + ((base - LOWEST_BASE) >> 13),
        };
        let first = IDS_PER_RESTORE.saturating_mul(restore.into());
        first.saturating_add(start).max(self.next_producer_id)
    }

    /// The ids of an earlier level keep their places in the range.
    pub(crate) fn first_free_producer_id(&self) -> i64 {
        match self.producer_id_base() {
            base if self.next_producer_id < base => base.saturating_add(self.next_producer_id),
            _ => self.next_producer_id,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataRecord;

    #[test]
    fn the_range_depends_on_the_cluster_id_and_outlasts_a_lower_level() {
        let mut image = ClusterImage::default();
        image.apply(MetadataRecord::ClusterId("123456789".into()));
        image.apply(MetadataRecord::NextProducerId(3000));
        let base = (1 << 48) + (0xe306_9283 << 20);
        for (level, next, expected) in [
            (4, 3000, 3000),
            (5, 3000, base + 3000),
            (5, base + 4000, base + 4000),
            (4, base + 5000, base + 5000),
        ] {
            let name = STRANDLINE_VERSION.into();
            image.apply(MetadataRecord::FeatureLevel { name, level });
            image.apply(MetadataRecord::NextProducerId(next));
            assert_eq!(image.first_free_producer_id(), expected);
        }
        assert_eq!(image.producer_id_base(), base);
    }

    #[test]
    fn each_restore_begins_above_every_id_of_the_lost_cluster_whatever_its_new_id() {
        for keeps_next_id in [true, false] {
            let mut image = ClusterImage::default();
            image.apply(MetadataRecord::ClusterId("first".into()));
            let mut assigned = image.first_free_producer_id() + (1 << 38);
            for restore in 1..2048 {
                let next = if keeps_next_id { assigned - 5000 } else { 0 };
                image.apply(MetadataRecord::NextProducerId(next));
                image.apply(MetadataRecord::ClusterId(restore.to_string()));
                let first = image.first_restored_producer_id(restore);
                assert!(assigned < first && first < 1 << 53, "{restore}");
                image.apply(MetadataRecord::NextProducerId(first));
                assert_eq!(image.first_free_producer_id(), first);
                assigned = first + (1 << 38);
            }
        }
    }
}
