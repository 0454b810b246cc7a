//! Keeps each log directory below `strandline.log.dir.eviction.percent`: executes `tiering::machine::plan_eviction`.
//!
//! | last step before a crash | what is left |
//! |---|---|
//! | the objects are checked | nothing has changed |
//! | the eviction is committed | segments in both tiers; a disabling is rejected although it would lose nothing |
//! | local segments are deleted | the same as after local retention |

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use strandline_metadata::config::keys;
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::{CommandExtension, Eviction};
use strandline_node::Node;
use strandline_node::config::reserve_bytes;
use strandline_replica::partition::Partition;
use strandline_tiering::machine::{DiskUse, LogChange, Observation, plan_eviction};
use strandline_tiering::remote_copies::check_copies;
use strandline_types::Offset;
use strandline_types::sync::Mutex;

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
    let committing = node.quorum.submit_in_parts(all, CommandExtension::Evict);
    Ok(committing.await?)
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
        let directories = self.directories.lock();
        let lines = directories.values().map(|status| status.line.clone());
        lines.flatten().collect()
    }

    /// The space that the logs and the disk cache should leave free on the file system of a log directory.
    pub fn headroom_bytes(&self, directory: usize) -> u64 {
        self.directories
            .lock()
            .get(&directory)
            .map_or(0, |status| status.headroom_bytes)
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
        let active_base_offset = partition
            .view()
            .segments
            .last()
            .map(|last| last.base_offset);
        if active_base_offset.is_none_or(|base_offset| base_offset >= end_offset) {
            return Ok(());
        }
        let sealing = partition.run(move |owned| {
            owned.change_log(|log| {
                if log.active_age().base_offset < end_offset {
                    log.seal_active()
                } else {
                    Ok(())
                }
            })
        });
        Ok(sealing.await??)
    }
}

impl Evictor<'_> {
    async fn run(mut self) {
        let node = &self.manager.node;
        let partitions = &self.manager.partitions;
        let statuses = &self.manager.tier.eviction.directories;
        let Some(dir) = partitions.log_dirs.dirs.get(self.directory) else {
            return;
        };
        while !partitions.log_dirs.is_failed(self.directory) {
            let began = Instant::now();
            let config = node.config();
            let (disk, tiered) = self.measure().await;
            let available_bytes = dir.space.available_bytes();
            let due_bytes = available_bytes.saturating_sub(disk.capacity_bytes / 100);
            let headroom_bytes = if tiered.is_empty() {
                0
            } else {
                disk.capacity_bytes - disk.limit_bytes()
            };
            statuses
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
            let error = match &result {
                Err(error) => Some(error.to_string()),
                Ok(_) => self.failed.values().next().map(|(_, error)| error.clone()),
            };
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
            statuses.lock().entry(self.directory).or_default().line = line;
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
        statuses.lock().remove(&self.directory);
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
            let all = partitions.all().into_iter();
            for partition in all.filter(|partition| partition.log_dir() == directory) {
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
        let RemoteLogManager { node, tier, .. } = self.manager;
        let partitions = &self.manager.partitions;
        if node.quorum.image().feature_level(STRANDLINE_VERSION) < LEVEL_4 {
            return Err(RemoteLogError::NoEviction);
        }
        if let Some(obstacle) = tier.obstacle() {
            return Err(RemoteLogError::EvictionBlocked(obstacle));
        }
        self.failed.retain(|_, (until, _)| *until > Instant::now());
        tiered.retain(|partition| !self.failed.contains_key(&partition.key()));
        let observe = |partition| observe_replica(node, partitions, Some(tier), partition);
        let observed = join_all(tiered.iter().map(Arc::as_ref).map(observe)).await;
        let (tiered, observed): (Vec<_>, Vec<_>) = tiered
            .iter()
            .zip(observed)
            .filter_map(|(partition, seen)| Some((partition, seen?)))
            .unzip();
        let checks: Vec<_> = plan_eviction(disk, &observed)
            .into_iter()
            .filter_map(|(at, request)| Some((*tiered.get(at)?, observed.get(at)?, request)))
            .map(|(partition, seen, request)| async move {
                let began = Instant::now();
                let offsets = seen.replica.local_start_offset..request.end_offset;
                let checked = check_copies(
                    &tier.store,
                    &tier.reader.cache,
                    &seen.image,
                    seen.partition,
                    offsets,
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
            let evictions = part
                .iter()
                .map(|(partition, seen, request)| self.apply(partition, seen, request));
            let bytes: u64 = join_all(evictions).await.into_iter().flatten().sum();
            self.evicted_bytes += bytes;
            let total = &tier.eviction.evicted_bytes;
            total.fetch_add(bytes, Ordering::Relaxed);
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
        let below = request.end_offset;
        if below == 0 {
            return Ok(0);
        }
        let deletion = LogChange::DeleteLocalSegments { below };
        self.manager
            .change_log(partition, request.leader_epoch, deletion)
            .await?;
        let start_offset = partition.view().local_log_start_offset.min(below);
        let segments = seen.replica.sealed.iter().map(|sealed| &sealed.segment);
        let evicted = segments.filter(|segment| segment.end_offset <= start_offset);
        Ok(evicted.map(|segment| segment.bytes).sum())
    }

    fn is_committed(&self, request: &Eviction) -> bool {
        let state = self.manager.node.quorum.image().eviction(request.partition);
        state.is_some_and(|state| state.covers(request))
    }
}
