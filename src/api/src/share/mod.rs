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
mod reading;
mod reply;
mod state;

use std::time::Duration;

use futures::StreamExt;
use strandline_coordinator::consumer::Partitions;
use strandline_coordinator::share::{ShareKey, StateCommand, StateResult};
use strandline_coordinator::{GroupCoordinator, GroupError, GroupType, Outcome, Response, Token};
use strandline_types::{Now, TopicIdPartition};
use strandline_wire::ErrorCode;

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
/// For all commands of one request. A group is locked for longer than this during a change of its state.
const COMMANDS_TIMEOUT: Duration = Duration::from_secs(10);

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
    let began = tokio::time::Instant::now();
    let results = futures::stream::iter(commands).map(|(partition, command)| async move {
        let unavailable = Err(ErrorCode::CoordinatorNotAvailable);
        let Some(left) = COMMANDS_TIMEOUT.checked_sub(began.elapsed()) else {
            return (partition, unavailable);
        };
        let key = ShareKey {
            group: group.to_owned(),
            partition,
        };
        let executing = services.share.states.execute(&key, command);
        let result = tokio::time::timeout(left, executing).await;
        (partition, result.unwrap_or(unavailable))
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
