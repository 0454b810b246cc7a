//! Consumer groups: requests in Kafka's words to commands of the coordinator, and its replies back.

mod administration;
mod consumer_description;
mod consumer_heartbeat;
mod find_coordinator;
mod membership;
mod offsets;
mod streams;

use std::sync::Arc;

use strandline_coordinator::{GroupCoordinator, GroupError, GroupType, Outcome, Reply, Token};
use strandline_security::ANONYMOUS;
use strandline_types::{Now, OFFSETS_TOPIC};
use strandline_wire::{ErrorCode, StrBytes};

pub use administration::{delete_groups, describe_groups, list_groups};
pub use consumer_description::consumer_group_describe;
pub use consumer_heartbeat::consumer_group_heartbeat;
pub use find_coordinator::{find_coordinator, no_coordinator, no_coordinator_of};
pub use membership::{heartbeat, join_group, leave_group, sync_group};
pub use offsets::{
    committed_topic, deleted_topic, failed_fetch, failed_group_fetch, offset_commit, offset_delete,
    offset_fetch,
};
pub use streams::{streams_group_describe, streams_group_heartbeat};

use super::Call;
use super::message::AnswerRoom;
use strandline_coordinator_runtime::runtime::partition_for;

/// The partition that keeps a group; `NOT_COORDINATOR` where there is none.
pub(crate) fn home(call: &Call, group: &str) -> Result<i32, ErrorCode> {
    home_in(&call.image(), group)
}

pub(crate) fn home_in(
    image: &strandline_metadata::ClusterImage,
    group: &str,
) -> Result<i32, ErrorCode> {
    let topic = image
        .topic(OFFSETS_TOPIC)
        .ok_or(ErrorCode::NotCoordinator)?;
    Ok(partition_for(group, topic.partitions.len() as i32))
}

/// Finds a group of one type with `describe`, unless the response is full.
pub(crate) async fn describe_modern<T: Send + 'static>(
    call: &Call,
    group: &str,
    kind: GroupType,
    room: &AnswerRoom,
    describe: fn(&GroupCoordinator, &str) -> Option<T>,
) -> Result<T, GroupError> {
    let groups = &call.services.groups;
    groups.cluster().check_enabled(kind)?;
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    } else if room.is_spent() {
        return Err(GroupError::invalid_request(AnswerRoom::reason()));
    }
    let id = group.to_owned();
    let query = move |c: &GroupCoordinator| describe(c, &id).ok_or_else(|| c.not_found(&id, kind));
    groups.running.query(home(call, group)?, query).await?
}

pub(crate) fn hidden_topics() -> GroupError {
    let message = "The group has described topic(s) that the client is not authorized to describe.";
    GroupError::new(ErrorCode::TopicAuthorizationFailed, message)
}

/// The principal that pays for the memory of the client's groups and transactional ids.
pub(crate) fn payer(call: &Call) -> Option<Arc<str>> {
    let principal = &call.peer.principal;
    (principal.name() != ANONYMOUS).then(|| principal.as_str().into())
}

/// Makes the memory that `command` takes for `group` count towards the client's principal.
pub(crate) fn on_behalf<F>(
    call: &Call,
    group: &str,
    command: F,
) -> impl FnOnce(&mut GroupCoordinator, Token, Now) -> Outcome + Send + use<F>
where
    F: FnOnce(&mut GroupCoordinator, Token, Now) -> Outcome + Send,
{
    let payer = payer(call).map(|principal| (principal, group.to_owned()));
    move |coordinator, token, now| match payer {
        Some((principal, group)) => {
            coordinator.on_behalf_of(principal, &group, |c| command(c, token, now))
        }
        None => command(coordinator, token, now),
    }
}

/// For a command that may need memory.
async fn ask_on_behalf(
    call: &Call,
    group: &str,
    command: impl FnOnce(&mut GroupCoordinator, Token, Now) -> Outcome + Send + 'static,
) -> Result<Reply, ErrorCode> {
    ask(call, group, on_behalf(call, group, command)).await
}

async fn ask(
    call: &Call,
    group: &str,
    command: impl FnOnce(&mut GroupCoordinator, Token, Now) -> Outcome + Send + 'static,
) -> Result<Reply, ErrorCode> {
    call.services.groups.ask(home(call, group)?, command).await
}

pub(crate) fn string(value: &StrBytes) -> String {
    value.to_string()
}

pub(crate) fn optional(value: Option<&StrBytes>) -> Option<String> {
    value.map(string)
}

fn failure(reply: Result<Reply, ErrorCode>) -> ErrorCode {
    reply.err().unwrap_or(ErrorCode::UnknownServerError)
}
