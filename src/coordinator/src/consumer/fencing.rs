//! Members that leave or miss a deadline. Deadlines are in no record: a load restarts them.

use std::collections::BTreeSet;

use strandline_types::{MonotonicMs, Now};

use super::group::{ConsumerGroup, Deadlines};
use super::record::{AWAY_EPOCH, ConsumerRecord, CurrentAssignment, MemberState, PartitionEpochs};
use crate::coordinator::GroupCoordinator;
use crate::outcome::Outcome;

/// Deadlines of one group that fall within this time share a scan of its members.
const SCAN_INTERVAL_MS: i64 = 10;
/// Between attempts to remove members of a group whose backlog is blocked.
const BLOCKED_INTERVAL_MS: i64 = 1000;

impl GroupCoordinator {
    /// Removes members, and downgrades the group if only classic members remain.
    pub(super) fn fence(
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
        }
    }

    pub(crate) fn expire_consumers(&mut self, now: Now, out: &mut Outcome) {
        if self.next_consumer_check.is_none_or(|at| at > now.monotonic) {
            return;
        }
        let mut expired = Vec::new();
        for (id, group) in &mut self.consumer_groups {
            if group.next_check.is_none_or(|at| at > now.monotonic) {
                continue;
            }
            if self
                .backlogs
                .get(id)
                .is_some_and(super::Backlog::is_blocked)
            {
                group.next_check = Some(now.monotonic.plus_ms(BLOCKED_INTERVAL_MS));
            } else {
                expired.push((id.clone(), group.expired(now.monotonic)));
            }
        }
        for (id, members) in expired {
            self.fence(&id, &members, now, out);
            self.settle(&id, None, out);
        }
        let groups = self.consumer_groups.values();
        self.next_consumer_check = groups.filter_map(|group| group.next_check).min();
    }

    pub(crate) fn start_consumer_sessions(&mut self, now: Now) {
        for group in self.consumer_groups.values_mut() {
            group.start_sessions(now);
        }
        let groups = self.consumer_groups.values();
        self.next_consumer_check = groups.filter_map(|group| group.next_check).min();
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
        self.clear_rebalance_deadline(id);
    }

    pub(super) fn start_sessions(&mut self, now: Now) {
        for id in self.durable.members.keys().cloned().collect::<Vec<_>>() {
            self.renew_session(&id, now);
            let current = self.current(&id);
            if current.state == MemberState::Unrevoked && current.epoch != AWAY_EPOCH {
                self.start_rebalance_deadline(&id, now);
            }
        }
    }

    pub(super) fn renew_session(&mut self, id: &str, now: Now) {
        let Some(member) = self.member(id) else {
            return;
        };
        let classic = member.classic.as_ref();
        let timeout = classic.map_or(self.config.session_timeout_ms, |c| c.session_timeout_ms);
        let session = now.monotonic.plus_ms(timeout.into());
        match self.deadlines.get_mut(id) {
            Some(deadlines) => deadlines.session = session,
            None => drop(self.deadlines.insert(
                id.to_owned(),
                Deadlines {
                    session,
                    rebalance: None,
                },
            )),
        }
        self.check_by(session);
    }

    /// Keeps a deadline that is already running.
    pub(super) fn start_rebalance_deadline(&mut self, id: &str, now: Now) {
        let timeout = self
            .member(id)
            .map_or(0, |member| member.rebalance_timeout_ms);
        if let Some(deadlines) = self.deadlines.get_mut(id) {
            let at = *deadlines
                .rebalance
                .get_or_insert(now.monotonic.plus_ms(timeout.into()));
            self.check_by(at);
        }
    }

    pub(super) fn clear_rebalance_deadline(&mut self, id: &str) {
        if let Some(deadlines) = self.deadlines.get_mut(id) {
            deadlines.rebalance = None;
        }
    }

    fn check_by(&mut self, at: MonotonicMs) {
        self.next_check = Some(self.next_check.map_or(at, |known| known.min(at)));
    }

    /// The members that have missed a deadline. Schedules the next scan for the others.
    fn expired(&mut self, now: MonotonicMs) -> BTreeSet<String> {
        let first = |d: &Deadlines| d.rebalance.map_or(d.session, |at| at.min(d.session));
        let later = self.deadlines.values().map(first).filter(|at| *at > now);
        self.next_check = later.min().map(|at| at.max(now.plus_ms(SCAN_INTERVAL_MS)));
        let due = self
            .deadlines
            .iter()
            .filter(|(_, deadlines)| first(deadlines) <= now);
        due.map(|(id, _)| id.clone()).collect()
    }
}
