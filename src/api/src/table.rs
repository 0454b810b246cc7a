//! Kafka's APIs: for each the versions that are served and the handler that answers it.
//!
//! [`strandline_wire::api`] owns the versions, because the proofs of the codecs need them, too. A row
//! for an API without versions there is an error of the build.

use std::ops::RangeInclusive;

use bytes::Bytes;
use futures::FutureExt;
use kafka_protocol::messages::WriteTxnMarkersRequest;
use strandline_node::telemetry::disconnects::Cause;
use strandline_wire::api::versions;
use strandline_wire::by_topic_id::{self, BY_ID, CORDONED};
use strandline_wire::frame::{finish_response, start_response};
use strandline_wire::primitive::{DecodeError, Reader};
use strandline_wire::txn_markers;
use strandline_wire::{ApiId, ApiKey};

use super::access::{Guarded, Verdict};
use super::call::Call;
use super::changes::Changes;
use super::message::Begin;
use super::{
    acls, cluster, configs, delegation_tokens, groups, list_offsets, log_dirs, metadata, moves,
    quorum, quotas, records, sasl, scram, share, telemetry, topics, transactions,
};
use crate::response::Answer;

/// One API.
pub(crate) struct Api {
    pub key: ApiId,
    pub versions: RangeInclusive<i16>,
    pub handler: Handler,
    /// The request may be served twice.
    pub changes_nothing: bool,
}

/// The way to a request's answer.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// `produce` checks the bytes itself and appends in order of arrival.
    Produce,
    /// `fetch` checks the bytes itself.
    Fetch,
    /// The bytes are checked against the schema of their version first.
    Message(Begin),
    /// The same, and the handler takes the memory for the records of its response.
    WithRecords(Begin),
}

/// The row of a key from the wire, if that API is answered at all.
pub(crate) fn find(api_key: i16) -> Option<&'static Api> {
    TABLE.iter().find(|api| api.key.code() == api_key)
}

const fn api(key: ApiKey, handler: Handler) -> Api {
    row(ApiId::Known(key), handler)
}

const fn row(key: ApiId, handler: Handler) -> Api {
    Api {
        key,
        versions: versions(key).expect("an API without versions"),
        handler,
        changes_nothing: false,
    }
}

/// A request that changes nothing.
const fn query(key: ApiKey, handler: Handler) -> Api {
    Api {
        changes_nothing: true,
        ..api(key, handler)
    }
}

/// Gives a decoded request the type that its handler takes.
fn for_handler<Q, R>(_: &impl AsyncFn(&Call, Q) -> R, request: Q) -> Q {
    request
}

/// The future of the answer to `$request`: authorized, served, with the time that the request's client has to wait for its quota.
macro_rules! answer {
    ($call:ident, $request:expr, $handler:path, $respond:expr) => {{
        let mut request = for_handler(&$handler, $request?);
        let verdict = match &$call.rights {
            Some(rights) => request.guard(rights),
            None => Verdict::Granted,
        };
        async move {
            let is_served = !matches!(verdict, Verdict::Refused(_));
            let changes = is_served.then(|| Changes::of(&$call, &request)).flatten();
            let mut response = match verdict {
                Verdict::Granted => $handler(&$call, request).await,
                Verdict::Partly(refuse) => {
                    let mut response = $handler(&$call, request).await;
                    refuse(&mut response);
                    response
                }
                Verdict::Refused(response) => *response,
            };
            if let Some(changes) = changes {
                changes.note(&$call, &response);
            }
            let wait = $call.spend_time().as_millis() as i32;
            response.throttle_time_ms = response.throttle_time_ms.max(wait);
            $call.count_errors(&response);
            $respond(&$call, &response)
        }
        .boxed()
    }};
}

/// A handler of `kafka-protocol`'s types.
macro_rules! message {
    ($handler:path) => {
        Handler::Message(|call, body| Ok(answer!(call, call.decode(body), $handler, Call::respond)))
    };
}

/// The requests with which a new connection negotiates versions, authenticates and learns the brokers.
const BOOTSTRAP_REQUESTS: u64 = 8;

/// The same, for a response that directs clients to leaders. A stale one would keep a client at this broker,
/// and only the end of its connection makes every client ask another. The first `$served` requests of
/// a connection are served all the same, because its client may know no other broker yet.
macro_rules! routing {
    ($handler:path, $served:expr) => {
        Handler::Message(|call, body| {
            if call.services.node.quorum.is_left_behind() && call.peer.sent().max(1) > $served {
                let reason =
                    "this broker's metadata are out of date, because its metadata log hangs";
                return Ok(
                    std::future::ready(call.close(Cause::Unsupported, reason.into())).boxed(),
                );
            }
            Ok(answer!(call, call.decode(body), $handler, Call::respond))
        })
    };
}

/// A handler with one version that `kafka-protocol` does not know, and that is decoded and encoded by hand.
macro_rules! message_with {
    ($handler:path, $version:path, $decode:expr, $encode:expr) => {
        Handler::Message(|call, body| {
            Ok(if call.version == $version {
                answer!(
                    call,
                    $decode(&call, body),
                    $handler,
                    |call: &Call, response| {
                        call.respond_with(|writer| $encode(call, writer, response))
                    }
                )
            } else {
                answer!(call, call.decode(body), $handler, Call::respond)
            })
        })
    };
}

/// A handler whose answer has no throttle time.
macro_rules! without_throttle {
    ($handler:path) => {
        without_throttle!($handler, Call::decode)
    };
    ($handler:path, $decode:path) => {
        Handler::Message(|call, body| {
            let mut request = for_handler(&$handler, $decode(&call, body)?);
            let verdict = match &call.rights {
                Some(rights) => Guarded::guard(&mut request, rights),
                None => Verdict::Granted,
            };
            Ok(async move {
                let response = match verdict {
                    Verdict::Refused(response) => *response,
                    _ => $handler(&call, request).await,
                };
                call.spend_time();
                call.count_errors(&response);
                call.respond(&response)
            }
            .boxed())
        })
    };
}

static TABLE: &[Api] = &[
    api(ApiKey::Produce, Handler::Produce),
    api(ApiKey::Fetch, Handler::Fetch),
    query(ApiKey::ListOffsets, message!(list_offsets::list_offsets)),
    query(
        ApiKey::Metadata,
        routing!(metadata::metadata, BOOTSTRAP_REQUESTS),
    ),
    api(
        ApiKey::OffsetCommit,
        message_with!(
            groups::offset_commit,
            BY_ID,
            |_: &Call, body| by_topic_id::decode_offset_commit(&mut Reader::new(body)),
            |_, writer, response| by_topic_id::encode_offset_commit(writer, response)
        ),
    ),
    query(
        ApiKey::OffsetFetch,
        message_with!(
            groups::offset_fetch,
            BY_ID,
            |_: &Call, body| by_topic_id::decode_offset_fetch(&mut Reader::new(body)),
            |_, writer, response| by_topic_id::encode_offset_fetch(writer, response)
        ),
    ),
    query(
        ApiKey::FindCoordinator,
        routing!(groups::find_coordinator, 0),
    ),
    api(ApiKey::JoinGroup, message!(groups::join_group)),
    api(ApiKey::Heartbeat, message!(groups::heartbeat)),
    api(ApiKey::LeaveGroup, message!(groups::leave_group)),
    api(ApiKey::SyncGroup, message!(groups::sync_group)),
    query(ApiKey::DescribeGroups, message!(groups::describe_groups)),
    query(ApiKey::ListGroups, message!(groups::list_groups)),
    query(
        ApiKey::SaslHandshake,
        without_throttle!(sasl::sasl_handshake),
    ),
    api(ApiKey::ApiVersions, message!(cluster::api_versions)),
    api(ApiKey::CreateTopics, message!(topics::create_topics)),
    api(ApiKey::DeleteTopics, message!(topics::delete_topics)),
    api(ApiKey::DeleteRecords, message!(records::delete_records)),
    api(
        ApiKey::InitProducerId,
        message!(transactions::init_producer_id),
    ),
    query(
        ApiKey::OffsetForLeaderEpoch,
        message!(list_offsets::offset_for_leader_epoch),
    ),
    api(
        ApiKey::AddPartitionsToTxn,
        message!(transactions::add_partitions_to_txn),
    ),
    api(
        ApiKey::AddOffsetsToTxn,
        message!(transactions::add_offsets_to_txn),
    ),
    api(ApiKey::EndTxn, message!(transactions::end_txn)),
    api(
        ApiKey::WriteTxnMarkers,
        without_throttle!(transactions::write_txn_markers, decode_markers),
    ),
    api(
        ApiKey::TxnOffsetCommit,
        message!(transactions::txn_offset_commit),
    ),
    query(ApiKey::DescribeAcls, message!(acls::describe_acls)),
    api(ApiKey::CreateAcls, message!(acls::create_acls)),
    api(ApiKey::DeleteAcls, message!(acls::delete_acls)),
    query(ApiKey::DescribeConfigs, message!(configs::describe_configs)),
    api(ApiKey::AlterConfigs, message!(configs::alter_configs)),
    api(
        ApiKey::AlterReplicaLogDirs,
        message!(log_dirs::alter_replica_log_dirs),
    ),
    query(
        ApiKey::DescribeLogDirs,
        message_with!(
            log_dirs::describe_log_dirs,
            CORDONED,
            Call::decode,
            log_dirs::encode_with_cordons
        ),
    ),
    query(
        ApiKey::SaslAuthenticate,
        without_throttle!(sasl::sasl_authenticate),
    ),
    api(
        ApiKey::CreatePartitions,
        message!(topics::create_partitions),
    ),
    api(
        ApiKey::CreateDelegationToken,
        message!(delegation_tokens::create_delegation_token),
    ),
    api(
        ApiKey::RenewDelegationToken,
        message!(delegation_tokens::renew_delegation_token),
    ),
    api(
        ApiKey::ExpireDelegationToken,
        message!(delegation_tokens::expire_delegation_token),
    ),
    query(
        ApiKey::DescribeDelegationToken,
        message!(delegation_tokens::describe_delegation_token),
    ),
    api(ApiKey::DeleteGroups, message!(groups::delete_groups)),
    api(ApiKey::ElectLeaders, message!(moves::elect_leaders)),
    api(
        ApiKey::IncrementalAlterConfigs,
        message!(configs::incremental_alter_configs),
    ),
    api(
        ApiKey::AlterPartitionReassignments,
        message!(moves::alter_partition_reassignments),
    ),
    query(
        ApiKey::ListPartitionReassignments,
        message!(moves::list_partition_reassignments),
    ),
    api(ApiKey::OffsetDelete, message!(groups::offset_delete)),
    query(
        ApiKey::DescribeClientQuotas,
        message!(quotas::describe_client_quotas),
    ),
    api(
        ApiKey::AlterClientQuotas,
        message!(quotas::alter_client_quotas),
    ),
    query(
        ApiKey::DescribeUserScramCredentials,
        message!(scram::describe_user_scram_credentials),
    ),
    api(
        ApiKey::AlterUserScramCredentials,
        message!(scram::alter_user_scram_credentials),
    ),
    query(
        ApiKey::DescribeQuorum,
        without_throttle!(quorum::describe_quorum),
    ),
    api(ApiKey::UpdateFeatures, message!(cluster::update_features)),
    query(ApiKey::DescribeCluster, message!(cluster::describe_cluster)),
    query(
        ApiKey::DescribeProducers,
        message!(transactions::describe_producers),
    ),
    api(ApiKey::UnregisterBroker, message!(moves::unregister_broker)),
    query(
        ApiKey::DescribeTransactions,
        message!(transactions::describe_transactions),
    ),
    query(
        ApiKey::ListTransactions,
        message!(transactions::list_transactions),
    ),
    api(
        ApiKey::ConsumerGroupHeartbeat,
        message!(groups::consumer_group_heartbeat),
    ),
    query(
        ApiKey::ConsumerGroupDescribe,
        message!(groups::consumer_group_describe),
    ),
    api(
        ApiKey::GetTelemetrySubscriptions,
        message!(telemetry::get_telemetry_subscriptions),
    ),
    api(ApiKey::PushTelemetry, message!(telemetry::push_telemetry)),
    query(
        ApiKey::ListConfigResources,
        message!(configs::list_config_resources),
    ),
    query(
        ApiKey::DescribeTopicPartitions,
        message!(metadata::describe_topic_partitions),
    ),
    api(
        ApiKey::ShareGroupHeartbeat,
        message!(share::share_group_heartbeat),
    ),
    query(
        ApiKey::ShareGroupDescribe,
        message!(share::share_group_describe),
    ),
    api(
        ApiKey::ShareFetch,
        Handler::WithRecords(|call, body| {
            Ok(answer!(
                call,
                call.decode(body),
                share::share_fetch,
                respond_with_records
            ))
        }),
    ),
    api(ApiKey::ShareAcknowledge, message!(share::share_acknowledge)),
    api(ApiKey::AddRaftVoter, message!(quorum::add_raft_voter)),
    api(ApiKey::RemoveRaftVoter, message!(quorum::remove_raft_voter)),
    api(
        ApiKey::InitializeShareGroupState,
        without_throttle!(share::initialize_state),
    ),
    api(
        ApiKey::ReadShareGroupState,
        without_throttle!(share::read_state),
    ),
    api(
        ApiKey::WriteShareGroupState,
        without_throttle!(share::write_state),
    ),
    api(
        ApiKey::DeleteShareGroupState,
        without_throttle!(share::delete_state),
    ),
    query(
        ApiKey::ReadShareGroupStateSummary,
        without_throttle!(share::read_state_summary),
    ),
    row(
        ApiId::StreamsGroupHeartbeat,
        message!(groups::streams_group_heartbeat),
    ),
    Api {
        changes_nothing: true,
        ..row(
            ApiId::StreamsGroupDescribe,
            message!(groups::streams_group_describe),
        )
    },
    query(
        ApiKey::DescribeShareGroupOffsets,
        message!(share::describe_share_group_offsets),
    ),
    api(
        ApiKey::AlterShareGroupOffsets,
        message!(share::alter_share_group_offsets),
    ),
    api(
        ApiKey::DeleteShareGroupOffsets,
        message!(share::delete_share_group_offsets),
    ),
];

fn respond_with_records(call: &Call, reply: &share::ShareFetchReply) -> Answer {
    let mut writer = start_response(call.key, call.version, call.correlation_id);
    let parts = reply.encode(call.version, &mut writer);
    Answer::Frame(finish_response(writer, parts))
}

/// Version 2 is decoded by hand.
fn decode_markers(call: &Call, body: Bytes) -> Result<WriteTxnMarkersRequest, DecodeError> {
    if call.version >= txn_markers::WITH_TRANSACTION_VERSION {
        txn_markers::decode(&mut Reader::new(body))
    } else {
        call.decode(body)
    }
}

#[cfg(test)]
mod tests {
    use strandline_wire::api::all_served;

    use super::*;

    #[test]
    fn every_api_with_versions_has_one_row_in_the_same_order() {
        let rows: Vec<ApiId> = TABLE.iter().map(|api| api.key).collect();
        let versions: Vec<ApiId> = all_served().map(|(key, _)| key).collect();
        assert_eq!(rows, versions);
    }

    #[test]
    fn a_row_is_found_by_its_key_alone() {
        let found = find(ApiKey::Heartbeat as i16).map(|api| *api.versions.end());
        assert_eq!(found, Some(4));
        assert!(find(ApiKey::Vote as i16).is_none());
        assert!(find(-1).is_none());
    }
}
