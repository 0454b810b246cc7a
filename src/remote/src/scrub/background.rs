//! The scrub that runs in steps within a rate, once in each interval.

use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::runtime::clock::{monotonic, now_ms};
use strandline_node::tasks::{Scope, Task};
use strandline_types::MonotonicMs;

use super::report::Cursor;
use super::{ScrubMode, cost};
use crate::{Recovery, RecoveryError};

/// The first pass of a cluster begins after the interval, or after this time.
const FIRST_PASS_MS: i64 = 86_400_000;

pub struct BackgroundScrub {
    recovery: Arc<Recovery>,
    started: MonotonicMs,
    /// The start and the bytes of the last step.
    last_step: (MonotonicMs, u64),
}

impl BackgroundScrub {
    pub fn new(recovery: Arc<Recovery>) -> Self {
        Self {
            recovery,
            started: monotonic(),
            last_step: (monotonic(), 0),
        }
    }
}

impl Task for BackgroundScrub {
    const NAME: &str = "scrub";
    const SCOPE: Scope = Scope::FirstBroker;
    const BACKOFF: Option<(Duration, Duration)> =
        Some((Duration::from_secs(60), Duration::from_secs(600)));
    type Error = RecoveryError;

    fn is_due(&mut self, node: &Node) -> bool {
        let config = node.config();
        let image = node.quorum.image();
        let state = &image.recovery().state.scrub;
        let interval = config.number_of(keys::STRANDLINE_REMOTE_SCRUB_INTERVAL_MS);
        let is_pass_due = state.cursor.is_some()
            || match state.finished_ms {
                Some(at) => now_ms().abs_diff(at) >= interval as u64,
                None => monotonic().ms_since(self.started) >= interval.min(FIRST_PASS_MS),
            };
        let rate = config.number_of(keys::STRANDLINE_REMOTE_SCRUB_BYTES_PER_SECOND);
        let allowed_bytes = monotonic().ms_since(self.last_step.0).saturating_mul(rate) / 1000;
        interval > 0
            && is_pass_due
            && allowed_bytes as u64 >= self.last_step.1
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
        self.last_step = (began, cost(&step.await?));
        Ok(())
    }
}
