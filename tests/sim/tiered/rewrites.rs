//! Bundles, merges and rounds of remote compaction. Each is a job of a broker, whose requests run one
//! at a time between all other events.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

use rand::RngExt;
use strandline_metadata::config::{BrokerConfig, TopicConfig};
use strandline_metadata::controller::{
    Answer, BundleCommand, Command, Replacement, TierAction, TierRequest, leads_tier, tiering_epoch,
};
use strandline_metadata::{BundleState, ClusterImage, CompactionFence, SegmentBundle};
use strandline_tiering::bundle::{BundleBuilder, BundleRules, DeadBytes, plan_merges};
use strandline_tiering::compaction::{
    DeadRecords, RoundPlan, RoundRules, Survey, overlap_groups, plan_rewrites,
};
use strandline_tiering::machine::{Event, Outcome, Task};
use strandline_tiering::merge::output_of;
use strandline_tiering::side::KeyHash;
use strandline_types::{
    BrokerId, Contents, LeaderEpoch, RemoteFormat, RemoteLogSegmentId, RemoteLogSegmentMetadata,
    RemoteLogSegmentState,
};
use uuid::Uuid;

use super::Kind;
use super::bucket::Object;
use super::cluster::{Cluster, broker_id, siblings};
use super::effects::{Late, Pending};

type Inputs = Vec<RemoteLogSegmentMetadata>;

/// Without compaction; with it; and with a `max.compaction.lag.ms` that is always over.
static CONFIGS: LazyLock<[TopicConfig; 3]> = LazyLock::new(|| {
    [
        ("delete", "1"),
        ("compact,delete", "9000000000"),
        ("compact,delete", "1"),
    ]
    .map(|(policy, lag_ms)| {
        let overrides = [
            ("cleanup.policy", policy),
            ("max.compaction.lag.ms", lag_ms),
            ("remote.storage.enable", "true"),
            ("min.cleanable.dirty.ratio", "0.1"),
            ("delete.retention.ms", "20000"),
            ("segment.ms", "256"),
        ];
        let overrides = overrides.map(|(key, value)| (key.into(), value.into()));
        TopicConfig::resolve(&overrides.into(), &BrokerConfig::default())
    })
});

#[derive(Default)]
pub struct Jobs {
    /// The segments that state machines have queued for a bundle.
    pub waiting: Vec<(usize, Task, Vec<TierRequest>)>,
    running: Vec<Job>,
    dead_bytes: DeadBytes,
}

impl Jobs {
    pub fn rewrites(&self, at: usize) -> bool {
        self.running.iter().any(|job| job.claim == Some(at))
    }

    fn writes_bundle(&self) -> bool {
        self.running.iter().any(|job| job.claim.is_none())
    }
}

#[derive(Default)]
struct Job {
    /// The replica whose plain segments the job rewrites. `None` for a bundle.
    claim: Option<usize>,
    requests: VecDeque<Request>,
    /// The state machines that wait for the end.
    members: Vec<(usize, Task)>,
}

enum Request {
    Commit(Box<Command>),
    /// With the time of the announcement.
    Put(Vec<Object>, i64),
    /// Becomes the requests that replace the inputs.
    Rewrite(
        Rewriter,
        Inputs,
        Option<(Arc<DeadRecords>, CompactionFence)>,
    ),
}

/// A leader, and the metadata on which it has decided.
#[derive(Clone)]
struct Rewriter {
    at: usize,
    image: Arc<ClusterImage>,
    leader: (BrokerId, LeaderEpoch),
    /// Other rewrites keep the format of their inputs.
    converts_to: Option<RemoteFormat>,
}

impl Cluster {
    fn config(&self, at: usize) -> &'static TopicConfig {
        let since = self.partitions[at / 3].compacted_since;
        &CONFIGS[since.map_or(0, |_| 1 + usize::from(self.is_healed))]
    }

    pub fn bundle_rules(&self, at: usize) -> BundleRules {
        BundleRules::new(self.config(at), None, 16)
    }

    pub fn step_rewrites(&mut self, at: usize) {
        match self.mixing.random_range(0..600) {
            0..240 => self.advance_job(at),
            240..250 => self.begin_bundle(at),
            250..280 if self.brokers[at % 3].jobs.waiting.len() > 1 => self.begin_bundle(at),
            280..295 => self.begin_merges(at),
            295..320 => self.begin_round(at),
            320 if self.image.is_tiered(self.id(at).topic_id) => {
                self.partitions[at / 3]
                    .compacted_since
                    .get_or_insert(self.now);
                self.set_tiering(at, true);
            }
            330..400 => {
                let any = self.mixing.random_range(siblings(at));
                self.follow_compaction(any);
            }
            _ => {}
        }
    }

    fn follow_compaction(&mut self, at: usize) {
        let broker = &self.brokers[at % 3];
        if broker.up && self.partitions[at / 3].compacted_since.is_some() {
            let end = broker.image.compaction(self.id(at)).cleaned_offset;
            self.replicas[at].disk.compact_whole(end);
        }
    }

    /// A tombstone stays until every replica has cleaned past it, or one would upload its value again (ADR 56).
    fn cleaned_by_replicas(&self, at: usize) -> i64 {
        let cleaned = siblings(at).map(|at| {
            let disk = &self.replicas[at].disk;
            let offset = disk.first_dirty_offset.max(disk.local_start());
            if self.brokers[at % 3].up { offset } else { 0 }
        });
        cleaned.min().unwrap()
    }

    /// Returns whether the broker had a job.
    pub fn advance_jobs(&mut self, at: usize) -> bool {
        if !self.brokers[at % 3].jobs.waiting.is_empty() {
            self.begin_bundle(at);
        }
        let has_job = !self.brokers[at % 3].jobs.running.is_empty();
        self.advance_job(at);
        has_job
    }

    pub fn finish_rewrites(&mut self, at: usize) {
        self.follow_compaction(at);
        for begin in [
            Self::begin_round,
            Self::begin_merges,
            Self::begin_conversions,
        ] {
            begin(self, at);
            while self.advance_jobs(at) {}
        }
    }

    fn advance_job(&mut self, at: usize) {
        let running = &mut self.brokers[at % 3].jobs.running;
        if running.is_empty() {
            return;
        }
        let mut job = running.swap_remove(self.mixing.random_range(0..running.len()));
        let result = self.send(at, &mut job);
        if result.is_ok() && !job.requests.is_empty() {
            return self.brokers[at % 3].jobs.running.push(job);
        }
        for (at, task) in job.members {
            let done = Event::Done(task, result.clone().map(|()| Outcome::Done));
            self.replicas[at].pending.push(Pending::Result(done));
        }
    }

    fn send(&mut self, at: usize, job: &mut Job) -> Result<(), String> {
        let fails = !self.is_healed && self.mixing.random_range(0..40) == 0;
        let late = match job.requests.pop_front().unwrap() {
            request @ Request::Put(_, began)
                if self.store_hangs() && !self.has_timed_out(began) =>
            {
                job.requests.push_front(request);
                return Ok(());
            }
            Request::Commit(command) if fails => Late::Commit(command),
            Request::Commit(command) => {
                let result = self.submit(*command).and_then(|answer| match answer {
                    Answer::Results(results) => results
                        .into_iter()
                        .try_for_each(|r| r.map_err(|e| e.to_string())),
                    _ => Ok(()),
                });
                self.hear(at);
                self.count("rejected", result.is_err());
                return result;
            }
            Request::Put(objects, began)
                if fails || self.store_is_down || self.has_timed_out(began) =>
            {
                Late::Put(objects, began)
            }
            Request::Put(objects, _) => {
                self.bucket.put(objects);
                return Ok(());
            }
            Request::Rewrite(rewriter, inputs, round) => {
                let requests = self
                    .rewrite(&rewriter, &inputs, round)
                    .ok_or("an input is gone")?;
                job.requests = requests.into_iter().chain(job.requests.drain(..)).collect();
                return Ok(());
            }
        };
        self.late
            .extend(self.mixing.random::<bool>().then_some(late));
        Err("timed out".into())
    }

    fn rewriter(&self, at: usize) -> Option<Rewriter> {
        let leader = (broker_id(at), self.replicas[at].leads?);
        let image = self.brokers[at % 3].image.clone();
        image.remote_log(self.id(at))?;
        let leads = leads_tier(
            &image,
            self.id(at),
            leader,
            tiering_epoch(&image, self.id(at)),
        );
        leads.then_some(Rewriter {
            at,
            image,
            leader,
            converts_to: None,
        })
    }

    fn request(&self, rewriter: &Rewriter, action: TierAction) -> TierRequest {
        TierRequest::new(
            &rewriter.image,
            self.id(rewriter.at),
            rewriter.leader,
            action,
        )
    }

    fn commit_of(&self, rewriter: &Rewriter, action: TierAction) -> Request {
        Request::Commit(Box::new(self.request(rewriter, action).into()))
    }

    fn new_id(&mut self, at: usize) -> RemoteLogSegmentId {
        let random = Uuid::from_u128(self.mixing.random());
        self.brokers[at % 3].image.next_segment_id(random)
    }

    /// Whether the broker may begin a bundle. The broker abandons those that it has left unfinished.
    fn take_bundle_turn(&mut self, at: usize) -> bool {
        let broker = &self.brokers[at % 3];
        if !broker.up || broker.jobs.writes_bundle() {
            return false;
        }
        for bundle in broker.image.clone().bundles() {
            if bundle.state == BundleState::Started && bundle.broker_id == broker_id(at) {
                self.submit(BundleCommand::Abandon(bundle.id)).unwrap();
            }
        }
        true
    }

    fn begin_bundle(&mut self, at: usize) {
        if self.brokers[at % 3].jobs.waiting.is_empty() || !self.take_bundle_turn(at) {
            return;
        }
        let waiting = std::mem::take(&mut self.brokers[at % 3].jobs.waiting);
        self.count("shared bundles", waiting.len() > 1);
        let mut segments = Vec::new();
        for (at, _, requests) in &waiting {
            segments.extend(requests.iter().map_while(|request| {
                let TierAction::FinishUpload(entry) = &request.action else {
                    unreachable!("{request:?}")
                };
                let object = self.segment_object(*at, entry)?;
                self.check_upload(*at, entry);
                Some((request.clone(), object))
            }));
        }
        let members = waiting
            .into_iter()
            .map(|(at, task, _)| (at, task))
            .collect();
        self.write_bundle(at, segments, members);
    }

    /// Each request gets the entry of its object.
    fn write_bundle(
        &mut self,
        at: usize,
        segments: Vec<(TierRequest, Object)>,
        members: Vec<(usize, Task)>,
    ) {
        let bundle = SegmentBundle::started(self.new_id(at), None, broker_id(at));
        let mut builder = BundleBuilder::new(bundle.clone(), 0);
        let mut requests = Vec::new();
        let mut objects = Vec::new();
        for (mut request, mut object) in segments {
            let random = Uuid::from_u128(self.mixing.random());
            object.entry.id = RemoteLogSegmentId::numbered(bundle.id.upload_number(), random);
            let log = vec![1; object.entry.log_bytes() as usize];
            let entry = builder.add(object.entry, &log, &[1]);
            objects.push(Object::segment(&entry, object.records, object.lineage));
            if let TierAction::FinishUpload(output)
            | TierAction::Replace(Replacement { output, .. }) = &mut request.action
            {
                *output = entry;
            }
            requests.push(request);
        }
        let requests = [
            Request::Commit(Box::new(BundleCommand::Start(bundle).into())),
            Request::Put(objects, self.now),
            Request::Commit(Box::new(
                BundleCommand::Finish(builder.finish().0, requests).into(),
            )),
        ];
        self.brokers[at % 3].jobs.running.push(Job {
            claim: None,
            requests: requests.into(),
            members,
        });
    }

    fn begin_merges(&mut self, at: usize) {
        if !self.take_bundle_turn(at) {
            return;
        }
        let broker = &mut self.brokers[at % 3];
        broker
            .jobs
            .dead_bytes
            .update(&broker.image, 60_000, self.now);
        let rewriters: Vec<_> = self
            .neighbours(at)
            .filter_map(|at| self.rewriter(at))
            .collect();
        let mut bundled = Vec::new();
        for rewriter in rewriters {
            let at = rewriter.at;
            let log = rewriter.image.remote_log(self.id(at)).unwrap();
            let dead_bytes = &self.brokers[at % 3].jobs.dead_bytes;
            for merge in plan_merges(log, &self.bundle_rules(at), dead_bytes, self.now) {
                self.count("merged", merge.inputs.len() > 1);
                if !merge.is_bundled {
                    self.claim(
                        at,
                        vec![Request::Rewrite(rewriter.clone(), merge.inputs, None)],
                    );
                } else if let Some(object) =
                    self.output(&rewriter, &merge.inputs, &DeadRecords::default())
                {
                    let replacement = Replacement::of(&merge.inputs, object.entry.clone());
                    bundled.push((
                        self.request(&rewriter, TierAction::Replace(replacement)),
                        object,
                    ));
                }
            }
        }
        if !bundled.is_empty() {
            self.write_bundle(at, bundled, Vec::new());
        }
    }

    /// A partition has one rewrite at a time.
    fn claim(&mut self, at: usize, requests: Vec<Request>) {
        let jobs = &mut self.brokers[at % 3].jobs;
        if !jobs.rewrites(at) {
            jobs.running.push(Job {
                claim: Some(at),
                requests: requests.into(),
                ..Job::default()
            });
        }
    }

    /// Returns whether the replica leads, and has no other rewrite.
    pub fn convert(&mut self, at: usize, runs: Vec<Inputs>, format: RemoteFormat) -> bool {
        let is_free = !self.brokers[at % 3].jobs.rewrites(at);
        let Some(mut rewriter) = self.rewriter(at).filter(|_| is_free) else {
            return false;
        };
        rewriter.converts_to = Some(format);
        let rewrite = |inputs| Request::Rewrite(rewriter.clone(), inputs, None);
        self.claim(at, runs.into_iter().rev().map(rewrite).collect());
        true
    }

    fn begin_round(&mut self, at: usize) {
        if let Some(requests) = self.plan_round(at) {
            self.claim(at, requests);
        }
    }

    fn plan_round(&mut self, at: usize) -> Option<Vec<Request>> {
        let rules = RoundRules::of(self.config(at), 0)?;
        let rewriter = self.rewriter(at)?;
        let log = rewriter.image.remote_log(self.id(at))?;
        let state = rewriter.image.compaction(self.id(at));
        let start = self.replicas[at].disk.log_start;
        let end = Some(log.covered_until(start)).filter(|end| *end >= state.cleaned_offset)?;
        let entries = log
            .readable()
            .filter(|e| e.end_offset > start && e.base_offset < end && !e.is_gap());
        let mut segments = entries
            .map(|entry| self.bucket.segments_of(entry))
            .collect::<Option<Vec<_>>>()?
            .concat();
        segments.sort_by_key(|segment| (segment.base_offset, segment.id));
        let removal_offset =
            rules.removal_offset(&state, self.cleaned_by_replicas(at).min(end), self.now);
        let plan = RoundPlan::new(&segments, &state, &rules, removal_offset, self.now)?;
        let groups = overlap_groups(&segments, &plan);
        let dead = Arc::new(self.survey(&groups, plan, &state)?);
        let rewrites = plan_rewrites(&groups, &plan, &rules, &dead);
        let fence = rewriter.image.compaction_fence(self.id(at));
        let mut requests = vec![self.commit_of(&rewriter, TierAction::AdvanceLogStart(start))];
        for inputs in &rewrites.outputs {
            self.count("compacted", true);
            self.count(
                "bundled segment compacted",
                inputs.iter().any(|input| input.bundle().is_some()),
            );
            requests.push(Request::Rewrite(
                rewriter.clone(),
                inputs.clone(),
                Some((dead.clone(), fence.clone())),
            ));
        }
        let state = plan.state_after(&state, &dead, &rewrites, self.now);
        requests.push(self.commit_of(&rewriter, TierAction::FinishCompaction(fence, state)));
        Some(requests)
    }

    fn survey(
        &mut self,
        groups: &[&[RemoteLogSegmentMetadata]],
        plan: RoundPlan,
        state: &strandline_metadata::CompactionState,
    ) -> Option<DeadRecords> {
        let mut survey = Survey::new(plan, self.mixing.random_range(0..1500)).after(state, groups);
        loop {
            for group in groups.iter().rev() {
                for segment in *group {
                    let records = (segment.base_offset..segment.end_offset)
                        .zip(&self.bucket.get(segment)?.records);
                    for (offset, record) in records.filter(|(_, record)| !record.is_removed) {
                        let hash = KeyHash::of(segment.partition.topic_id, &[record.key]);
                        match record.kind {
                            Kind::Marker => survey.note_marker(7, offset),
                            Kind::Tombstone => survey.note_tombstone(hash, offset),
                            Kind::Value => survey.note_value(hash, offset),
                            Kind::InTransaction => {
                                survey.note_transactional(7, offset);
                                survey.note_value(hash, offset);
                            }
                        }
                    }
                }
                survey.end_group(group[0].base_offset);
            }
            if let Some(dead) = survey.end_pass() {
                return Some(dead);
            }
            self.count("several passes", true);
        }
    }

    fn rewrite(
        &mut self,
        rewriter: &Rewriter,
        inputs: &Inputs,
        round: Option<(Arc<DeadRecords>, CompactionFence)>,
    ) -> Option<Vec<Request>> {
        let mut requests = Vec::new();
        for entry in self.heard_log(rewriter.at)?.clone().readable() {
            let offsets = entry.base_offset..entry.end_offset;
            if entry.page().is_some()
                && inputs
                    .iter()
                    .any(|input| offsets.contains(&input.base_offset))
            {
                let segments = self.bucket.page(entry)?.left(entry).to_vec();
                requests.push(
                    self.commit_of(rewriter, TierAction::ExpandPage(entry.clone(), segments)),
                );
                self.count("page expanded", true);
            }
        }
        let (dead, fence) = round.unzip();
        let mut object = self.output(rewriter, inputs, &dead.unwrap_or_default())?;
        requests.push(self.commit_of(rewriter, TierAction::StartRewrite(object.entry.clone())));
        object.entry.state = RemoteLogSegmentState::CopySegmentFinished;
        object.entry.contents = Contents::own((object.entry.log_bytes(), 1), (1, 1));
        let replacement = Replacement {
            fence,
            ..Replacement::of(inputs, object.entry.clone())
        };
        requests.push(Request::Put(vec![object], self.now));
        requests.push(self.commit_of(rewriter, TierAction::Replace(replacement)));
        Some(requests)
    }

    /// The unfinished segment that is to replace the inputs.
    fn output(
        &mut self,
        rewriter: &Rewriter,
        inputs: &Inputs,
        dead: &DeadRecords,
    ) -> Option<Object> {
        let mut records = Vec::new();
        let mut end_offset = inputs[0].base_offset;
        for input in inputs {
            for offset in end_offset..input.end_offset {
                let mut record = self.bucket.record(input, offset)?;
                record.is_removed |= dead.contains(offset);
                records.push(record);
            }
            end_offset = end_offset.max(input.end_offset);
        }
        let last = inputs.iter().max_by_key(|input| input.end_offset)?;
        let mut lineage = self.bucket.get(last)?.lineage.clone();
        lineage.truncate_from_end(end_offset);
        let kept = records.iter().filter(|record| !record.is_removed).count() as u64;
        let bytes = (kept * self.replicas[rewriter.at].disk.record_bytes).max(1);
        let mut formats = inputs.iter().map(|input| input.id.format());
        let format = rewriter
            .converts_to
            .or(formats.find(|one| one.is_parquet()));
        let id = self
            .new_id(rewriter.at)
            .in_format(format.unwrap_or_default());
        let entry = output_of(
            inputs,
            id,
            rewriter.leader,
            Contents::own((bytes, 0), (0, 0)),
        )?;
        self.count("clone rewritten", self.partitions[rewriter.at / 3].is_clone);
        Some(Object::segment(&entry, records, lineage).with_rows(self.heard_log(rewriter.at)))
    }
}
