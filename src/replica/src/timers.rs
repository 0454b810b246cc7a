//! Periodic checks of disks and partitions, and the writing of checkpoints.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::runtime::clock::now;
use strandline_node::tasks::{Incomplete, Task};

use super::partition::PartitionManager;
use crate::partition::PeriodicCheck;
use crate::{LeaderClaim, LeadershipCheck};

#[allow(deprecated)]
pub use crate::released::{checkpoints, housekeeping};

/// Flushes and rolls by time, and shrinks ISRs.
pub struct Housekeeping(pub Arc<PartitionManager>);

impl Task for Housekeeping {
    const NAME: &str = "housekeeping";
    const DELAYS_STOP: bool = true;
    type Error = Infallible;

    async fn run(&mut self, node: &Node) -> Result<(), Infallible> {
        let broker = node.config();
        let max_lag_ms = broker.number_of(keys::REPLICA_LAG_TIME_MAX_MS);
        // After this silence, the controller has let another broker lead.
        let session_ms = match broker.number_of(keys::STRANDLINE_BROKER_SILENCE_TIMEOUT_MS) {
            0 => broker.number_of(keys::BROKER_SESSION_TIMEOUT_MS),
            silence_ms => silence_ms.min(broker.number_of(keys::BROKER_SESSION_TIMEOUT_MS)),
        };
        let silence_ms = node.quorum.controller_silence().as_millis() as i64;
        let is_isolated = silence_ms > session_ms || node.quorum.is_left_behind();
        let check = PeriodicCheck {
            now: now(),
            max_lag_ms,
            cut_off_ms: is_isolated.then_some(session_ms),
            has_level_3: self.0.log_dirs.has_level_3(),
        };
        self.0.begin_housekeeping(check).await;
        Ok(())
    }
}

/// While the metadata log hangs, a leader notices its replacement by the silence of its followers.
/// One that waits for a hung disk runs no timer, and would keep its consumers waiting.
#[doc(hidden)]
pub struct HungLeaders(pub Arc<PartitionManager>, pub Arc<LeadershipCheck>);

impl Task for HungLeaders {
    const NAME: &str = "hung-leaders";
    type Error = Infallible;

    async fn run(&mut self, node: &Node) -> Result<(), Infallible> {
        if node.quorum.is_left_behind() {
            let mut leaders = self.0.all();
            leaders.retain(|partition| partition.is_leader() && partition.is_on_hung_disk());
            let claims = leaders.into_iter().map(|partition| LeaderClaim {
                leader_epoch: partition.leader_epoch(),
                partition,
            });
            self.1.fence_replaced(&claims.collect::<Vec<_>>()).await;
        }
        Ok(())
    }
}

pub struct Checkpoints(pub Arc<PartitionManager>);

impl Task for Checkpoints {
    const NAME: &str = "checkpoints";
    const INTERVAL: Duration = Duration::from_secs(5);
    /// The stop writes the same files.
    const DELAYS_STOP: bool = true;
    const QUIET_FAILURES: u32 = u32::MAX;
    type Error = Incomplete;

    async fn run(&mut self, _: &Node) -> Result<(), Incomplete> {
        let partitions = &self.0;
        let changes = partitions.changes();
        if partitions.last_checkpoints.lock().is_current(changes) {
            return Ok(());
        }
        let writes = (0..partitions.log_dirs.dirs.len()).map(|log_dir| async move {
            let disks = &partitions.log_dirs.health.disks;
            disks
                .unless_hung(&[log_dir], partitions.checkpoint(log_dir))
                .await
                .unwrap_or(1)
        });
        let failures = join_all(writes).await.iter().sum();
        Incomplete::check(failures, "checkpoint(s) were not written")?;
        partitions.last_checkpoints.lock().note(changes);
        Ok(())
    }
}
