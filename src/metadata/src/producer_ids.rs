//! The range of a cluster's producer ids.
//!
//! Kafka counts from 0. A producer that follows its bootstrap name to this cluster keeps its id, and
//! a leader would drop its batches as duplicates if another producer had the same. So from level 5
//! on, each cluster counts from a high number that its id determines.

use crate::ClusterImage;
use crate::features::{LEVEL_5, STRANDLINE_VERSION};

/// All ranges lie between this and 2^53, so JSON carries each id exactly.
const LOWEST_BASE: i64 = 1 << 48;
const BASE_STEP: i64 = 1 << 20;

impl ClusterImage {
    /// The lowest id that may be assigned. It must never change for a cluster id, because a restore
    /// places its ids above those that the lost cluster may have assigned.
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
}
