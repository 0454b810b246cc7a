//! The log line that says that the memory of groups is full.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_coordinator::GroupMemory;
use strandline_node::Node;
use strandline_node::tasks::Task;
use strandline_types::LogWindow;

/// Tells once a minute of requests that found no room.
pub struct GroupMemoryWarning {
    memory: Arc<GroupMemory>,
    told: usize,
    window: LogWindow,
}

impl GroupMemoryWarning {
    pub fn new(memory: Arc<GroupMemory>) -> Self {
        Self {
            memory,
            told: 0,
            window: LogWindow::new(1, Duration::from_secs(60)),
        }
    }
}

impl Task for GroupMemoryWarning {
    const NAME: &str = "group-memory";
    type Error = Infallible;

    async fn run(&mut self, _: &Node) -> Result<(), Infallible> {
        let memory = &self.memory;
        let refused = memory.refused();
        if refused == self.told || self.window.admit(Instant::now()).is_none() {
            return Ok(());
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
        Ok(())
    }
}
