//! Shrinks the disk cache when the logs on its file system need the space.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use strandline_node::Node;
use strandline_node::config::reserve_bytes;
use strandline_replica::partition::PartitionManager;
use tokio_util::sync::CancellationToken;

use crate::Tier;

const INTERVAL: Duration = Duration::from_millis(250);

/// Runs until `stop`. A cache disk that hangs holds up only this task, and no stop.
pub async fn keep_cache_out_of_reserve(
    node: Arc<Node>,
    partitions: Arc<PartitionManager>,
    tier: Arc<Tier>,
    stop: CancellationToken,
) {
    let checks = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let cache = tier.reader.cache.clone();
            let reserved_bytes =
                reserve_bytes(&node.config()).saturating_add(tier.eviction.headroom_bytes());
            let usable = partitions.log_dirs.usable();
            let mut directories: Vec<_> = usable.map(|(_, dir)| dir.path.clone()).collect();
            directories.push(node.settings.metadata_dir.clone());
            let shrinking = tokio::task::spawn_blocking(move || {
                if let Some(disk) = cache.disk() {
                    disk.respect_reserve(directories.iter().map(PathBuf::as_path), reserved_bytes);
                }
            });
            let _ = shrinking.await;
        }
    };
    stop.run_until_cancelled(checks).await;
}
