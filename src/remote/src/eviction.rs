//! Keeps each log directory below `strandline.log.dir.eviction.percent`: executes `tiering::machine::plan_eviction`,
//! and `plan_outage_eviction` when the store cannot confirm the objects.
//!
//! | last step before a crash | what is left |
//! |---|---|
//! | the objects are checked, or the other brokers are asked for their warnings | nothing has changed |
//! | the eviction is committed | segments in both tiers; a disabling is rejected although it would lose nothing |
//! | local segments are deleted | the same as after local retention |

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::{join, join_all};
use strandline_metadata::config::keys;
use strandline_metadata::features::{LEVEL_4, STRANDLINE_VERSION};
use strandline_metadata::{ClusterImage, CommandExtension, Eviction};
use strandline_node::Node;
use strandline_node::config::reserve_bytes;
use strandline_replica::partition::Partition;
use strandline_tiering::machine::{
    DiskUse, LogChange, Observation, Outage, plan_eviction, plan_outage_eviction,
};
use strandline_tiering::remote_copies::{ObjectFault, check_copies};
use strandline_types::Offset;
use strandline_types::sync::Mutex;

use crate::outage_tolerance::DiskForecast;
use crate::upload::replica::observe_replica;
use crate::{RemoteLogError, RemoteLogManager, StoreReportRequest, Tier};

const TICK: Duration = Duration::from_millis(100);
/// Without work, the logs are measured after this time, or when a hundredth of the space has gone.
const IDLE: Duration = Duration::from_secs(10);
/// A replica whose copies have failed their check waits this long.
const RETRY: Duration = Duration::from_secs(10);
/// A disk that needs an eviction during an outage waits this long for the checks.
const CHECK_PATIENCE: Duration = Duration::from_secs(1);
const DURING_OUTAGE: keys::BooleanKey = keys::STRANDLINE_LOG_DIR_EVICTION_DURING_OUTAGE;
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
    unconfirmed_bytes: AtomicU64,
    directories: Mutex<BTreeMap<usize, DirectoryStatus>>,
}

#[derive(Debug, Default)]
struct DirectoryStatus {
    headroom_bytes: u64,
    line: Option<String>,
    forecast: Option<DiskForecast>,
    /// By the key of the replica: a copy below this offset is faulty, and the replica still has its records.
    faulty: HashMap<u64, Offset>,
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

    /// The part of `evicted_bytes` whose objects the store has not confirmed.
    #[doc(hidden)]
    pub fn unconfirmed_bytes(&self) -> u64 {
        self.unconfirmed_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn has_faulty_copies(&self) -> bool {
        let directories = self.directories.lock();
        directories.values().any(|status| !status.faulty.is_empty())
    }

    pub(crate) fn set_forecast(&self, directory: usize, forecast: DiskForecast) {
        self.directories
            .lock()
            .entry(directory)
            .or_default()
            .forecast = Some(forecast);
    }

    pub(crate) fn forecasts(&self) -> BTreeMap<usize, DiskForecast> {
        let directories = self.directories.lock();
        let all = directories.iter();
        all.filter_map(|(index, status)| Some((*index, status.forecast?)))
            .collect()
    }
}

impl DirectoryStatus {
    fn update(&mut self, measured: &MeasuredDisk) {
        let MeasuredDisk { disk, tiered, .. } = measured;
        self.headroom_bytes = if tiered.is_empty() {
            0
        } else {
            disk.capacity_bytes - disk.limit_bytes()
        };
        if !self.faulty.is_empty() {
            let still_local = tiered.iter().filter_map(|partition| {
                let end_offset = *self.faulty.get(&partition.key())?;
                let is_local = partition.view().local_log_start_offset < end_offset;
                is_local.then_some((partition.key(), end_offset))
            });
            self.faulty = still_local.collect();
        }
    }
}

pub(crate) struct MeasuredDisk {
    pub disk: DiskUse,
    pub tiered: Vec<Arc<Partition>>,
    /// Names the file system.
    pub device: u64,
    disk_bytes: u64,
    path: PathBuf,
}

/// The eviction of one replica.
struct Planned<'a> {
    partition: &'a Arc<Partition>,
    seen: &'a Observation,
    request: Eviction,
}

fn with_replicas<'a>(
    plan: BTreeMap<usize, Eviction>,
    tiered: &'a [Arc<Partition>],
    observed: &'a [Observation],
) -> Vec<Planned<'a>> {
    let planned = plan.into_iter().filter_map(|(at, request)| {
        Some(Planned {
            partition: tiered.get(at)?,
            seen: observed.get(at)?,
            request,
        })
    });
    planned.collect()
}

/// Whether the store has confirmed the objects of an eviction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copies {
    Confirmed,
    Unconfirmed,
}

impl Tier {
    /// Fails with the reason why this broker can evict nothing at all.
    pub(crate) fn require_eviction(&self, image: &ClusterImage) -> Result<(), RemoteLogError> {
        if image.feature_level(STRANDLINE_VERSION) < LEVEL_4 {
            return Err(RemoteLogError::NoEviction);
        }
        let obstacle = self.obstacle().map(RemoteLogError::EvictionBlocked);
        obstacle.map_or(Ok(()), Err)
    }
}

struct Evictor<'a> {
    manager: &'a RemoteLogManager,
    directory: usize,
    evicted_bytes: u64,
    /// By the key of the replica: until when it waits, and its error.
    failed: HashMap<u64, (Instant, String)>,
    /// The log has a line about the current outage.
    has_warned: bool,
}

impl RemoteLogManager {
    /// Never returns. A disk that hangs holds up no other.
    pub(crate) async fn evict_segments(&self) {
        join_all((0..self.partitions.log_dirs.dirs.len()).map(|directory| {
            let evictor = Evictor {
                manager: self,
                directory,
                evicted_bytes: 0,
                failed: HashMap::new(),
                has_warned: false,
            };
            async move {
                join(evictor.run(), self.forecast_disk(directory)).await;
                self.tier.eviction.directories.lock().remove(&directory);
            }
        }))
        .await;
    }

    /// `None` if the file system returns an error.
    pub(crate) async fn measure_disk(&self, directory: usize) -> Option<MeasuredDisk> {
        let partitions = self.partitions.clone();
        let cache = self.tier.reader.cache.clone();
        let config = self.node.config();
        let measuring = tokio::task::spawn_blocking(move || {
            let dir = partitions.log_dirs.dirs.get(directory)?;
            dir.refresh_space().ok()?;
            let mut disk = DiskUse::default();
            let mut tiered = Vec::new();
            let mut old_bytes = 0;
            let all = partitions.all().into_iter();
            for partition in all.filter(|partition| partition.log_dir() == directory) {
                let bytes = partition.view().local_bytes();
                disk.log_bytes += bytes;
                old_bytes += partition.old_bytes();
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
                .saturating_add(disk.log_bytes + old_bytes + cached_bytes)
                .saturating_sub(reserve_bytes(&config));
            disk.percent = config.number_of(keys::STRANDLINE_LOG_DIR_EVICTION_PERCENT) as u64;
            Some(MeasuredDisk {
                disk,
                tiered,
                device: dir.path.metadata().ok()?.dev(),
                disk_bytes: dir.space.total_bytes(),
                path: dir.path.clone(),
            })
        });
        measuring.await.ok().flatten()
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
            let Some(measured) = self.manager.measure_disk(self.directory).await else {
                tokio::time::sleep(TICK * 10).await;
                continue;
            };
            let disk = measured.disk;
            let available_bytes = dir.space.available_bytes();
            let due_bytes = available_bytes.saturating_sub(disk.capacity_bytes / 100);
            statuses
                .lock()
                .entry(self.directory)
                .or_default()
                .update(&measured);
            let result = if disk.needs_plan() {
                self.pass(measured).await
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
    }

    /// Returns the number of replicas with work.
    async fn pass(&mut self, measured: MeasuredDisk) -> Result<usize, RemoteLogError> {
        let RemoteLogManager { node, tier, .. } = self.manager;
        tier.require_eviction(&node.quorum.image())?;
        // The store gets a chance before each eviction without its confirmation.
        let is_urgent = self.needs_outage_eviction(&measured);
        self.failed
            .retain(|_, (until, _)| !is_urgent && *until > Instant::now());
        let mut tiered = measured.tiered;
        tiered.retain(|partition| !self.failed.contains_key(&partition.key()));
        let (tiered, observed) = self.observe(tiered).await;
        let planned = with_replicas(plan_eviction(measured.disk, &observed), &tiered, &observed);
        let confirmed = self.check(planned).await;
        self.evict(&confirmed, Copies::Confirmed).await?;
        let unconfirmed = if tier.reads_fail() {
            self.evict_during_outage().await?
        } else {
            self.has_warned = false;
            0
        };
        Ok(confirmed.len() + unconfirmed)
    }

    /// Leaves out the replicas that cannot be observed.
    async fn observe(
        &self,
        tiered: Vec<Arc<Partition>>,
    ) -> (Vec<Arc<Partition>>, Vec<Observation>) {
        let RemoteLogManager { node, tier, .. } = self.manager;
        let partitions = &self.manager.partitions;
        let observe = |partition| observe_replica(node, partitions, Some(tier), partition);
        let observed = join_all(tiered.iter().map(Arc::as_ref).map(observe)).await;
        tiered
            .into_iter()
            .zip(observed)
            .filter_map(|(partition, seen)| Some((partition, seen?)))
            .unzip()
    }

    /// Returns the evictions whose objects the store confirms. The checks end early if reads fail
    /// and the disk cannot wait.
    async fn check<'r>(&mut self, planned: Vec<Planned<'r>>) -> Vec<Planned<'r>> {
        let tier = &self.manager.tier;
        let checks: Vec<_> = planned
            .into_iter()
            .map(|planned| async move {
                let began = Instant::now();
                let seen = planned.seen;
                let offsets = seen.replica.local_start_offset..planned.request.end_offset;
                let checked = check_copies(
                    &tier.store,
                    &tier.reader.cache,
                    &seen.image,
                    seen.partition,
                    offsets,
                )
                .await;
                (planned, checked, began.elapsed())
            })
            .collect();
        let results: Vec<_> = futures::stream::iter(checks)
            .buffer_unordered(CONCURRENT_CHECKS)
            .take_until(self.outage_eviction_is_due())
            .collect()
            .await;
        let mut confirmed = Vec::new();
        for (planned, checked, duration) in results {
            match checked {
                Ok(()) => confirmed.push(planned),
                Err(fault) => self.note_failure(&planned, &fault, duration),
            }
        }
        confirmed
    }

    fn note_failure(&mut self, planned: &Planned<'_>, fault: &ObjectFault, duration: Duration) {
        let tier = &self.manager.tier;
        let partition = planned.partition;
        tier.count_failed_step();
        if !fault.is_outage() {
            let mut directories = tier.eviction.directories.lock();
            let faulty = &mut directories.entry(self.directory).or_default().faulty;
            let end_offset = faulty.entry(partition.key()).or_default();
            *end_offset = planned.request.end_offset.max(*end_offset);
        }
        let error = format!("{} keeps its segments: {fault}", partition.topic_partition);
        if self.failed.is_empty() && !self.has_warned {
            tracing::warn!(error, "an eviction failed and is retried");
        }
        self.failed
            .insert(partition.key(), (Instant::now() + RETRY + duration, error));
    }

    fn outage(&self, measured: &MeasuredDisk) -> Outage {
        let RemoteLogManager { node, tier, .. } = self.manager;
        Outage {
            is_enabled: node.config().is_on(DURING_OUTAGE),
            reads_fail: tier.reads_fail(),
            disk_bytes: measured.disk_bytes,
            write_bytes_per_second: tier.peak_write_rate(measured.device),
        }
    }

    fn needs_outage_eviction(&self, measured: &MeasuredDisk) -> bool {
        self.outage(measured).needed_bytes(measured.disk) > 0
    }

    /// Returns when the disk cannot wait for a failing store any longer. Cancel safe.
    async fn outage_eviction_is_due(&self) {
        loop {
            tokio::time::sleep(CHECK_PATIENCE).await;
            if self.manager.tier.reads_fail()
                && self.manager.node.config().is_on(DURING_OUTAGE)
                && let Some(measured) = self.manager.measure_disk(self.directory).await
                && self.needs_outage_eviction(&measured)
            {
                return;
            }
        }
    }

    /// Evicts without a confirmation if the disk needs that. Returns the number of replicas with work.
    async fn evict_during_outage(&mut self) -> Result<usize, RemoteLogError> {
        let RemoteLogManager {
            node, tier, peers, ..
        } = self.manager;
        let Some(peers) = peers else { return Ok(0) };
        let Some(measured) = self.manager.measure_disk(self.directory).await else {
            return Ok(0);
        };
        let outage = self.outage(&measured);
        if outage.needed_bytes(measured.disk) == 0 {
            return Ok(0);
        }
        let (tiered, observed) = self.observe(measured.tiered).await;
        let mut warnings = vec![Some(tier.store_warnings(&node.quorum.image()))];
        let mut plan = plan_outage_eviction(measured.disk, outage, &warnings, &observed);
        if plan.as_ref().is_ok_and(BTreeMap::is_empty) {
            return Ok(0);
        } else if plan.is_ok() {
            // Only a leader serves remote reads, so a follower may not know of a missing object.
            let request = StoreReportRequest::WITHOUT_CHECKS;
            let image = node.quorum.image();
            let reports = request.send_to_all(peers, &image).await.into_iter();
            warnings.extend(reports.map(|(_, report)| report.ok().map(|report| report.warnings)));
            plan = plan_outage_eviction(measured.disk, outage, &warnings, &observed);
        }
        if !std::mem::replace(&mut self.has_warned, true) {
            let directory = measured.path.display();
            let obstacle = plan.as_ref().err().map(tracing::field::display);
            tracing::warn!(%directory, obstacle, "the object store fails and the log directory is nearly full; without an obstacle, uploaded segments are evicted unconfirmed");
        }
        let plan =
            plan.map_err(|obstacle| RemoteLogError::EvictionBlocked(obstacle.to_string()))?;
        let planned = with_replicas(plan, &tiered, &observed);
        self.evict(&planned, Copies::Unconfirmed).await?;
        Ok(planned.len())
    }

    /// Commits the evictions, and then deletes their segments.
    async fn evict(&mut self, all: &[Planned<'_>], copies: Copies) -> Result<(), RemoteLogError> {
        let RemoteLogManager { node, tier, .. } = self.manager;
        for part in all.chunks(MAX_REQUESTS) {
            let requests: Vec<_> = part
                .iter()
                .map(|planned| planned.request)
                .filter(|request| !self.is_committed(request))
                .collect();
            commit_evictions(node, &requests).await?;
            // A warning may have arrived during the commit.
            let image = node.quorum.image();
            let store_id = tier.uploader.store_id.as_deref();
            if copies == Copies::Unconfirmed
                && let Some(obstacle) = tier.store_warnings(&image).obstacle(&image, store_id)
            {
                return Err(RemoteLogError::EvictionBlocked(obstacle.to_string()));
            }
            // A replica that fails here goes offline, or was removed.
            let evictions = part
                .iter()
                .map(|planned| self.apply(planned.partition, planned.seen, &planned.request));
            let bytes: u64 = join_all(evictions).await.into_iter().flatten().sum();
            self.evicted_bytes += bytes;
            let status = &tier.eviction;
            status.evicted_bytes.fetch_add(bytes, Ordering::Relaxed);
            if copies == Copies::Unconfirmed {
                status.unconfirmed_bytes.fetch_add(bytes, Ordering::Relaxed);
            }
        }
        Ok(())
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
