//! `FindCoordinator`.

use kafka_protocol::messages as m;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use strandline_types::{OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC};
use strandline_wire::{ErrorCode, StrBytes};

use super::super::{Call, text};
use crate::failure::{Failure, WithError, invalid_request};
use strandline_coordinator_runtime::runtime::partition_for;

const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;
/// `group:topic id:partition`
const SHARE_KEY: i8 = 2;
const WITH_SHARE_KEYS: i16 = 6;

pub async fn find_coordinator(
    call: &Call,
    request: m::FindCoordinatorRequest,
) -> m::FindCoordinatorResponse {
    if call.version >= 4 {
        let mut coordinators = Vec::new();
        for key in request.coordinator_keys {
            coordinators.push(match locate(call, request.key_type, &key).await {
                Ok((id, host, port)) => Coordinator::default()
                    .with_key(key)
                    .with_node_id(m::BrokerId(id))
                    .with_host(text(host))
                    .with_port(port)
                    .with_error_message(Some(StrBytes::default())),
                Err(failure) => no_coordinator_of(key, failure),
            });
        }
        return m::FindCoordinatorResponse::default().with_coordinators(coordinators);
    }
    match locate(call, request.key_type, &request.key).await {
        Ok((id, host, port)) => m::FindCoordinatorResponse::default()
            // Kafka's text for no error.
            .with_error_message(Some(StrBytes::from_static_str("NONE")))
            .with_node_id(m::BrokerId(id))
            .with_host(text(host))
            .with_port(port),
        Err(failure) => no_coordinator(failure),
    }
}

/// The response to a request with a single key, up to version 3.
pub fn no_coordinator(failure: Failure) -> m::FindCoordinatorResponse {
    m::FindCoordinatorResponse::default()
        .with_node_id(m::BrokerId(-1))
        .with_port(-1)
        .with_failure(failure)
}

pub fn no_coordinator_of(key: StrBytes, (code, reason): Failure) -> Coordinator {
    Coordinator::default()
        .with_key(key)
        .with_node_id(m::BrokerId(-1))
        .with_port(-1)
        .with_error_code(code.code())
        .with_error_message(Some(text(reason)))
}

async fn locate(call: &Call, key_type: i8, key: &str) -> Result<(i32, String, i32), Failure> {
    let name = match key_type {
        GROUP_KEY => OFFSETS_TOPIC,
        TRANSACTION_KEY => TRANSACTIONS_TOPIC,
        SHARE_KEY if call.version >= WITH_SHARE_KEYS && key.matches(':').count() >= 2 => {
            SHARE_GROUPS_TOPIC
        }
        SHARE_KEY => {
            return invalid_request("a share key is group:topicId:partition, from version 6 on");
        }
        other => return invalid_request(format!("unknown key type {other}")),
    };
    let unavailable = |reason: &str| (ErrorCode::CoordinatorNotAvailable, reason.to_owned());
    let missing = format!("topic {name} does not exist");
    let ensured = match key_type {
        TRANSACTION_KEY => call.services.topics.ensure_transactions_topic().await,
        SHARE_KEY => call.services.topics.ensure_share_state_topic().await,
        _ => call.services.topics.ensure_offsets_topic().await,
    };
    // Clients retry this code, and give up at the reason itself: no broker is unfenced.
    ensured.map_err(|_| unavailable(&missing))?;
    let image = call.image();
    let topic = image.topic(name).ok_or_else(|| unavailable(&missing))?;
    let number = partition_for(key, topic.partitions.len() as i32);
    let leader = topic.partitions.get(&number).and_then(|p| p.leader);
    let broker = leader.and_then(|id| image.brokers.get(&id));
    let broker = broker.ok_or_else(|| unavailable("the coordinator has no broker"))?;
    let endpoint = call.advertised_endpoint(broker);
    let (host, port) =
        endpoint.ok_or_else(|| unavailable("the coordinator has no endpoint for this listener"))?;
    Ok((broker.id.0, host, port))
}
