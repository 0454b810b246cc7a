//! The log line that says that the memory of groups is full.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_coordinator::GroupMemory;
use strandline_types::LogWindow;
use tokio_util::sync::CancellationToken;

/// Checks the coordinators' memory every second, until `stop`.
pub async fn report_full_memory(memory: Arc<GroupMemory>, stop: CancellationToken) {
    let mut fullness = Fullness::default();
    let pause = || stop.run_until_cancelled(tokio::time::sleep(Duration::from_secs(1)));
    while pause().await.is_some() {
        fullness.look(&memory);
    }
}

/// Tells once a minute of requests that found no room.
struct Fullness {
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
    fn look(&mut self, memory: &GroupMemory) {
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
