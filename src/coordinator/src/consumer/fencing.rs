//! Members that leave or miss a deadline.

use std::collections::BTreeSet;

use strandline_types::Now;

use super::group::ConsumerGroup;
use super::record::{AWAY_EPOCH, ConsumerRecord, CurrentAssignment, PartitionEpochs, TargetEpoch};
use crate::coordinator::GroupCoordinator;
use crate::outcome::Outcome;

impl GroupCoordinator {
    /// Removes members, and downgrades the group if only classic members remain.
    pub(crate) fn fence(
        &mut self,
        id: &str,
        members: &BTreeSet<String>,
        now: Now,
        out: &mut Outcome,
    ) {
        let Some(group) = self.consumer_group(id).filter(|_| !members.is_empty()) else {
            return;
        };
        for member in members {
            let pattern = group.member(member).map(|m| m.pattern.clone());
            group.remove_member(member);
            group.drop_unused_pattern(&pattern.unwrap_or_default());
        }
        if self.may_downgrade(id) {
            self.downgrade_and_rebalance(id, now, out);
        } else if let Some(group) = self.consumer_group(id) {
            group.bump_epoch();
            if group.durable.members.is_empty() {
                group.write(ConsumerRecord::TargetEpoch(Some(TargetEpoch {
                    epoch: group.target_epoch(),
                    timestamp_ms: now.wall_ms,
                })));
            }
        }
    }
}

impl ConsumerGroup {
    /// A static member restarts. Its partitions wait for its successor until the session expires.
    pub(super) fn leave_for_a_while(&mut self, id: &str) {
        let current = self.current(id);
        let away = CurrentAssignment {
            epoch: AWAY_EPOCH,
            assigned: current
                .assigned
                .keys()
                .map(|partition| (*partition, 0))
                .collect(),
            revoking: PartitionEpochs::new(),
            ..*current
        };
        self.write(ConsumerRecord::Current(id.to_owned(), Some(away)));
        self.sessions.clear_rebalance(id);
    }

    pub(super) fn renew_session(&mut self, id: &str, now: Now) {
        let Some(member) = self.member(id) else {
            return;
        };
        let classic = member.classic.as_ref();
        let timeout = classic.map_or(self.config.session_timeout_ms, |c| c.session_timeout_ms);
        self.sessions.renew(id, timeout, now);
    }

    /// Keeps a deadline that is already running.
    pub(super) fn start_rebalance_deadline(&mut self, id: &str, now: Now) {
        let timeout = self
            .member(id)
            .map_or(0, |member| member.rebalance_timeout_ms);
        self.sessions.start_rebalance(id, timeout, now);
    }
}
