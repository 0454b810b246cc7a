//! Shrinks the disk cache when the logs on its file system need the space, and expires unused chunks.

use std::sync::Arc;
use std::time::Duration;

use strandline_metadata::config::keys;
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
        let reserved_bytes = reserve_bytes(&node.config());
        let mut reserves = Vec::new();
        for (index, dir) in partitions.log_dirs.usable() {
            let bytes = reserved_bytes.saturating_add(tier.eviction.headroom_bytes(index));
            reserves.push((dir.path.clone(), bytes));
        }
        reserves.push((node.settings.metadata_dir.clone(), reserved_bytes));
        let retention_ms = node
            .config()
            .number_of(keys::STRANDLINE_REMOTE_CACHE_RETENTION_MS);
        let shrinking = tokio::task::spawn_blocking(move || {
            cache.expire(Duration::from_millis(retention_ms as u64));
            if let Some(disk) = cache.disk() {
                disk.respect_reserves(reserves.iter().map(|(path, bytes)| (&**path, *bytes)));
            }
        });
        shrinking.await
    }
}
