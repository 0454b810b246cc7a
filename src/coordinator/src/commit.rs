//! The end of an append. Committed records are replayed; then the requests that asked for them are answered, and those
//! that waited for them are served. Refused records leave no trace.

use strandline_types::Now;
use strandline_wire::ErrorCode;

use crate::batch_kind::BatchKind;
use crate::classic::{self, Deferred, Group, Member, Replacement};
use crate::coordinator::GroupCoordinator;
use crate::outcome::{Effect, GroupChange, Outcome, PendingAppend, refused};
use crate::reply::Reply;

impl GroupCoordinator {
    /// Records that a command asked for are in the log: they are replayed, the requests that asked for them are answered,
    /// and the requests that waited for them are served.
    pub fn committed(&mut self, append: PendingAppend, now: Now) -> Outcome {
        let PendingAppend {
            records,
            kind,
            modern,
            effect,
            principal,
        } = append;
        let mut out = Outcome::default();
        self.under_way.end(&records);
        let deferred = self.end_append(&effect);
        self.payer.principal = principal;
        let gone: Vec<Member> = match kind {
            BatchKind::Plain => {
                let replayed = records.into_iter().flat_map(|r| self.replay(r, now));
                replayed.collect()
            }
            BatchKind::Transaction { producer, .. } => {
                for record in records {
                    self.load_in_transaction(record, producer.id);
                }
                Vec::new()
            }
            BatchKind::Marker(marker) => {
                self.end_transaction(marker.producer.id, marker.result);
                Vec::new()
            }
        };
        self.payer.principal = None;
        if !matches!(effect, Effect::Backlog { .. }) {
            modern
                .into_iter()
                .for_each(|record| self.replay_any(record, now));
        }
        match effect {
            Effect::Offsets { reply } => out.replies.extend(reply),
            Effect::Forget { .. } => {}
            Effect::Backlog { group, replies } => {
                self.responses.extend(replies);
                let deferred = self.backlog_committed(&group, &mut out);
                self.serve(&group, deferred, now, &mut out);
            }
            Effect::Group { group, change } => {
                self.answer(&group, change, &gone, now, &mut out);
                self.serve(&group, deferred, now, &mut out);
            }
        }
        out
    }

    /// The log refused the records: nothing has changed, and requests that waited for them get `error`.
    pub fn failed(&mut self, append: PendingAppend, error: ErrorCode, now: Now) -> Outcome {
        let mut out = Outcome::default();
        self.under_way.end(&append.records);
        let deferred = self.end_append(&append.effect);
        let refuse = |(token, reply)| (token, refused(reply, error));
        match append.effect {
            Effect::Offsets { reply } => out.replies.extend(reply.map(refuse)),
            Effect::Forget { positions } => self.forgetting.refused(positions, now),
            Effect::Backlog { group, replies } => {
                self.backlog_failed(&group, (append.modern, replies), error, now, &mut out);
            }
            Effect::Group { group, change } => {
                self.refuse(&group, change, error, now, &mut out);
                self.serve(&group, deferred, now, &mut out);
            }
        }
        out
    }

    /// Returns the requests that waited for the append of a group.
    fn end_append(&mut self, effect: &Effect) -> Vec<Deferred> {
        let Effect::Group { group, .. } = effect else {
            return Vec::new();
        };
        let group = self.groups.get_mut(group);
        group.map_or_default(Group::end_append)
    }

    /// Answers the requests that asked for a change of a group, and those of members that are `gone` with it.
    fn answer(
        &mut self,
        id: &str,
        change: GroupChange,
        gone: &[Member],
        now: Now,
        out: &mut Outcome,
    ) {
        let fate = match change {
            GroupChange::Replace(_) => ErrorCode::FencedInstanceId,
            _ => ErrorCode::UnknownMemberId,
        };
        for member in gone {
            classic::turn_away(member, fate, out);
        }
        let config = self.config;
        let group = self.groups.get_mut(id);
        match (change, group) {
            (GroupChange::Assign, Some(group)) => classic::answer_syncs(group, now, out),
            (GroupChange::Replace(replacement), Some(group)) => {
                classic::answer_replacement(group, *replacement, config, now, out);
            }
            (GroupChange::Empty { reply }, Some(group)) => {
                group.end_phases();
                out.replies.extend(reply);
            }
            (GroupChange::Delete { reply }, _) => out.replies.extend(reply),
            // The records of these changes make the group.
            (GroupChange::Assign | GroupChange::Replace(_) | GroupChange::Empty { .. }, None) => {}
        }
    }

    fn refuse(
        &mut self,
        id: &str,
        change: GroupChange,
        error: ErrorCode,
        now: Now,
        out: &mut Outcome,
    ) {
        let config = self.config;
        let refuse = |(token, reply)| (token, refused(reply, error));
        let group = self.groups.get_mut(id);
        match change {
            GroupChange::Assign => {
                if let Some(group) = group {
                    classic::fail_sync(group, error, config, now, out);
                }
            }
            GroupChange::Replace(replacement) => {
                let Replacement { token, new_id, .. } = *replacement;
                out.reply(token, Reply::join_error(error, &new_id));
            }
            GroupChange::Empty { reply } => {
                if let Some(group) = group {
                    classic::fail_emptying(group, now);
                }
                out.replies.extend(reply.map(refuse));
            }
            GroupChange::Delete { reply } => out.replies.extend(reply.map(refuse)),
        }
    }

    /// Serves the requests for a group that came while a record of the group was being appended.
    fn serve(&mut self, group: &str, deferred: Vec<Deferred>, now: Now, out: &mut Outcome) {
        for deferred in deferred {
            out.merge(match deferred {
                Deferred::Join(token, request) => self.join(token, request, now),
                Deferred::Sync(token, request) => self.sync(token, request, now),
                Deferred::Leave(token, members) => self.leave(token, group, &members, now),
                Deferred::Delete(token) => self.delete_group(token, group),
            });
        }
    }
}
