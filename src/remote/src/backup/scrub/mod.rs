//! Reads every object that the metadata name, compares it with its recorded checksum, and repairs it.
//!
//! A pass is a sequence of short steps. The caller holds the cursor, so the broker keeps no state.
//! A fault counts only if current metadata still name the object, so retention causes no alarm.
//! A repair overwrites only an object that is faulty, and deletes nothing.
//! Throttling that outlasts the caller's deadline ends the step with an error, and is never a fault.
//!
//! | module | job |
//! |---|---|
//! | `inspection` | checks one object, and names its fault |
//! | `segments` | walks segments and manifest pages |
//! | `points` | walks restore points and bundles |
//! | `copies` | finds the same batches in replicas, bundles and remote segments |
//! | `repair` | writes log objects again, and has pages rebuilt |
//! | `bundled` | replaces a faulty segment of a segment bundle |
//! | `parquet` | replaces a faulty Parquet file |
//! | `side` | rebuilds a side object from its log object |
//! | `background`, `schedule` | the task that scrubs within a budget |
//! | `segment_repair` | the task that repairs local segments |
//! | `verify` | checks the sizes of objects, and manifest pages against side objects |

pub(crate) mod background;
mod bundled;
mod copies;
mod inspection;
mod parquet;
mod points;
mod repair;
mod report;
pub(crate) mod schedule;
pub(crate) mod segment_repair;
mod segments;
mod side;
pub(crate) mod verify;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use strandline_metadata::ClusterImage;
use strandline_metadata::config::keys;
use strandline_metadata::controller::RecoveryCommand;
use strandline_metadata::features::{LEVEL_3, STRANDLINE_VERSION};
use strandline_metadata::recovery::ScrubState;
use strandline_node::runtime::clock::now_ms;
use strandline_tiering::cost::{Archive, ClassPrices, PriceSheet, SCRUB_OBJECT_BYTES};
use strandline_tiering::meter::as_check;
use strandline_tiering::restore_point::Run;
use strandline_tiering::store::RemoteStore;
use strandline_types::{RemoteLogSegmentMetadata, TopicIdPartition};

use self::inspection::{Grace, Target};
use self::report::{Cursor, Position};
use crate::{Recovery, RecoveryError};

pub use report::{Fault, FaultKind, ScrubReport};

/// A step ends after so many bytes. Each object adds some, for its request.
const STEP_BYTES: u64 = 64 << 20;
/// However short the interval, a pass reaches its segments.
const MIN_POINTS_PAUSE_MS: i64 = 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrubMode {
    Check,
    Repair,
    /// Checks one object at a time.
    Background,
}

#[derive(Default)]
pub struct Scrubber {
    pub objects: AtomicU64,
    pub bytes: AtomicU64,
    pub repairs: AtomicU64,
    /// Steps run one at a time, which bounds their memory, and lets repairs share one scratch file.
    turn: tokio::sync::Mutex<()>,
    grace: Grace,
}

pub(crate) struct Step<'a> {
    recovery: &'a Arc<Recovery>,
    image: Arc<ClusterImage>,
    mode: ScrubMode,
    report: ScrubReport,
    prices: PriceSheet,
    /// The runs of one partition in all restore points, once a repair has needed them.
    runs: Option<(TopicIdPartition, Vec<Run>)>,
    /// The error of a source of batches that the store has throttled.
    throttled_source: Option<String>,
}

impl Step<'_> {
    fn store(&self) -> &RemoteStore {
        &self.recovery.tier.store
    }

    fn grace(&self) -> &Grace {
        &self.recovery.scrubber.grace
    }

    /// An object of the default class.
    fn count(&mut self, bytes: u64) {
        self.count_in(self.prices.class(None), bytes);
    }

    fn count_in(&mut self, class: ClassPrices, bytes: u64) {
        // A segment has two objects.
        self.report.dollars += Archive::of(bytes as f64, 0.5, class).read_dollars;
        self.report.objects = self.report.objects.saturating_add(1);
        self.report.bytes = self.report.bytes.saturating_add(bytes);
    }

    fn is_full(&self) -> bool {
        cost(&self.report) >= STEP_BYTES
    }
}

fn first_point(image: &ClusterImage) -> Position {
    Position::Points {
        checked: 0,
        last: image.recovery().state.last_id,
        bundle: None,
    }
}

fn cost(report: &ScrubReport) -> u64 {
    let request_bytes = report.objects.saturating_mul(SCRUB_OBJECT_BYTES);
    report.bytes.saturating_add(request_bytes)
}

impl Recovery {
    /// One step of a pass over one topic, or over all topics and restore points.
    pub async fn scrub(
        self: &Arc<Self>,
        mode: ScrubMode,
        topic: Option<&str>,
        cursor: Option<&str>,
    ) -> Result<ScrubReport, RecoveryError> {
        let is_new = cursor.is_none();
        let cursor = cursor.map_or(Some(Cursor::default()), Cursor::parse);
        let mut cursor = cursor.ok_or_else(|| {
            RecoveryError::Invalid("the cursor is not one that a scrub has returned".into())
        })?;
        let _turn = self.scrubber.turn.lock().await;
        if is_new {
            self.scrubber.grace.renew();
        }
        if mode == ScrubMode::Repair && self.image().recovery().is_read_only() {
            return Err(RecoveryError::ReadOnly);
        }
        let image = self.current_image().await?;
        let topic = topic.map(|name| image.topic(name).map(|topic| topic.id).ok_or(name));
        let topic = topic.transpose().map_err(RecoveryError::no_topic)?;
        let points = first_point(&image);
        let mut step = self.step(image, mode).await;
        step.report.total_segments = step
            .logs(topic)
            .iter()
            .flat_map(|(_, log)| log.readable())
            .map(RemoteLogSegmentMetadata::segment_count)
            .sum();
        // A pass may take years within its budget, and restore points are cheap.
        let interval_ms = self
            .node
            .config()
            .number_of(keys::STRANDLINE_REMOTE_SCRUB_INTERVAL_MS);
        if let Position::Segments(from) = cursor.position
            && mode == ScrubMode::Background
            && cursor.points_ms.is_none_or(|at| {
                now_ms().abs_diff(at) >= interval_ms.max(MIN_POINTS_PAUSE_MS) as u64
            })
        {
            cursor.position = points.before(from);
            cursor.points_ms = Some(now_ms());
        }
        let ends_with_points = topic.is_none() && mode != ScrubMode::Background;
        let checking = async {
            Ok::<_, RecoveryError>(match cursor.position {
                Position::Segments(from) => step
                    .check_segments(topic, from)
                    .await?
                    .or(ends_with_points.then_some(points)),
                Position::Points {
                    checked,
                    last,
                    bundle,
                } => step.check_points(checked, last, bundle).await?,
                Position::PointsBefore {
                    checked,
                    last,
                    bundle,
                    segment,
                } => {
                    let next = step.check_points(checked, last, bundle).await?;
                    Some(next.map_or(Position::Segments(segment), |points| points.before(segment)))
                }
            })
        };
        let next = as_check(Box::pin(checking)).await?;
        let mut report = step.report;
        self.note(&report);
        cursor.faults = cursor.faults.saturating_add(report.unrepaired() as u64);
        report.next = next.map(|position| Cursor { position, ..cursor }.to_text());
        if mode == ScrubMode::Background
            || mode == ScrubMode::Repair && topic.is_none() && next.is_none()
        {
            self.commit_progress(report.next.clone(), cursor.faults)
                .await?;
        } else if mode == ScrubMode::Check {
            self.raise_faults(report.unrepaired() as u64).await?;
        }
        Ok(report)
    }

    async fn step(self: &Arc<Self>, image: Arc<ClusterImage>, mode: ScrubMode) -> Step<'_> {
        Step {
            recovery: self,
            image,
            mode,
            report: ScrubReport::default(),
            prices: self.prices().await,
            runs: None,
            throttled_source: None,
        }
    }

    /// Checks the segments whose objects a listing lacks, and reports their faults as a scrub does.
    pub(crate) async fn check_suspects(
        self: &Arc<Self>,
        suspects: &[RemoteLogSegmentMetadata],
    ) -> Result<Vec<Fault>, RecoveryError> {
        if suspects.is_empty() {
            return Ok(Vec::new());
        }
        let mut step = self.step(self.image(), ScrubMode::Check).await;
        step.check_targets(suspects.iter().flat_map(Target::all_of).collect())
            .await?;
        self.note(&step.report);
        self.raise_faults(step.report.unrepaired() as u64).await?;
        Ok(step.report.faults)
    }

    /// The faults of the restore points and their bundles.
    pub(crate) async fn scrub_points(self: &Arc<Self>) -> Result<Vec<Fault>, RecoveryError> {
        let first = Cursor {
            position: first_point(&self.image()),
            ..Cursor::default()
        };
        let mut next = Some(first.to_text());
        let mut faults = Vec::new();
        while let Some(cursor) = next {
            let step = self.scrub(ScrubMode::Check, None, Some(&cursor)).await?;
            faults.extend(step.faults);
            next = step.next;
        }
        Ok(faults)
    }

    /// A check never lowers the count, because its caller chooses the cursor.
    async fn raise_faults(&self, faults: u64) -> Result<(), RecoveryError> {
        let image = self.image();
        let before = &image.recovery().state.scrub;
        if faults > before.faults && image.feature_level(STRANDLINE_VERSION) >= LEVEL_3 {
            let mut state = before.clone();
            state.faults = faults;
            self.commit(RecoveryCommand::NoteScrub(state)).await?;
        }
        Ok(())
    }

    fn note(&self, report: &ScrubReport) {
        let totals = &self.scrubber;
        totals.objects.fetch_add(report.objects, Ordering::Relaxed);
        totals.bytes.fetch_add(report.bytes, Ordering::Relaxed);
        for fault in &report.faults {
            let repairs = fault.repaired_from.is_some().into();
            totals.repairs.fetch_add(repairs, Ordering::Relaxed);
            tracing::warn!(object = fault.object, kind = %fault.kind, repaired_from = fault.repaired_from, dropped = fault.dropped, "a scrub has found a faulty object");
        }
    }

    async fn commit_progress(
        &self,
        cursor: Option<String>,
        faults: u64,
    ) -> Result<(), RecoveryError> {
        let image = self.image();
        let before = &image.recovery().state.scrub;
        let state = match cursor {
            Some(_) => ScrubState {
                cursor,
                faults: faults.max(before.faults),
                finished_ms: before.finished_ms,
            },
            None => ScrubState {
                cursor,
                faults,
                finished_ms: Some(now_ms()),
            },
        };
        if image.feature_level(STRANDLINE_VERSION) >= LEVEL_3 {
            self.commit(RecoveryCommand::NoteScrub(state)).await?;
        }
        Ok(())
    }
}
