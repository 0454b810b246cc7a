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
//! A follower is in the same position if it truncates committed records while it can be elected
//! cleanly. No checksum covers a batch's epoch, so a corrupt one can feign a divergence.
//!
//! A corrupt flush journal may have lost records above the checkpoint, up to an unknown offset. Its
//! replicas are *suspect* until they have been in sync with a leader or have passed their
//! `probation`. A checkpoint of their own lists them meanwhile.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use strandline_metadata::PartitionImage;
use strandline_replication::fetch::{TruncatingFollower, Truncation};
use strandline_types::sync::Mutex;
use strandline_types::{BrokerId, LeaderEpoch, Offset};

use super::handle::Partition;
use super::table::PartitionManager;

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
struct Loss {
    /// The committed end that the replica has lost; 0 if none is known.
    committed_end: Offset,
    /// Metadata of an earlier partition epoch say nothing about this loss.
    partition_epoch: i32,
    /// The replica has been in the ISR since the loss, so being there proves no recovery.
    has_stayed_in_sync: bool,
}

#[derive(Debug, Default)]
pub(super) struct LostRecords {
    loss: Mutex<Loss>,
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
            self.loss.lock().committed_end = checkpointed;
        }
        is_short
    }

    /// The offset that the log must reach before the replica leads.
    pub fn committed_end(&self) -> Offset {
        self.loss.lock().committed_end
    }

    /// A mirror's repair has voided the records from `offset` on.
    pub fn forget_from(&self, offset: Offset) {
        let mut loss = self.loss.lock();
        loss.committed_end = loss.committed_end.min(offset);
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

    /// Notes metadata in which another replica leads. Returns whether a loss has ended.
    pub fn note_isr(&self, partition_epoch: i32, is_in_sync: bool) -> bool {
        if is_in_sync {
            self.is_suspect.store(false, Ordering::Release);
        }
        let mut loss = self.loss.lock();
        if partition_epoch >= loss.partition_epoch {
            loss.has_stayed_in_sync &= is_in_sync;
            if is_in_sync && !loss.has_stayed_in_sync {
                return std::mem::take(&mut *loss).committed_end > 0;
            }
        }
        false
    }

    /// The replica leads.
    pub fn forget(&self) {
        self.is_suspect.store(false, Ordering::Release);
        *self.loss.lock() = Loss::default();
    }

    /// Returns whether a replica that can be elected cleanly is about to lose committed records.
    fn note_truncation(
        &self,
        partition_epoch: i32,
        follower: TruncatingFollower,
        truncation: Truncation,
        high_watermark: Offset,
    ) -> bool {
        let keeps_committed = matches!(truncation, Truncation::To(to) if to >= high_watermark);
        let loses = !keeps_committed && (follower.is_in_sync || follower.is_eligible);
        if loses {
            let mut loss = self.loss.lock();
            *loss = Loss {
                committed_end: loss.committed_end.max(high_watermark),
                partition_epoch,
                has_stayed_in_sync: follower.is_in_sync,
            };
        }
        loses
    }
}

impl Partition {
    /// Precedes a follower's truncation. `follower` is according to the metadata of `partition_epoch`.
    pub(crate) fn note_truncation(
        &self,
        partition_epoch: i32,
        follower: TruncatingFollower,
        truncation: Truncation,
    ) {
        let view = self.view();
        let high_watermark = self.without_void_records(&view, view.high_watermark);
        let lost = &self.lost_records;
        if lost.note_truncation(partition_epoch, follower, truncation, high_watermark) {
            tracing::warn!(partition = %self.topic_partition, high_watermark, "the leader's epochs contradict committed records; the replica resigns if it is elected before it has copied them again");
        }
    }
}

impl PartitionManager {
    /// Ends the loss of a replica that has joined the ISR of another leader.
    pub(super) fn note_isr(self: &Arc<Self>, partition: &Partition, state: &PartitionImage) {
        // The ISR of a partition without a leader shows no recovery.
        if state.leader.is_none_or(|leader| leader == self.node_id) {
            return;
        }
        let is_in_sync = state.isr.contains(&self.node_id);
        if partition
            .lost_records
            .note_isr(state.partition_epoch, is_in_sync)
        {
            // After an unclean election, the old high watermark does not describe the new records.
            let (manager, log_dir) = (self.clone(), partition.log_dir());
            self.late_jobs.spawn(HashSet::new(), async move {
                manager.checkpoint(log_dir).await;
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use strandline_replication::fetch::LogRange;

    use super::*;

    /// Truncates a log whose high watermark is 10, in the partition epoch 5.
    fn truncated(is_in_sync: bool, is_eligible: bool, truncation: Truncation) -> LostRecords {
        let log = LogRange {
            log_start_offset: 0,
            local_log_start_offset: 0,
            log_end_offset: 12,
        };
        let follower = TruncatingFollower {
            log,
            is_in_sync,
            is_eligible,
            compacted_end: 0,
        };
        let lost = LostRecords::default();
        lost.note_truncation(5, follower, truncation, 10);
        lost
    }

    #[test]
    fn only_an_electable_replica_that_truncates_committed_records_has_lost_them() {
        for (is_in_sync, is_eligible, truncation, committed_end) in [
            (true, false, Truncation::To(10), 0),
            (false, false, Truncation::To(9), 0),
            (false, true, Truncation::To(9), 10),
            (false, true, Truncation::Fully, 10),
            (true, false, Truncation::To(9), 10),
        ] {
            let lost = truncated(is_in_sync, is_eligible, truncation);
            assert_eq!(lost.committed_end(), committed_end, "{truncation:?}");
        }
    }

    #[test]
    fn a_loss_ends_only_when_the_replica_joins_the_isr_after_the_truncation() {
        // Each history has partition epochs, and whether the replica is in their ISR.
        let histories = [
            (true, &[(5, true), (6, true)][..], 10),
            (true, &[(4, false), (5, true)], 10),
            (true, &[(6, false), (7, true)], 0),
            (false, &[(4, true), (5, false)], 10),
            (false, &[(6, true)], 0),
        ];
        for (was_in_sync, history, committed_end) in histories {
            let lost = truncated(was_in_sync, !was_in_sync, Truncation::To(9));
            for (partition_epoch, is_in_sync) in history {
                lost.note_isr(*partition_epoch, *is_in_sync);
            }
            assert_eq!(lost.committed_end(), committed_end, "{history:?}");
        }
    }
}
