//! Checks the objects of a restore point before anything is changed. The work is bounded, so that the
//! time of a restore does not grow with the history. A read shows an archived object; a listing does not.

use futures::StreamExt;
use strandline_metadata::ClusterImage;
use strandline_tiering::restore_point::{BundleId, ObjectError, Run, read_range};
use strandline_types::{ObjectName, TopicIdPartition};

use super::Restore;
use super::error::RestoreError;
use super::from_point::Chosen;

/// Of larger tails, only the last byte in each bundle is read, except in a dry run. The leaders check all bytes.
const MAX_VERIFIED_BYTES: u64 = 1 << 30;
const BUNDLES_AT_ONCE: usize = 4;

const MAX_PROBES: usize = 2000;
const PROBES_AT_ONCE: usize = 32;

impl Restore<'_> {
    pub(super) async fn verify(&self, chosen: &mut Chosen) -> Result<(), RestoreError> {
        let bundles = chosen.point.runs_by_bundle();
        let mut objects = newest_objects(&chosen.image);
        if objects.len() > MAX_PROBES
            || chosen
                .image
                .remote_logs()
                .any(|(_, log)| log.readable().any(|entry| entry.page().is_some()))
        {
            chosen.warnings.push(
                "only the newest remote segments were checked; `strandline tier scrub` checks all"
                    .into(),
            );
        }
        objects.truncate(MAX_PROBES);
        let (all, mut done) = (bundles.len().saturating_add(objects.len()), 0..);
        let mut advance = || (self.progress)(done.next().unwrap_or(all), all);
        let reads_all = self.options.is_dry_run
            || chosen.point.bundles.values().sum::<u64>() <= MAX_VERIFIED_BYTES;
        let checks = bundles.into_iter().map(|(bundle, runs)| async move {
            let end = runs
                .iter()
                .map(|(_, run)| run.range().end)
                .max()
                .unwrap_or_default();
            if !reads_all && self.probe(&bundle.object(), end).await.is_ok() {
                return Ok(Vec::new());
            }
            self.lost_runs(bundle, runs).await
        });
        let mut checks = futures::stream::iter(checks).buffer_unordered(BUNDLES_AT_ONCE);
        while let Some(lost) = checks.next().await {
            advance();
            for (partition, run) in lost? {
                let Some(tail) = chosen.point.tails.get_mut(&partition) else {
                    continue;
                };
                let lost = chosen.lost.entry(partition).or_insert(0..tail.end_offset);
                tail.truncate(&run);
                lost.start = tail.end_offset;
            }
        }
        let mut probes = futures::stream::iter(&objects)
            .map(|(object, end)| self.probe(object, *end))
            .buffered(PROBES_AT_ONCE);
        let mut objections = Vec::new();
        while let Some(probed) = probes.next().await {
            advance();
            match probed {
                Err(error) if error.is_loss() || self.options.is_forced => {
                    objections.push(format!(
                        "{error}; `strandline tier scrub --repair` may repair it after the restore"
                    ));
                }
                probed => probed?,
            }
        }
        self.overrule(objections, &mut chosen.warnings)
    }

    /// Reads the byte before `end`.
    async fn probe(&self, object: &ObjectName, end: u64) -> Result<(), ObjectError> {
        read_range(&self.stores, object, Some(end.saturating_sub(1)..end))
            .await
            .map(drop)
    }

    async fn lost_runs(
        &self,
        bundle: BundleId,
        mut runs: Vec<(TopicIdPartition, Run)>,
    ) -> Result<Vec<(TopicIdPartition, Run)>, RestoreError> {
        let mut fault = ObjectError::Corrupt(bundle.object());
        // The network may change the bytes of one read.
        for _ in 0..2 {
            match read_range(&self.stores, &bundle.object(), None).await {
                Ok(bytes) => runs.retain(|(_, run)| run.within(&bytes).is_none()),
                Err(error) if error.is_loss() => fault = error,
                Err(error) => return Err(error.into()),
            }
            if runs.is_empty() {
                return Ok(runs);
            }
        }
        if self.options.allows_partial {
            Ok(runs)
        } else {
            Err(RestoreError::LostBundle(fault))
        }
    }
}

/// The objects that the image names directly, each with the end of its bytes: the newest of every partition first.
fn newest_objects(image: &ClusterImage) -> Vec<(ObjectName, u64)> {
    let logs = image
        .remote_logs()
        .filter(|(partition, _)| image.partition(**partition).is_some());
    let mut entries: Vec<_> = logs
        .flat_map(|(_, log)| log.readable().rev().enumerate())
        .collect();
    entries.sort_by_key(|(depth, _)| *depth);
    let objects = entries.into_iter().flat_map(|(_, entry)| {
        entry.extents().map(|(extent, kind)| {
            (
                entry.object_of(extent, kind),
                extent.offset.saturating_add(extent.length),
            )
        })
    });
    objects.take(MAX_PROBES + 1).collect()
}
