//! Local retention: its schedule, and the segments that it deletes of a partition without copies.
//! Retention of tiered partitions also depends on the remote log: see `tiering::machine`. Both
//! count a record's age by the same rule (ADR 23).

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use strandline_log::LogError;
use strandline_metadata::config::keys;
use strandline_node::Node;
use strandline_node::runtime::clock::{monotonic, now_ms};
use strandline_node::tasks::{Incomplete, Task};
use thiserror::Error;

use super::partition::PartitionManager;
use crate::partition::{LastVisit, Partition, PartitionError};

#[allow(deprecated)]
pub use crate::released::retention;

/// The shortest time between retention checks, unless a shorter one is configured.
const RETENTION_TICK: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
enum RetentionError {
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Log(#[from] LogError),
}

/// The shortest `retention.ms` of this broker's replicas. Several tasks need it every second.
#[derive(Default)]
pub(crate) struct ShortestRetention {
    visit: LastVisit,
    local_ms: Option<u64>,
    tiered_ms: Option<u64>,
}

impl ShortestRetention {
    fn of(&mut self, partitions: &PartitionManager, tiered: bool) -> Option<u64> {
        let changes = partitions.changes();
        if !self.visit.is_current(changes) {
            *self = Self::default();
            for partition in partitions.table().values() {
                let config = partition.config();
                if config.cleanup_policy.delete
                    && let Ok(retention_ms) = u64::try_from(config.retention_ms)
                {
                    let shortest = self.entry(config.remote_storage_enable);
                    *shortest = Some(shortest.map_or(retention_ms, |ms| ms.min(retention_ms)));
                }
            }
            self.visit.note(changes);
        }
        *self.entry(tiered)
    }

    fn entry(&mut self, tiered: bool) -> &mut Option<u64> {
        if tiered {
            &mut self.tiered_ms
        } else {
            &mut self.local_ms
        }
    }
}

/// How often retention is applied: as configured, or, where a topic keeps its records for less, as
/// often as they expire. So a change of a topic's retention (Kafka's recipe to empty a topic) takes
/// effect within seconds.
fn retention_interval(node: &Node, partitions: &PartitionManager, tiered: bool) -> Duration {
    let key = if tiered {
        keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS
    } else {
        keys::LOG_RETENTION_CHECK_INTERVAL_MS
    };
    let configured = Duration::from_millis(node.config().number_of(key).max(1) as u64);
    if configured <= RETENTION_TICK {
        return configured;
    }
    let shortest_ms = partitions.shortest_retention.lock().of(partitions, tiered);
    let shortest = shortest_ms.map_or(configured, Duration::from_millis);
    configured.min(shortest.max(RETENTION_TICK))
}

/// Waits until retention is due again. The interval may become shorter meanwhile.
pub async fn retention_is_due(node: &Node, partitions: &PartitionManager, tiered: bool) {
    let began = Instant::now();
    loop {
        let interval = retention_interval(node, partitions, tiered);
        let left = interval.saturating_sub(began.elapsed());
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(left.min(RETENTION_TICK)).await;
    }
}

/// Retention of topics without tiered storage, of producers, and of directories that were set
/// aside.
pub struct LocalRetention(pub Arc<PartitionManager>);

impl Task for LocalRetention {
    const NAME: &str = "retention";
    const DELAYS_STOP: bool = true;
    type Error = Incomplete;

    async fn wait(&mut self, node: &Node) {
        retention_is_due(node, &self.0, false).await;
    }

    async fn run(&mut self, node: &Node) -> Result<(), Incomplete> {
        let partitions = &self.0;
        let rounds = (0..partitions.log_dirs.dirs.len()).map(|log_dir| async move {
            let round = apply_in_log_dir(node, partitions, log_dir);
            let failed = partitions
                .log_dirs
                .health
                .disks
                .unless_hung(&[log_dir], round)
                .await;
            failed.unwrap_or_else(|| partitions.in_log_dir(log_dir).len())
        });
        Incomplete::check(
            join_all(rounds).await.iter().sum(),
            "partition(s) keep their expired segments",
        )
    }
}

/// Returns the number of partitions that have failed. Cancel safe.
async fn apply_in_log_dir(
    node: &Node,
    partitions: &Arc<PartitionManager>,
    log_dir: usize,
) -> usize {
    let mut failed = 0;
    let manager = partitions.clone();
    let age = node.config().number_of(keys::STRANDLINE_STRAY_RETENTION_MS);
    let journal_key = keys::STRANDLINE_LOG_DIR_JOURNAL_RETENTION_MS;
    let journal_age = Duration::from_millis(node.config().number_of(journal_key) as u64);
    let _ = tokio::task::spawn_blocking(move || {
        if let Some((_, dir)) = manager
            .log_dirs
            .usable()
            .find(|(index, _)| *index == log_dir)
        {
            manager.remove_strays_in(dir, age);
            manager.log_dirs.expire_journal(log_dir, journal_age);
        }
    })
    .await;
    for partition in partitions.in_log_dir(log_dir) {
        if partition.is_offline() {
            continue;
        }
        // Followers and tiered topics remember producers, too. A partition that is gone has nothing
        // to forget.
        let image = node.quorum.image();
        let expiry = partition.run(move |owned| {
            let now = monotonic();
            owned.check_for_outage(&image, now);
            owned.expire_producers(now);
        });
        let _ = expiry.await;
        let image = node.quorum.image();
        let remote = image.remote_log(partition.id());
        let tiered = !partition.is_leader()
            || partition.config().remote_storage_enable
            || remote.is_some_and(|log| log.readable().next().is_some());
        if tiered || image.recovery().pauses_retention() {
            continue;
        }
        // A reassignment may have removed the replica meanwhile.
        let is_here = || {
            let name = &partition.topic_partition;
            let known = partitions.get(&name.topic, name.partition);
            known.is_some_and(|known| known.key() == partition.key())
        };
        if let Err(error) = apply_local_retention(&partition).await
            && is_here()
        {
            tracing::error!(partition = %partition.topic_partition, %error, "retention failed");
            failed += 1;
        }
    }
    failed
}

/// Seals the active segment if all its records have expired, so that it can be deleted.
async fn roll_if_expired(partition: &Partition) -> Result<(), RetentionError> {
    let config = partition.config();
    if !config.cleanup_policy.delete {
        return Ok(());
    }
    let retention_ms = config.retention_ms;
    let rolled = partition
        .run(move |owned| owned.change_log(|log| log.roll_if_expired(retention_ms, now_ms())))
        .await;
    rolled?.map(|_| ()).map_err(Into::into)
}

/// Deletes whole segments that `retention.*` has expired, of a partition without remote segments.
async fn apply_local_retention(partition: &Arc<Partition>) -> Result<(), RetentionError> {
    let config = partition.config();
    if !config.cleanup_policy.delete {
        return Ok(());
    }
    let (retention_ms, retention_bytes) = (config.retention_ms, config.retention_bytes);
    roll_if_expired(partition).await?;
    let applied = partition
        .run(move |owned| {
            let start = strandline_log::retention::new_log_start_offset(
                &owned.log().sealed_ages(),
                owned.log().active_bytes(),
                retention_ms,
                retention_bytes,
                owned.log().high_watermark(),
                now_ms(),
            );
            start.map_or(Ok(()), |to| owned.change_log(|log| log.retain_from(to)))
        })
        .await;
    applied?.map_err(Into::into)
}
