//! Requests that are allowed or refused as a whole.

use std::collections::BTreeSet;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_replica_log_dirs_response as alter_replica_log_dirs;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use strandline_types::acl::AclOperation::{
    Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use strandline_wire::{ErrorCode, StrBytes};

use super::{CLUSTER, GROUP, Guarded, Rights, TRANSACTIONAL_ID, Verdict};
use crate::quotas::altered;
use crate::text;

/// For each request the rule, and the answer where it is not met.
macro_rules! whole {
    ($($request:ident => $response:ident: $rule:expr, $refused:expr;)*) => {$(
        impl Guarded for m::$request {
            type Response = m::$response;

            fn guard(&mut self, rights: &Rights) -> Verdict<m::$response> {
                let rule: fn(&Self, &Rights) -> bool = $rule;
                let refused: fn(&Self, &Rights) -> m::$response = $refused;
                let is_allowed = rule(self, rights);
                Verdict::of(is_allowed, || refused(self, rights))
            }
        }
    )*};
}

/// The answer that is nothing but a code.
macro_rules! code {
    ($response:ident, $code:expr) => {
        |_, _| m::$response::default().with_error_code($code)
    };
}

/// The answer that is a code and its text.
macro_rules! told {
    ($response:ident) => {
        |_, _| {
            let answer = m::$response::default().with_error_code(CLUSTER);
            answer.with_error_message(Some(text(REASON)))
        }
    };
}

const REASON: &str = "Cluster authorization failed.";

whole! {
    // KIP-714 has no ACLs: a client is asked only for the metrics that an administrator has subscribed to.
    GetTelemetrySubscriptionsRequest => GetTelemetrySubscriptionsResponse:
        |_, _| true, code!(GetTelemetrySubscriptionsResponse, CLUSTER);
    PushTelemetryRequest => PushTelemetryResponse:
        |_, _| true, code!(PushTelemetryResponse, CLUSTER);
    // The handlers check each topic.
    AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse:
        |request, rights| rights.group(Read, &request.group_id), code!(AlterShareGroupOffsetsResponse, GROUP);
    DeleteShareGroupOffsetsRequest => DeleteShareGroupOffsetsResponse:
        |request, rights| rights.group(Delete, &request.group_id), code!(DeleteShareGroupOffsetsResponse, GROUP);
    AddRaftVoterRequest => AddRaftVoterResponse:
        |_, rights| rights.cluster(Alter), told!(AddRaftVoterResponse);
    RemoveRaftVoterRequest => RemoveRaftVoterResponse:
        |_, rights| rights.cluster(Alter), told!(RemoveRaftVoterResponse);
    DescribeQuorumRequest => DescribeQuorumResponse:
        |_, rights| rights.cluster(Describe), code!(DescribeQuorumResponse, CLUSTER);
    UnregisterBrokerRequest => UnregisterBrokerResponse:
        |_, rights| rights.cluster(Alter), told!(UnregisterBrokerResponse);
    UpdateFeaturesRequest => UpdateFeaturesResponse:
        |_, rights| rights.cluster(Alter), told!(UpdateFeaturesResponse);
    AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse:
        |_, rights| rights.cluster(Alter), told!(AlterPartitionReassignmentsResponse);
    ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse:
        |_, rights| rights.cluster(Describe), told!(ListPartitionReassignmentsResponse);
    ElectLeadersRequest => ElectLeadersResponse:
        |_, rights| rights.cluster(Alter),
        |_, rights| {
            // Version 0 has no code of its own.
            let code = if rights.version >= 1 { CLUSTER } else { 0 };
            m::ElectLeadersResponse::default().with_error_code(code)
        };
    DescribeLogDirsRequest => DescribeLogDirsResponse:
        |_, rights| rights.cluster(Describe),
        |_, rights| {
            let code = if rights.version >= 3 { CLUSTER } else { 0 };
            m::DescribeLogDirsResponse::default().with_error_code(code)
        };
    AlterReplicaLogDirsRequest => AlterReplicaLogDirsResponse:
        |_, rights| rights.cluster(Alter),
        |request, _| {
            let topics = request.dirs.iter().flat_map(|dir| &dir.topics);
            let results = topics.map(|topic| {
                let refused = topic.partitions.iter().map(|partition| {
                    alter_replica_log_dirs::AlterReplicaLogDirPartitionResult::default()
                        .with_partition_index(*partition)
                        .with_error_code(CLUSTER)
                });
                alter_replica_log_dirs::AlterReplicaLogDirTopicResult::default()
                    .with_topic_name(topic.name.clone())
                    .with_partitions(refused.collect())
            });
            m::AlterReplicaLogDirsResponse::default().with_results(results.collect())
        };
    ListConfigResourcesRequest => ListConfigResourcesResponse:
        |_, rights| rights.cluster(DescribeConfigs), code!(ListConfigResourcesResponse, CLUSTER);
    DescribeClientQuotasRequest => DescribeClientQuotasResponse:
        |_, rights| rights.cluster(DescribeConfigs),
        |_, _| {
            m::DescribeClientQuotasResponse::default()
                .with_error_code(CLUSTER)
                .with_error_message(Some(text(REASON)))
                .with_entries(None)
        };
    AlterClientQuotasRequest => AlterClientQuotasResponse:
        |_, rights| rights.cluster(AlterConfigs),
        |request, _| {
            let failure = || (ErrorCode::ClusterAuthorizationFailed, REASON.into());
            let entries = request.entries.iter().map(|entry| altered(entry, Err(failure())));
            m::AlterClientQuotasResponse::default().with_entries(entries.collect())
        };
    DescribeUserScramCredentialsRequest => DescribeUserScramCredentialsResponse:
        |_, rights| rights.cluster(Describe), told!(DescribeUserScramCredentialsResponse);
    AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse:
        |_, rights| rights.cluster(Alter),
        |request, _| {
            let deleted = request.deletions.iter().map(|deletion| &deletion.name);
            let added = request.upsertions.iter().map(|new| &new.name);
            let users: BTreeSet<&StrBytes> = deleted.chain(added).collect();
            let results = users.into_iter().map(|user| {
                AlterUserScramCredentialsResult::default()
                    .with_user(user.clone())
                    .with_error_code(CLUSTER)
                    .with_error_message(Some(text(REASON)))
            });
            m::AlterUserScramCredentialsResponse::default().with_results(results.collect())
        };
    DescribeAclsRequest => DescribeAclsResponse:
        |_, rights| rights.cluster(Describe), told!(DescribeAclsResponse);
    CreateAclsRequest => CreateAclsResponse:
        |_, rights| rights.cluster(Alter),
        |request, _| {
            let refused = AclCreationResult::default()
                .with_error_code(CLUSTER)
                .with_error_message(Some(text(REASON)));
            let results = vec![refused; request.creations.len()];
            m::CreateAclsResponse::default().with_results(results)
        };
    DeleteAclsRequest => DeleteAclsResponse:
        |_, rights| rights.cluster(Alter),
        |request, _| {
            let refused = DeleteAclsFilterResult::default()
                .with_error_code(CLUSTER)
                .with_error_message(Some(text(REASON)));
            let results = vec![refused; request.filters.len()];
            m::DeleteAclsResponse::default().with_filter_results(results)
        };

    JoinGroupRequest => JoinGroupResponse:
        |request, rights| rights.group(Read, &request.group_id),
        |_, _| {
            m::JoinGroupResponse::default()
                .with_error_code(GROUP)
                .with_generation_id(-1)
                .with_protocol_name(Some(StrBytes::default()))
        };
    SyncGroupRequest => SyncGroupResponse:
        |request, rights| rights.group(Read, &request.group_id), code!(SyncGroupResponse, GROUP);
    HeartbeatRequest => HeartbeatResponse:
        |request, rights| rights.group(Read, &request.group_id), code!(HeartbeatResponse, GROUP);
    LeaveGroupRequest => LeaveGroupResponse:
        |request, rights| rights.group(Read, &request.group_id), code!(LeaveGroupResponse, GROUP);

    InitProducerIdRequest => InitProducerIdResponse:
        |request, rights| match &request.transactional_id {
            Some(id) => rights.transactional_id(Write, id),
            None => rights.idempotent_write(),
        },
        |request, _| {
            let is_transactional = request.transactional_id.is_some();
            let code = if is_transactional { TRANSACTIONAL_ID } else { CLUSTER };
            m::InitProducerIdResponse::default()
                .with_error_code(code)
                .with_producer_id(m::ProducerId(-1))
                .with_producer_epoch(-1)
        };

    // Every client needs these.
    SaslHandshakeRequest => SaslHandshakeResponse: |_, _| true, |_, _| m::SaslHandshakeResponse::default();
    SaslAuthenticateRequest => SaslAuthenticateResponse:
        |_, _| true, |_, _| m::SaslAuthenticateResponse::default();
    ApiVersionsRequest => ApiVersionsResponse: |_, _| true, |_, _| m::ApiVersionsResponse::default();
    DescribeClusterRequest => DescribeClusterResponse:
        |_, _| true, |_, _| m::DescribeClusterResponse::default();

    // The handlers ask, token by token: owners and renewers need no entry.
    CreateDelegationTokenRequest => CreateDelegationTokenResponse:
        |_, _| true, |_, _| m::CreateDelegationTokenResponse::default();
    RenewDelegationTokenRequest => RenewDelegationTokenResponse:
        |_, _| true, |_, _| m::RenewDelegationTokenResponse::default();
    ExpireDelegationTokenRequest => ExpireDelegationTokenResponse:
        |_, _| true, |_, _| m::ExpireDelegationTokenResponse::default();
    DescribeDelegationTokenRequest => DescribeDelegationTokenResponse:
        |_, _| true, |_, _| m::DescribeDelegationTokenResponse::default();
}
