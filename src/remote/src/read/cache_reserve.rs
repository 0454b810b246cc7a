//! Shrinks the disk cache when the logs on its file system need the space.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use strandline_node::Node;
use strandline_node::config::reserve_bytes;
use strandline_node::tasks::Task;
use strandline_replica::partition::PartitionManager;
use tokio::task::JoinError;

use crate::Tier;

pub struct CacheReserve {
    pub partitions: Arc<PartitionManager>,
    pub tier: Arc<Tier>,
}

impl Task for CacheReserve {
    const NAME: &str = "cache-reserve";
    const INTERVAL: Duration = Duration::from_millis(250);
    type Error = JoinError;

    /// A cache disk that hangs holds up only this task, and no stop.
    async fn run(&mut self, node: &Node) -> Result<(), JoinError> {
        let Self { partitions, tier } = self;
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
        shrinking.await
    }
}
