//! The identity of a restored cluster.
//!
//! Clients and the old cluster hold numbers that the bucket never saw. So each restore begins new
//! ranges of leader epochs, producer ids and upload numbers.

use strandline_metadata::controller::remote_store_key;
use strandline_metadata::recovery::RestoreState;
use strandline_metadata::{ClusterImage, ConfigResource, MetadataRecord};
use strandline_tiering::restore::{RestoreClaim, UPLOADS_PER_BRANCH};
use strandline_types::{LeaderEpoch, PrefixHistory};

use super::RestoreError;

const EPOCHS_PER_RESTORE: u32 = 1 << 20;

/// Numbers the claim above the restore whose range has this epoch. The claims may be missing in a
/// copy of the bucket.
pub fn number_above(claim: &mut RestoreClaim, epoch: LeaderEpoch) {
    let before = epoch.0.unsigned_abs() / EPOCHS_PER_RESTORE;
    claim.number = claim.number.max(before.saturating_add(1));
}

/// Fails if no range is left.
pub fn first_leader_epoch(claim: &RestoreClaim) -> Result<LeaderEpoch, RestoreError> {
    let first = claim.number.checked_mul(EPOCHS_PER_RESTORE);
    let first = first.and_then(|first| first.try_into().ok());
    first.map(LeaderEpoch).ok_or(RestoreError::NoLeaderEpochs)
}

/// Gives the image the cluster id, the stores and the new ranges. Returns an unfinished restore.
pub fn add_identity(
    image: &mut ClusterImage,
    claim: &RestoreClaim,
    first_leader_epoch: LeaderEpoch,
) -> RestoreState {
    image.apply(MetadataRecord::ClusterId(claim.cluster_id.clone()));
    let first_producer_id = image.first_restored_producer_id(claim.number);
    let points = image.recovery().points().map(|point| point.id);
    let newest = points.fold(image.newest_upload(), u64::max);
    // Each range begins at a multiple, so it lies above those of earlier restores that the bucket no longer shows.
    let range = (newest / UPLOADS_PER_BRANCH)
        .saturating_add(1)
        .max(claim.number.into());
    let first_point = range.saturating_mul(UPLOADS_PER_BRANCH);
    image.apply(MetadataRecord::NextProducerId(first_producer_id));
    image.apply(MetadataRecord::NewestUpload(first_point));
    for handover in &claim.stores {
        image.apply(MetadataRecord::Config {
            resource: ConfigResource::Broker(None),
            key: remote_store_key(handover.store.as_deref()),
            value: Some(handover.store_id.to_string()),
        });
        let history = PrefixHistory {
            current: handover.generation(),
            previous: handover.generation(),
            is_disputed: false,
        };
        image.apply(MetadataRecord::PrefixHistory {
            store: handover.store.clone(),
            history,
        });
    }

    RestoreState {
        first_point,
        first_producer_id,
        first_leader_epoch,
        is_finished: false,
        is_read_only: false,
    }
}
