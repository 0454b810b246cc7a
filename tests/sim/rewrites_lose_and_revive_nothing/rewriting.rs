//! Executes the plans of compaction and of merges on the simulated bucket.

use rand::RngExt;
use strandline_metadata::SegmentBundle;
use strandline_metadata::config::{BrokerConfig, TopicConfig};
use strandline_metadata::controller::{BundleCommand, Command, Replacement, TierAction};
use strandline_tiering::bundle::{BundleBuilder, BundleRules, plan_merges};
use strandline_tiering::compaction::{
    DeadRecords, RoundPlan, RoundRules, Survey, overlap_groups, plan_rewrites,
};
use strandline_tiering::merge::output_of;
use strandline_tiering::side::KeyHash;
use strandline_types::{
    Contents, RemoteLogSegmentMetadata, RemoteLogSegmentState, TopicIdPartition,
};

use super::world::{Item, Kind, LEADER, World, place};

pub struct Output {
    pub entry: RemoteLogSegmentMetadata,
    pub items: Vec<Item>,
    /// Empty for an upload.
    pub inputs: Vec<RemoteLogSegmentMetadata>,
}

fn config(policy: &str, max_lag_ms: &str) -> TopicConfig {
    let overrides = [
        ("cleanup.policy", policy),
        ("remote.storage.enable", "true"),
        ("max.compaction.lag.ms", max_lag_ms),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("delete.retention.ms", "100"),
        ("segment.ms", "16"),
        ("retention.ms", "20000"),
        ("retention.bytes", "400"),
    ];
    TopicConfig::resolve(
        &overrides
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        &BrokerConfig::default(),
    )
}

impl World {
    pub fn begin_round(&mut self, partition: TopicIdPartition, max_lag_ms: &str) {
        let (rules, state, segments) = (
            RoundRules::of(&config("compact,delete", max_lag_ms), 0).unwrap(),
            self.image.compaction(partition),
            self.readable(partition),
        );
        let Some(plan) = RoundPlan::new(
            &segments,
            &state,
            &rules,
            rules.removal_offset(&state, i64::MAX, self.now),
            self.now,
        ) else {
            return;
        };
        let (groups, fence) = (
            overlap_groups(&segments, &plan),
            self.image.compaction_fence(partition),
        );
        let dead = self.survey(&groups, plan);
        let rewrites = plan_rewrites(&groups, &plan, &rules, &dead);
        for inputs in &rewrites.outputs {
            let output = self.output(inputs, &dead);
            let replacement = Replacement {
                fence: Some(fence.clone()),
                ..Replacement::of(inputs, self.write_plain(output, TierAction::StartRewrite))
            };
            self.pending.push_back(
                self.request(partition, TierAction::Replace(replacement))
                    .into(),
            );
            self.reached.insert("compacted");
        }
        self.pending.push_back(
            self.request(
                partition,
                TierAction::FinishCompaction(
                    fence,
                    plan.state_after(&state, &dead, &rewrites, self.now),
                ),
            )
            .into(),
        );
    }

    pub fn continue_round(&mut self) {
        if self
            .pending
            .pop_front()
            .is_some_and(|command| self.submit(command).is_err())
        {
            self.reached.insert("rejected");
            self.crash();
        }
    }

    pub fn crash(&mut self) {
        self.pending.clear();
        for (partition, log) in self.image.clone().remote_logs() {
            for entry in log
                .segments()
                .filter(|entry| entry.state == RemoteLogSegmentState::CopySegmentStarted)
            {
                // A deleted topic is purged instead.
                let _ = self.submit(
                    self.request(*partition, TierAction::AbandonUpload(entry.id))
                        .into(),
                );
            }
        }
    }

    pub fn merge(&mut self) {
        self.dead_bytes.update(&self.image, 500, self.now);
        let (rules, mut bundled) = (
            BundleRules::new(&config("delete", "1"), None, 40),
            Vec::new(),
        );
        for partition in self.histories.clone().into_keys() {
            for merge in plan_merges(
                &self
                    .image
                    .remote_log(partition)
                    .cloned()
                    .unwrap_or_default(),
                &rules,
                &self.dead_bytes,
                self.now,
            ) {
                let output = self.output(&merge.inputs, &DeadRecords::default());
                if merge.is_bundled {
                    bundled.push(output);
                } else {
                    let replacement = Replacement::of(
                        &merge.inputs,
                        self.write_plain(output, TierAction::StartRewrite),
                    );
                    self.submit(
                        self.request(partition, TierAction::Replace(replacement))
                            .into(),
                    )
                    .unwrap();
                }
            }
        }
        if !bundled.is_empty() {
            let finish = self.write_bundle(bundled);
            self.continue_round();
            self.submit(finish).unwrap();
            self.reached.insert("merged");
        }
    }

    fn survey(&mut self, groups: &[&[RemoteLogSegmentMetadata]], plan: RoundPlan) -> DeadRecords {
        let mut survey = Survey::new(plan, self.random.random_range(0..3000));
        loop {
            for group in groups.iter().rev() {
                for &Item { offset, key, kind } in group
                    .iter()
                    .flat_map(|segment| &self.bucket[&place(segment)])
                {
                    let hash = KeyHash::of(group[0].partition.topic_id, &[key]);
                    match kind {
                        Kind::Marker => survey.note_marker(7, offset),
                        Kind::Tombstone => survey.note_tombstone(hash, offset),
                        Kind::Value => survey.note_value(hash, offset),
                        Kind::InTransaction => {
                            survey.note_transactional(7, offset);
                            survey.note_value(hash, offset);
                        }
                    }
                }
                survey.end_group(group[0].base_offset);
            }
            if let Some(dead) = survey.end_pass() {
                return dead;
            }
            self.reached.insert("several passes");
        }
    }

    fn output(&mut self, inputs: &[RemoteLogSegmentMetadata], dead: &DeadRecords) -> Output {
        let (mut items, mut end_offset) = (Vec::new(), 0);
        for input in inputs {
            items.extend(
                self.bucket[&place(input)]
                    .iter()
                    .filter(|item| item.offset >= end_offset && !dead.contains(item.offset)),
            );
            end_offset = end_offset.max(input.end_offset);
        }
        Output {
            entry: output_of(inputs, self.new_id(), LEADER, Contents::own((1, 0), (0, 0))).unwrap(),
            items,
            inputs: inputs.to_vec(),
        }
    }

    /// Returns the finished entry.
    pub fn write_plain(
        &mut self,
        Output { entry, items, .. }: Output,
        announce: fn(RemoteLogSegmentMetadata) -> TierAction,
    ) -> RemoteLogSegmentMetadata {
        self.submit(
            self.request(entry.partition, announce(entry.clone()))
                .into(),
        )
        .unwrap();
        let contents = Contents::own((items.len() as u64 + 1, 1), (1, 1));
        self.bucket.insert(place(&entry), items);
        RemoteLogSegmentMetadata {
            state: RemoteLogSegmentState::CopySegmentFinished,
            contents,
            ..entry
        }
    }

    /// Returns the command that finishes the bundle.
    pub fn write_bundle(&mut self, members: Vec<Output>) -> Command {
        let bundle = SegmentBundle::started(self.new_id(), None, LEADER.0);
        self.submit(BundleCommand::Start(bundle.clone()).into())
            .unwrap();
        let mut builder = BundleBuilder::new(bundle, 0);
        let requests = members
            .into_iter()
            .map(
                |Output {
                     entry,
                     items,
                     inputs,
                 }| {
                    let entry = builder.add(entry, &vec![1; items.len() + 1], &[1]);
                    self.bucket.insert(place(&entry), items);
                    self.request(
                        entry.partition,
                        if inputs.is_empty() {
                            TierAction::FinishUpload(entry)
                        } else {
                            TierAction::Replace(Replacement::of(&inputs, entry))
                        },
                    )
                },
            )
            .collect();
        BundleCommand::Finish(builder.finish().0, requests).into()
    }
}
