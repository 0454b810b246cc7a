//! The scrub that runs in steps within a rate and a budget, once in each interval.

use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::runtime::clock::{monotonic, now_ms};
use strandline_node::tasks::{Scope, Task};
use strandline_tiering::cost::{CheckBudget, CheckSchedule};
use strandline_types::MonotonicMs;

use super::report::{Cursor, Position};
use super::{ScrubMode, cost};
use crate::{Recovery, RecoveryError};

/// The first pass of a cluster begins after the interval, or after this time.
const FIRST_PASS_MS: i64 = 86_400_000;
/// The scrub may spend this much ahead of its budget.
const CREDIT_DOLLARS: f64 = 0.02;
/// The schedule follows a change of the settings at once, and the size of the bucket after this time.
const SCHEDULE_MS: i64 = 60_000;

pub struct BackgroundScrub {
    recovery: Arc<Recovery>,
    started: MonotonicMs,
    /// The start and the bytes of the last step.
    last_step: (MonotonicMs, u64),
    /// The dollars that the scrub had spent ahead of its budget at the last step.
    debt: f64,
    schedule: CheckSchedule,
    scheduled: Option<(MonotonicMs, CheckBudget)>,
}

impl BackgroundScrub {
    pub fn new(recovery: Arc<Recovery>) -> Self {
        Self {
            recovery,
            started: monotonic(),
            last_step: (monotonic(), 0),
            debt: 0.0,
            schedule: CheckSchedule::default(),
            scheduled: None,
        }
    }

    fn seconds_since_step(&self) -> f64 {
        monotonic().ms_since(self.last_step.0) as f64 / 1000.0
    }

    fn debt_now(&self) -> f64 {
        (self.debt - self.seconds_since_step() * self.schedule.read_dollars_per_second).max(0.0)
    }
}

impl Task for BackgroundScrub {
    const NAME: &str = "scrub";
    const SCOPE: Scope = Scope::FirstBroker;
    const BACKOFF: Option<(Duration, Duration)> =
        Some((Duration::from_secs(60), Duration::from_secs(600)));
    type Error = RecoveryError;

    async fn wait(&mut self, node: &Node) {
        tokio::time::sleep(Self::INTERVAL).await;
        let budget = CheckBudget::of(&node.config());
        let is_old = |(at, before)| before != budget || monotonic().ms_since(at) >= SCHEDULE_MS;
        if node.is_first_broker() && self.scheduled.is_none_or(is_old) {
            self.schedule = self.recovery.check_schedule().await;
            self.scheduled = Some((monotonic(), budget));
        }
    }

    fn is_due(&mut self, node: &Node) -> bool {
        let config = node.config();
        let image = node.quorum.image();
        let state = &image.recovery().state.scrub;
        let interval = config.number_of(keys::STRANDLINE_REMOTE_SCRUB_INTERVAL_MS);
        let is_pass_due = state.cursor.is_some()
            || match state.finished_ms {
                Some(at) => now_ms().abs_diff(at) as f64 >= self.schedule.pause_seconds * 1000.0,
                None => monotonic().ms_since(self.started) >= interval.min(FIRST_PASS_MS),
            };
        let cursor = state.cursor.as_deref().and_then(Cursor::parse);
        let bytes_per_second = match cursor.unwrap_or_default().position {
            Position::Segments(_) => self.schedule.bytes_per_second,
            // The schedule knows only the segments, and a slow walk would outlast the tails.
            _ => config.number_of(keys::STRANDLINE_REMOTE_SCRUB_BYTES_PER_SECOND) as f64,
        };
        self.schedule.pass_seconds.is_some()
            && is_pass_due
            && self.seconds_since_step() * bytes_per_second >= self.last_step.1 as f64
            && self.debt_now() < CREDIT_DOLLARS
            && self.recovery.is_driver()
            && self.recovery.tier.store.is_owned()
    }

    async fn run(&mut self, node: &Node) -> Result<(), RecoveryError> {
        let began = monotonic();
        let cursor = node.quorum.image().recovery().state.scrub.cursor.clone();
        let cursor = cursor.filter(|cursor| Cursor::parse(cursor).is_some());
        let step = self
            .recovery
            .scrub(ScrubMode::Background, None, cursor.as_deref());
        let report = step.await?;
        self.debt = self.debt_now() + report.dollars;
        self.last_step = (began, cost(&report));
        Ok(())
    }
}
