//! The deadlines of a group's members. Deadlines are in no record: a load restarts them.

use std::collections::{BTreeSet, HashMap};

use strandline_types::{MonotonicMs, Now};

use super::Backlog;
use crate::coordinator::GroupCoordinator;
use crate::outcome::Outcome;

/// Deadlines of one group that fall within this time share a scan of its members.
const SCAN_INTERVAL_MS: i64 = 10;
/// Between attempts to remove members of a group whose backlog is blocked.
const BLOCKED_INTERVAL_MS: i64 = 1000;

#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions {
    deadlines: HashMap<String, Deadlines>,
    /// No member has an earlier deadline.
    pub next_check: Option<MonotonicMs>,
}

#[derive(Clone, Copy, Debug)]
struct Deadlines {
    session: MonotonicMs,
    /// For a revocation, or for the next JoinGroup or SyncGroup of a classic member.
    rebalance: Option<MonotonicMs>,
}

impl Sessions {
    pub fn renew(&mut self, id: &str, timeout_ms: i32, now: Now) {
        let session = now.monotonic.plus_ms(timeout_ms.into());
        if let Some(deadlines) = self.deadlines.get_mut(id) {
            deadlines.session = session;
        } else {
            let rebalance = None;
            self.deadlines
                .insert(id.to_owned(), Deadlines { session, rebalance });
        }
        self.check_by(session);
    }

    /// Keeps a deadline that is already running.
    pub fn start_rebalance(&mut self, id: &str, timeout_ms: i32, now: Now) {
        if let Some(deadlines) = self.deadlines.get_mut(id) {
            let at = *deadlines
                .rebalance
                .get_or_insert(now.monotonic.plus_ms(timeout_ms.into()));
            self.check_by(at);
        }
    }

    pub fn clear_rebalance(&mut self, id: &str) {
        if let Some(deadlines) = self.deadlines.get_mut(id) {
            deadlines.rebalance = None;
        }
    }

    pub fn remove(&mut self, id: &str) {
        self.deadlines.remove(id);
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

impl GroupCoordinator {
    pub(crate) fn expire_members(&mut self, now: Now, out: &mut Outcome) {
        if self.next_member_check.is_none_or(|at| at > now.monotonic) {
            return;
        }
        let mut expired = Vec::new();
        for group in self.modern.iter_mut() {
            if group
                .sessions()
                .next_check
                .is_none_or(|at| at > now.monotonic)
            {
                continue;
            }
            if self
                .backlogs
                .get(group.id())
                .is_some_and(Backlog::is_blocked)
            {
                group.sessions().next_check = Some(now.monotonic.plus_ms(BLOCKED_INTERVAL_MS));
            } else {
                expired.push((
                    group.id().to_owned(),
                    group.sessions().expired(now.monotonic),
                ));
            }
        }
        for (id, members) in expired {
            if let Some(group) = self.modern.share.get_mut(&id) {
                members.iter().for_each(|member| group.fence(member));
            } else if let Some(group) = self.modern.streams.get_mut(&id) {
                members.iter().for_each(|member| group.fence(member, now));
            } else {
                self.fence(&id, &members, now, out);
            }
            self.settle(&id, None, out);
        }
        self.schedule_member_check();
    }

    pub(crate) fn start_member_sessions(&mut self, now: Now) {
        self.modern
            .iter_mut()
            .for_each(|group| group.start_sessions(now));
        self.schedule_member_check();
    }

    fn schedule_member_check(&mut self) {
        let groups = self.modern.iter_mut();
        self.next_member_check = groups.filter_map(|group| group.sessions().next_check).min();
    }
}
