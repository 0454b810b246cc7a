//! The writer of `_schemas`: the built-in registry, another registry, or a link.

use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages::ListGroupsRequest;
use serde_json::{Value, json};
use strandline_metadata::controller::{Command, ConfigChange, ConfigOperation, Refusal};
use strandline_metadata::features::{LEVEL_5, STRANDLINE_VERSION, check_level};
use strandline_metadata::registry::{RegistryCommand, SCHEMAS_TOPIC};
use strandline_metadata::{ClusterImage, CommandExtension, ConfigResource, ControllerCommand};
use strandline_node::security::peer::Peer;
use strandline_quorum::SubmitError;
use strandline_registry::{Registry, RegistryError, Response};
use strandline_wire::ErrorCode;
use tokio::time::Instant;

use super::replay::Leadership;
use super::serving::{confirm, snapshot};
use super::{Outcome, RegistryRequest, max_bytes};
use crate::groups::list_groups;
use crate::{Call, RequestHandler};

/// The protocol of the group in which Confluent's registry and Karapace elect their writer.
const REGISTRY_PROTOCOL: &str = "sr";
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// For the confirmation of a level that is too low. A controller of an older release gives none.
const LEVEL_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Nobody,
    Strandline,
    Link,
    Other,
}

impl Owner {
    fn of(image: &ClusterImage) -> Self {
        let is_mirror = |id| {
            image
                .links()
                .mirror(id)
                .is_some_and(|mirror| mirror.is_read_only())
        };
        match image.topic(SCHEMAS_TOPIC) {
            None => Self::Nobody,
            Some(topic) if is_mirror(topic.id) => Self::Link,
            Some(_) if image.is_claimed_by_registry(SCHEMAS_TOPIC) => Self::Strandline,
            Some(_) => Self::Other,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Nobody => "empty",
            Self::Strandline => "owned",
            Self::Link => "mirror",
            Self::Other => "unclaimed",
        }
    }
}

pub(super) fn require_claim(image: &ClusterImage) -> Result<(), Outcome> {
    let reason = match Owner::of(image) {
        Owner::Strandline => return Ok(()),
        Owner::Nobody => return Err(Outcome::not_served(format!("{SCHEMAS_TOPIC} was deleted"))),
        Owner::Link => {
            "is a mirror. Register schemas at the link's source, or promote the mirror and run `strandline registry adopt`"
        }
        Owner::Other => {
            "may belong to another registry. Stop that registry, and run `strandline registry adopt`"
        }
    };
    Err(RegistryError::not_permitted(format!(
        "The registry is read-only, because the topic {SCHEMAS_TOPIC} {reason}."
    ))
    .into())
}

pub(super) async fn submit(call: &Call, command: RegistryCommand) -> Result<(), SubmitError> {
    // A controller of an older release cannot decode the command, and so names no level.
    let check = || check_level(&call.services.node.quorum.image(), std::iter::once(LEVEL_5));
    if check().is_err() {
        call.services.node.quorum.current_image(LEVEL_WAIT).await;
        check().map_err(SubmitError::Refused)?;
    }
    let command = ControllerCommand::Extension(CommandExtension::Registry(Box::new(command)));
    call.services
        .node
        .quorum
        .submit_command(command)
        .await
        .map(drop)
}

/// Clients have cached the ids of a topic that another registry or a link writes, and that topic can
/// be deleted. New ids must then stay above them. The next call repeats a reservation that has failed.
pub(super) async fn reserve_foreign_ids(call: &Call, highest_id: i32) {
    let claim = call.image().registry_claim();
    let before = claim.last_reserved_id;
    let may_reserve = call.image().feature_level(STRANDLINE_VERSION) >= LEVEL_5;
    if may_reserve && highest_id > before && Registry::check_foreign_id(highest_id).is_ok() {
        let last = claim.beyond(highest_id);
        if let Err(error) = submit(call, RegistryCommand::Reserve { before, last }).await {
            tracing::debug!(%error, "the ids of another schema registry are not reserved yet");
        }
    }
}

fn failure(error: SubmitError) -> Outcome {
    match error {
        SubmitError::Refused(Refusal::InvalidRequest(reason)) => {
            RegistryError::not_permitted(reason).into()
        }
        error => Outcome::not_served(error),
    }
}

/// The request then goes to the topic's leader.
pub(super) async fn create_topic(call: &Call) -> Outcome {
    let topic = call.services.topics.schemas_topic();
    match submit(call, RegistryCommand::Create(topic)).await {
        Ok(()) => {
            call.services.wait_until_applied().await;
            Outcome::not_served(format!("the topic {SCHEMAS_TOPIC} is new"))
        }
        Err(error) => failure(error),
    }
}

pub(super) async fn status(call: &Call) -> Result<Response, Outcome> {
    let leadership = Leadership::find(call)?;
    confirm(call, leadership.as_ref()).await?;
    let registry = snapshot(call, leadership.as_ref()).await?;
    let slot = call.services.registry().checks.take(String::new()).await;
    let counting = tokio::task::spawn_blocking(move || (registry.summary(), slot).0);
    let mut status = counting.await.map_err(Outcome::not_served)?;
    let node = &call.services.node;
    let image = call.image();
    let state = match Owner::of(&image) {
        _ if image.recovery().is_read_only() => "restored",
        owner => owner.name(),
    };
    status.insert("state".into(), json!(state));
    status.insert("leader".into(), json!(leadership.map(|_| node.id())));
    status.insert("max_bytes".into(), json!(max_bytes(node)));
    Ok(Value::from(status).into())
}

pub(super) async fn adopt(
    handler: &RequestHandler,
    call: &Call,
    peer: &Peer,
) -> Result<Response, Outcome> {
    let leadership = Leadership::find(call)?;
    confirm(call, leadership.as_ref()).await?;
    let Some(leadership) = leadership else {
        let reason = format!(
            "There is no topic {SCHEMAS_TOPIC} to adopt. The first registration creates it."
        );
        return Err(RegistryError::not_permitted(reason).into());
    };
    if Owner::of(&call.image()) != Owner::Strandline {
        let highest_id = snapshot(call, Some(&leadership)).await?.highest_id();
        Registry::check_foreign_id(highest_id)?;
        check_other_registries(handler, peer).await?;
        let topic = leadership.partition.id().topic_id;
        submit(call, RegistryCommand::Adopt { topic, highest_id })
            .await
            .map_err(failure)?;
    }
    apply_own_settings(call).await?;
    status(call).await
}

/// Without them, the bucket has no copy of the schemas for a salvage.
async fn apply_own_settings(call: &Call) -> Result<(), Outcome> {
    let settings = call.services.topics.schemas_topic().configs.into_iter();
    let changes = settings.map(|(key, value)| ConfigChange {
        key,
        operation: ConfigOperation::Set,
        value: Some(value),
    });
    let command = Command::AlterConfigs {
        resource: ConfigResource::Topic(SCHEMAS_TOPIC.to_owned()),
        changes: changes.collect(),
    };
    match call.services.node.quorum.submit(command).await {
        Ok(_) => Ok(()),
        Err(SubmitError::Refused(reason)) => Err(RegistryError::not_permitted(format!(
            "The topic {SCHEMAS_TOPIC} is adopted, but did not get the registry's settings. Correct the cause, and repeat the adoption: {reason}"
        ))
        .into()),
        Err(error) => Err(Outcome::not_served(error)),
    }
}

pub(super) async fn release(call: &Call) -> Result<Response, Outcome> {
    confirm(call, Leadership::find(call)?.as_ref()).await?;
    if Owner::of(&call.image()) == Owner::Strandline {
        // No change is in flight when the command returns.
        let _turn = call.services.registry().writers.take(String::new()).await;
        submit(call, RegistryCommand::Release)
            .await
            .map_err(failure)?;
    }
    status(call).await
}

/// Fails if any broker cannot tell.
async fn check_other_registries(handler: &RequestHandler, peer: &Peer) -> Result<(), Outcome> {
    let image = handler.0.node.quorum.image();
    let mut coordinators = Vec::new();
    for state in image
        .topic(strandline_types::OFFSETS_TOPIC)
        .iter()
        .flat_map(|topic| topic.partitions.values())
    {
        coordinators.push(
            state
                .leader
                .ok_or_else(|| Outcome::not_served("a group coordinator is down"))?,
        );
    }
    coordinators.sort_unstable();
    coordinators.dedup();
    let deadline = Instant::now() + LIST_TIMEOUT;
    let request = RegistryRequest::OtherRegistries;
    let asking = coordinators.iter().map(|broker| {
        handler.send_to_registry(*broker, peer, &request, deadline, std::future::pending())
    });
    for outcome in join_all(asking).await {
        match outcome {
            Outcome::Response(200, _) => {}
            other => return Err(other),
        }
    }
    Ok(())
}

pub(super) async fn other_registries(call: &Call) -> Result<Response, Outcome> {
    let listed = list_groups(call, ListGroupsRequest::default()).await;
    if listed.error_code != ErrorCode::None.code() {
        return Err(Outcome::not_served("a group coordinator is loading"));
    }
    let mut groups = listed.groups.iter();
    match groups.find(|group| {
        &*group.protocol_type == REGISTRY_PROTOCOL
            && !["Empty", "Dead"].contains(&&*group.group_state)
    }) {
        Some(group) => Err(RegistryError::not_permitted(format!(
            "Another registry is running: the group {} has members. Stop that registry first.",
            &*group.group_id.0
        ))
        .into()),
        None => Ok(json!({}).into()),
    }
}
