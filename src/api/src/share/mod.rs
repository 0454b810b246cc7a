//! The APIs of share groups (KIP-932).
//!
//! | module | APIs |
//! |---|---|
//! | `membership` | ShareGroupHeartbeat, ShareGroupDescribe |
//! | `fetch`, `delivery`, `reading`, `reply` | ShareFetch: its session, its wait for records, its reads of both tiers, its frame |
//! | `acknowledge` | ShareAcknowledge, and the acknowledgements of a ShareFetch |
//! | `dead_letters`, `dead_letter_batch` | the checks, reads and appends for a dead-letter topic; its records |
//! | `offsets` | the administration of start offsets |
//! | `state` | the requests of other brokers to a share coordinator |

mod acknowledge;
mod dead_letter_batch;
mod dead_letters;
mod delivery;
mod fetch;
mod membership;
mod offsets;
pub(crate) mod reading;
mod reply;
mod state;

use std::time::Duration;

use futures::StreamExt;
use strandline_coordinator::consumer::Partitions;
use strandline_coordinator::share::{ShareKey, StateCommand, StateResult};
use strandline_coordinator::{GroupCoordinator, GroupError, GroupType, Outcome, Response, Token};
use strandline_types::{Now, TopicIdPartition};
use strandline_wire::ErrorCode;
use tokio::time::Instant;

pub use acknowledge::share_acknowledge;
pub use dead_letters::{AppendDeadLetters, check_dead_letter_topic};
pub use fetch::share_fetch;
pub use membership::{share_group_describe, share_group_heartbeat};
pub use offsets::{
    alter_share_group_offsets, copy_share_offsets, delete_share_group, delete_share_group_offsets,
    describe_share_group_offsets,
};
pub use reply::ShareFetchReply;
pub use state::{delete_state, initialize_state, read_state, read_state_summary, write_state};

use super::Services;
use super::groups::home_in;

/// Commands of one request that run at once.
const CONCURRENT_COMMANDS: usize = 256;
/// For the commands of one step of a request.
const COMMANDS_TIMEOUT: Duration = Duration::from_secs(10);
/// For all steps of a change of a group's state, which locks the group for 30 s.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

fn check_enabled(services: &Services) -> Result<(), GroupError> {
    services.groups.cluster().check_enabled(GroupType::Share)
}

/// Runs a step of the group coordinator that responds with partitions.
async fn group_step(
    services: &Services,
    group: &str,
    step: impl FnOnce(&mut GroupCoordinator, Token, &str, Now) -> Outcome + Send + 'static,
) -> Result<Partitions, GroupError> {
    let id = group.to_owned();
    let command =
        move |coordinator: &mut GroupCoordinator, token, now| step(coordinator, token, &id, now);
    let partition = home_in(&services.node.quorum.image(), group)?;
    match services.groups.command(partition, command).await? {
        Response::SharePartitions(result) => result,
        _ => Err(ErrorCode::UnknownServerError.into()),
    }
}

/// Runs a command for each partition on its share coordinator. The results have the same order.
async fn on_coordinators(
    services: &Services,
    group: &str,
    commands: Vec<(TopicIdPartition, StateCommand)>,
) -> Vec<(TopicIdPartition, StateResult)> {
    on_coordinators_until(services, group, commands, Instant::now() + COMMANDS_TIMEOUT).await
}

/// As [`on_coordinators`], for one of several steps that share a deadline.
async fn on_coordinators_until(
    services: &Services,
    group: &str,
    commands: Vec<(TopicIdPartition, StateCommand)>,
    deadline: Instant,
) -> Vec<(TopicIdPartition, StateResult)> {
    let execute = |partition, command: StateCommand| async move {
        let key = ShareKey {
            group: group.to_owned(),
            partition,
        };
        services.share.states.execute(&key, command).await
    };
    run_step(commands, deadline, execute).await
}

/// Starts no command after the deadline.
async fn run_step<F: Future<Output = StateResult>>(
    commands: Vec<(TopicIdPartition, StateCommand)>,
    deadline: Instant,
    execute: impl Fn(TopicIdPartition, StateCommand) -> F,
) -> Vec<(TopicIdPartition, StateResult)> {
    let deadline = deadline.min(Instant::now() + COMMANDS_TIMEOUT);
    let results = futures::stream::iter(commands).map(|(partition, command)| {
        let executing = (Instant::now() < deadline).then(|| execute(partition, command));
        async move {
            let result = match executing {
                Some(executing) => tokio::time::timeout_at(deadline, executing).await.ok(),
                None => None,
            };
            (
                partition,
                result.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable)),
            )
        }
    });
    results.buffered(CONCURRENT_COMMANDS).collect().await
}

fn succeeded(results: &[(TopicIdPartition, StateResult)]) -> Partitions {
    results
        .iter()
        .filter(|(_, result)| result.is_ok())
        .map(|(partition, _)| *partition)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_step_that_uses_up_the_deadline_of_a_change_is_its_last() {
        let partition = TopicIdPartition {
            topic_id: strandline_types::TopicId(uuid::Uuid::nil()),
            partition: 0,
        };
        let deadline = Instant::now() + Duration::from_millis(50);
        let is_started = Cell::new(false);
        let hang = |_, _| {
            is_started.set(true);
            std::future::pending()
        };
        for _ in 0..2 {
            is_started.set(false);
            let results = run_step(vec![(partition, StateCommand::Summary)], deadline, hang).await;
            assert_eq!(
                results,
                [(partition, Err(ErrorCode::CoordinatorNotAvailable))]
            );
        }
        assert!(!is_started.get());
    }
}
