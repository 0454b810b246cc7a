//! Adds the batches that a recovery walks to the stored leader epochs.
//!
//! No CRC covers the epoch of a batch. Epochs never decrease, so a batch is corrupt if its epoch is
//! below one on which an earlier batch and the stored lineage agree. Such a batch changes nothing.
//!
//! The stored lineage is complete below the recovery point. A single batch there that contradicts it
//! is corrupt too. If several do, the lineage is the more likely to be wrong, and they correct it.

use std::path::Path;

use strandline_types::{LeaderEpoch, Offset};
use strandline_wire::batch::BatchHeader;

use crate::epochs::LeaderEpochs;
use crate::segment::Segment;

pub(crate) struct EpochScan<'a> {
    stored: LeaderEpochs,
    /// With every batch.
    epochs: LeaderEpochs,
    recovery_point: Offset,
    /// Without the batches below the recovery point.
    vouched: LeaderEpochs,
    /// The batches below the recovery point that contradict `stored`.
    contradictions: usize,
    /// The last epoch on which a batch and the stored lineage agree.
    agreed: Option<LeaderEpoch>,
    /// The segment before the walk. Its first header is read only if a batch contradicts `stored`.
    before: Option<&'a Segment>,
}

impl<'a> EpochScan<'a> {
    /// `recovery_point` is 0 if none vouches for `stored`.
    pub fn begin(
        stored: LeaderEpochs,
        recovery_point: Offset,
        before: Option<&'a Segment>,
    ) -> Self {
        Self {
            epochs: stored.clone(),
            recovery_point,
            vouched: stored.clone(),
            contradictions: 0,
            stored,
            agreed: None,
            before,
        }
    }

    /// The batch before `header` ended at `previous_end`.
    pub fn note(&mut self, header: &BatchHeader, previous_end: Offset) {
        let epoch = LeaderEpoch(header.partition_leader_epoch);
        if self.agrees(header) {
            self.agreed = Some(epoch);
        } else if let Some(before) = self.before.take() {
            // The read that needs an unreadable batch reports it.
            let first = before.header_at(0, before.bytes()).ok().flatten();
            let first = first.filter(|first| self.agrees(first));
            let epoch = first.map(|first| LeaderEpoch(first.partition_leader_epoch));
            self.agreed = self.agreed.max(epoch);
        }
        let is_vouched = header.end_offset() <= self.recovery_point;
        let stored = self.stored.epoch_of(header.last_offset());
        if is_vouched && stored.is_some_and(|stored| stored != epoch) {
            self.contradictions += 1;
        }
        if Some(epoch) >= self.agreed {
            let offsets = header.base_offset..header.end_offset();
            self.epochs.observe(epoch, offsets.clone(), previous_end);
            if !is_vouched {
                self.vouched.observe(epoch, offsets, previous_end);
            }
        }
    }

    pub fn finish(self, directory: &Path) -> LeaderEpochs {
        if self.contradictions == 1 {
            tracing::warn!(directory = %directory.display(), "one batch contradicts leader-epoch-checkpoint, and counts as corrupt; if that file is wrong instead, stop the broker and remove the file");
            self.vouched
        } else {
            self.epochs
        }
    }

    fn agrees(&self, header: &BatchHeader) -> bool {
        let epoch = LeaderEpoch(header.partition_leader_epoch);
        self.stored.epoch_of(header.base_offset) == Some(epoch)
    }
}
