//! Watches for log directories that fail, fill up or hang, and tells the controller, so that other
//! replicas lead.

mod probes;
mod report;
mod slow_replicas;

use std::sync::Arc;
use std::time::Duration;

use strandline_node::Node;
use tokio::sync::Notify;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use self::probes::DiskProbes;
#[doc(hidden)]
pub use self::slow_replicas::SlowReplicas;
use crate::BrokerConnections;
use crate::partition::PartitionManager;

/// Appends are acknowledged for at most this long on a file system that was unmounted.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[doc(hidden)]
pub struct LogDirMonitor {
    pub node: Arc<Node>,
    pub partitions: Arc<PartitionManager>,
    /// Without these, the disks of all other brokers count as healthy.
    pub peers: Option<Arc<BrokerConnections>>,
}

impl LogDirMonitor {
    pub async fn run(self, stop: CancellationToken) {
        // A replica may have another state than the metadata say.
        let changed = Notify::new();
        tokio::join!(
            self.watch_directories(&changed, &stop),
            stop.run_until_cancelled(self.report_replicas(&changed))
        );
    }

    async fn watch_directories(&self, changed: &Notify, stop: &CancellationToken) {
        let partitions = &self.partitions;
        let mut probes = DiskProbes::new(self.node.clone(), partitions.clone());
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let has_changed = tokio::select! {
                () = stop.cancelled() => break,
                () = partitions.log_dirs.health.changed() => true,
                _ = checks.tick() => probes.check(),
            };
            if partitions.take_failed_offline().await || has_changed {
                changed.notify_one();
            }
        }
        // A disk that hangs holds up no stop.
        let _ = tokio::time::timeout(CHECK_INTERVAL, probes.join()).await;
    }
}
