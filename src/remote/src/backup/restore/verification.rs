//! Checks the objects of a restore point before anything is changed. The work is bounded, so that the
//! time of a restore does not grow with the history.

use futures::StreamExt;
use strandline_metadata::controller::other_remote_stores;
use strandline_tiering::marker::read_marker;
use strandline_tiering::restore_point::{BundleCheck, PointKey, lost_runs, newest_objects, probe};
use strandline_tiering::store::{is_throttling, store_setting};

use super::Restore;
use super::error::RestoreError;
use super::from_point::Chosen;

/// Of larger tails, only the last byte in each bundle is read, except in a dry run. The leaders check all bytes.
const MAX_VERIFIED_BYTES: u64 = 1 << 30;
const BUNDLES_AT_ONCE: usize = 4;

const MAX_PROBES: usize = 2000;
const PROBES_AT_ONCE: usize = 32;

impl Restore<'_> {
    pub(super) async fn verify(
        &self,
        chosen: &mut Chosen,
        listed: &[PointKey],
    ) -> Result<(), RestoreError> {
        self.verify_stores(chosen).await?;
        let bundles = chosen.point.runs_by_bundle();
        let mut objects = newest_objects(&chosen.image, None, MAX_PROBES + 1);
        let mut entries = chosen
            .image
            .remote_logs()
            .flat_map(|(_, log)| log.readable());
        if objects.len() > MAX_PROBES || entries.any(|entry| entry.page().is_some()) {
            chosen.warnings.push(
                "only the newest remote segments were checked; `strandline tier scrub` checks all"
                    .into(),
            );
        }
        objects.truncate(MAX_PROBES);
        let all = bundles.len().saturating_add(objects.len());
        let mut done = 0..;
        let mut advance = || (self.progress)(done.next().unwrap_or(all), all);
        let limit = if self.options.is_dry_run {
            u64::MAX
        } else {
            MAX_VERIFIED_BYTES
        };
        let check = BundleCheck::within(chosen.point.bundles.values().sum(), limit);
        let checks = bundles
            .into_iter()
            .map(|(bundle, runs)| lost_runs(&self.stores, bundle, runs, check));
        let mut checks = futures::stream::iter(checks).buffer_unordered(BUNDLES_AT_ONCE);
        while let Some(lost) = checks.next().await {
            advance();
            let Some(lost) = lost? else { continue };
            if !self.options.allows_partial {
                return Err(self
                    .lost_bundle(chosen.point.key, listed, lost.cause)
                    .await?);
            }
            for (partition, run) in lost.runs {
                let Some(tail) = chosen.point.tails.get_mut(&partition) else {
                    continue;
                };
                let lost = chosen.lost.entry(partition).or_insert(0..tail.end_offset);
                tail.truncate(&run);
                lost.start = tail.end_offset;
            }
        }
        let mut probes = futures::stream::iter(&objects)
            .map(|(object, end)| probe(&self.stores, object, *end))
            .buffered(PROBES_AT_ONCE);
        let mut objections = Vec::new();
        while let Some(probed) = probes.next().await {
            advance();
            match probed {
                Err(error)
                    if error.is_loss() || self.options.is_forced && !is_throttling(&error) =>
                {
                    objections.push(format!(
                        "{error}; `strandline tier scrub --repair` may repair it after the restore"
                    ));
                }
                probed => probed?,
            }
        }
        self.overrule(objections, &mut chosen.warnings)
    }

    /// The brokers need every store of the old cluster, also one that no probed object lies in.
    async fn verify_stores(&self, chosen: &mut Chosen) -> Result<(), RestoreError> {
        // Such a node takes no prefix, and opens no store later.
        let needs_none = self.options.is_read_only && !self.settings.roles.broker;
        for id in other_remote_stores(&chosen.image) {
            match self.stores.named(Some(&id)) {
                None if needs_none => {}
                None => return Err(RestoreError::MissingStore(id)),
                Some(store) if read_marker(store).await?.is_some() => {}
                Some(store) => chosen.warnings.push(format!(
                    "{}: {} has no marker. The bucket must have that store's segments, if there were any",
                    store_setting(Some(&id), "url"),
                    store.place()
                )),
            }
        }
        Ok(())
    }
}
