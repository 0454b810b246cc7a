//! Moving replicas between this broker's log directories (`AlterReplicaLogDirs`, KIP-113). One move
//! runs at a time, and a move whose source or target hangs gives up its turn until the disk
//! responds (ADR 85). A move that a stop interrupts begins again at the next start.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use strandline_log::{LogDir, LogError, Relocation};
use strandline_types::TopicPartition;
use strandline_types::sync::Mutex;
use strandline_wire::ErrorCode;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

use super::handle::Partition;
use super::table::PartitionManager;

/// Bytes to copy between two checks of the throttle.
const PIECE_BYTES: u64 = 4 << 20;
/// If less than this is left, the owner copies the rest, and no append can happen meanwhile.
const REST_BYTES: u64 = 256 << 10;
/// The replica copies what was appended during the last piece, and takes no append meanwhile.
const MAX_LAST_PIECE: Duration = Duration::from_secs(5);

/// A move of one replica.
#[derive(Debug)]
pub struct Move {
    /// Index in `log.dirs`.
    pub target: usize,
    copied: AtomicU64,
    stop: CancellationToken,
    ended: CancellationToken,
}

impl Move {
    pub fn copied_bytes(&self) -> u64 {
        self.copied.load(Ordering::Acquire)
    }
}

/// The order of the moves of a broker.
pub(super) struct MoveQueue {
    turn: Semaphore,
    /// The last move of each name, until it ends. Moves of one name share their directories, so
    /// each waits for the one before it.
    last: Mutex<HashMap<TopicPartition, Arc<Move>>>,
}

impl MoveQueue {
    pub fn new() -> Self {
        Self {
            turn: Semaphore::new(1),
            last: Mutex::default(),
        }
    }

    /// Waits for all moves, after `stop_moves`. No other move runs while the result is held.
    pub async fn join(&self) -> Option<SemaphorePermit<'_>> {
        let moves: Vec<_> = self.last.lock().values().cloned().collect();
        for moving in moves {
            moving.ended.cancelled().await;
        }
        self.turn.acquire().await.ok()
    }
}

/// Why a move did not finish.
enum MoveError {
    /// The move was cancelled, the partition was deleted, or the broker stops.
    Cancelled,
    Log(LogError),
}

impl From<LogError> for MoveError {
    fn from(error: LogError) -> Self {
        Self::Log(error)
    }
}

impl PartitionManager {
    /// Index of a directory of `log.dirs`, by its path as the properties or `DescribeLogDirs` give
    /// it.
    pub fn log_dir_at(&self, path: &str) -> Option<usize> {
        let wanted = std::path::absolute(path).ok()?;
        let here = |dir: &LogDir| std::path::absolute(&dir.path).is_ok_and(|p| p == wanted);
        self.log_dirs.dirs.iter().position(here)
    }

    /// Begins to move a replica to another directory. A move to its current directory cancels the
    /// move in flight.
    pub fn move_replica(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        target: usize,
    ) -> Result<(), ErrorCode> {
        if self.log_dirs.is_failed(target) || partition.is_offline() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let mut moving = partition.moving.lock();
        if moving.as_ref().is_some_and(|m| m.target == target) {
            return Ok(());
        }
        if let Some(other) = moving.take() {
            other.stop.cancel();
        }
        if partition.log_dir() == target {
            return Ok(());
        }
        let new = Arc::new(Move {
            target,
            copied: AtomicU64::new(0),
            stop: self.stop_moves.child_token(),
            ended: CancellationToken::new(),
        });
        *moving = Some(new.clone());
        let name = partition.topic_partition.clone();
        let earlier = self.moves.last.lock().insert(name, new.clone());
        #[expect(clippy::disallowed_methods, reason = "ends at `stop_moves`")]
        tokio::spawn(run_in_turn(self.clone(), partition.clone(), new, earlier));
        Ok(())
    }

    /// The checkpoints name the new directory, and the old one is durably renamed, before the
    /// marker is removed that tells which of the two is older. Blocks.
    fn finish_move(
        &self,
        retired: io::Result<PathBuf>,
        new: &Path,
        source: usize,
        target: usize,
    ) -> io::Result<()> {
        self.write_checkpoints_of(target);
        self.write_checkpoints_of(source);
        let retired = retired?;
        self.sync_names(|index| index == source || index == target)?;
        self.unlinker.push(source, retired);
        LogDir::replaced(new)?;
        // After the next move, two marked directories would both claim to be the newer one.
        std::fs::File::open(new)?.sync_all()
    }
}

/// Drives a move while it has the turn, and pauses it while its source or its target hangs.
async fn run_in_turn(
    manager: Arc<PartitionManager>,
    partition: Arc<Partition>,
    moving: Arc<Move>,
    earlier: Option<Arc<Move>>,
) {
    let _ended = moving.ended.clone().drop_guard();
    if let Some(earlier) = earlier {
        earlier.ended.cancelled().await;
    }
    let disks = &manager.log_dirs.health.disks;
    let log_dirs = [partition.log_dir(), moving.target];
    let mut work = Box::pin(run_move(&manager, &partition, &moving));
    loop {
        let responding = disks.until_none_hangs(&log_dirs);
        manager.stop_moves.run_until_cancelled(responding).await;
        let _turn = manager.moves.turn.acquire().await;
        if manager.stop_moves.is_cancelled() {
            // A switch of directories that has begun must end before the logs are closed.
            work.await;
            break;
        }
        if disks.unless_hung(&log_dirs, &mut work).await.is_some() {
            break;
        }
    }
    let name = &partition.topic_partition;
    let mut last = manager.moves.last.lock();
    if last
        .get(name)
        .is_some_and(|other| Arc::ptr_eq(other, &moving))
    {
        last.remove(name);
    }
}

async fn run_move(manager: &Arc<PartitionManager>, partition: &Arc<Partition>, moving: &Arc<Move>) {
    let source = partition.log_dir();
    let tp = &partition.topic_partition;
    let dir = &manager.log_dirs.dirs[moving.target];
    let result = relocate(manager, partition, moving).await;
    match result {
        Ok(retired) => {
            let (manager, new) = (manager.clone(), dir.partition_path(tp));
            let target = moving.target;
            let finish = tokio::task::spawn_blocking(move || {
                manager.finish_move(retired, &new, source, target)
            });
            if let Err(error) = finish.await.map_err(io::Error::other).flatten() {
                tracing::warn!(partition = %tp, %error, "the old directory of a moved replica stays until the next start");
            }
            tracing::info!(partition = %tp, to = %dir.path.display(), "a replica has moved to another log directory");
        }
        Err(failure) => {
            if let MoveError::Log(error) = failure {
                // The topic may have been deleted meanwhile.
                if !error.is_not_found() {
                    manager.log_dirs.health.report(&error);
                }
                tracing::error!(partition = %tp, to = %dir.path.display(), %error, "a replica did not move to another log directory");
            }
            // A stop keeps the copied files: the move begins again at the next start.
            if !manager.stop_moves.is_cancelled() {
                let future = dir.future_path(tp);
                let _ = tokio::task::spawn_blocking(move || std::fs::remove_dir_all(future)).await;
            }
        }
    }
    let mut current = partition.moving.lock();
    if current.as_ref().is_some_and(|m| Arc::ptr_eq(m, moving)) {
        *current = None;
    }
}

/// Copies until little is left, then lets the owner switch to the new directory. Returns the old
/// directory, renamed.
async fn relocate(
    manager: &Arc<PartitionManager>,
    partition: &Arc<Partition>,
    moving: &Move,
) -> Result<io::Result<PathBuf>, MoveError> {
    let tp = &partition.topic_partition;
    let target = moving.target;
    let dir = &manager.log_dirs.dirs[target];
    let (future, to) = (dir.future_path(tp), dir.partition_path(tp));
    let gone = |_| MoveError::Cancelled;
    loop {
        let truncations = partition
            .run(|owned| owned.log().cuts())
            .await
            .map_err(gone)?;
        let source = manager.log_dirs.dirs[partition.log_dir()].partition_path(tp);
        let at = future.clone();
        let mut relocation = blocking(move || Relocation::begin(&at, &source, truncations)).await?;
        moving.copied.store(0, Ordering::Release);
        loop {
            while let Some(wait) = manager.move_throttle.wait(Instant::now()) {
                if moving
                    .stop
                    .run_until_cancelled(tokio::time::sleep(wait))
                    .await
                    .is_none()
                {
                    return Err(MoveError::Cancelled);
                }
            }
            if moving.stop.is_cancelled() {
                return Err(MoveError::Cancelled);
            }
            let view = partition.view();
            let began = Instant::now();
            let end_offset = view.log_end_offset;
            let (back, copied) = blocking(move || {
                let copied = relocation.copy(&view, PIECE_BYTES)?;
                Ok((relocation, copied))
            })
            .await?;
            relocation = back;
            manager.move_throttle.spend(copied as usize);
            moving.copied.fetch_add(copied, Ordering::AcqRel);
            // The move may have been paused during this piece, while the log has grown.
            let is_recent =
                began.elapsed() < MAX_LAST_PIECE || partition.view().log_end_offset == end_offset;
            if copied <= REST_BYTES && is_recent {
                break;
            }
        }
        let flusher = manager.log_dirs.flusher(target);
        let Some((flusher, shard)) = flusher.zip(manager.shards.of(target)) else {
            return Err(MoveError::Cancelled);
        };
        let to = to.clone();
        let moved = partition.run(move |owned| {
            let handle = owned.handle.clone();
            let moved = handle.while_switching_to(target, || {
                owned.relocate(relocation, &to, target, flusher, shard)
            });
            if let Err(error @ LogError::Unfinished { .. }) = &moved {
                // The next start may open the copy, which would lack later records.
                owned.handle.fail_replica(error);
                owned.go_offline();
            }
            moved
        });
        if let Ok(retired) = moved.await.map_err(gone)?? {
            return Ok(retired);
        }
        // The log was truncated meanwhile: the copy may have records that are not in the log any
        // more.
    }
}

async fn blocking<T: Send + 'static>(
    task: impl FnOnce() -> Result<T, LogError> + Send + 'static,
) -> Result<T, MoveError> {
    match tokio::task::spawn_blocking(task).await {
        Ok(result) => result.map_err(MoveError::Log),
        Err(_) => Err(MoveError::Cancelled),
    }
}
