//! Converts remote segments to their topic's format, and keeps Parquet files fit for the table.
//!
//! Each run first does the small work of all partitions: it rewrites the files that were cut, and merges
//! small ones. Then the partitions take turns to convert, each from its newest segment back. A run ends
//! after some intervals, so that compaction and manifest pages get the partitions in between.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use strandline_metadata::config::keys;
use strandline_metadata::controller::{Replacement, TierAction};
use strandline_node::Node;
use strandline_node::runtime::clock::now_ms;
use strandline_node::tasks::{Incomplete, Task};
use strandline_replica::retention::retention_is_due;
use strandline_tiering::conversion::{
    Inputs, excess_bytes, has_other_format, plan_conversions, plan_parquet_merges,
    split_by_segment_bytes,
};
use strandline_tiering::table::{Fit, Span, facts_of, spans_of_log};
use strandline_types::{
    Offset, RemoteFormat, RemoteLogSegmentId, RemoteLogSegmentMetadata, TopicIdPartition,
};

use super::output::Rewrite;
use super::{Failures, Rewriter};
use crate::{RemoteLogError, RemoteLogManager, ScratchUse, ensure};

/// A run begins no conversion after so many task intervals.
const RUN_INTERVALS: u32 = 10;
/// A segment that could not be rewritten is tried again after this time, or after a change of the settings.
const SKIP_TIME: Duration = Duration::from_secs(3600);

pub struct FormatConversion {
    manager: Arc<RemoteLogManager>,
    failures: Failures,
    progress: HashMap<TopicIdPartition, Progress>,
    /// The partition that has converted last.
    last: Option<TopicIdPartition>,
}

/// Spares requests. A partition without it repeats reads, and no rewrite.
#[derive(Default)]
struct Progress {
    /// The format and `retention.bytes`.
    settings: (RemoteFormat, i64),
    /// The committed log start offset at the run before.
    log_start_offset: Option<Offset>,
    /// The signatures of the spans whose files fit.
    fitting: HashSet<u64>,
    /// The manifest pages that have only segments of the wanted format.
    converted_pages: HashSet<RemoteLogSegmentId>,
    /// The bytes by which the segments of an entry grow as plain segments, by its id and base offset.
    growth: HashMap<(RemoteLogSegmentId, Offset), u64>,
    skipped: HashMap<RemoteLogSegmentId, (Instant, Arc<RemoteLogError>)>,
}

impl Progress {
    fn skips(&self, segment: &RemoteLogSegmentMetadata) -> bool {
        self.skipped.contains_key(&segment.id)
    }
}

impl FormatConversion {
    pub fn new(manager: Arc<RemoteLogManager>) -> Self {
        ScratchUse::Conversion.clean_up(&manager.partitions);
        Self {
            manager,
            failures: Failures::new("format conversion"),
            progress: HashMap::new(),
            last: None,
        }
    }
}

impl Task for FormatConversion {
    const NAME: &str = "format-conversion";
    const HAS_OWN_THREAD: bool = true;
    const QUIET_FAILURES: u32 = u32::MAX;
    type Error = Incomplete;

    async fn wait(&mut self, node: &Node) {
        retention_is_due(node, &self.manager.partitions, true).await;
    }

    async fn run(&mut self, node: &Node) -> Result<(), Incomplete> {
        let manager = &*self.manager;
        let failures = &mut self.failures;
        let image = node.quorum.image();
        self.progress.retain(|id, _| {
            let state = image.partition(*id);
            state.is_some_and(|state| state.leader.is_some_and(|id| id.0 == node.id()))
        });
        drop(image);
        let mut waiting = Vec::new();
        for partition in failures.due_partitions(manager) {
            let id = partition.id();
            let Some(rewriter) = Rewriter::of(manager, partition.clone()) else {
                continue;
            };
            if !rewriter.has_parquet() {
                self.progress.remove(&id);
                failures.note(&rewriter, Ok(()));
                continue;
            }
            match Box::pin(rewriter.maintain(self.progress.entry(id).or_default())).await {
                Ok(()) => waiting.push(partition),
                failed => failures.note(&rewriter, failed),
            }
        }
        let interval_key = keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS;
        let interval = Duration::from_millis(node.config().number_of(interval_key).max(1) as u64);
        let began = Instant::now();
        let has_time = || began.elapsed() < interval.saturating_mul(RUN_INTERVALS);
        waiting.sort_by_key(|partition| (Some(partition.id()) <= self.last, partition.id()));
        for partition in waiting {
            let id = partition.id();
            self.last = Some(id);
            if let Some(rewriter) = Rewriter::of(manager, partition) {
                let progress = self.progress.entry(id).or_default();
                let converted = Box::pin(rewriter.convert(progress, has_time)).await;
                let skipped = progress.skipped.values().next();
                let skipped = skipped.map(|(_, error)| RemoteLogError::Bundle(error.clone()));
                failures.note(&rewriter, converted.and(skipped.map_or(Ok(()), Err)));
            }
            if !has_time() {
                break;
            }
        }
        failures.result(node)
    }
}

impl Rewriter<'_> {
    fn wanted_format(&self) -> RemoteFormat {
        self.image.remote_format(self.partition.id().topic_id)
    }

    fn has_parquet(&self) -> bool {
        let log = self.log();
        let mut formats = log.readable().map(|entry| entry.id.format());
        self.wanted_format().is_parquet() || formats.any(RemoteFormat::is_parquet)
    }

    /// `retention.bytes`, or -1 where it does not apply.
    fn retention_bytes(&self) -> i64 {
        let config = self.partition.config();
        if config.cleanup_policy.delete {
            config.retention_bytes
        } else {
            -1
        }
    }

    async fn maintain(&self, progress: &mut Progress) -> Result<(), RemoteLogError> {
        let settings = (self.wanted_format(), self.retention_bytes());
        if progress.settings != settings {
            *progress = Progress {
                settings,
                ..Progress::default()
            };
        }
        let log = self.log();
        let is_there = |id: &RemoteLogSegmentId| log.find(*id).is_some_and(|e| e.is_readable());
        progress.converted_pages.retain(is_there);
        let has_pages = log.readable().any(|entry| entry.page().is_some());
        progress
            .skipped
            .retain(|id, (since, _)| since.elapsed() < SKIP_TIME && (has_pages || is_there(id)));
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

    /// The Parquet files whose rows differ from their offsets. A file that the log start offset cuts
    /// waits until that offset stands still, because some applications raise it twice a minute.
    async fn misfits(&self, progress: &mut Progress) -> Result<Inputs, RemoteLogError> {
        let log = self.log();
        let log_start = log.tiering().unwrap_or_default().log_start_offset;
        let is_moving = progress.log_start_offset.replace(log_start) != Some(log_start);
        let tier = &self.manager.tier;
        let mut fitting = HashSet::new();
        let mut misfits = Vec::new();
        for entry in spans_of_log(&log) {
            let signature = Span::signature([&entry]);
            let mut fits = true;
            if entry.entry.id.format().is_parquet() && !progress.fitting.contains(&signature) {
                let spans = entry.split(&tier.segments_of(&entry.entry).await?);
                for span in spans.into_iter().filter(Span::may_not_fit) {
                    let is_cut = span.entry.base_offset < log_start && span.start == log_start;
                    if is_cut && is_moving || progress.skips(&span.entry) {
                        fits = false;
                        continue;
                    }
                    let facts = facts_of(&tier.reader.cache, &span.entry).await;
                    let facts =
                        self.unless_lost(&span.entry, facts.map_err(Into::into), progress)?;
                    fits &= facts.is_some();
                    if facts
                        .flatten()
                        .is_some_and(|facts| span.fit(&facts) != Fit::Exact)
                    {
                        fits = false;
                        misfits.push(span.entry);
                    }
                }
            }
            fitting.extend(fits.then_some(signature));
        }
        progress.fitting = fitting;
        Ok(misfits)
    }

    /// Converts the segments outside manifest pages, and then those of one page.
    async fn convert(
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
            self.check_growth(self.growth_as_segments(progress).await?)
                .await?;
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

    async fn bounded(&self, run: Inputs) -> Result<Vec<Inputs>, RemoteLogError> {
        if run.len() == 1 {
            return Ok(vec![run]);
        }
        let mut sizes = Vec::new();
        for input in &run {
            sizes.push(self.segment_bytes(input).await?);
        }
        Ok(split_by_segment_bytes(run, &sizes))
    }

    /// The growth of the whole partition, because a part of it would already shorten the retention.
    async fn growth_as_segments(&self, progress: &mut Progress) -> Result<u64, RemoteLogError> {
        if self.retention_bytes() < 0 {
            return Ok(0);
        }
        let log = self.log();
        progress
            .growth
            .retain(|(id, base), _| log.get(*base, *id).is_some());
        let mut sum = 0_u64;
        for entry in log.readable().filter(|one| one.id.format().is_parquet()) {
            let key = (entry.id, entry.base_offset);
            if !progress.growth.contains_key(&key) {
                let mut growth = 0;
                for segment in self.manager.tier.segments_of(entry).await? {
                    let plain_bytes = self.segment_bytes(&segment).await?;
                    growth += plain_bytes.saturating_sub(segment.log_bytes());
                }
                progress.growth.insert(key, growth);
            }
            sum = sum.saturating_add(progress.growth.get(&key).copied().unwrap_or(0));
        }
        Ok(sum)
    }

    async fn check_growth(&self, growth_bytes: u64) -> Result<(), RemoteLogError> {
        let limit = self.retention_bytes();
        if limit < 0 || growth_bytes == 0 {
            return Ok(());
        }
        let seen = self.manager.observe(&self.partition, false).await;
        let retained_bytes = seen.ok_or(RemoteLogError::Overtaken)?.retained_bytes();
        let excess = excess_bytes(retained_bytes, growth_bytes, limit);
        excess.map_or(Ok(()), |bytes| Err(RemoteLogError::ExceedsRetention(bytes)))
    }

    /// Replaces segments by one of the wanted format. The caller has claimed the partition.
    async fn rewrite(&self, inputs: Inputs, progress: &mut Progress) -> Result<(), RemoteLogError> {
        let format = self.wanted_format();
        let image = self.manager.node.quorum.image();
        let is_wanted = image.remote_format(self.partition.id().topic_id) == format;
        drop(image);
        ensure(is_wanted, RemoteLogError::Overtaken)?;
        self.check_inputs(&inputs)?;
        let replacing = async {
            let output = self.upload_output(&inputs, Rewrite::Conversion(format));
            let output = output.await?;
            let bytes = output.log_bytes();
            let input_bytes = inputs.iter().map(RemoteLogSegmentMetadata::log_bytes);
            let growth_bytes = bytes.saturating_sub(input_bytes.sum());
            if let Err(error) = self.check_growth(growth_bytes).await {
                self.commit(TierAction::AbandonUpload(output.id)).await?;
                return Err(error);
            }
            let id = output.id;
            self.commit(TierAction::Replace(Replacement::of(&inputs, output)))
                .await?;
            let converted_bytes = &self.manager.tier.converted_bytes;
            converted_bytes.fetch_add(bytes, Ordering::Relaxed);
            Ok(id)
        };
        let replaced = replacing.await;
        let Some(first) = inputs.first() else {
            return Ok(());
        };
        let replaced = replaced.or_else(|error| self.check_inputs(&inputs).and(Err(error)));
        // The error may name another input, which is found when the inputs are tried one by one.
        let culprit = replaced.as_ref().err().and_then(RemoteLogError::segment);
        let culprit = inputs.iter().find(|input| Some(input.id) == culprit);
        if let Some(id) = self.unless_lost(culprit.unwrap_or(first), replaced, progress)? {
            // A file that was just written for its span is not written again for it.
            let spans = spans_of_log(&self.log());
            let own = spans.iter().find(|span| span.entry.id == id);
            progress
                .fitting
                .extend(own.map(|own| Span::signature([own])));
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
                let skipped = (Instant::now(), Arc::new(error));
                progress.skipped.insert(segment.id, skipped);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
