//! Decides which committed positions have expired (`offsets.retention.minutes`, KIP-211): Kafka's rules as a pure
//! function of the log, so a coordinator that has just loaded decides as the previous one did.
//!
//! | group | a position counts from |
//! |---|---|
//! | without a protocol type (a simple consumer) | its commit |
//! | empty, of any type | the later of its commit and the moment the last member left |
//! | stable, consumer protocol, topic not subscribed | its commit |
//! | consumer or streams group with members, topic not subscribed | its commit |
//! | anything else | never expires |
//!
//! A commit with a retention of its own (OffsetCommit 2 to 4) expires at the time that it named. Kafka counts the positions
//! of an empty group from the last member's leave alone; a position that was committed after that is kept longer here.

use strandline_types::TimestampMs;

use crate::classic::{Group, GroupState, group_tombstones, tombstone};
use crate::coordinator::GroupCoordinator;
use crate::modern::{GroupType, ModernGroup};
use crate::outcome::{GroupChange, Outcome};
use crate::record::OffsetAndMetadata;

/// The start of the age of a group's positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Basis {
    Commit,
    /// The group has been empty since then.
    Emptied(TimestampMs),
    /// The positions are in use.
    Never,
}

fn basis(group: &Group) -> Basis {
    if group.protocol_type.is_none() {
        return Basis::Commit;
    }
    match group.state {
        // Records of old versions do not say when the group became empty.
        GroupState::Empty => group.state_since_ms.map_or(Basis::Commit, Basis::Emptied),
        GroupState::Stable if group.uses_consumer_protocol() => Basis::Commit,
        _ => Basis::Never,
    }
}

fn has_expired(
    basis: Basis,
    position: &OffsetAndMetadata,
    retention_ms: i64,
    now_ms: TimestampMs,
) -> bool {
    let since = match basis {
        Basis::Never => return false,
        Basis::Commit => position.commit_timestamp_ms,
        Basis::Emptied(at) => position.commit_timestamp_ms.max(at),
    };
    match position.expire_timestamp_ms {
        Some(at) => now_ms >= at,
        None => now_ms.saturating_sub(since) >= retention_ms,
    }
}

impl GroupCoordinator {
    /// Tombstones for positions that have expired, and for groups that nothing is left of. Groups of which the log has
    /// nothing either are forgotten without a record.
    pub fn expire_offsets(&mut self, now_ms: TimestampMs) -> Outcome {
        let retention_ms = self.config.offsets_retention_ms;
        let mut out = Outcome::default();
        self.forget_nothing();
        if self.cluster.pauses_retention() {
            return out;
        }
        // An empty consumer or streams group without offsets is deleted as well. A share group stays.
        let may_go =
            |group: &dyn ModernGroup| group.is_empty() && group.group_type() != GroupType::Share;
        let empty = self.modern.iter().filter(|group| may_go(*group));
        for id in empty.map(|group| group.id().to_owned()).collect::<Vec<_>>() {
            self.group_or_new(&id);
        }
        for group in self.groups.all_mut().values_mut() {
            let modern = self.modern.get(&group.id);
            // The group is decided anew when the log has answered.
            if group.is_appending() || self.backlogs.contains_key(&group.id) {
                continue;
            }
            let emptied = modern.and_then(ModernGroup::emptied_at);
            let basis = emptied.map_or_else(|| basis(group), Basis::Emptied);
            let subscription = group.subscription();
            let expired = group.offsets.iter().filter(|(partition, position)| {
                !subscription.may_contain(&partition.topic)
                    && !modern.is_some_and(|group| group.subscribes_to(&partition.topic))
                    && !self.under_way.contains(&group.id, partition)
                    && !self.pending.contains(&group.id, partition)
                    && has_expired(basis, position, retention_ms, now_ms)
            });
            let records: Vec<_> = expired.map(|(p, _)| tombstone(&group.id, p)).collect();
            let is_all = records.len() == group.offsets.len();
            let is_written =
                self.under_way.contains_group(&group.id) || self.pending.contains_group(&group.id);
            if is_all && group.is_unused() && modern.is_none_or(may_go) && !is_written {
                let reply = None;
                let records = group_tombstones(group, &self.under_way);
                group.begin_append(records, GroupChange::Delete { reply }, &mut out);
                out.extend_append(modern.map_or_default(ModernGroup::tombstone_records));
            } else {
                out.append_upkeep(records);
            }
        }
        self.groups.index_lent();
        out
    }
}
