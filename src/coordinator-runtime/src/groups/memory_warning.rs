//! Warns that the memory of groups or of transactional ids is full.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_coordinator::GroupMemory;
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::limits::pool::{PoolUnit, PoolUsage};
use strandline_node::tasks::Task;
use strandline_types::LogWindow;

/// The time between two warnings, and for which a pool counts as full after a rejection.
const RECENT: Duration = Duration::from_secs(60);

/// The reports of the groups' memory, and of the pool of transactional ids beside it.
#[doc(hidden)]
pub fn memory_pools(groups: &Arc<GroupMemory>) -> [PoolUsage; 2] {
    named(groups).map(|(name, memory)| usage_of(name, memory))
}

fn usage_of(name: &'static str, memory: &GroupMemory) -> PoolUsage {
    let (used, limit) = memory.usage();
    let usage = PoolUsage::new(name, PoolUnit::Bytes, used, limit);
    PoolUsage {
        is_full: memory.has_refused_recently(),
        largest_user: memory.largest_user(),
        ..usage.set_by(keys::STRANDLINE_GROUP_MEMORY_BYTES.name())
    }
}

fn named(groups: &Arc<GroupMemory>) -> [(&'static str, &Arc<GroupMemory>); 2] {
    [
        ("groups", groups),
        ("transactional-ids", groups.of_transactions()),
    ]
}

/// Logs once a minute how many requests were rejected for lack of memory.
pub struct GroupMemoryWarning {
    pools: [WatchedPool; 2],
}

struct WatchedPool {
    name: &'static str,
    memory: Arc<GroupMemory>,
    reported: usize,
    /// The number of rejections at the last run, and when a run first found this number.
    seen: (usize, Instant),
    window: LogWindow,
}

impl GroupMemoryWarning {
    #[expect(clippy::needless_pass_by_value, reason = "the signature is released")]
    pub fn new(memory: Arc<GroupMemory>) -> Self {
        let pools = named(&memory).map(|(name, memory)| WatchedPool {
            name,
            memory: memory.clone(),
            reported: 0,
            seen: (0, Instant::now()),
            window: LogWindow::new(1, RECENT),
        });
        Self { pools }
    }
}

impl Task for GroupMemoryWarning {
    const NAME: &str = "group-memory";
    type Error = Infallible;

    async fn run(&mut self, _: &Node) -> Result<(), Infallible> {
        for pool in &mut self.pools {
            pool.check(Instant::now());
        }
        Ok(())
    }
}

impl WatchedPool {
    fn check(&mut self, now: Instant) {
        let refused = self.memory.refused();
        if refused != self.seen.0 {
            self.seen = (refused, now);
        } else if now.duration_since(self.seen.1) >= RECENT {
            self.memory.note_old_rejections(refused);
        }
        if refused == self.reported || self.window.admit(now).is_none() {
            return;
        }
        let usage = usage_of(self.name, &self.memory);
        tracing::warn!(
            pool = self.name,
            requests = refused.saturating_sub(self.reported),
            used = usage.used,
            limit = usage.limit,
            largest_user = usage.dominant_user().unwrap_or("none stands out"),
            "the coordinators' memory is full: its largest users get no new members, committed offsets or transactional ids; raise \
             strandline.group.memory.bytes, or stop the largest user from taking new ids and delete its unused groups"
        );
        self.reported = refused;
    }
}
