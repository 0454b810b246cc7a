//! The log line that says that the memory of groups is full.

use std::time::{Duration, Instant};

use strandline_coordinator::GroupMemory;
use strandline_types::LogWindow;

/// Tells once a minute of requests that found no room.
pub struct Fullness {
    told: usize,
    window: LogWindow,
}

impl Default for Fullness {
    fn default() -> Self {
        Self {
            told: 0,
            window: LogWindow::new(1, Duration::from_secs(60)),
        }
    }
}

impl Fullness {
    pub fn look(&mut self, memory: &GroupMemory) {
        let refused = memory.refused();
        if refused == self.told || self.window.admit(Instant::now()).is_none() {
            return;
        }
        let (used, limit) = memory.usage();
        tracing::warn!(
            requests = refused.saturating_sub(self.told),
            used,
            limit,
            "the coordinators' memory is full: new members, committed offsets and transactional ids are rejected; raise strandline.group.memory.bytes or \
             delete groups"
        );
        self.told = refused;
    }
}
