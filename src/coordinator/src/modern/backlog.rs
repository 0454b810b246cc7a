//! Writes the records that modern groups have applied, and holds responses until then.
//!
//! A group has one append in flight, which is one atomic batch. Records that gather meanwhile share
//! the next one. A failed append is retried, never undone: the log may have it after all, and later
//! records depend on it. The group accepts no change until the retry succeeds.
//!
//! Crash consistency: the log holds a prefix of the group's history, and no member has received an
//! epoch or a partition from beyond that prefix. Descriptions and the validation of offset commits
//! do see the uncommitted rest.

use strandline_types::{MonotonicMs, Now};
use strandline_wire::ErrorCode;

use super::ModernGroup;
use crate::classic::Deferred;
use crate::coordinator::GroupCoordinator;
use crate::log_record::LogRecord;
use crate::outcome::{Effect, Outcome, Token};
use crate::record::CoordinatorRecord;
use crate::response::Response;

const RETRY_MS: i64 = 1000;
/// Responses that may wait for a group's next append.
const MAX_WAITING: usize = 4096;
/// Bytes of the records of a group's next append, above which the group accepts no change.
const MAX_QUEUED_BYTES: usize = 8 << 20;

/// Whether a response gives a member an epoch or an assignment, which must be committed first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum News {
    None,
    Some,
}

/// Exists while a group has records that are not committed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backlog {
    queued: Vec<LogRecord>,
    queued_bytes: usize,
    /// Responses that follow the queued records, or the append in flight if none are queued.
    waiting: Vec<(Token, Response)>,
    in_flight: bool,
    has_failed: bool,
    retry_at: Option<MonotonicMs>,
}

impl Backlog {
    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        self.retry_at
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.has_failed
            || self.waiting.len() >= MAX_WAITING
            || self.queued_bytes >= MAX_QUEUED_BYTES
    }

    fn ship(&mut self, group: &str, out: &mut Outcome) {
        if self.in_flight || self.retry_at.is_some() || self.queued.is_empty() {
            return;
        }
        self.in_flight = true;
        self.queued_bytes = 0;
        let (group, replies) = (group.to_owned(), std::mem::take(&mut self.waiting));
        out.append(Vec::new(), Effect::Backlog { group, replies });
        out.extend_append(self.queued.drain(..));
    }
}

impl GroupCoordinator {
    /// Whether a request that might change the group must be retried later.
    pub(crate) fn is_blocked(&self, id: &str) -> bool {
        self.backlogs.get(id).is_some_and(Backlog::is_blocked)
    }

    /// Queues a record that has been applied, behind those that the group has applied.
    pub(crate) fn queue(&mut self, id: &str, record: Option<CoordinatorRecord>) {
        let applied = self.modern.get_mut(id).map(ModernGroup::take_unwritten);
        let applied = applied.into_iter().flatten();
        let mut records = applied.chain(record.map(LogRecord::Classic)).peekable();
        if records.peek().is_some() {
            let backlog = self.backlogs.entry(id.to_owned()).or_default();
            for record in records {
                let (key, value) = record.encode();
                backlog.queued_bytes += key.len() + value.map_or(0, |value| value.len());
                backlog.queued.push(record);
            }
        }
    }

    /// Ends a command: writes the group's records, and sends `reply` when they are committed.
    pub(crate) fn settle(&mut self, id: &str, reply: Option<(Token, Response)>, out: &mut Outcome) {
        self.queue(id, None);
        self.follow_sessions(id);
        self.modern.drop_nothing(id);
        match self.backlogs.get_mut(id) {
            Some(backlog) => {
                backlog.waiting.extend(reply);
                backlog.ship(id, out);
            }
            None => self.responses.extend(reply),
        }
    }

    /// Ends a heartbeat. A response that tells the member nothing new does not wait for the records
    /// of other members.
    pub(crate) fn settle_heartbeat(
        &mut self,
        id: &str,
        reply: (Token, Response),
        news: News,
        out: &mut Outcome,
    ) {
        let queued = |own: &Self| {
            own.backlogs
                .get(id)
                .map_or(0, |backlog| backlog.queued.len())
        };
        let before = queued(self);
        self.queue(id, None);
        if news == News::Some || queued(self) > before {
            self.settle(id, Some(reply), out);
        } else {
            self.settle(id, None, out);
            self.responses.push(reply);
        }
    }

    /// Makes sure that the coordinator wakes for the next deadline of the group.
    pub(crate) fn follow_sessions(&mut self, id: &str) {
        let next = self
            .modern
            .get_mut(id)
            .and_then(|group| group.sessions().next_check);
        self.next_member_check = self.next_member_check.into_iter().chain(next).min();
    }

    /// Returns the classic requests that have waited for a conversion.
    pub(crate) fn backlog_committed(&mut self, id: &str, out: &mut Outcome) -> Vec<Deferred> {
        let Some(backlog) = self.backlogs.get_mut(id) else {
            return Vec::new();
        };
        (backlog.in_flight, backlog.has_failed) = (false, false);
        if !backlog.queued.is_empty() {
            backlog.ship(id, out);
            return Vec::new();
        }
        self.responses.append(&mut backlog.waiting);
        self.backlogs.remove(id);
        let classic = self.groups.get_mut(id);
        classic.map_or_default(crate::classic::Group::end_append)
    }

    pub(crate) fn backlog_failed(
        &mut self,
        id: &str,
        (mut records, replies): (Vec<LogRecord>, Vec<(Token, Response)>),
        error: ErrorCode,
        now: Now,
        out: &mut Outcome,
    ) {
        let backlog = self.backlogs.entry(id.to_owned()).or_default();
        records.append(&mut backlog.queued);
        backlog.queued = records;
        (backlog.in_flight, backlog.has_failed) = (false, true);
        backlog.retry_at = Some(now.monotonic.plus_ms(RETRY_MS));
        let waiting = replies.into_iter().chain(backlog.waiting.drain(..));
        self.responses
            .extend(waiting.map(|(token, response)| (token, response.failed(error))));
        if let Some(classic) = self.groups.get_mut(id) {
            classic.fail_deferred(error, out);
        }
    }

    pub(crate) fn retry_backlogs(&mut self, now: Now, out: &mut Outcome) {
        for (id, backlog) in &mut self.backlogs {
            if backlog
                .retry_at
                .take_if(|at| *at <= now.monotonic)
                .is_some()
            {
                backlog.ship(id, out);
            }
        }
    }
}
