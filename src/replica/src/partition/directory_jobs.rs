//! Opens and removes the logs of each log directory apart, so that the metadata can move on
//! without a directory that is slow or hangs (ADR 85).
//!
//! A job is left behind if its directory hangs, or if an open replica has waited too long for its
//! next role. Its partition names are taken until it ends, and new replicas of these names are
//! postponed. A later image takes the logs that such a job has created, or removes them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::{ClusterImage, PartitionImage};
use strandline_replication::DiskState;
use strandline_types::sync::Mutex;
use strandline_types::{LeaderEpoch, TopicIdPartition, TopicPartition};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::handle::Partition;
use super::opening::ToOpen;
use super::removal::Disposal;
use super::table::PartitionManager;

type Opened = Vec<(Arc<Partition>, Arc<PartitionImage>)>;

/// The longest time that the jobs of an image keep an open replica from its next role.
const MAX_ROLE_DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct DirectoryJobs {
    /// Cancelled when the image that is being applied must not wait for its jobs any longer.
    overdue: Mutex<CancellationToken>,
    /// The logs that jobs have created after they were left behind.
    created_late: Mutex<Vec<Arc<Partition>>>,
    /// A job was left behind, and no image has been applied since its end.
    has_late: AtomicBool,
}

fn by_directory<T>(all: Vec<T>, log_dir: impl Fn(&T) -> usize) -> BTreeMap<usize, Vec<T>> {
    let mut groups = BTreeMap::<_, Vec<T>>::new();
    for one in all {
        groups.entry(log_dir(&one)).or_default().push(one);
    }
    groups
}

impl PartitionManager {
    /// As [`Self::apply`]. Leaves the jobs behind if `image` or a newer one of `images` has a role
    /// for an open replica.
    #[doc(hidden)]
    pub async fn apply_ahead_of(
        self: &Arc<Self>,
        image: Arc<ClusterImage>,
        broker: BrokerConfig,
        images: watch::Receiver<Arc<ClusterImage>>,
    ) {
        let before = self.last.lock().as_ref().map(|(image, _)| image.clone());
        let overdue = self.directory_jobs.overdue.lock().clone();
        let watching = async {
            while let Some(before) = before.as_ref().filter(|_| !overdue.is_cancelled()) {
                tokio::time::sleep(MAX_ROLE_DELAY).await;
                let newest = images.borrow().clone();
                if self.has_new_role(before, &newest) {
                    overdue.cancel();
                }
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = self.apply(image, broker) => {}
            () = watching => {}
        }
        *self.directory_jobs.overdue.lock() = CancellationToken::new();
    }

    fn has_new_role(&self, before: &ClusterImage, newest: &ClusterImage) -> bool {
        let table = self.table();
        let topics = newest.changed_topics(before);
        topics
            .iter()
            .flat_map(|name| table.of_topic(name))
            .any(|partition| {
                let states = before
                    .partition(partition.id())
                    .zip(newest.partition(partition.id()));
                states.is_some_and(|(old, new)| {
                    old.partition_epoch != new.partition_epoch
                        && new.replicas.contains(&self.node_id)
                })
            })
    }

    /// Returns the logs of late jobs that `image` still assigns to this broker, and removes the
    /// others, which are empty.
    pub(super) async fn take_late_logs(
        self: &Arc<Self>,
        image: &ClusterImage,
    ) -> HashMap<TopicIdPartition, Arc<Partition>> {
        self.late_jobs.forget_ended();
        let created = std::mem::take(&mut *self.directory_jobs.created_late.lock());
        let (wanted, unwanted): (Vec<_>, Vec<_>) = created.into_iter().partition(|partition| {
            image
                .partition(partition.id())
                .is_some_and(|state| state.replicas.contains(&self.node_id))
        });
        self.close_by_directory(
            unwanted
                .into_iter()
                .map(|partition| (partition, Disposal::Delete))
                .collect(),
        )
        .await;
        wanted
            .into_iter()
            .map(|partition| (partition.id(), partition))
            .collect()
    }

    /// Follows the publication of an image's table.
    pub(super) fn note_late_jobs(&self) {
        self.directory_jobs
            .has_late
            .store(!self.late_jobs.is_empty(), Ordering::Release);
    }

    /// Whether a replica without a log only waits for a job that makes progress.
    pub(crate) fn is_being_created(&self, id: TopicIdPartition) -> bool {
        self.directory_jobs.has_late.load(Ordering::Acquire)
            && self.log_dirs.health.disks.worst() != DiskState::Hung
            && self.postponed.lock().contains(&id)
    }

    /// The replicas that wait for a slow or hung directory before they are created.
    #[doc(hidden)]
    pub fn delayed_count(&self) -> usize {
        let is_delayed = self.directory_jobs.has_late.load(Ordering::Acquire)
            || self.log_dirs.health.disks.worst() == DiskState::Hung;
        if is_delayed {
            self.postponed.lock().len()
        } else {
            0
        }
    }

    pub(super) async fn close_by_directory(
        self: &Arc<Self>,
        gone: Vec<(Arc<Partition>, Disposal)>,
    ) {
        let groups = by_directory(gone, |(partition, _)| partition.log_dir());
        let jobs = groups.into_iter().map(|(log_dir, gone)| async move {
            let partitions: Vec<_> = gone
                .iter()
                .map(|(partition, _)| partition.clone())
                .collect();
            let names = partitions
                .iter()
                .map(|partition| partition.topic_partition.clone())
                .collect();
            let manager = self.clone();
            let job = async move { manager.close_all(gone).await }.map(|()| Vec::new());
            if self.run_job(log_dir, names, job.boxed()).await.is_none() {
                for partition in partitions {
                    partition.fence_below(LeaderEpoch(i32::MAX));
                    partition.reject_queued_appends();
                }
            }
        });
        join_all(jobs).await;
    }

    pub(super) async fn open_by_directory(
        self: &Arc<Self>,
        mut to_open: Vec<ToOpen>,
        broker: &BrokerConfig,
    ) -> Opened {
        // Only a start opens logs with records, and it waits for all of them.
        if to_open.iter().any(|wanted| !wanted.is_new) {
            return self.open_all(to_open, broker).await;
        }
        let disks = &self.log_dirs.health.disks;
        let blocked = to_open.extract_if(.., |wanted| {
            let name = &wanted.topic_partition;
            disks.is_hung(wanted.log_dir)
                || self.late_jobs.any(|names| names.contains(name))
                || self.is_in_hung_checkpoint(name)
        });
        self.postponed
            .lock()
            .extend(blocked.map(|wanted| wanted.id()));
        let groups = by_directory(to_open, |wanted| wanted.log_dir);
        let jobs = groups.into_iter().map(|(log_dir, new)| async move {
            let ids: Vec<_> = new.iter().map(ToOpen::id).collect();
            let names = new
                .iter()
                .map(|wanted| wanted.topic_partition.clone())
                .collect();
            let manager = self.clone();
            let broker = broker.clone();
            let job = async move { manager.open_all(new, &broker).await };
            let opened = self.run_job(log_dir, names, job.boxed()).await;
            if opened.is_none() {
                self.postponed.lock().extend(ids);
            }
            opened.unwrap_or_default()
        });
        join_all(jobs).await.concat()
    }

    /// `None` if the job is left behind.
    pub(super) async fn run_job(
        self: &Arc<Self>,
        log_dir: usize,
        names: HashSet<TopicPartition>,
        mut job: BoxFuture<'static, Opened>,
    ) -> Option<Opened> {
        let mut log_dirs = self.checkpoints_naming(&names);
        log_dirs.push(log_dir);
        let overdue = self.directory_jobs.overdue.lock().clone();
        let working = self.log_dirs.health.disks.unless_hung(&log_dirs, &mut job);
        if let Some(opened) = overdue.run_until_cancelled(working).await.flatten() {
            return Some(opened);
        }
        let manager = self.clone();
        self.late_jobs.spawn(names, async move {
            // Otherwise each job would block one more thread.
            let returned = manager.log_dirs.health.disks.until_none_hangs(&log_dirs);
            manager.stop_moves.run_until_cancelled(returned).await;
            let created = job.await.into_iter().map(|(partition, _)| partition);
            manager.directory_jobs.created_late.lock().extend(created);
        });
        None
    }
}
