//! Names and wrappers that only remain because a release has exported them (ADR 72).

use std::sync::Arc;

use strandline_metadata::ClusterImage;
use strandline_types::{EpochStart, Offset, TopicIdPartition};

use crate::relay::{ReadSection, Relay};
use crate::{Recovery, Tier};

impl Recovery {
    /// Must succeed before a broker accepts a producer's records. Needs the store once after a
    /// restore.
    pub async fn before_produce(self: &Arc<Self>) -> Result<(), String> {
        let admitted = self.admit_produce().await;
        admitted.map_err(|error| error.to_string())
    }
}

impl ReadSection {
    pub async fn serve(self, relay: Option<Arc<Relay>>) -> Result<bool, String> {
        let downloaded = self.download(relay).await;
        downloaded.map_err(|error| error.to_string())
    }
}

impl Tier {
    /// The first offset from `offset` on that no remote segment of this lineage covers.
    pub fn end_of_answers(
        image: &ClusterImage,
        partition: TopicIdPartition,
        lineage: &[EpochStart],
        offset: Offset,
    ) -> Offset {
        Self::end_of_remote_range(image, partition, lineage, offset)
    }
}
