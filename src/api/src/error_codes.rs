//! The error codes in answers, for the metrics.

use kafka_protocol::messages as m;
use strandline_wire::share_state::{self as state, StateResponse};
use strandline_wire::{share, streams};

/// An answer with error codes: its own, and one for each part.
pub(crate) trait ErrorCodes {
    /// Calls `note` with every code, 0 included.
    fn each_code(&self, note: &mut dyn FnMut(i16));
}

/// For each response, the paths to its codes. A path names nested lists, and then a field.
macro_rules! codes {
    ($($response:ty: $($($path:ident).+),+;)*) => {
        $(impl ErrorCodes for $response {
            fn each_code(&self, note: &mut dyn FnMut(i16)) {
                $(each!(note, self, $($path).+);)+
            }
        })*
    };
}

/// Calls `note` with each code at the end of a path.
macro_rules! each {
    ($note:ident, $part:expr, $code:ident) => {
        $note($part.$code)
    };
    ($note:ident, $part:expr, $list:ident.$($rest:ident).+) => {
        for part in &$part.$list {
            each!($note, part, $($rest).+);
        }
    };
}

codes! {
    m::AddOffsetsToTxnResponse: error_code;
    m::AddPartitionsToTxnResponse:
        error_code,
        results_by_transaction.topic_results.results_by_partition.partition_error_code,
        results_by_topic_v3_and_below.results_by_partition.partition_error_code;
    m::AddRaftVoterResponse: error_code;
    m::AlterClientQuotasResponse: entries.error_code;
    m::AlterConfigsResponse: responses.error_code;
    m::AlterPartitionReassignmentsResponse: error_code, responses.partitions.error_code;
    m::AlterUserScramCredentialsResponse: results.error_code;
    m::AlterReplicaLogDirsResponse: results.partitions.error_code;
    m::ApiVersionsResponse: error_code;
    m::ConsumerGroupDescribeResponse: groups.error_code;
    m::ConsumerGroupHeartbeatResponse: error_code;
    m::CreateAclsResponse: results.error_code;
    m::CreateDelegationTokenResponse: error_code;
    m::CreatePartitionsResponse: results.error_code;
    m::CreateTopicsResponse: topics.error_code;
    m::DeleteAclsResponse: filter_results.error_code;
    m::DeleteGroupsResponse: results.error_code;
    m::DeleteRecordsResponse: topics.partitions.error_code;
    m::DeleteTopicsResponse: responses.error_code;
    m::DescribeAclsResponse: error_code;
    m::DescribeClientQuotasResponse: error_code;
    m::DescribeClusterResponse: error_code;
    m::DescribeConfigsResponse: results.error_code;
    m::DescribeDelegationTokenResponse: error_code;
    m::DescribeGroupsResponse: groups.error_code;
    m::DescribeLogDirsResponse: error_code, results.error_code;
    m::DescribeProducersResponse: topics.partitions.error_code;
    m::DescribeQuorumResponse: error_code, topics.partitions.error_code;
    m::DescribeTopicPartitionsResponse: topics.error_code, topics.partitions.error_code;
    m::DescribeTransactionsResponse: transaction_states.error_code;
    m::DescribeUserScramCredentialsResponse: error_code, results.error_code;
    m::ElectLeadersResponse: error_code, replica_election_results.partition_result.error_code;
    m::EndTxnResponse: error_code;
    m::ExpireDelegationTokenResponse: error_code;
    m::FindCoordinatorResponse: error_code, coordinators.error_code;
    m::HeartbeatResponse: error_code;
    m::IncrementalAlterConfigsResponse: responses.error_code;
    m::InitProducerIdResponse: error_code;
    m::JoinGroupResponse: error_code;
    m::LeaveGroupResponse: error_code, members.error_code;
    m::ListConfigResourcesResponse: error_code;
    m::ListGroupsResponse: error_code;
    m::ListOffsetsResponse: topics.partitions.error_code;
    m::ListPartitionReassignmentsResponse: error_code;
    m::ListTransactionsResponse: error_code;
    m::MetadataResponse: topics.error_code, topics.partitions.error_code;
    m::OffsetCommitResponse: topics.partitions.error_code;
    m::OffsetDeleteResponse: error_code, topics.partitions.error_code;
    m::OffsetFetchResponse:
        error_code,
        topics.partitions.error_code,
        groups.error_code,
        groups.topics.partitions.error_code;
    m::OffsetForLeaderEpochResponse: topics.partitions.error_code;
    m::RemoveRaftVoterResponse: error_code;
    m::RenewDelegationTokenResponse: error_code;
    m::SaslAuthenticateResponse: error_code;
    m::SaslHandshakeResponse: error_code;
    m::SyncGroupResponse: error_code;
    m::TxnOffsetCommitResponse: topics.partitions.error_code;
    m::UnregisterBrokerResponse: error_code;
    m::UpdateFeaturesResponse: error_code;
    m::WriteTxnMarkersResponse: markers.topics.partitions.error_code;
    m::GetTelemetrySubscriptionsResponse: error_code;
    m::PushTelemetryResponse: error_code;
    m::ShareGroupHeartbeatResponse: error_code;
    m::ShareGroupDescribeResponse: groups.error_code;
    m::AlterShareGroupOffsetsResponse: error_code, responses.partitions.error_code;
    m::DeleteShareGroupOffsetsResponse: error_code, responses.error_code;
    share::DescribeShareGroupOffsetsResponse:
        groups.error_code, groups.topics.partitions.error_code;
    share::ShareAcknowledgeResponse: error_code, topics.partitions.error_code;
    super::share::ShareFetchReply:
        error_code, topics.partitions.error_code, topics.partitions.acknowledge_error_code;
    StateResponse<state::InitializeResult>: results.partitions.error_code;
    StateResponse<state::ReadResult>: results.partitions.error_code;
    StateResponse<state::WriteResult>: results.partitions.error_code;
    StateResponse<state::DeleteResult>: results.partitions.error_code;
    StateResponse<state::SummaryResult>: results.partitions.error_code;
    streams::StreamsGroupDescribeResponse: groups.error_code;
    streams::StreamsGroupHeartbeatResponse: error_code;
}
