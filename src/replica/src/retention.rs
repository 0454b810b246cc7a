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
use strandline_types::Offset;
use thiserror::Error;

use super::partition::PartitionManager;
use crate::partition::{OwnedPartition, Partition, PartitionError};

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

/// The shortest `retention.ms` of this broker's replicas. Several tasks need it every second, so
/// it is kept until the metadata change.
#[derive(Clone, Copy, Default)]
pub(crate) struct ShortestRetention {
    local_ms: Option<u64>,
    tiered_ms: Option<u64>,
}

impl ShortestRetention {
    fn of(partitions: &PartitionManager) -> Self {
        let mut all = Self::default();
        for partition in partitions.table().values() {
            let config = partition.config();
            if config.cleanup_policy.delete
                && let Ok(retention_ms) = u64::try_from(config.retention_ms)
            {
                let shortest = all.entry(config.remote_storage_enable);
                *shortest = Some(shortest.map_or(retention_ms, |ms| ms.min(retention_ms)));
            }
        }
        all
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
    let shortest_ms = *partitions
        .shortest_retention
        .lock()
        .get_or_insert_with(|| ShortestRetention::of(partitions))
        .entry(tiered);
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
        let Some(result) = partition.unless_hung(apply(node, &partition)).await else {
            failed += 1;
            continue;
        };
        let Err(error) = result else { continue };
        // A reassignment may have removed the replica meanwhile.
        let name = &partition.topic_partition;
        let known = partitions.get(&name.topic, name.partition);
        if known.is_some_and(|known| known.key() == partition.key()) {
            tracing::error!(partition = %name, %error, "retention failed");
            failed += 1;
        }
    }
    failed
}

/// Expires the producers and segments of one replica. Takes a disk thread only if files change.
async fn apply(node: &Node, partition: &Partition) -> Result<(), RetentionError> {
    let image = node.quorum.image();
    let expiry = partition.run_in_memory(move |owned| {
        // Followers and tiered topics remember producers, too.
        let now = monotonic();
        owned.check_for_outage(&image, now);
        owned.forget_silent_producers(now);
        (
            owned.has_many_forgotten_producers(),
            has_expired_records(owned),
        )
    });
    // A partition that is gone has nothing to expire.
    let (must_roll, has_expired) = expiry.await.unwrap_or_default();
    if must_roll {
        let _ = partition
            .run(OwnedPartition::roll_past_forgotten_producers)
            .await;
    }
    if !has_expired {
        return Ok(());
    }
    let image = node.quorum.image();
    let remote = image.remote_log(partition.id());
    if remote.is_some_and(|log| log.readable().next().is_some())
        || image.recovery().pauses_retention()
    {
        return Ok(());
    }
    // The active segment is sealed first, so that it can be deleted.
    let roll = partition.run(|owned| match limits(owned) {
        Some((retention_ms, _)) => {
            owned.change_log(|log| log.roll_if_expired(retention_ms, now_ms()))
        }
        None => Ok(false),
    });
    roll.await??;
    let deletion = partition.run(|owned| {
        let start = new_log_start_offset(owned);
        start.map_or(Ok(()), |to| owned.change_log(|log| log.retain_from(to)))
    });
    Ok(deletion.await??)
}

/// `retention.ms` and `retention.bytes`, if this task applies them to the replica.
fn limits(owned: &OwnedPartition) -> Option<(i64, i64)> {
    let config = owned.handle.config();
    let applies =
        owned.handle.is_leader() && config.cleanup_policy.delete && !config.remote_storage_enable;
    applies.then_some((config.retention_ms, config.retention_bytes))
}

fn has_expired_records(owned: &OwnedPartition) -> bool {
    limits(owned).is_some_and(|(retention_ms, _)| {
        owned
            .log()
            .view()
            .active_has_expired(retention_ms, now_ms())
            || new_log_start_offset(owned).is_some()
    })
}

/// The end of the sealed segments that `retention.*` has expired.
fn new_log_start_offset(owned: &OwnedPartition) -> Option<Offset> {
    let (retention_ms, retention_bytes) = limits(owned)?;
    strandline_log::retention::new_log_start_offset(
        &owned.log().sealed_ages(),
        owned.log().active_bytes(),
        retention_ms,
        retention_bytes,
        owned.log().high_watermark(),
        now_ms(),
    )
}
