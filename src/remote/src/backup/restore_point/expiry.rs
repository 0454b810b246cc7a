//! Deletes expired restore points, and then the tail bundles that no other one names. Every step
//! can be repeated after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::config::keys;
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::recovery::PointRequest;
use strandline_node::Node;
use strandline_node::runtime::clock::{monotonic, now_ms};
use strandline_node::tasks::{Scope, Task};
use strandline_tiering::collector::delete_objects;
use strandline_tiering::restore_point::{
    ExpiryStep, TailBundleId, delete_points, expired_points, expiry_steps, list_points,
    list_tail_bundles, read_point_object, remove_staged_points, unneeded_tail_bundles,
};
use strandline_tiering::store::RemoteStore;
use strandline_types::MonotonicMs;

use crate::{Recovery, RecoveryError};

/// An expiry costs two listings, so it runs once in so many intervals of the restore points.
const INTERVALS: i64 = 10;
const MIN_PAUSE_MS: i64 = 1000;
const MAX_PAUSE_MS: i64 = 600_000;

pub struct PointExpiry {
    recovery: Arc<Recovery>,
    ended: MonotonicMs,
    /// The bundles of each restore point in the bucket, so that each is read once.
    named: BTreeMap<u64, Option<BTreeSet<TailBundleId>>>,
    /// The last run has found no restore point, and has deleted their bundles.
    is_idle: bool,
    late: LateBundles,
}

/// Bundles that have appeared after a later restore point was finished. A copy of the bucket brings
/// them before the restore points that name them.
#[derive(Default)]
struct LateBundles {
    /// The last listing, and the newest restore point that was finished before it.
    listed: Vec<TailBundleId>,
    finished: Option<u64>,
    seen: BTreeMap<TailBundleId, MonotonicMs>,
}

impl LateBundles {
    /// `listed` is sorted. A late bundle is spared for `retention_ms`.
    fn note(&mut self, listed: Vec<TailBundleId>, finished: Option<u64>, retention_ms: i64) {
        let now = monotonic();
        let late = listed.iter().filter(|bundle| {
            Some(bundle.point) < self.finished && self.listed.binary_search(bundle).is_err()
        });
        self.seen.extend(late.map(|bundle| (*bundle, now)));
        self.seen.retain(|_, at| now.ms_since(*at) < retention_ms);
        self.listed = listed;
        self.finished = finished;
    }
}

impl Task for PointExpiry {
    const NAME: &str = "restore-point-expiry";
    const SCOPE: Scope = Scope::FirstBroker;
    const INTERVAL: Duration = Duration::from_millis(250);
    type Error = RecoveryError;

    fn is_due(&mut self, _: &Node) -> bool {
        let image = self.recovery.image();
        let has_work = image.recovery().points().next().is_some()
            || !self.is_idle && image.recovery().state.last_id > 0;
        has_work
            && monotonic().ms_since(self.ended) >= self.pause_ms()
            && self.recovery.is_driver()
            && self.recovery.tier.store.is_owned()
    }

    async fn run(&mut self, _: &Node) -> Result<(), RecoveryError> {
        self.is_idle = false;
        let expired = Box::pin(self.expire_in_turn()).await;
        self.ended = monotonic();
        expired
    }
}

impl PointExpiry {
    pub fn new(recovery: Arc<Recovery>) -> Self {
        Self {
            recovery,
            ended: monotonic(),
            named: BTreeMap::new(),
            is_idle: false,
            late: LateBundles::default(),
        }
    }

    fn retention_ms(&self) -> i64 {
        let config = self.recovery.node.config();
        config.number_of(keys::STRANDLINE_REMOTE_RESTORE_POINT_RETENTION_MS)
    }

    fn pause_ms(&self) -> i64 {
        let interval_ms = self.recovery.interval_ms().unwrap_or(i64::MAX);
        let pause_ms = interval_ms.saturating_mul(INTERVALS).min(MAX_PAUSE_MS);
        pause_ms.min(self.retention_ms().max(MIN_PAUSE_MS))
    }

    /// Only the tail bundles have to wait for a restore point in progress, which may take hours. So
    /// after each pause the restore points expire beside it, while this task keeps its place in line.
    async fn expire_in_turn(&mut self) -> Result<(), RecoveryError> {
        let recovery = self.recovery.clone();
        let mut turn = pin!(recovery.point_turn.lock());
        while recovery.is_driver() {
            let patience = Duration::from_millis(self.pause_ms().max(MIN_PAUSE_MS) as u64);
            let held = tokio::time::timeout(patience, &mut turn).await;
            self.expire().await?;
            if held.is_ok() {
                break;
            }
        }
        Ok(())
    }

    async fn expire(&mut self) -> Result<(), RecoveryError> {
        let recovery = self.recovery.clone();
        let store = &recovery.tier.store;
        let interval_ms = recovery.interval_ms();
        let image = recovery.image();
        let mut expired =
            expired_points(image.recovery(), interval_ms, self.retention_ms(), now_ms());
        expired.retain(|id| !recovery.pins.holds(*id));
        let image = recovery.commit(RecoveryCommand::ExpirePoints(expired));
        for step in expiry_steps(image.await?.recovery()) {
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
        // While a restore point may have an earlier topic of a name, the later ones must stay known.
        if interval_ms.is_none() && image.recovery().newest_finished().is_none() {
            let unsaved = image.unsaved_topics().map(|topic| topic.id);
            recovery.forget_unsaved(unsaved.collect()).await?;
        }
        self.read_names(store).await?;
        let listed = list_tail_bundles(store).await?;
        let newest = image.recovery().newest_finished();
        let finished = newest.map(|point| point.id);
        self.late
            .note(listed.clone(), finished, self.retention_ms());
        let newest = newest.and_then(|point| self.named.get(&point.id)?.as_ref());
        let mut needed = newest.into_iter().flatten();
        if let Some(bundle) = needed.find(|bundle| listed.binary_search(bundle).is_err())
            && interval_ms.is_some()
        {
            tracing::error!(%bundle, "a bundle is missing; the next restore point uploads all tails again");
            let request = RecoveryCommand::RequestPoint(PointRequest::Full);
            recovery.commit(request).await?;
        }
        let mut unneeded = unneeded_tail_bundles(image.recovery(), &self.named, listed);
        unneeded.retain(|bundle| !self.late.seen.contains_key(bundle));
        if !unneeded.is_empty() {
            recovery.verify_owner().await?;
            let objects: Vec<_> = unneeded.into_iter().map(TailBundleId::object).collect();
            for deleted in delete_objects(store, &objects).await {
                deleted?;
            }
        }
        remove_staged_points(store, image.recovery()).await?;
        self.is_idle = image.recovery().points().next().is_none() && self.late.seen.is_empty();
        Ok(())
    }

    async fn read_names(&mut self, store: &RemoteStore) -> Result<(), RecoveryError> {
        let listed = list_points(store).await?;
        self.named.retain(|id, bundles| {
            bundles.is_some() && listed.binary_search_by_key(id, |key| key.id).is_ok()
        });
        for key in listed {
            if let std::collections::btree_map::Entry::Vacant(entry) = self.named.entry(key.id) {
                entry.insert(match read_point_object(store, key).await {
                    Err(error) if error.is_loss() => None,
                    read => Some(read?.1.bundles.into_keys().collect()),
                });
            }
        }
        Ok(())
    }
}
