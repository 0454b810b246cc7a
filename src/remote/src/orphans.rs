//! Orphans: objects at the prefix that no record names. One broker counts them as often as the budget
//! allows. Only an operator's request removes them, because they may be the only copy of another history.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use serde::Serialize;
use strandline_metadata::ClusterImage;
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::tasks::{Scope, Task};
use strandline_tiering::known::KnownObjects;
use strandline_tiering::meter::as_check;
use strandline_tiering::orphans::{
    OrphanScanError, OrphanScanMode, OrphanScanReport, OrphanScanRules, find_orphans,
    remove_orphans,
};
use strandline_tiering::ownership::Purpose;
use thiserror::Error;

use crate::ownership::{OwnershipError, confirmed_image, recheck};
use crate::{Fault, Recovery, RecoveryError, Tier};

/// Above this share of all objects, only [`OrphanRequest::ForceRemove`] removes orphans.
const MAX_ORPHAN_SHARE: f64 = 0.5;

/// The treatment of the orphans that are found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrphanRequest {
    Report,
    Remove,
    /// Removes them whatever their share of the bucket is.
    ForceRemove,
}

/// The response of `/tier/orphans`.
#[derive(Debug, Serialize)]
pub struct OrphanReport {
    #[serde(flatten)]
    scan: OrphanScanReport,
    /// Places that were not listed, because the broker does not know them to be its quorum's.
    not_owned: Vec<String>,
    /// The reason for each of these places.
    not_owned_reasons: Vec<String>,
    /// The objects that the metadata name, and that are missing or too short.
    faults: Vec<Fault>,
}

#[derive(Debug, Error)]
pub enum OrphanError {
    #[error(
        "no orphan is deleted before `strandline tier restore --finish`, or by a read-only cluster"
    )]
    Restoring,
    /// Not returned: [`Self::Ownership`] has the reason for which a prefix is not used.
    #[error("the prefix is not known to belong to this cluster")]
    NotOwned,
    #[error(transparent)]
    Sweep(#[from] OrphanScanError),
    #[error(transparent)]
    Ownership(#[from] OwnershipError),
    #[error("objects that the listing lacks were not checked: {0}")]
    Check(#[from] RecoveryError),
}

/// The hourly look at the bucket: verifies its owner, and lists it if the budget allows. The listing
/// reports orphans, and objects that are missing. Deletes nothing.
pub struct OrphanCount {
    recovery: Arc<Recovery>,
    listed: Option<Instant>,
}

impl OrphanCount {
    pub fn new(recovery: Arc<Recovery>) -> Self {
        Self {
            recovery,
            listed: None,
        }
    }
}

impl Task for OrphanCount {
    const NAME: &str = "orphan-count";
    const SCOPE: Scope = Scope::FirstBroker;
    const INTERVAL: Duration = Duration::from_secs(3600);
    type Error = OrphanError;

    async fn run(&mut self, node: &Node) -> Result<(), OrphanError> {
        let tier = &self.recovery.tier;
        if let Some(obstacle) = tier.obstacle() {
            return Err(OwnershipError::NotInUse(obstacle).into());
        }
        for (id, store) in tier.store.all().filter(|(_, store)| store.is_owned()) {
            if let Err(error) = recheck(store, id, &node.quorum, Purpose::Verify).await {
                tracing::warn!(%error, "the owner of the bucket prefix was not verified");
            }
        }
        let pause = self.recovery.check_schedule().await.listing_seconds;
        if self
            .listed
            .is_some_and(|at| at.elapsed().as_secs_f64() < pause)
        {
            return Ok(());
        }
        let began = Instant::now();
        let OrphanReport { scan, .. } =
            look_for_orphans(&self.recovery, OrphanRequest::Report).await?;
        self.listed = Some(began);
        if scan.orphans > 0 || scan.open_uploads > 0 {
            tracing::warn!(
                orphans = scan.orphans,
                bytes = scan.orphan_bytes,
                open_uploads = scan.open_uploads,
                "the bucket has objects that no metadata name; they stay until `strandline tier orphans --delete`"
            );
        }
        Ok(())
    }
}

/// Finds objects in the bucket that the image does not know. A removal confirms the image and the
/// owner of each prefix twice: before it lists, and again before it deletes.
#[expect(
    clippy::disallowed_methods,
    reason = "compared with the times that the store gives to objects"
)]
pub async fn look_for_orphans(
    recovery: &Arc<Recovery>,
    request: OrphanRequest,
) -> Result<OrphanReport, OrphanError> {
    let Recovery { node, tier, .. } = &**recovery;
    let grace_key = keys::STRANDLINE_REMOTE_ORPHAN_GRACE_MS;
    let grace = node.config().number_of(grace_key).max(60_000) as u64;
    let (mode, max_share) = match request {
        OrphanRequest::Report => (OrphanScanMode::DryRun, MAX_ORPHAN_SHARE),
        OrphanRequest::Remove => (OrphanScanMode::Delete, MAX_ORPHAN_SHARE),
        OrphanRequest::ForceRemove => (OrphanScanMode::Delete, 1.0),
    };
    let rules = OrphanScanRules {
        mode,
        grace: Duration::from_millis(grace),
        max_share,
    };
    let image = match mode {
        OrphanScanMode::DryRun => node.quorum.image(),
        OrphanScanMode::Delete if node.quorum.image().recovery().pauses_retention() => {
            return Err(OrphanError::Restoring);
        }
        OrphanScanMode::Delete => confirm_all(node, tier).await?,
    };
    let stores = tier.store.all();
    let (not_owned, not_owned_reasons) = stores
        .filter_map(|(_, store)| Some((store.place().to_owned(), store.obstacle()?)))
        .unzip();
    let known = KnownObjects::of(image);
    let cache = &tier.reader.cache;
    let finding = Box::pin(find_orphans(
        &tier.store,
        cache,
        &known,
        &rules,
        SystemTime::now(),
    ));
    let (mut scan, orphans) = as_check(finding).await?;
    let faults = as_check(Box::pin(recovery.check_suspects(orphans.suspects()))).await?;
    let mut left = (scan.orphans, scan.orphan_bytes);
    if mode == OrphanScanMode::Delete {
        let known = KnownObjects::of(confirm_all(node, tier).await?);
        scan.deleted = remove_orphans(&tier.store, cache, orphans, &known).await?;
        let deleted = scan.deleted;
        let bytes = scan.orphan_bytes;
        tracing::warn!(deleted, bytes, "an operator has deleted orphans");
        left = (0, 0);
    }
    let metrics = &node.metrics;
    metrics.orphan_objects.store(left.0, Ordering::Relaxed);
    metrics.orphan_bytes.store(left.1, Ordering::Relaxed);
    Ok(OrphanReport {
        scan,
        not_owned,
        not_owned_reasons,
        faults,
    })
}

/// Fails unless the quorum owns every prefix.
async fn confirm_all(node: &Node, tier: &Tier) -> Result<Arc<ClusterImage>, OwnershipError> {
    for (id, store) in tier.store.all() {
        confirmed_image(store, id, &node.quorum).await?;
    }
    Ok(node.quorum.image())
}
