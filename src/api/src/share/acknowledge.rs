//! ShareAcknowledge, and the acknowledgements that a ShareFetch carries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use strandline_coordinator::GroupError;
use strandline_coordinator::share::{
    DeliveryConfig, SessionKey, Ticket, check_acknowledgements, check_member_id,
};
use strandline_node::runtime::clock::monotonic;
use strandline_replica::partition::Partition;
use strandline_types::acl::AclOperation;
use strandline_types::{BrokerId, TopicIdPartition};
use strandline_wire::ErrorCode;
use strandline_wire::produce::TopicKey;
use strandline_wire::share::{
    AcknowledgeType, AcknowledgedPartition, CLOSING_EPOCH, CurrentLeader, NodeEndpoint,
    PartitionAcknowledgements, ShareAcknowledgeRequest, ShareAcknowledgeResponse, TopicData,
};

use super::check_enabled;
use crate::Call;
use crate::look_up::{current_leader, find_led};
use strandline_coordinator_runtime::share::LedShare;

/// An acknowledgement that is applied and waits for its write.
pub(super) type Applied = (
    TopicIdPartition,
    Result<Option<(Arc<LedShare>, Ticket)>, GroupError>,
);

pub async fn share_acknowledge(
    call: &Call,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let share = &call.services.share;
    let member = session_key(call, request.group_id, request.member_id).and_then(|member| {
        share
            .sessions()
            .advance(&member, request.session_epoch, call.peer.connection_id())?;
        Ok(member)
    });
    let member = match member {
        Ok(member) => member,
        Err(GroupError { code, message }) => {
            return ShareAcknowledgeResponse {
                error_code: code.code(),
                error_message: message,
                ..ShareAcknowledgeResponse::default()
            };
        }
    };
    let config = call
        .services
        .groups
        .cluster()
        .share_fetch_config(&member.group)
        .delivery;
    let highest = if request.is_renew_ack {
        AcknowledgeType::Renew
    } else {
        AcknowledgeType::Reject
    };
    let entries = TopicData::flatten(request.topics, |entry| entry.partition);
    let applied = entries
        .map(|(partition, entry)| apply(call, &member, partition, &entry, highest, &config))
        .collect();
    if request.session_epoch == CLOSING_EPOCH {
        close_session(call, &member);
    }
    let mut leaders = Leaders::default();
    let results = confirm(call, applied)
        .await
        .into_iter()
        .map(|(partition, error)| {
            let result = AcknowledgedPartition {
                partition: partition.partition,
                error_code: error.code.code(),
                current_leader: leaders.hint(call, partition, error.code),
                error_message: error.message,
            };
            (partition.topic_id, result)
        });
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: config.lock_duration_ms,
        topics: TopicData::group(results),
        node_endpoints: leaders.endpoints(call),
        ..ShareAcknowledgeResponse::default()
    }
}

pub(super) fn session_key(
    call: &Call,
    group: Option<String>,
    member_id: Option<String>,
) -> Result<SessionKey, GroupError> {
    check_enabled(&call.services)?;
    let group = group.filter(|id| (1..=i16::MAX as usize).contains(&id.len()));
    let group =
        group.ok_or_else(|| GroupError::invalid_request("Invalid group id in the request."))?;
    let member_id = member_id.unwrap_or_default();
    check_member_id(&member_id)?;
    Ok(SessionKey {
        group: group.into(),
        member_id: member_id.into(),
    })
}

pub(super) fn close_session(call: &Call, member: &SessionKey) {
    call.services.share.sessions().close(member);
    call.services.share.release(member);
}

/// The partition, if this broker leads it and the client may read it.
pub(super) fn readable(
    call: &Call,
    partition: TopicIdPartition,
) -> Result<Arc<Partition>, ErrorCode> {
    let topic = TopicKey::Id(partition.topic_id.0);
    call.authorize(AclOperation::Read, &topic)?;
    find_led(call, &topic, partition.partition)
}

/// Applies the acknowledgements of one partition.
pub(super) fn apply(
    call: &Call,
    member: &SessionKey,
    partition: TopicIdPartition,
    entry: &PartitionAcknowledgements,
    highest: AcknowledgeType,
    config: &DeliveryConfig,
) -> Applied {
    let share = &call.services.share;
    let attempt = || {
        let leader_epoch = readable(call, partition)?.leader_epoch();
        let runs = check_acknowledgements(&entry.batches, highest)?;
        if runs.is_empty() {
            return Ok(None);
        }
        if runs.iter().any(|(_, kind)| *kind != AcknowledgeType::Renew) {
            share.end_last_attempt(member, partition);
        }
        let not_held = || {
            GroupError::new(
                ErrorCode::InvalidRecordState,
                "The member holds no records of the partition.",
            )
        };
        let led = share
            .find(&member.group, partition)
            .filter(|led| led.leader_epoch == leader_epoch)
            .ok_or_else(not_held)?;
        let changed = led.change(config, |state| {
            state.acknowledge(&member.member_id, &runs, config, monotonic())
        });
        let ticket = changed.map_err(|_| not_held())??;
        for (run, kind) in runs {
            if let Some(count) = share.acknowledged.get(kind as usize) {
                count.fetch_add(run.end.abs_diff(run.start), Ordering::Relaxed);
            }
        }
        Ok(Some((led, ticket)))
    };
    (partition, attempt())
}

/// Waits for the writes. After an error the records may or may not be delivered again.
pub(super) async fn confirm(
    call: &Call,
    applied: Vec<Applied>,
) -> Vec<(TopicIdPartition, GroupError)> {
    let timeout = call.services.share.states.timeout;
    let each = applied.into_iter().map(|(partition, applied)| async move {
        let error = match applied {
            Err(error) => error,
            Ok(None) => ErrorCode::None.into(),
            Ok(Some((led, ticket))) => {
                match tokio::time::timeout(timeout, led.durable(ticket)).await {
                    Ok(Ok(())) => ErrorCode::None.into(),
                    Ok(Err(_)) => ErrorCode::NotLeaderOrFollower.into(),
                    Err(_) => GroupError::new(
                        ErrorCode::CoordinatorNotAvailable,
                        "The share coordinator has not stored the acknowledgement in time.",
                    ),
                }
            }
        };
        (partition, error)
    });
    join_all(each).await
}

/// The leaders that a response names to a client that has come to the wrong broker (KIP-951).
#[derive(Default)]
pub(super) struct Leaders(BTreeSet<BrokerId>);

impl Leaders {
    pub fn hint(
        &mut self,
        call: &Call,
        partition: TopicIdPartition,
        error: ErrorCode,
    ) -> CurrentLeader {
        if error != ErrorCode::NotLeaderOrFollower {
            return CurrentLeader::default();
        }
        let topic = TopicKey::Id(partition.topic_id.0);
        let found = current_leader(call, &topic, partition.partition);
        let (leader_id, leader_epoch) = found.unwrap_or((-1, -1));
        self.0.insert(BrokerId(leader_id));
        CurrentLeader {
            leader_id,
            leader_epoch,
        }
    }

    pub fn endpoints(self, call: &Call) -> Vec<NodeEndpoint> {
        let image = call.image();
        let endpoints = self.0.into_iter().filter_map(|id| {
            let broker = image.brokers.get(&id)?;
            let (host, port) = call.advertised_endpoint(broker)?;
            Some(NodeEndpoint {
                node_id: id.0,
                host,
                port,
                rack: broker.rack.clone(),
            })
        });
        endpoints.collect()
    }
}
