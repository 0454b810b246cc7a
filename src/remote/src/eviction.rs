//! Keeps each log directory below `strandline.log.dir.eviction.percent`: executes `tiering::machine::plan_eviction`.
//!
//! | last step before a crash | what is left |
//! |---|---|
//! | the objects are checked | nothing has changed |
//! | the eviction is committed | segments in both tiers; a disabling is rejected although it would lose nothing |
//! | local segments are deleted | the same as after local retention |

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use strandline_metadata::config::keys;
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::{CommandExtension, ControllerCommand, Eviction};
use strandline_node::Node;
use strandline_node::config::reserve_bytes;
use strandline_replica::partition::Partition;
use strandline_tiering::machine::{DiskUse, LogChange, Observation, plan_eviction};
use strandline_types::Offset;

use crate::scrub::verify::check_copies;
use crate::upload::replica::observe_replica;
use crate::{RemoteLogError, RemoteLogManager};

const TICK: Duration = Duration::from_millis(100);
/// Without work, the logs are measured after this time, or when a hundredth of the space has gone.
const IDLE: Duration = Duration::from_secs(10);
/// A replica whose copies have failed their check waits this long.
const RETRY: Duration = Duration::from_secs(10);
const CONCURRENT_CHECKS: usize = 32;
/// The partitions of one commit.
const MAX_REQUESTS: usize = 1000;

pub(crate) async fn commit_evictions(node: &Node, all: &[Eviction]) -> Result<(), RemoteLogError> {
    for part in all.chunks(MAX_REQUESTS) {
        let command = ControllerCommand::Extension(CommandExtension::Evict(part.to_vec()));
        node.quorum.submit_command(command).await?;
    }
    Ok(())
}

#[derive(Debug, Default)]
pub struct EvictionStatus {
    pub evicted_bytes: AtomicU64,
    directories: Mutex<BTreeMap<usize, DirectoryStatus>>,
}

#[derive(Debug, Default)]
struct DirectoryStatus {
    headroom_bytes: u64,
    line: Option<String>,
}

impl EvictionStatus {
    /// For `tier status`: the directories that have evicted segments or are above their limit.
    pub fn lines(&self) -> Vec<String> {
        self.lock()
            .values()
            .filter_map(|status| status.line.clone())
            .collect()
    }

    /// The space that the disk cache must leave free on the file system of a log directory.
    pub(crate) fn headroom_bytes(&self, directory: usize) -> u64 {
        self.lock()
            .get(&directory)
            .map_or(0, |status| status.headroom_bytes)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, DirectoryStatus>> {
        self.directories
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

struct Evictor<'a> {
    manager: &'a RemoteLogManager,
    directory: usize,
    evicted_bytes: u64,
    /// By the key of the replica: until when it waits, and its error.
    failed: HashMap<u64, (Instant, String)>,
}

impl RemoteLogManager {
    /// Never returns. A disk that hangs holds up no other.
    pub(crate) async fn evict_segments(&self) {
        join_all((0..self.partitions.log_dirs.dirs.len()).map(|directory| {
            Evictor {
                manager: self,
                directory,
                evicted_bytes: 0,
                failed: HashMap::new(),
            }
            .run()
        }))
        .await;
    }

    /// Seals the active segment if it has records below `end_offset`.
    pub(crate) async fn seal_below(
        partition: &Partition,
        end_offset: Offset,
    ) -> Result<(), RemoteLogError> {
        let is_active = move |base_offset| base_offset < end_offset;
        if partition
            .view()
            .segments
            .last()
            .is_some_and(|active| is_active(active.base_offset))
        {
            partition
                .run(move |owned| {
                    owned.change_log(|log| {
                        if is_active(log.active_age().base_offset) {
                            log.seal_active()
                        } else {
                            Ok(())
                        }
                    })
                })
                .await??;
        }
        Ok(())
    }
}

impl Evictor<'_> {
    async fn run(mut self) {
        let RemoteLogManager {
            node,
            partitions,
            tier,
            ..
        } = self.manager;
        let Some(dir) = partitions.log_dirs.dirs.get(self.directory) else {
            return;
        };
        while !partitions.log_dirs.is_failed(self.directory) {
            let began = Instant::now();
            let config = node.config();
            let (disk, tiered) = self.measure().await;
            let due_bytes = dir
                .space
                .available_bytes()
                .saturating_sub(disk.capacity_bytes / 100);
            let headroom_bytes = if tiered.is_empty() {
                0
            } else {
                disk.capacity_bytes - disk.limit_bytes()
            };
            tier.eviction
                .lock()
                .entry(self.directory)
                .or_default()
                .headroom_bytes = headroom_bytes;
            let result = if disk.needs_plan() {
                self.pass(disk, tiered).await
            } else {
                Ok(0)
            };
            let is_over = disk.needs_plan() && disk.excess_bytes() > 0;
            let error = result
                .as_ref()
                .err()
                .map(ToString::to_string)
                .or_else(|| self.failed.values().next().map(|(_, error)| error.clone()));
            let line = (is_over || self.evicted_bytes > 0).then(|| {
                let obstacle = error.filter(|_| is_over).map(|error| format!("; {error}"));
                format!(
                    "{}: the logs use {} of {} bytes (limit {} %); {} bytes evicted since the \
                     start{}",
                    dir.path.display(),
                    disk.log_bytes,
                    disk.capacity_bytes,
                    disk.percent,
                    self.evicted_bytes,
                    obstacle.unwrap_or_default()
                )
            });
            tier.eviction.lock().entry(self.directory).or_default().line = line;
            let pause = match result {
                Ok(1..) => TICK,
                _ if is_over => TICK * 10,
                _ => IDLE,
            };
            loop {
                tokio::time::sleep(TICK).await;
                if began.elapsed() >= pause
                    || dir.space.available_bytes() < due_bytes
                    || !Arc::ptr_eq(&config, &node.config())
                {
                    break;
                }
            }
        }
        tier.eviction.lock().remove(&self.directory);
    }

    /// Also returns the tiered replicas.
    async fn measure(&self) -> (DiskUse, Vec<Arc<Partition>>) {
        let partitions = self.manager.partitions.clone();
        let cache = self.manager.tier.reader.cache.clone();
        let config = self.manager.node.config();
        let directory = self.directory;
        let measuring = tokio::task::spawn_blocking(move || {
            let dir = partitions.log_dirs.dirs.get(directory)?;
            dir.refresh_space().ok()?;
            let mut disk = DiskUse::default();
            let mut tiered = Vec::new();
            for partition in partitions
                .all()
                .into_iter()
                .filter(|partition| partition.log_dir() == directory)
            {
                let bytes = partition.view().local_bytes();
                disk.log_bytes += bytes;
                if partition.config().remote_storage_enable {
                    disk.tiered_bytes += bytes;
                    tiered.push(partition);
                }
            }
            let cached_bytes = cache
                .disk()
                .map_or(0, |cache| cache.bytes_beside(&dir.path));
            disk.capacity_bytes = dir
                .space
                .available_bytes()
                .saturating_add(disk.log_bytes + cached_bytes)
                .saturating_sub(reserve_bytes(&config));
            disk.percent = config.number_of(keys::STRANDLINE_LOG_DIR_EVICTION_PERCENT) as u64;
            Some((disk, tiered))
        });
        measuring.await.ok().flatten().unwrap_or_default()
    }

    /// Returns the number of replicas with work.
    async fn pass(
        &mut self,
        disk: DiskUse,
        mut tiered: Vec<Arc<Partition>>,
    ) -> Result<usize, RemoteLogError> {
        let RemoteLogManager {
            node,
            partitions,
            tier,
            ..
        } = self.manager;
        if node.quorum.image().feature_level(STRANDLINE_VERSION) < LEVEL_4 || !tier.is_owned() {
            return Err(RemoteLogError::NoEviction);
        }
        self.failed.retain(|_, (until, _)| *until > Instant::now());
        tiered.retain(|partition| !self.failed.contains_key(&partition.key()));
        let observed = join_all(
            tiered
                .iter()
                .map(|partition| observe_replica(node, partitions, Some(tier), partition)),
        )
        .await;
        let (tiered, observed): (Vec<_>, Vec<_>) = tiered
            .iter()
            .zip(observed)
            .filter_map(|(partition, seen)| Some((partition, seen?)))
            .unzip();
        let planned =
            plan_eviction(disk, &observed)
                .into_iter()
                .filter_map(|(position, request)| {
                    Some((*tiered.get(position)?, observed.get(position)?, request))
                });
        let checks: Vec<_> = planned
            .map(|(partition, seen, request)| async move {
                let began = Instant::now();
                let checked = check_copies(
                    tier,
                    &seen.image,
                    seen.partition,
                    seen.replica.local_start_offset..request.end_offset,
                )
                .await;
                (partition, seen, checked.map(|()| request), began.elapsed())
            })
            .collect();
        let mut checks = futures::stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS);
        let mut accepted = Vec::new();
        while let Some((partition, seen, checked, duration)) = checks.next().await {
            match checked {
                Ok(request) => accepted.push((partition, seen, request)),
                Err(error) => {
                    tier.count_failed_step();
                    let error =
                        format!("{} keeps its segments: {error}", partition.topic_partition);
                    if self.failed.is_empty() {
                        tracing::warn!(error, "an eviction failed and is retried");
                    }
                    self.failed
                        .insert(partition.key(), (Instant::now() + RETRY + duration, error));
                }
            }
        }
        for part in accepted.chunks(MAX_REQUESTS) {
            let requests: Vec<_> = part
                .iter()
                .map(|(.., request)| *request)
                .filter(|request| !self.is_committed(request))
                .collect();
            commit_evictions(node, &requests).await?;
            // A replica that fails here goes offline, or was removed.
            let evicted = join_all(
                part.iter()
                    .map(|(partition, seen, request)| self.apply(partition, seen, request)),
            )
            .await;
            let bytes: u64 = evicted.into_iter().flatten().sum();
            self.evicted_bytes += bytes;
            tier.eviction
                .evicted_bytes
                .fetch_add(bytes, Ordering::Relaxed);
        }
        Ok(accepted.len())
    }

    /// Returns the evicted bytes.
    async fn apply(
        &self,
        partition: &Arc<Partition>,
        seen: &Observation,
        request: &Eviction,
    ) -> Result<u64, RemoteLogError> {
        if !self.is_committed(request) || !self.manager.tier.is_owned() {
            return Ok(0);
        }
        RemoteLogManager::seal_below(partition, request.upload_end_offset).await?;
        if request.end_offset == 0 {
            return Ok(0);
        }
        self.manager
            .change_log(
                partition,
                request.leader_epoch,
                LogChange::DeleteLocalSegments {
                    below: request.end_offset,
                },
            )
            .await?;
        let start_offset = partition
            .view()
            .local_log_start_offset
            .min(request.end_offset);
        Ok(seen
            .replica
            .sealed
            .iter()
            .filter(|sealed| sealed.segment.end_offset <= start_offset)
            .map(|sealed| sealed.segment.bytes)
            .sum())
    }

    fn is_committed(&self, request: &Eviction) -> bool {
        self.manager
            .node
            .quorum
            .image()
            .eviction(request.partition)
            .is_some_and(|state| state.covers(request))
    }
}
