//! Runs the rounds of remote compaction, one partition at a time.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use strandline_metadata::config::{TopicConfig, keys};
use strandline_metadata::controller::{Replacement, TierAction};
use strandline_metadata::{ClusterImage, CompactionFence};
use strandline_node::Node;
use strandline_node::runtime::clock::now_ms;
use strandline_node::tasks::{Incomplete, Task};
use strandline_replica::retention::retention_is_due;
use strandline_tiering::compaction::{
    DeadRecords, RoundPlan, RoundRules, Survey, overlap_groups, plan_rewrites,
};
use strandline_types::{Contents, RemoteLogSegmentId, RemoteLogSegmentMetadata};
use tokio::task::block_in_place;

use super::input::Input;
use super::output::Rewrite;
use super::{Failures, Rewriter};
use crate::{RemoteLogError, RemoteLogManager, ScratchUse, ensure};

pub struct RemoteCompaction {
    manager: Arc<RemoteLogManager>,
    failures: Failures,
}

impl RemoteCompaction {
    pub fn new(manager: Arc<RemoteLogManager>) -> Self {
        ScratchUse::Compaction.clean_up(&manager.partitions);
        let failures = Failures::new("remote compaction");
        Self { manager, failures }
    }
}

impl Task for RemoteCompaction {
    const NAME: &str = "remote-compaction";
    const HAS_OWN_THREAD: bool = true;
    const QUIET_FAILURES: u32 = u32::MAX;
    type Error = Incomplete;

    async fn wait(&mut self, node: &Node) {
        retention_is_due(node, &self.manager.partitions, true).await;
    }

    async fn run(&mut self, node: &Node) -> Result<(), Incomplete> {
        for partition in self.failures.due_partitions(&self.manager) {
            if let Some(rewriter) = Rewriter::of(&self.manager, partition) {
                let result = Box::pin(rewriter.compact()).await;
                self.failures.note(&rewriter, result);
            }
        }
        self.failures.result(node)
    }
}

impl Rewriter<'_> {
    async fn compact(&self) -> Result<(), RemoteLogError> {
        let manager = self.manager;
        let id = self.partition.id();
        let Some((rules, log)) = self.rules(&self.image).zip(self.image.remote_log(id)) else {
            return Ok(());
        };
        // Behind a hole, a tombstone might not meet all values of its key.
        let state = self.image.compaction(id);
        let start = self.partition.view().log_start_offset;
        let end = log.covered_until(start);
        let entries: Vec<_> = log
            .readable()
            .filter(|entry| entry.end_offset > start && entry.base_offset < end && !entry.is_gap())
            .cloned()
            .collect();
        let mut removal_offset = rules.removal_offset(&state, end, now_ms());
        if removal_offset.is_some() {
            let cleaned = manager.cleaner.cleaned_by_replicas(&self.partition).await;
            removal_offset = rules.removal_offset(&state, cleaned.min(end), now_ms());
        }
        if end < state.cleaned_offset
            || removal_offset.is_none() && !rules.may_be_due(&entries, &state, now_ms())
        {
            return Ok(());
        }
        let _claim = manager.rewriting.claim(&self.partition)?;
        let mut segments = Vec::new();
        for entry in &entries {
            segments.extend(manager.tier.segments_of(entry).await?);
        }
        segments.sort_by_key(|segment| (segment.base_offset, segment.id));
        let Some(plan) = RoundPlan::new(&segments, &state, &rules, removal_offset, now_ms()) else {
            return Ok(());
        };
        let round = self.run_round(&segments, &plan, &rules).await;
        round.or_else(|error| self.check_rules(&rules).and(Err(error)))
    }

    fn rules(&self, image: &ClusterImage) -> Option<RoundRules> {
        let is_compacted = self.partition.config().cleanup_policy.compact;
        let broker = is_compacted.then(|| self.manager.node.config())?;
        let is_enabled = broker.get("log.cleaner.enable").as_deref() != Some("false")
            && broker.number_of(keys::LOG_CLEANER_THREADS) > 0;
        let config = TopicConfig::resolve(image.topic_configs(self.topic()), &broker);
        let min_bytes = broker.number_of(keys::STRANDLINE_REMOTE_COMPACTION_MIN_BYTES) as u64;
        RoundRules::of(&config, min_bytes).filter(|_| is_enabled)
    }

    fn fence(&self) -> CompactionFence {
        self.image.compaction_fence(self.partition.id())
    }

    /// The controller's fence covers the topic's own settings. This check also covers the broker's defaults.
    fn check_rules(&self, rules: &RoundRules) -> Result<(), RemoteLogError> {
        let image = self.manager.node.quorum.image();
        let is_unchanged = self.rules(&image) == Some(*rules)
            && image.compaction_fence(self.partition.id()) == self.fence();
        ensure(is_unchanged, RemoteLogError::Overtaken)
    }

    /// Retention may delete a segment during the round, which then continues without it.
    fn has_expired(&self, segment: &RemoteLogSegmentMetadata) -> bool {
        segment.end_offset <= self.log().tiering().unwrap_or_default().log_start_offset
    }

    async fn run_round(
        &self,
        segments: &[RemoteLogSegmentMetadata],
        plan: &RoundPlan,
        rules: &RoundRules,
    ) -> Result<(), RemoteLogError> {
        // After a `DeleteRecords`, the next leader must not serve the values that this round leaves out.
        let start = self.partition.view().log_start_offset;
        self.commit(TierAction::AdvanceLogStart(start)).await?;
        let groups = overlap_groups(segments, plan);
        let mut plain_bytes = HashMap::new();
        let dead = self
            .find_dead_records(&groups, plan, &mut plain_bytes)
            .await?;
        // An output is a plain segment on the disk before its upload, so that size limits the merges.
        let planned = segments
            .iter()
            .map(|segment| match plain_bytes.get(&segment.id) {
                Some(bytes) => RemoteLogSegmentMetadata {
                    contents: Contents::own((*bytes, 0), (0, 0)),
                    ..segment.clone()
                },
                None => segment.clone(),
            });
        let planned: Vec<_> = planned.collect();
        let groups = overlap_groups(&planned, plan);
        let rewrites = block_in_place(|| plan_rewrites(&groups, plan, rules, &dead));
        let by_id: HashMap<_, _> = segments.iter().map(|one| (one.id, one)).collect();
        for planned in &rewrites.outputs {
            let inputs = planned.iter().filter_map(|one| by_id.get(&one.id).copied());
            let mut inputs: Vec<_> = inputs.cloned().collect();
            loop {
                inputs.retain(|input| !self.has_expired(input));
                match self.replace(&inputs, &dead, rules).await {
                    Err(_) if inputs.iter().any(|input| self.has_expired(input)) => {}
                    replaced => break replaced?,
                }
            }
        }
        let before = self.image.compaction(self.partition.id());
        let state = plan.state_after(&before, &dead, &rewrites, now_ms());
        self.commit(TierAction::FinishCompaction(self.fence(), state))
            .await?;
        let rounds = &self.manager.tier.rewrites.rounds;
        rounds.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(partition = %self.partition.topic_partition, ?plan, outputs = rewrites.outputs.len(), "the remote segments were compacted");
        Ok(())
    }

    /// Also notes the size of each Parquet file as a plain segment.
    async fn find_dead_records(
        &self,
        groups: &[&[RemoteLogSegmentMetadata]],
        plan: &RoundPlan,
        plain_bytes: &mut HashMap<RemoteLogSegmentId, u64>,
    ) -> Result<DeadRecords, RemoteLogError> {
        // The local cleaner may use all of its buffer at the same time.
        let buffer_key = keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE;
        let buffer_bytes = self.manager.node.config().number_of(buffer_key);
        let state = self.image.compaction(self.partition.id());
        let mut survey =
            Survey::new(*plan, buffer_bytes.max(1 << 16) as usize / 2).after(&state, groups);
        loop {
            for group in groups.iter().rev() {
                for segment in *group {
                    let surveying = async {
                        let input = Input::open(self, segment).await?;
                        let summary = input.side.parquet_summary();
                        plain_bytes
                            .extend(summary.map(|one| (segment.id, one.facts.segment_bytes)));
                        input.survey(&mut survey).await
                    };
                    let surveyed = surveying.await;
                    if !self.has_expired(segment) {
                        surveyed?;
                    }
                }
                survey.end_group(group.first().map_or(0, |first| first.base_offset));
            }
            if let Some(dead) = block_in_place(|| survey.end_pass()) {
                return Ok(dead);
            }
        }
    }

    async fn replace(
        &self,
        inputs: &[RemoteLogSegmentMetadata],
        dead: &DeadRecords,
        rules: &RoundRules,
    ) -> Result<(), RemoteLogError> {
        if inputs.is_empty() {
            return Ok(());
        }
        self.expand_pages(inputs).await?;
        let output = self
            .upload_output(inputs, Rewrite::Compaction(dead))
            .await?;
        let compacted_bytes = &self.manager.tier.rewrites.compacted_bytes;
        compacted_bytes.fetch_add(output.log_bytes(), Ordering::Relaxed);
        self.check_rules(rules)?;
        self.commit(TierAction::Replace(Replacement {
            fence: Some(self.fence()),
            ..Replacement::of(inputs, output)
        }))
        .await
    }
}
