//! The replay of a group's record: the one way in which the durable part of a group changes, whether the record was just
//! committed or is read from the log.
//!
//! Durable are the generation, the protocol and its type, the leader, the moment of the last record, and the members with
//! their subscriptions and assignments. A rebalance changes the group in memory only, up to the record that ends it. A
//! group that is [`GroupState::Stable`] or [`GroupState::Empty`] is what its last record says.

use strandline_types::Now;

use super::group::{Group, GroupState};
use super::member::Member;
use crate::record::{GroupRecord, MemberRecord};

/// A group without a record.
const NOTHING: GroupRecord = GroupRecord {
    protocol_type: String::new(),
    generation: 0,
    protocol: None,
    leader: None,
    state_since_ms: -1,
    members: Vec::new(),
};

/// Makes the durable part of a group what its last record says; a tombstone says what holds for a group without a record.
/// Members that stay keep their volatile part. Returns the members that the record has no more: requests of theirs may
/// wait for an answer.
pub(crate) fn replay(group: &mut Group, record: Option<GroupRecord>, now: Now) -> Vec<Member> {
    let record = record.unwrap_or(NOTHING);
    let mut before = std::mem::take(&mut group.members);
    group.static_members.clear();
    let protocol = record.protocol.clone().unwrap_or_default();
    for member in record.members {
        let stays = before.remove(&member.member_id);
        group.insert(replayed_member(member, &protocol, stays, now));
    }
    group.generation = record.generation;
    group.protocol_type = Some(record.protocol_type).filter(|t| !t.is_empty());
    group.protocol = record.protocol;
    group.leader = record.leader;
    group.state_since_ms = Some(record.state_since_ms).filter(|at| *at >= 0);
    group.state = if group.members.is_empty() {
        GroupState::Empty
    } else {
        GroupState::Stable
    };
    group.count();
    before.into_values().collect()
}

/// Leaves only the committed offsets of a group that has another type now. Returns its members.
pub(crate) fn dissolve(group: &mut Group, now: Now) -> Vec<Member> {
    group.pending.clear();
    group.end_phases();
    replay(group, None, now)
}

/// A member as its record says. The session of a new one begins now.
fn replayed_member(
    record: MemberRecord,
    protocol: &str,
    stays: Option<Member>,
    now: Now,
) -> Member {
    let session_ends = now.monotonic.plus_ms(i64::from(record.session_timeout_ms));
    let mut member = Member {
        id: record.member_id,
        instance_id: record.instance_id,
        client_id: record.client_id,
        client_host: record.client_host,
        rebalance_timeout_ms: record.rebalance_timeout_ms,
        session_timeout_ms: record.session_timeout_ms,
        protocols: vec![(protocol.to_owned(), record.subscription)],
        assignment: record.assignment,
        awaiting_join: None,
        awaiting_sync: None,
        owes_sync: false,
        session_deadline: session_ends,
    };
    if let Some(before) = stays {
        member.awaiting_join = before.awaiting_join;
        member.awaiting_sync = before.awaiting_sync;
        member.owes_sync = before.owes_sync;
        member.session_deadline = before.session_deadline;
        // Protocols that the member offers beside the chosen one are in no record.
        let agrees =
            before.supports(protocol) && before.metadata(protocol) == member.metadata(protocol);
        if agrees {
            member.protocols = before.protocols;
        }
    }
    member
}
