//! Reads a log for a restore point. A read that hangs with its log directory fails, so that only
//! this partition is missing from the restore point (ADR 85).

use std::io;
use std::ops::Range;

use bytes::Bytes;
use strandline_log::{LogError, LogSlice, LogView, ReadError, without_disk_wait};
use strandline_replica::partition::{LeaderLog, LogDirs, Partition, read_batches};
use strandline_types::Offset;
use strandline_wire::batch::split_batches;

use crate::RecoveryError;

const READ_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy)]
pub(super) struct SourceLog<'a> {
    view: &'a LogView,
    owner: Owner<'a>,
}

#[derive(Clone, Copy)]
enum Owner<'a> {
    Leader(&'a Partition),
    /// With the index of the directory that has kept the log.
    DeletedTopic(&'a LogDirs, usize),
}

impl<'a> SourceLog<'a> {
    pub fn of_leader(log: &'a LeaderLog) -> Self {
        Self {
            view: &log.view,
            owner: Owner::Leader(&log.partition),
        }
    }

    pub fn of_deleted_topic(view: &'a LogView, log_dirs: &'a LogDirs, log_dir: usize) -> Self {
        Self {
            view,
            owner: Owner::DeletedTopic(log_dirs, log_dir),
        }
    }

    pub async fn bytes_of(self, offsets: Range<Offset>) -> Result<u64, RecoveryError> {
        self.look_up(move |view| view.bytes_of(offsets.clone()))
            .await
    }

    /// The first batches of these offsets, and the offset behind them.
    pub async fn read_front(
        self,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> Result<(Bytes, Offset), RecoveryError> {
        let Range { start, end } = offsets;
        let max_bytes = max_bytes.min(READ_BYTES) as usize;
        let batches = match self
            .look_up(move |view| view.slice(start, max_bytes, end))
            .await?
        {
            Some(slice) => self.read(slice).await?,
            None => Bytes::new(),
        };
        // Reads from the page cache never yield.
        tokio::task::yield_now().await;
        let last = split_batches(&batches).map_while(Result::ok).last();
        let next = last.map_or(end, |(_, header)| header.end_offset());
        Ok((batches, next))
    }

    async fn read(self, slice: LogSlice) -> Result<Bytes, LogError> {
        match self.owner {
            Owner::Leader(partition) => partition.read_batches(slice).await,
            Owner::DeletedTopic(log_dirs, log_dir) => {
                unless_hung(log_dirs, log_dir, read_batches(slice)).await?
            }
        }
    }

    async fn look_up<T: Send + 'static>(
        self,
        look_up: impl Fn(&LogView) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, RecoveryError> {
        if let Some(found) = without_disk_wait(|| look_up(self.view)) {
            tokio::task::consume_budget().await;
            return Ok(found?);
        }
        let view = self.view.clone();
        let look_up = move || look_up(&view);
        Ok(match self.owner {
            Owner::Leader(partition) => partition.on_read_thread(look_up).await??,
            Owner::DeletedTopic(log_dirs, log_dir) => {
                let reading = async { tokio::task::spawn_blocking(look_up).await };
                unless_hung(log_dirs, log_dir, reading).await???
            }
        })
    }
}

pub(super) async fn unless_hung<T>(
    log_dirs: &LogDirs,
    log_dir: usize,
    work: impl Future<Output = T>,
) -> Result<T, LogError> {
    log_dirs
        .unless_hung(log_dir, work)
        .await
        .ok_or_else(|| LogError::Io {
            path: log_dirs
                .dirs
                .get(log_dir)
                .map_or_default(|dir| dir.path.clone()),
            source: io::Error::other("the log directory hangs"),
        })
}
