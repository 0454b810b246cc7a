//! The partition's log, and its elections.

use super::*;

impl Queue {
    pub(super) fn produce(&mut self) {
        let offsets = self.log.end..self.log.end + 1 + self.random.below(8) as i64;
        self.log.end = offsets.end;
        self.batches.push(BatchSpan {
            offsets,
            is_deliverable: !self.random.one_in(5),
        });
        self.publish_epochs();
    }

    /// Compaction removes a batch, or retention the oldest ones.
    pub(super) fn remove_records(&mut self) {
        if self.random.one_in(3) {
            self.log.start = self
                .log
                .end
                .min(self.log.start + self.random.below(10) as i64);
        } else if !self.batches.is_empty() {
            self.batches.remove(self.random.below(self.batches.len()));
        }
    }

    pub(super) fn elect(&mut self) {
        self.epochs.push(EpochStart {
            epoch: LeaderEpoch(self.leaders.len() as i32),
            start_offset: self.log.end,
        });
        self.leaders.push(Leader::default());
        self.publish_epochs();
    }

    /// Other records take the offsets of the lost ones.
    pub(super) fn elect_uncleanly(&mut self) {
        let kept = self.batches.len().saturating_sub(1 + self.random.below(8));
        let first_lost = self.batches.get(kept).map(|batch| batch.offsets.start);
        if let Some(end) = first_lost.filter(|end| *end >= self.log.start) {
            self.batches.truncate(kept);
            self.epochs.retain(|entry| entry.start_offset < end);
            self.log.end = end;
            self.group_start = self.group_start.min(end);
            self.forget_from(end);
        }
        self.elect();
    }

    /// Earlier deliveries of these offsets do not count any more.
    pub(super) fn forget_from(&mut self, offset: Offset) {
        self.fates.split_off(&offset);
        self.held.retain(|(_, _, offsets)| offsets.end <= offset);
        for leader in &mut self.leaders {
            let runs = leader.unconfirmed.iter_mut().flat_map(|(_, runs)| runs);
            runs.for_each(|(run, _)| run.end = run.end.min(offset));
        }
    }

    fn publish_epochs(&mut self) {
        let end = EpochStart {
            epoch: LeaderEpoch(self.leaders.len() as i32),
            start_offset: self.log.end,
        };
        self.leaders.last_mut().unwrap().epochs =
            self.epochs.iter().copied().chain([end]).collect();
    }
}
