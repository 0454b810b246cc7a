//! The first step of a new leader: compares its local log with its remote log. The broker reads,
//! writes, uploads and deletes nothing until the two are reconciled.
//!
//! If they agree, which is the rule, or only the local leader epochs need a repair, the broker
//! leads at once. If they conflict, the replica goes offline. Otherwise the owner does not lead
//! yet, and `tier::takeover` repairs: the repair waits for a side object or a committed record, and
//! an owner must not wait.

use std::sync::atomic::Ordering;

use strandline_log::LogError;
use strandline_metadata::RemoteLogImage;
use strandline_replication::Leadership;
use strandline_tiering::lineage::LocalLog;
use strandline_tiering::machine::{Takeover, take_over};
use strandline_tiering::reconciliation::{Election, Reconciliation, reconcile};
use strandline_types::{EpochStart, LeaderEpoch, Offset};

use super::handle::Partition;
use super::owned::OwnedPartition;

impl Partition {
    /// Whether this broker should lead, but its local and remote logs are not reconciled yet.
    pub fn is_taking_over(&self) -> bool {
        self.taking_over.load(Ordering::Acquire)
    }
}

impl OwnedPartition {
    /// Leads, unless the local and the remote log differ. `remote` is of the image that named this
    /// broker the leader.
    pub(super) fn take_over(&mut self, leadership: Leadership, remote: Option<&RemoteLogImage>) {
        if !self.needs_probation(&leadership) {
            self.resign_if_records_are_lost(&leadership, remote);
        }
        if !self.handle.is_offline()
            && matches!(self.due_truncation(leadership.leader_epoch), Ok(None))
        {
            let none = RemoteLogImage::default();
            let is_tiered = self.handle.config().remote_storage_enable;
            let decision = self.decide_takeover(&leadership, remote.unwrap_or(&none), is_tiered);
            if matches!(decision, Ok(Takeover::Lead { .. })) && !self.handle.is_offline() {
                self.forget_takeover();
                return self.lead_unless_suspect(leadership);
            }
        }
        self.end_probation();
        self.follow(Some(self.node_id), leadership.leader_epoch);
        if self.handle.is_offline() {
            return self.forget_takeover();
        }
        self.takeover = Some(leadership);
        self.handle.taking_over.store(true, Ordering::Release);
    }

    /// Only an unclean election, or the lack of any other replica, accepts the loss of committed
    /// records.
    fn resign_if_records_are_lost(
        &mut self,
        leadership: &Leadership,
        remote: Option<&RemoteLogImage>,
    ) {
        let committed_end = self.handle.lost_records.committed_end();
        let committed_end = self
            .handle
            .without_void_records(&self.handle.view(), committed_end);
        let remote_end = remote.map_or(0, |log| log.highest_remote_offset().saturating_add(1));
        let tiering = remote.and_then(RemoteLogImage::tiering).unwrap_or_default();
        let end = self
            .log
            .log_end_offset()
            .max(remote_end)
            .max(tiering.log_start_offset);
        if end >= committed_end || leadership.recovering || leadership.replicas.len() == 1 {
            return self.handle.lost_records.forget();
        }
        self.fail_replica(&format_args!(
            "the committed records from offset {end} to {committed_end} are missing, and other replicas may have them"
        ));
    }

    pub(super) fn forget_takeover(&mut self) {
        self.takeover = None;
        self.handle.taking_over.store(false, Ordering::Release);
    }

    /// The leader epoch in which this broker should lead and does not yet.
    pub fn takeover_epoch(&self) -> Option<LeaderEpoch> {
        self.takeover.as_ref().map(|l| l.leader_epoch)
    }

    /// Leads if the local and the remote log agree by now, and resigns if they conflict. Returns
    /// the leader epoch with the decision; `None` where no takeover is in progress, or where the
    /// log is diverged and must be truncated first.
    pub fn try_takeover(
        &mut self,
        remote: &RemoteLogImage,
        is_tiered: bool,
    ) -> Result<Option<(LeaderEpoch, Takeover)>, LogError> {
        let Some(leadership) = self.takeover.clone().filter(|_| !self.handle.is_offline()) else {
            self.forget_takeover();
            return Ok(None);
        };
        let leader_epoch = leadership.leader_epoch;
        if remote.origin().pending_tail.is_none() && self.due_truncation(leader_epoch)?.is_some() {
            return Ok(None);
        }
        let decision = self.decide_takeover(&leadership, remote, is_tiered)?;
        match decision {
            Takeover::Lead { .. } => {
                self.forget_takeover();
                self.lead_unless_suspect(leadership);
            }
            Takeover::Resign { offset } => {
                self.forget_takeover();
                self.fail_replica(&format_args!(
                    "the log and its remote segments differ from offset {offset} on, and no unclean election explains it; both are kept"
                ));
            }
            _ => {}
        }
        Ok(Some((leader_epoch, decision)))
    }

    /// Repairs the leader epochs of a follower, if the records of both tiers are the same. Until
    /// then its segments do not count as copied. The leader's responses correct any other
    /// difference.
    pub fn reconcile_as_follower(
        &mut self,
        election: Election,
        remote: &RemoteLogImage,
    ) -> Result<(), LogError> {
        let is_elected =
            self.machine.leader().is_some() || self.takeover.is_some() || self.probation.is_some();
        // New epochs would hide that the log is diverged.
        let is_diverged = self.handle.diverged_offset().is_some();
        if is_elected || is_diverged || self.handle.role().leader == Some(self.node_id) {
            return Ok(());
        }
        let first_batch_from = |offset| self.log.first_batch_from(offset);
        let step = reconcile(
            remote.readable(),
            &self.local_log(),
            election,
            first_batch_from,
        );
        match step.inspect_err(|error| self.report(error))? {
            Reconciliation::RepairEpochs(epochs) => self.repair_epochs(epochs),
            _ => Ok(()),
        }
    }

    /// The next decision of the takeover, after executing its changes that need only the local log.
    fn decide_takeover(
        &mut self,
        leadership: &Leadership,
        remote: &RemoteLogImage,
        is_tiered: bool,
    ) -> Result<Takeover, LogError> {
        let election = Election {
            is_recovering: leadership.recovering,
            unclean_epoch: remote.unclean_election(),
            has_successor: leadership.isr.len() > 1,
        };
        let decide = |owned: &mut Self| {
            let first_batch_from = |offset| owned.log.first_batch_from(offset);
            let decision = take_over(
                remote,
                &owned.local_log(),
                is_tiered,
                election,
                first_batch_from,
            );
            decision.inspect_err(|error| owned.report(error))
        };
        let mut decision = decide(self)?;
        if let Takeover::RepairEpochs(epochs) = decision {
            self.repair_epochs(epochs)?;
            decision = decide(self)?;
        }
        if let Takeover::Lead { log_start_offset } = decision {
            self.begin_at(log_start_offset)?;
            if let Some(source) = remote.origin().source {
                self.log.forget_sequences_below(source.end_offset);
            }
        }
        Ok(decision)
    }

    fn repair_epochs(&mut self, epochs: Vec<EpochStart>) -> Result<(), LogError> {
        self.change_log(|log| log.repair_epochs(epochs))?;
        tracing::warn!(partition = %self.handle.topic_partition, "the leader epochs of the log were repaired from its remote segments");
        Ok(())
    }

    /// Raises the log start of a replica that is taking over.
    pub fn begin_at(&mut self, log_start_offset: Offset) -> Result<(), LogError> {
        if log_start_offset <= self.log.log_start_offset() {
            return Ok(());
        }
        // The records below were committed, or nobody has them. A log start never exceeds the high
        // watermark.
        self.log.advance_high_watermark(log_start_offset);
        self.change_log(|log| log.advance_log_start(log_start_offset))
    }

    fn local_log(&self) -> LocalLog<'_> {
        LocalLog {
            lineage: self.log.epochs().entries(),
            log_start_offset: self.log.log_start_offset(),
            local_start_offset: self.log.local_log_start_offset(),
            end_offset: self.log.log_end_offset(),
        }
    }
}
