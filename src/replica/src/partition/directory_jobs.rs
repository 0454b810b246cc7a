//! Opens and removes the logs of each log directory apart, so that the metadata can move on
//! without a directory that hangs (ADR 85).
//!
//! A job that was left behind continues when its disk does. Its partition names are taken until
//! then, and new replicas of these names are postponed. Such a job removes the logs that it has
//! created, because they are empty and the metadata may have changed.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use strandline_metadata::PartitionImage;
use strandline_metadata::config::BrokerConfig;
use strandline_types::{LeaderEpoch, TopicPartition};

use super::handle::Partition;
use super::opening::ToOpen;
use super::removal::Disposal;
use super::table::PartitionManager;

type Opened = Vec<(Arc<Partition>, Arc<PartitionImage>)>;

fn by_directory<T>(all: Vec<T>, log_dir: impl Fn(&T) -> usize) -> BTreeMap<usize, Vec<T>> {
    let mut groups = BTreeMap::<_, Vec<T>>::new();
    for one in all {
        groups.entry(log_dir(&one)).or_default().push(one);
    }
    groups
}

impl PartitionManager {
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
        if let Some(opened) = self
            .log_dirs
            .health
            .disks
            .unless_hung(&log_dirs, &mut job)
            .await
        {
            return Some(opened);
        }
        let manager = self.clone();
        self.late_jobs.spawn(names, async move {
            // Otherwise each job would block one more thread.
            let returned = manager.log_dirs.health.disks.until_none_hangs(&log_dirs);
            manager.stop_moves.run_until_cancelled(returned).await;
            let created = job.await.into_iter();
            let created = created.map(|(partition, _)| (partition, Disposal::Delete));
            manager.close_all(created.collect()).await;
        });

        None
    }
}
