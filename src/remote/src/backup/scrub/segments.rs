//! Walks the readable segments and manifest pages of the topics that exist.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use strandline_metadata::RemoteLogImage;
use strandline_tiering::cache::FetchError;
use strandline_tiering::manifest::rebuild_in;
use strandline_tiering::store::is_throttling;
use strandline_types::{Offset, RemoteLogSegmentMetadata, TopicId, TopicIdPartition};

use super::inspection::{Finding, Target, inspect};
use super::report::{FaultKind, Position};
use super::schedule::class_of;
use super::{ScrubMode, Step};
use crate::RecoveryError;

const CONCURRENCY: usize = 8;

impl Step<'_> {
    pub(super) fn logs(
        &self,
        topic: Option<TopicId>,
    ) -> Vec<(TopicIdPartition, Arc<RemoteLogImage>)> {
        let logs = self.image.remote_logs().filter(|(id, _)| {
            self.image.partition(**id).is_some() && topic.is_none_or(|topic| topic == id.topic_id)
        });
        logs.map(|(id, log)| (*id, log.clone())).collect()
    }

    /// Returns the position of the next step, if segments remain.
    pub(super) async fn check_segments(
        &mut self,
        topic: Option<TopicId>,
        from: Option<(TopicIdPartition, Offset)>,
    ) -> Result<Option<Position>, RecoveryError> {
        let mut targets = Vec::new();
        let next = self.choose(topic, from, &mut targets).await?;
        self.check_targets(targets).await?;
        Ok(next.map(|next| Position::Segments(Some(next))))
    }

    pub(super) async fn check_targets(
        &mut self,
        targets: Vec<Target>,
    ) -> Result<(), RecoveryError> {
        let (store, grace) = (self.store(), self.grace());
        let concurrency = if self.mode == ScrubMode::Background {
            1
        } else {
            CONCURRENCY
        };
        let findings: Vec<_> = futures::stream::iter(targets)
            .map(|target| inspect(store, grace, target))
            .buffered(concurrency)
            .try_collect()
            .await?;
        let findings = findings.into_iter().flatten().collect();
        let mut findings = self.still_named(findings).await?;
        if self.mode == ScrubMode::Repair {
            self.repair_segments(&mut findings).await;
        }
        let faults = findings.into_iter().map(|finding| finding.fault);
        self.report.faults.extend(faults);
        Ok(())
    }

    /// Gathers the objects of this step's segments, and checks the pages on the way.
    async fn choose(
        &mut self,
        topic: Option<TopicId>,
        from: Option<(TopicIdPartition, Offset)>,
        targets: &mut Vec<Target>,
    ) -> Result<Option<(TopicIdPartition, Offset)>, RecoveryError> {
        // Segments with one base offset belong to one step.
        let mut last = None;
        for (partition, log) in self.logs(topic) {
            if Some((partition, Offset::MAX)) < from {
                continue;
            }
            let class = class_of(&self.prices, &self.image, partition.topic_id);
            for entry in log.readable() {
                let start = Some((partition, entry.base_offset));
                if Some((partition, entry.end_offset)) <= from {
                    continue;
                }
                if self.is_full() && start > last {
                    return Ok(start);
                }
                let segments = if entry.page().is_some() && start >= from {
                    last = start;
                    self.check_page(entry).await?
                } else {
                    self.segments_of(entry).await?
                };
                for segment in segments {
                    let position = Some((partition, segment.base_offset));
                    if position < from {
                        continue;
                    }
                    if self.is_full() && position > last {
                        return Ok(position);
                    }
                    last = position;
                    self.report.segments = self.report.segments.saturating_add(1);
                    segment
                        .extents()
                        .for_each(|(extent, _)| self.count_in(class, extent.length));
                    targets.extend(Target::all_of(&segment));
                }
            }
        }
        Ok(None)
    }

    /// Returns the page's segments, as far as they are known.
    async fn check_page(
        &mut self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Vec<RemoteLogSegmentMetadata>, RecoveryError> {
        let mut findings = Vec::new();
        for target in Target::all_of(entry) {
            self.count(target.extent.length);
            findings.extend(inspect(self.store(), self.grace(), target).await?);
        }
        if let Some(Finding { mut fault, .. }) = self.still_named(findings).await?.pop() {
            if fault.kind == FaultKind::Unreadable {
                self.report.faults.push(fault);
                return Ok(Vec::new());
            }
            if self.mode == ScrubMode::Repair {
                fault.note_repair(self.repair_page(entry).await);
            }
            self.report.faults.push(fault);
        }
        self.segments_of(entry).await
    }

    /// The side objects stand in for a page that is lost, or that has just been replaced.
    async fn segments_of(
        &self,
        entry: &RemoteLogSegmentMetadata,
    ) -> Result<Vec<RemoteLogSegmentMetadata>, RecoveryError> {
        if entry.page().is_none() {
            return Ok(vec![entry.clone()]);
        }
        match self.recovery.tier.reader.cache.page(entry).await {
            Err(FetchError::Page { .. }) => {
                match rebuild_in(self.store(), &self.image, entry).await {
                    Ok(page) => Ok(page.named_by(entry)),
                    Err(error) if is_throttling(&error) => Err(error.into()),
                    Err(_) => Ok(Vec::new()),
                }
            }
            page => Ok(page?.named_by(entry)),
        }
    }

    /// An entry is released before its objects are deleted, so an image that is newer than the read decides.
    async fn still_named(&self, mut findings: Vec<Finding>) -> Result<Vec<Finding>, RecoveryError> {
        if findings.is_empty() {
            return Ok(findings);
        }
        let image = self.recovery.current_image().await?;
        findings.retain_mut(|Finding { target, fault, .. }| {
            let entry = &target.entry;
            let state = image.partition(entry.partition);
            let Some(log) = state.and(image.remote_log(entry.partition)) else {
                return false;
            };
            let log_start_offset = log.tiering().unwrap_or_default().log_start_offset;
            let start = entry.base_offset.max(log_start_offset);
            fault.affects(&image, entry.partition, start..entry.end_offset);
            let is_in_page = |page: &RemoteLogSegmentMetadata| {
                page.page().is_some()
                    && entry.page().is_none()
                    && (page.base_offset..page.end_offset).contains(&entry.base_offset)
            };
            let mut readable = log.readable();
            start < entry.end_offset
                && readable.any(|other| other.id == entry.id || is_in_page(other))
        });
        Ok(findings)
    }
}
