//! The first step of a new leader: compare its log with its cold tier. The broker reads, writes, copies and deletes
//! nothing until the two are one log.
//!
//! If they agree, which is the rule, or only the local leader epochs need a repair, the broker leads at once. If they
//! conflict, the replica goes offline. Otherwise the owner does not lead yet, and `tier::takeover` repairs: the repair waits
//! for a side object or a committed record, and an owner must not wait.

use std::sync::atomic::Ordering;

use strandline_log::LogError;
use strandline_metadata::RemoteLogImage;
use strandline_replication::Leadership;
use strandline_tiering::lineage::{LocalLog, first_held_offset};
use strandline_tiering::reconciliation::{Election, Reconciliation, reconcile};
use strandline_types::LeaderEpoch;

use super::handle::{Partition, Role};
use super::owned::OwnedPartition;

impl Partition {
    /// Whether this broker should lead, but its log and the cold tier are not one log yet.
    pub fn is_taking_over(&self) -> bool {
        self.taking_over.load(Ordering::Acquire)
    }
}

impl OwnedPartition {
    /// Leads, unless the cold tier says otherwise. `remote` is of the image that named this broker the leader.
    pub(super) fn take_over(&mut self, leadership: Leadership, remote: Option<&RemoteLogImage>) {
        self.resign_if_records_are_lost(&leadership, remote);
        let step = remote.filter(|_| !self.handle.is_offline());
        let step = step.map(|log| self.reconcile_as_leader(&leadership, log));
        if !self.handle.is_offline()
            && step.is_none_or(|step| matches!(step, Ok(Reconciliation::Agrees)))
        {
            self.forget_takeover();
            self.begin_where_held(remote);
            self.lead(leadership);
            return;
        }
        self.stop_leading();
        self.publish_role(Role {
            leader: Some(self.node_id),
            leader_epoch: leadership.leader_epoch,
            is_leader: false,
            enough_in_sync: false,
        });
        if self.handle.is_offline() {
            return self.forget_takeover();
        }
        self.takeover = Some(leadership);
        self.handle.taking_over.store(true, Ordering::Release);
    }

    /// Only an unclean election, or the lack of any other replica, accepts the loss of committed records.
    fn resign_if_records_are_lost(
        &mut self,
        leadership: &Leadership,
        remote: Option<&RemoteLogImage>,
    ) {
        let committed_end = self.handle.lost_records.committed_end();
        let remote_end = remote.map_or(0, |log| log.highest_remote_offset().saturating_add(1));
        let end = self.log.log_end_offset().max(remote_end);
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

    /// Leads if log and tier agree by now, and resigns if they conflict. Returns the leader epoch with the step that is
    /// still needed; `None` where no takeover is in progress.
    pub fn try_takeover(
        &mut self,
        remote: &RemoteLogImage,
    ) -> Result<Option<(LeaderEpoch, Reconciliation)>, LogError> {
        let Some(leadership) = self.takeover.clone().filter(|_| !self.handle.is_offline()) else {
            self.forget_takeover();
            return Ok(None);
        };
        let leader_epoch = leadership.leader_epoch;
        let step = self.reconcile_as_leader(&leadership, remote)?;
        match step {
            Reconciliation::Agrees => {
                self.forget_takeover();
                self.begin_where_held(Some(remote));
                self.lead(leadership);
            }
            Reconciliation::Conflict { offset } => {
                self.forget_takeover();
                self.fail_replica(&format_args!(
                    "the log and its remote segments differ from offset {offset} on, and no unclean election explains it; both are kept"
                ));
            }
            _ => {}
        }
        Ok(Some((leader_epoch, step)))
    }

    /// Repairs the leader epochs of a follower in `leader_epoch`, if the records of both tiers are the same. Until then its
    /// segments do not count as copied. The leader's responses correct any other difference.
    pub fn reconcile_as_follower(
        &mut self,
        leader_epoch: LeaderEpoch,
        election: Election,
        remote: &RemoteLogImage,
    ) -> Result<(), LogError> {
        if self.handle.leader_epoch() == leader_epoch
            && self.handle.role().leader != Some(self.node_id)
        {
            self.reconcile(election, remote)?;
        }
        Ok(())
    }

    fn reconcile_as_leader(
        &mut self,
        leadership: &Leadership,
        remote: &RemoteLogImage,
    ) -> Result<Reconciliation, LogError> {
        let election = Election {
            is_recovering: leadership.recovering,
            unclean_epoch: remote.unclean_election(),
            // Once tiering is disabled, every replica finds segments missing while they are deleted.
            has_successor: leadership.isr.len() > 1 && self.handle.config().remote_storage_enable,
        };
        self.reconcile(election, remote)
    }

    /// Repairs the leader epochs where they need it; returns the next step.
    fn reconcile(
        &mut self,
        election: Election,
        remote: &RemoteLogImage,
    ) -> Result<Reconciliation, LogError> {
        let step = self.next_step(election, remote)?;
        let Reconciliation::RepairEpochs(epochs) = step else {
            return Ok(step);
        };
        self.change_log(|log| log.repair_epochs(epochs))?;
        tracing::warn!(partition = %self.handle.topic_partition, "the leader epochs of the log were repaired from its remote segments");
        self.next_step(election, remote)
    }

    fn next_step(
        &mut self,
        election: Election,
        remote: &RemoteLogImage,
    ) -> Result<Reconciliation, LogError> {
        let first_batch_from = |offset| self.log.first_batch_from(offset);
        let step = reconcile(
            remote.readable(),
            &self.local_log(),
            election,
            first_batch_from,
        );
        step.inspect_err(|error| self.report(error))
    }

    /// Raises the log start of a tiered topic to the first offset that it may begin with: see [`first_held_offset`].
    fn begin_where_held(&mut self, remote: Option<&RemoteLogImage>) {
        if remote.is_none() && !self.handle.config().remote_storage_enable {
            return;
        }
        let readable = remote.into_iter().flat_map(RemoteLogImage::readable);
        let first = first_held_offset(readable, &self.local_log());
        if first <= self.log.log_start_offset() {
            return;
        }
        let handle = self.handle.clone();
        let partition = &handle.topic_partition;
        tracing::warn!(%partition, log_start_offset = first, "the log start is raised: the cold tier or the log begins there");
        // The records below were committed, or nobody has them. A log start never exceeds the high watermark.
        self.log.advance_high_watermark(first);
        if let Err(error) = self.change_log(|log| log.advance_log_start(first)) {
            tracing::error!(%partition, %error, "the log start was not raised");
        }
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
