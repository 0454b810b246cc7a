//! A replica that starts with fewer records than its checkpoint calls committed: its directory or
//! its last segment was removed while the broker was down.
//!
//! The controller still counts such a replica as eligible. As a leader it would make the other
//! replicas truncate their whole logs. So the replica follows as usual, but resigns from a clean
//! election until it has the records again. The checkpoint keeps the old high watermark meanwhile,
//! so the next start finds the loss again. A missing directory is the exception for a moment: its
//! name leaves the checkpoints before the new directory is made, and returns with the next
//! checkpoint.
//!
//! A corrupt flush journal may have lost records above the checkpoint, up to an unknown offset. Its
//! replicas are *suspect* until they have been in sync with a leader or have passed their
//! `probation`. A checkpoint of their own lists them meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use strandline_metadata::PartitionImage;
use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, LeaderEpoch, Offset};

/// The last leader epoch and the end offset of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogEnd {
    pub epoch: Option<LeaderEpoch>,
    pub offset: Offset,
}

/// The facts that a probation collects outside the partition's shard.
#[derive(Debug)]
struct Comparison {
    /// The end of each follower's log, with the leader epoch of the fetch that has shown it.
    ends: BTreeMap<BrokerId, (LeaderEpoch, LogEnd)>,
    /// The replicas that the last review has missed.
    awaited: Vec<BrokerId>,
}

#[derive(Debug, Default)]
pub(super) struct LostRecords {
    /// The committed end that the replica has lost; 0 if none is known.
    committed_end: AtomicI64,
    is_suspect: AtomicBool,
    /// `Some` during a probation.
    comparison: Mutex<Option<Comparison>>,
    /// The newest metadata that have named this replica the leader while it was suspect.
    election: Mutex<Option<Arc<PartitionImage>>>,
    /// The replica has resigned after its probation, and no leader has served it since.
    has_resigned: AtomicBool,
}

impl LostRecords {
    /// Compares a log that was just opened with its checkpointed high watermark. Returns whether
    /// records are missing.
    pub fn detect(&self, checkpointed: Offset, log_end_offset: Offset) -> bool {
        let is_short = log_end_offset < checkpointed;
        if is_short {
            self.committed_end.store(checkpointed, Ordering::Release);
        }
        is_short
    }

    /// The offset that the log must reach before the replica leads.
    pub fn committed_end(&self) -> Offset {
        self.committed_end.load(Ordering::Acquire)
    }

    pub fn suspect(&self) {
        self.is_suspect.store(true, Ordering::Release);
    }

    /// Whether the log may lack acknowledged records, wherever it ends.
    pub fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Acquire)
    }

    pub fn begin_comparison(&self, awaited: Vec<BrokerId>) {
        let ends = BTreeMap::new();
        *self.comparison.lock() = Some(Comparison { ends, awaited });
    }

    pub fn end_comparison(&self) {
        *self.comparison.lock() = None;
    }

    /// `None` outside a probation.
    pub fn awaited(&self) -> Option<Vec<BrokerId>> {
        Some(self.comparison.lock().as_ref()?.awaited.clone())
    }

    pub fn note_awaited(&self, awaited: Vec<BrokerId>) {
        if let Some(comparison) = &mut *self.comparison.lock() {
            comparison.awaited = awaited;
        }
    }

    pub fn note_end(&self, follower: BrokerId, leader_epoch: LeaderEpoch, end: LogEnd) {
        if let Some(comparison) = &mut *self.comparison.lock() {
            comparison.ends.insert(follower, (leader_epoch, end));
        }
    }

    pub fn end_of(&self, follower: BrokerId, leader_epoch: LeaderEpoch) -> Option<LogEnd> {
        let (noted_in, end) = *self.comparison.lock().as_ref()?.ends.get(&follower)?;
        (noted_in == leader_epoch).then_some(end)
    }

    pub fn note_election(&self, state: &Arc<PartitionImage>) {
        if self.is_suspect() {
            *self.election.lock() = Some(state.clone());
        }
    }

    pub fn election(&self) -> Option<Arc<PartitionImage>> {
        self.election.lock().clone()
    }

    pub fn resign(&self) {
        self.has_resigned.store(true, Ordering::Release);
    }

    pub fn has_resigned(&self) -> bool {
        self.has_resigned.load(Ordering::Acquire)
    }

    pub fn note_successor(&self) {
        self.has_resigned.store(false, Ordering::Release);
    }

    /// The replica is in sync with a leader, or leads.
    pub fn forget(&self) {
        self.is_suspect.store(false, Ordering::Release);
        self.committed_end.store(0, Ordering::Release);
    }
}
