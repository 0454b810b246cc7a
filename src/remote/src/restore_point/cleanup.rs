//! Deletes expired restore points, and then the bundles that no other one names. Every step can be
//! repeated after a crash.

use std::collections::{BTreeMap, BTreeSet};

use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::recovery::PointRequest;
use strandline_node::runtime::clock::now_ms;
use strandline_tiering::restore_point::{
    BundleId, ExpiryStep, delete_bundles, delete_points, expired_points, expiry_steps,
    list_bundles, list_points, read_point, unneeded_bundles,
};
use strandline_tiering::store::RemoteStore;

use crate::Recovery;
use crate::recovery_error::RecoveryError;

#[derive(Default)]
pub(crate) struct Cleanup {
    /// The bundles of each restore point in the bucket, so that each is read once.
    named: BTreeMap<u64, Option<BTreeSet<BundleId>>>,
    /// The last run has found no restore point, and has deleted their bundles.
    is_idle: bool,
}

impl Cleanup {
    pub async fn run(
        &mut self,
        recovery: &Recovery,
        retention_ms: i64,
    ) -> Result<(), RecoveryError> {
        let (image, store) = (recovery.image(), &recovery.tier.store);
        if image.recovery().points().next().is_none()
            && (self.is_idle || image.recovery().state.last_id == 0)
        {
            return Ok(());
        }
        self.is_idle = false;
        let expired = expired_points(
            image.recovery(),
            recovery.interval_ms(),
            retention_ms,
            now_ms(),
        );
        let image = recovery
            .commit(RecoveryCommand::ExpirePoints(expired))
            .await?;
        for step in expiry_steps(image.recovery()) {
            match step {
                ExpiryStep::VerifyOwner => drop(recovery.verify_owner().await?),
                ExpiryStep::DeleteObjects(keys) => delete_points(store, &keys).await?,
                ExpiryStep::Forget(ids) => {
                    drop(recovery.commit(RecoveryCommand::ForgetPoints(ids)).await?);
                }
            }
        }
        // The image is older than the listings, so they have the objects of its finished restore points.
        let image = recovery.image();
        self.read_names(store).await?;
        let listed = list_bundles(store).await?;
        let newest = image
            .recovery()
            .newest_finished()
            .and_then(|point| self.named.get(&point.id)?.as_ref());
        if let Some(bundle) = newest.and_then(|bundles| {
            bundles
                .iter()
                .find(|bundle| listed.binary_search(bundle).is_err())
        }) && recovery.interval_ms().is_some()
        {
            tracing::error!(%bundle, "a bundle is missing; the next restore point uploads all tails again");
            recovery
                .commit(RecoveryCommand::RequestPoint(PointRequest::Full))
                .await?;
        }
        let unneeded = unneeded_bundles(image.recovery(), &self.named, listed);
        if !unneeded.is_empty() {
            recovery.verify_owner().await?;
            delete_bundles(store, &unneeded).await?;
        }
        self.is_idle = image.recovery().points().next().is_none();
        Ok(())
    }

    async fn read_names(&mut self, store: &RemoteStore) -> Result<(), RecoveryError> {
        let listed = list_points(store).await?;
        self.named.retain(|id, bundles| {
            bundles.is_some() && listed.binary_search_by_key(id, |key| key.id).is_ok()
        });
        for key in listed {
            if let std::collections::btree_map::Entry::Vacant(entry) = self.named.entry(key.id) {
                entry.insert(match read_point(store, key).await {
                    Err(error) if error.is_loss() => None,
                    read => Some(read?.1.bundles.into_keys().collect()),
                });
            }
        }
        Ok(())
    }
}
