//! Lets the log cleaner continue without a log directory that hangs (ADR 85).
//!
//! A job on such a directory is left behind, and no longer counts against `log.cleaner.threads`.
//! The job keeps its thread, its map of keys and its claim, and continues when the disk does. The
//! directory gets no other job until then. So each directory can hold one
//! `log.cleaner.dedupe.buffer.size` at the most, however often its disk hangs.

use futures::FutureExt;

use super::LogCleaner;

impl LogCleaner {
    /// `None` if the job is left behind, or does not begin.
    pub(super) async fn unless_hung<T: 'static>(
        &self,
        log_dir: usize,
        job: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let disks = &self.partitions.log_dirs.health.disks;
        self.late_jobs.forget_ended();
        if disks.is_hung(log_dir) || self.late_jobs.any(|other| *other == log_dir) {
            return None;
        }
        let mut job = job.boxed();
        let result = disks.unless_hung(&[log_dir], &mut job).await;
        if result.is_none() {
            self.late_jobs.spawn(log_dir, job.map(drop));
        }
        result
    }
}
