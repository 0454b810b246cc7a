//! The state machine of one tiered partition: `(state, event, now) → effects`. Pure; the broker and the simulator execute the
//! effects.
//!
//! Every decision follows from an [`Observation`] of committed metadata and of the local log. The machine remembers only its
//! actions in progress, so a crash between any two effects needs no recovery:
//!
//! | last effect before a crash | what is left | what follows |
//! |---|---|---|
//! | upload announced, or objects written | an unfinished entry | the next leader abandons it |
//! | upload finished | the segment in both tiers | local retention |
//! | log start offset committed | records below it | the next leader raises its log start |
//! | entries released | unreadable objects | the [collector](crate::collector) deletes them |
//!
//! A leader makes entries unreadable and never deletes an object. [`take_over`] runs before a replica leads.

mod eviction;
mod explanation;
mod growth;
mod idle;
mod observation;
mod outage;
mod pages;
mod retention;
mod takeover;
mod uploads;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use strandline_metadata::controller::{Command, TierRequest};
use strandline_types::{
    LeaderEpoch, Offset, RemoteLogSegmentId, RemoteLogSegmentMetadata, TimestampMs,
};
use thiserror::Error;

use crate::manifest::ManifestPage;
use crate::reconciliation::Election;
pub use eviction::{DiskUse, plan_eviction};
pub use explanation::Explanation;
#[doc(hidden)]
pub use growth::{GrowthSample, LogGrowth};
pub use observation::{LocalReplica, Observation, Role, Sealed, is_urgent};
#[doc(hidden)]
pub use outage::{Outage, OutageObstacle, StoreWarnings, plan_outage_eviction};
use pages::Draft;
pub use takeover::{Takeover, start_after_disabling, take_over};
use uploads::Uploads;

/// A unit of work with its own errors and its own back-off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    /// Follow the decision that disabled tiering.
    DeleteEverything,
    /// Abandon uploads that no process continues, and hand the segments of released pages to the collector.
    FinishDeletions,
    ApplyRetention,
    /// Move the metadata of old segments into the bucket.
    WritePages,
    /// Seal the active segment if all of it has expired.
    Roll,
    Copy,
    TrimLocal,
}

/// The steps of a lane run one after the other; lanes do not wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Metadata,
    Upload,
    Local,
}

impl Step {
    pub const ALL: [Self; 7] = [
        Self::DeleteEverything,
        Self::FinishDeletions,
        Self::ApplyRetention,
        Self::WritePages,
        Self::Roll,
        Self::Copy,
        Self::TrimLocal,
    ];

    /// For log lines and `tier status`.
    pub fn name(self) -> &'static str {
        match self {
            Self::FinishDeletions => "finish deletions",
            Self::DeleteEverything => "delete everything",
            Self::Roll => "roll",
            Self::Copy => "copy",
            Self::TrimLocal => "local retention",
            Self::ApplyRetention => "retention",
            Self::WritePages => "manifest pages",
        }
    }

    fn lane(self) -> Lane {
        match self {
            Self::Roll | Self::Copy => Lane::Upload,
            Self::TrimLocal => Lane::Local,
            _ => Lane::Metadata,
        }
    }
}

/// Names an action in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    Step(Step),
    Upload(RemoteLogSegmentId),
}

#[derive(Clone, Debug)]
pub enum Event {
    /// These steps may run: the interval has passed, or their back-off has.
    Due(BTreeSet<Step>),
    /// After an error the action may still take effect.
    Done(Task, Result<Outcome, String>),
}

#[derive(Clone, Debug)]
pub enum Outcome {
    Done,
    /// The entry with the lengths and checksums of its objects.
    Uploaded(Box<RemoteLogSegmentMetadata>),
    Page(Arc<ManifestPage>),
    /// The store responds, and the page is missing or corrupt.
    PageLost,
}

#[derive(Clone, Debug)]
pub enum Effect {
    /// The caller runs the action, and reports its result with [`Event::Done`].
    Run(Task, Action),
    Ended(Step, Result<(), String>),
    SegmentCopied,
    /// A lost page has a replacement.
    PageRebuilt(RemoteLogSegmentId),
}

#[derive(Clone, Debug)]
pub enum Action {
    /// Succeeds when the local image contains the decision.
    Commit(Box<Command>),
    /// As `Commit`, once the broker has a free upload slot. The upload that follows keeps the slot.
    Announce(Box<Command>),
    UploadSegment(Box<RemoteLogSegmentMetadata>),
    /// Uploads and commits these segments in the next bundle. Each request is a `FinishUpload` that still lacks its extents.
    AddToBundle(Vec<TierRequest>),
    UploadPage(Box<RemoteLogSegmentMetadata>, Arc<ManifestPage>),
    ReadPage(Box<RemoteLogSegmentMetadata>),
    /// Reads the segments of a lost page from their side objects.
    RebuildPage(Box<RemoteLogSegmentMetadata>),
    /// Skipped if the replica has left this leader epoch.
    ChangeLog(LeaderEpoch, LogChange),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogChange {
    AdvanceLogStart(Offset),
    DeleteLocalSegments {
        below: Offset,
    },
    RollIfExpired {
        retention_ms: i64,
    },
    /// Take the leader epochs of the remote segments, where the records are the same.
    RepairEpochs(Election),
}

/// The reason why a step ends early. The released [`Event`] and [`Effect`] carry its text.
#[derive(Debug, Error)]
enum StepError {
    /// The text of an [`Event::Done`].
    #[error("{0}")]
    Action(String),
    #[error("{0} had no effect")]
    NoEffect(&'static str),
    #[error("manifest page {0} is missing or corrupt")]
    PageLost(RemoteLogSegmentId),
    #[error("entries that no page can hold")]
    NotPageable,
    #[error("an empty page")]
    EmptyPage,
    #[error(
        "offset {0} has no copy although later offsets have one; the local segments stay until it \
         is uploaded, which needs strandline.version 3"
    )]
    Uncopied(Offset),
}

/// The next action of a step; `None` ends the step.
type Plan = Result<Option<Action>, StepError>;

/// The memory of a step between its actions.
#[derive(Debug, Default)]
struct Progress {
    is_waiting: bool,
    /// The changes of the local log that this run of the step has asked for.
    changes: Vec<LogChange>,
    /// The page that was asked for last.
    reading: Option<RemoteLogSegmentId>,
    /// `None`: the page is lost.
    pages: BTreeMap<RemoteLogSegmentId, Option<Arc<ManifestPage>>>,
    draft: Option<Draft>,
}

#[derive(Debug)]
pub struct PartitionMachine {
    ids: SmallRng,
    due: BTreeSet<Step>,
    /// Boxed, because a node of the map allocates eleven values, and each partition has a machine.
    running: BTreeMap<Lane, (Step, Box<Progress>)>,
    uploads: Uploads,
}

fn new_id(ids: &mut SmallRng) -> RemoteLogSegmentId {
    RemoteLogSegmentId(uuid::Builder::from_random_bytes(ids.random()).into_uuid())
}

impl PartitionMachine {
    /// The ids of uploads derive from `seed`, which no other machine may have.
    pub fn new(seed: [u8; 32]) -> Self {
        Self {
            ids: SmallRng::from_seed(seed),
            due: BTreeSet::new(),
            running: BTreeMap::new(),
            uploads: Uploads::default(),
        }
    }

    /// An idle machine has no state, and may be dropped.
    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether the next event may start an upload even if it is no [`Event::Due`].
    pub fn may_upload(&self) -> bool {
        self.running.contains_key(&Lane::Upload)
    }

    /// While this holds, the log cleaner must leave the sealed segments alone.
    pub fn is_uploading(&self) -> bool {
        !self.uploads.is_empty()
    }

    /// `seen` must be newer than the event.
    pub fn handle(&mut self, event: Event, seen: &Observation, now: TimestampMs) -> Vec<Effect> {
        let mut effects = Vec::new();
        match event {
            Event::Due(steps) => self.due.extend(steps),
            Event::Done(Task::Upload(id), result) => {
                if self.uploads.complete(id, result.map_err(StepError::Action)) {
                    effects.push(Effect::SegmentCopied);
                    // A long backlog uses up local space.
                    self.due.insert(Step::TrimLocal);
                }
            }
            Event::Done(Task::Step(step), result) => {
                self.complete(step, result.map_err(StepError::Action), &mut effects);
            }
        }
        // A step that ends may make one of a later lane due.
        for lane in [Lane::Upload, Lane::Metadata, Lane::Local] {
            self.advance(lane, seen, now, &mut effects);
        }
        effects
    }

    fn complete(
        &mut self,
        step: Step,
        result: Result<Outcome, StepError>,
        effects: &mut Vec<Effect>,
    ) {
        let Some((_, progress)) = self.running.get_mut(&step.lane()) else {
            return;
        };
        progress.is_waiting = false;
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(error) => return self.end(step, Err(error), effects),
        };
        match (progress.reading.take(), outcome) {
            (Some(id), Outcome::Page(page)) => drop(progress.pages.insert(id, Some(page))),
            (Some(id), _) => drop(progress.pages.insert(id, None)),
            (None, outcome) => pages::complete(progress, outcome, effects),
        }
    }

    fn end(&mut self, step: Step, result: Result<(), StepError>, effects: &mut Vec<Effect>) {
        self.running.remove(&step.lane());
        if result.is_err() {
            // The back-off decides when the step runs again.
            self.due.remove(&step);
            if matches!(step, Step::Copy | Step::WritePages) {
                self.due.insert(Step::FinishDeletions);
            }
        }
        let result = result.map_err(|error| error.to_string());
        effects.push(Effect::Ended(step, result));
    }

    /// Runs the steps of a lane until one has to wait.
    fn advance(
        &mut self,
        lane: Lane,
        seen: &Observation,
        now: TimestampMs,
        effects: &mut Vec<Effect>,
    ) {
        loop {
            if !self.running.contains_key(&lane) {
                let Some(step) = self.due.iter().copied().find(|step| step.lane() == lane) else {
                    return;
                };
                self.due.remove(&step);
                self.running.insert(lane, (step, Box::default()));
            }
            let Some((step, progress)) = self.running.get_mut(&lane) else {
                return;
            };
            if progress.is_waiting {
                return;
            }
            let step = *step;
            let plan = match step {
                Step::DeleteEverything => Ok(retention::disable(seen, now)),
                Step::FinishDeletions => {
                    retention::finish_deletions(seen, progress, &self.uploads, now)
                }
                Step::ApplyRetention => retention::expire(seen, progress, now),
                Step::WritePages => pages::write(seen, progress, &mut self.ids, now),
                Step::Roll => Ok(retention::roll(seen, progress)),
                Step::Copy => self.uploads.advance(seen, &mut self.ids, now, effects),
                Step::TrimLocal => retention::trim(seen, progress, now),
            };
            match plan.and_then(|action| progress.begin(action)) {
                Ok(Some(action)) => return effects.push(Effect::Run(Task::Step(step), action)),
                Ok(None) if step == Step::Copy && !self.uploads.is_empty() => return,
                ended => self.end(step, ended.map(drop), effects),
            }
        }
    }
}

impl Progress {
    /// Notes an action. A change of the log that was made and is still needed ends the step, which would otherwise spin.
    fn begin(&mut self, action: Option<Action>) -> Plan {
        match &action {
            None => return Ok(None),
            Some(Action::ChangeLog(_, change)) if self.changes.contains(change) => {
                let attempt = match change {
                    LogChange::AdvanceLogStart(_) => "advancing the log start offset",
                    LogChange::DeleteLocalSegments { .. } => "deleting local segments",
                    LogChange::RollIfExpired { .. } => "rolling the active segment",
                    LogChange::RepairEpochs(_) => "repairing the leader epochs",
                };
                return Err(StepError::NoEffect(attempt));
            }
            Some(Action::ChangeLog(_, change)) => {
                // Only the latest of a kind can repeat itself.
                let kind = std::mem::discriminant(change);
                self.changes.retain(|c| std::mem::discriminant(c) != kind);
                self.changes.push(*change);
            }
            Some(Action::ReadPage(entry) | Action::RebuildPage(entry)) => {
                self.reading = Some(entry.id);
            }
            Some(_) => {}
        }
        self.is_waiting = true;
        Ok(action)
    }
}
