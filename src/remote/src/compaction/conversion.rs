//! Converts remote segments to their topic's format, and keeps Parquet files fit for the table.
//!
//! The small work comes first: files that were cut are rewritten, and small ones are merged. A
//! conversion goes from the newest segment back. `conversion_turns` decides when a partition works.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt};
use strandline_metadata::config::TopicConfig;
use strandline_metadata::controller::{Replacement, TierAction};
use strandline_node::runtime::clock::now_ms;
use strandline_tiering::conversion::{
    Inputs, excess_bytes, has_other_format, plan_conversions, plan_parquet_merges,
    split_by_segment_bytes,
};
use strandline_tiering::table::{Fit, Span, facts_of, spans_of_log};
use strandline_types::{Offset, RemoteFormat, RemoteLogSegmentId, RemoteLogSegmentMetadata};

use super::Rewriter;
use super::output::Rewrite;
use crate::{RemoteLogError, ensure};

/// A segment that could not be rewritten is tried again after this time, or after a change of the settings.
const SKIP_TIME: Duration = Duration::from_secs(3600);
const SIDES_AT_ONCE: usize = 4;
/// After a salvage, all files are examined. Other topics wait for the lane meanwhile.
const MAX_EXAMINED_IN_A_RUN: usize = 64;

/// Spares requests. A partition without it repeats reads, and no rewrite.
#[derive(Default)]
pub(super) struct Progress {
    /// The format and `retention.bytes`.
    settings: (RemoteFormat, i64),
    /// The committed log start offset at the run before.
    log_start_offset: Option<Offset>,
    fitting: HashMap<RemoteLogSegmentId, Fitting>,
    /// The manifest pages that have only segments of the wanted format.
    converted_pages: HashSet<RemoteLogSegmentId>,
    /// The bytes by which the segments of an entry grow as plain segments, by its id and base offset.
    growth: HashMap<(RemoteLogSegmentId, Offset), u64>,
    skipped: HashMap<RemoteLogSegmentId, Skipped>,
}

/// The signatures of the spans that are known to fit: of a whole entry, and of its examined files.
#[derive(Default)]
struct Fitting {
    entry: Option<u64>,
    files: HashSet<u64>,
}

struct Skipped {
    since: Instant,
    error: Arc<RemoteLogError>,
    end_offset: Offset,
    /// The growth that `retention.bytes` has not allowed, or 0.
    growth_bytes: u64,
}

impl Progress {
    /// The reason why some segment is left as it is.
    pub(super) fn check_none_skipped(&self) -> Result<(), RemoteLogError> {
        let first = self.skipped.values().next();
        first.map_or(Ok(()), |one| {
            Err(RemoteLogError::Skipped(one.error.clone()))
        })
    }

    fn skips(&self, segment: &RemoteLogSegmentMetadata) -> bool {
        self.skipped.contains_key(&segment.id)
    }
}

impl Rewriter<'_> {
    fn wanted_format(&self) -> RemoteFormat {
        self.image.remote_format(self.partition.id().topic_id)
    }

    /// The newest settings. The partition's copy may be older than the format, although one request
    /// has changed both.
    fn newest_config(&self) -> TopicConfig {
        let node = &self.manager.node;
        TopicConfig::resolve(
            node.quorum.image().topic_configs(self.topic()),
            &node.config(),
        )
    }

    /// Whether the partition may have work. `remote.log.copy.disable` makes its remote log read-only.
    pub(super) fn has_parquet_work(&self) -> bool {
        let log = self.log();
        let mut formats = log.readable().map(|entry| entry.id.format());
        !self.partition.config().remote_log_copy_disable
            && (self.wanted_format().is_parquet() || formats.any(RemoteFormat::is_parquet))
    }

    /// `retention.bytes`, or -1 where it does not apply.
    fn retention_bytes(&self) -> i64 {
        let config = self.newest_config();
        if config.cleanup_policy.delete {
            config.retention_bytes
        } else {
            -1
        }
    }

    pub(super) async fn maintain(&self, progress: &mut Progress) -> Result<(), RemoteLogError> {
        let settings = (self.wanted_format(), self.retention_bytes());
        if progress.settings != settings {
            *progress = Progress {
                settings,
                growth: std::mem::take(&mut progress.growth),
                ..Progress::default()
            };
        }
        let log = self.log();
        let is_there = |id: &RemoteLogSegmentId| {
            log.find(*id)
                .is_some_and(RemoteLogSegmentMetadata::is_readable)
        };
        progress.converted_pages.retain(is_there);
        self.end_skips(progress).await?;
        if !settings.0.is_parquet() {
            return Ok(());
        }
        for segment in self.misfits(progress).await? {
            let _claim = self.manager.rewriting.claim(&self.partition)?;
            let inputs = vec![segment];
            self.expand_pages(&inputs).await?;
            self.rewrite(inputs, progress).await?;
        }
        // Compaction merges the segments of its topics itself.
        if !self.partition.config().cleanup_policy.compact {
            let rules = self.manager.bundles.rules(&self.image, &self.partition);
            for inputs in plan_parquet_merges(&self.log(), &rules, now_ms()) {
                for inputs in self.bounded(inputs).await? {
                    if inputs.len() > 1 && !inputs.iter().any(|input| progress.skips(input)) {
                        let _claim = self.manager.rewriting.claim(&self.partition)?;
                        self.rewrite(inputs, progress).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// A segment that has grown too much is not encoded again while the same growth would be rejected.
    async fn end_skips(&self, progress: &mut Progress) -> Result<(), RemoteLogError> {
        let log = self.log();
        let log_start = log.tiering().unwrap_or_default().log_start_offset;
        let has_pages = log.readable().any(|entry| entry.page().is_some());
        let skipped = &mut progress.skipped;
        skipped.retain(|id, one| {
            let is_there = has_pages
                || log
                    .find(*id)
                    .is_some_and(RemoteLogSegmentMetadata::is_readable);
            is_there && one.end_offset > log_start
        });
        if skipped.values().any(|one| one.since.elapsed() >= SKIP_TIME) {
            let (retained_bytes, limit) = (self.retained_bytes().await?, self.retention_bytes());
            skipped.retain(|_, one| {
                one.since.elapsed() < SKIP_TIME
                    || excess_bytes(retained_bytes, one.growth_bytes, limit).is_some()
            });
        }
        Ok(())
    }

    /// The Parquet files whose rows differ from their offsets. A file that the log start offset cuts
    /// waits until that offset stands still, because some applications raise it twice a minute.
    async fn misfits(&self, progress: &mut Progress) -> Result<Inputs, RemoteLogError> {
        let log = self.log();
        let log_start = log.tiering().unwrap_or_default().log_start_offset;
        let is_moving = progress.log_start_offset.replace(log_start) != Some(log_start);
        let tier = &self.manager.tier;
        let mut entries = spans_of_log(&log);
        entries.retain(|entry| entry.entry.id.format().is_parquet());
        let ids: HashSet<_> = entries.iter().map(|one| one.entry.id).collect();
        progress.fitting.retain(|id, _| ids.contains(id));
        let mut misfits = Vec::new();
        let mut examined = 0;
        for entry in entries {
            let (id, whole) = (entry.entry.id, Some(Span::signature([&entry])));
            if progress.fitting.entry(id).or_default().entry == whole {
                continue;
            }
            let mut fits = true;
            let spans = entry.split(&tier.segments_of(&entry.entry).await?);
            for span in spans.into_iter().filter(Span::may_not_fit) {
                let signature = Span::signature([&span]);
                let is_cut = span.entry.base_offset < log_start && span.start == log_start;
                if progress
                    .fitting
                    .entry(id)
                    .or_default()
                    .files
                    .contains(&signature)
                {
                    continue;
                }
                if is_cut && is_moving || progress.skips(&span.entry) {
                    fits = false;
                    continue;
                }
                if examined == MAX_EXAMINED_IN_A_RUN {
                    return Ok(misfits);
                }
                examined += 1;
                let facts = facts_of(&tier.reader.cache, &span.entry).await;
                match self.unless_lost(&span.entry, facts.map_err(Into::into), progress)? {
                    None => fits = false,
                    Some(Some(facts)) if span.fit(&facts) != Fit::Exact => {
                        fits = false;
                        misfits.push(span.entry);
                    }
                    Some(_) => {
                        progress
                            .fitting
                            .entry(id)
                            .or_default()
                            .files
                            .insert(signature);
                    }
                }
            }
            progress.fitting.entry(id).or_default().entry = whole.filter(|_| fits);
        }
        Ok(misfits)
    }

    /// Converts the segments outside manifest pages, and then those of one page.
    pub(super) async fn convert(
        &self,
        progress: &mut Progress,
        has_time: impl Fn() -> bool,
    ) -> Result<(), RemoteLogError> {
        let wanted = self.wanted_format();
        let rules = self.manager.bundles.rules(&self.image, &self.partition);
        // A skipped segment must not hold up its neighbours.
        let may_merge = !self.partition.config().cleanup_policy.compact;
        let rules = (may_merge && progress.skipped.is_empty()).then_some(&rules);
        let plan = |progress: &Progress| {
            let mut runs = plan_conversions(&self.log(), wanted, rules);
            runs.retain(|run| !run.iter().any(|input| progress.skips(input)));
            runs
        };
        let mut runs = plan(progress);
        let paged = if runs.is_empty() {
            self.paged_segment_to_convert(progress).await?
        } else {
            None
        };
        if runs.is_empty() && paged.is_none() {
            return Ok(());
        }
        if !wanted.is_parquet() {
            let Some(growth_bytes) = self.growth_as_segments(progress, &has_time).await? else {
                return Ok(());
            };
            self.check_growth(growth_bytes).await?;
        }
        // The claim keeps the segments of an expanded page from being paged again.
        let _claim = self.manager.rewriting.claim(&self.partition)?;
        if let Some(segment) = paged {
            self.expand_pages(&[segment]).await?;
            runs = plan(progress);
        }
        for run in runs.into_iter().rev() {
            for inputs in self.bounded(run).await?.into_iter().rev() {
                self.rewrite(inputs, progress).await?;
                if !has_time() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    async fn paged_segment_to_convert(
        &self,
        progress: &mut Progress,
    ) -> Result<Option<RemoteLogSegmentMetadata>, RemoteLogError> {
        let wanted = self.wanted_format();
        let log = self.log();
        let log_start = log.tiering().unwrap_or_default().log_start_offset;
        for page in log.readable().rev().filter(|entry| entry.page().is_some()) {
            let is_plain = !wanted.is_parquet() && !page.id.format().is_parquet();
            if is_plain || progress.converted_pages.contains(&page.id) {
                continue;
            }
            let mut segments = self.manager.tier.segments_of(page).await?;
            segments.retain(|one| one.end_offset > log_start && has_other_format(one, wanted));
            if segments.is_empty() {
                progress.converted_pages.insert(page.id);
            }
            if let Some(segment) = segments.into_iter().find(|one| !progress.skips(one)) {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    /// The bytes that a segment has, or would have, as a plain segment.
    async fn segment_bytes(
        &self,
        segment: &RemoteLogSegmentMetadata,
    ) -> Result<u64, RemoteLogError> {
        match facts_of(&self.manager.tier.reader.cache, segment).await {
            Ok(Some(facts)) => Ok(facts.segment_bytes),
            Err(error @ strandline_tiering::cache::FetchError::Store { .. }) => Err(error.into()),
            // A segment without its side object is not converted.
            _ => Ok(segment.log_bytes()),
        }
    }

    async fn sizes_as_segments(
        &self,
        segments: &[RemoteLogSegmentMetadata],
    ) -> Result<Vec<u64>, RemoteLogError> {
        let reads: Vec<_> = segments.iter().map(|one| self.segment_bytes(one)).collect();
        let reads = futures::stream::iter(reads).buffered(SIDES_AT_ONCE);
        reads.try_collect().await
    }

    async fn bounded(&self, run: Inputs) -> Result<Vec<Inputs>, RemoteLogError> {
        if run.len() == 1 {
            return Ok(vec![run]);
        }
        let sizes = self.sizes_as_segments(&run).await?;
        Ok(split_by_segment_bytes(run, &sizes))
    }

    /// The growth of the whole partition, because a part of it would already shorten the retention.
    /// `None` if the next turn must go on with the reads.
    async fn growth_as_segments(
        &self,
        progress: &mut Progress,
        has_time: impl Fn() -> bool,
    ) -> Result<Option<u64>, RemoteLogError> {
        if self.retention_bytes() < 0 {
            return Ok(Some(0));
        }
        let log = self.log();
        progress
            .growth
            .retain(|(id, base), _| log.get(*base, *id).is_some());
        let mut sum = 0_u64;
        for entry in log.readable().filter(|one| one.id.format().is_parquet()) {
            let key = (entry.id, entry.base_offset);
            if let Entry::Vacant(unknown) = progress.growth.entry(key) {
                let segments = self.manager.tier.segments_of(entry).await?;
                let sizes = self.sizes_as_segments(&segments).await?;
                let pairs = segments.iter().zip(sizes);
                let growth =
                    pairs.map(|(segment, bytes)| bytes.saturating_sub(segment.log_bytes()));
                unknown.insert(growth.sum());
                if !has_time() {
                    return Ok(None);
                }
            }
            sum = sum.saturating_add(progress.growth.get(&key).copied().unwrap_or(0));
        }
        Ok(Some(sum))
    }

    async fn retained_bytes(&self) -> Result<u64, RemoteLogError> {
        let seen = self.manager.observe(&self.partition, false).await;
        Ok(seen.ok_or(RemoteLogError::Overtaken)?.retained_bytes())
    }

    async fn check_growth(&self, growth_bytes: u64) -> Result<(), RemoteLogError> {
        let limit = self.retention_bytes();
        if limit < 0 || growth_bytes == 0 {
            return Ok(());
        }
        let excess = excess_bytes(self.retained_bytes().await?, growth_bytes, limit);
        excess.map_or(Ok(()), |bytes| Err(RemoteLogError::ExceedsRetention(bytes)))
    }

    /// Replaces segments by one of the wanted format. The caller has claimed the partition.
    async fn rewrite(&self, inputs: Inputs, progress: &mut Progress) -> Result<(), RemoteLogError> {
        let format = self.wanted_format();
        let image = self.manager.node.quorum.image();
        let is_wanted = image.remote_format(self.partition.id().topic_id) == format;
        drop(image);
        let is_paused = self.newest_config().remote_log_copy_disable;
        ensure(is_wanted && !is_paused, RemoteLogError::Overtaken)?;
        self.check_inputs(&inputs)?;
        let mut rejected_bytes = 0;
        let replacing = async {
            let output = self.upload_output(&inputs, Rewrite::Conversion(format));
            let output = output.await?;
            let bytes = output.log_bytes();
            let input_bytes = inputs.iter().map(RemoteLogSegmentMetadata::log_bytes);
            let growth_bytes = bytes.saturating_sub(input_bytes.sum());
            if let Err(error) = self.check_growth(growth_bytes).await {
                rejected_bytes = growth_bytes;
                self.commit(TierAction::AbandonUpload(output.id)).await?;
                return Err(error);
            }
            self.commit(TierAction::Replace(Replacement::of(&inputs, output)))
                .await?;
            let converted_bytes = &self.manager.tier.converted_bytes;
            converted_bytes.fetch_add(bytes, Ordering::Relaxed);
            Ok(())
        };
        let replaced = replacing.await;
        let Some(first) = inputs.first() else {
            return Ok(());
        };
        let replaced = replaced.or_else(|error| self.check_inputs(&inputs).and(Err(error)));
        // The error may name another input, which is found when the inputs are tried one by one.
        let culprit = replaced.as_ref().err().and_then(RemoteLogError::segment);
        let culprit = inputs.iter().find(|input| Some(input.id) == culprit);
        let culprit = culprit.unwrap_or(first);
        self.unless_lost(culprit, replaced, progress)?;
        if let Some(skipped) = progress.skipped.get_mut(&culprit.id) {
            skipped.growth_bytes = rejected_bytes;
        }
        Ok(())
    }

    /// Skips a segment for an error that a retry would meet again, so that the others go on.
    fn unless_lost<T>(
        &self,
        segment: &RemoteLogSegmentMetadata,
        result: Result<T, RemoteLogError>,
        progress: &mut Progress,
    ) -> Result<Option<T>, RemoteLogError> {
        match result {
            Err(error) if error.is_lasting() && self.is_current() => {
                let skipped = Skipped {
                    since: Instant::now(),
                    error: Arc::new(error),
                    end_offset: segment.end_offset,
                    growth_bytes: 0,
                };
                progress.skipped.insert(segment.id, skipped);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
