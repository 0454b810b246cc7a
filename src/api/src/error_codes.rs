//! The error codes in answers, for the metrics.

use kafka_protocol::messages as m;
use strandline_wire::share_state::{self as state, StateResponse};
use strandline_wire::{share, streams};

/// An answer with error codes: its own, and one for each part.
pub(crate) trait ErrorCodes {
    /// Calls `note` with every code, 0 included.
    fn each_code(&self, note: &mut dyn FnMut(i16));
}

macro_rules! codes {
    ($($response:ty: |$answer:ident, $note:ident| $body:expr;)*) => {
        $(impl ErrorCodes for $response {
            fn each_code(&self, $note: &mut dyn FnMut(i16)) {
                let $answer = self;
                $body
            }
        })*
    };
}

/// Calls `note` with the code of each part of a list.
macro_rules! each {
    ($note:ident, $list:expr) => {
        $list.iter().for_each(|part| $note(part.error_code))
    };
    ($note:ident, $list:expr, $parts:ident) => {
        $list
            .iter()
            .flat_map(|part| &part.$parts)
            .for_each(|part| $note(part.error_code))
    };
}

codes! {
    m::AddOffsetsToTxnResponse: |answer, note| note(answer.error_code);
    m::AddPartitionsToTxnResponse: |answer, note| {
        note(answer.error_code);
        let transactions = answer.results_by_transaction.iter();
        let topics = transactions.flat_map(|result| &result.topic_results);
        let topics = topics.chain(&answer.results_by_topic_v3_and_below);
        let partitions = topics.flat_map(|topic| &topic.results_by_partition);
        partitions.for_each(|partition| note(partition.partition_error_code));
    };
    m::AddRaftVoterResponse: |answer, note| note(answer.error_code);
    m::AlterClientQuotasResponse: |answer, note| each!(note, answer.entries);
    m::AlterConfigsResponse: |answer, note| each!(note, answer.responses);
    m::AlterPartitionReassignmentsResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.responses, partitions);
    };
    m::AlterUserScramCredentialsResponse: |answer, note| each!(note, answer.results);
    m::AlterReplicaLogDirsResponse: |answer, note| each!(note, answer.results, partitions);
    m::ApiVersionsResponse: |answer, note| note(answer.error_code);
    m::ConsumerGroupDescribeResponse: |answer, note| each!(note, answer.groups);
    m::ConsumerGroupHeartbeatResponse: |answer, note| note(answer.error_code);
    m::CreateAclsResponse: |answer, note| each!(note, answer.results);
    m::CreateDelegationTokenResponse: |answer, note| note(answer.error_code);
    m::CreatePartitionsResponse: |answer, note| each!(note, answer.results);
    m::CreateTopicsResponse: |answer, note| each!(note, answer.topics);
    m::DeleteAclsResponse: |answer, note| each!(note, answer.filter_results);
    m::DeleteGroupsResponse: |answer, note| each!(note, answer.results);
    m::DeleteRecordsResponse: |answer, note| each!(note, answer.topics, partitions);
    m::DeleteTopicsResponse: |answer, note| each!(note, answer.responses);
    m::DescribeAclsResponse: |answer, note| note(answer.error_code);
    m::DescribeClientQuotasResponse: |answer, note| note(answer.error_code);
    m::DescribeClusterResponse: |answer, note| note(answer.error_code);
    m::DescribeConfigsResponse: |answer, note| each!(note, answer.results);
    m::DescribeDelegationTokenResponse: |answer, note| note(answer.error_code);
    m::DescribeGroupsResponse: |answer, note| each!(note, answer.groups);
    m::DescribeLogDirsResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.results);
    };
    m::DescribeProducersResponse: |answer, note| each!(note, answer.topics, partitions);
    m::DescribeQuorumResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.topics, partitions);
    };
    m::DescribeTopicPartitionsResponse: |answer, note| {
        each!(note, answer.topics);
        each!(note, answer.topics, partitions);
    };
    m::DescribeTransactionsResponse: |answer, note| each!(note, answer.transaction_states);
    m::DescribeUserScramCredentialsResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.results);
    };
    m::ElectLeadersResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.replica_election_results, partition_result);
    };
    m::EndTxnResponse: |answer, note| note(answer.error_code);
    m::ExpireDelegationTokenResponse: |answer, note| note(answer.error_code);
    m::FindCoordinatorResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.coordinators);
    };
    m::HeartbeatResponse: |answer, note| note(answer.error_code);
    m::IncrementalAlterConfigsResponse: |answer, note| each!(note, answer.responses);
    m::InitProducerIdResponse: |answer, note| note(answer.error_code);
    m::JoinGroupResponse: |answer, note| note(answer.error_code);
    m::LeaveGroupResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.members);
    };
    m::ListConfigResourcesResponse: |answer, note| note(answer.error_code);
    m::ListGroupsResponse: |answer, note| note(answer.error_code);
    m::ListOffsetsResponse: |answer, note| each!(note, answer.topics, partitions);
    m::ListPartitionReassignmentsResponse: |answer, note| note(answer.error_code);
    m::ListTransactionsResponse: |answer, note| note(answer.error_code);
    m::MetadataResponse: |answer, note| {
        each!(note, answer.topics);
        each!(note, answer.topics, partitions);
    };
    m::OffsetCommitResponse: |answer, note| each!(note, answer.topics, partitions);
    m::OffsetDeleteResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.topics, partitions);
    };
    m::OffsetFetchResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.topics, partitions);
        each!(note, answer.groups);
        answer
            .groups
            .iter()
            .for_each(|group| each!(note, group.topics, partitions));
    };
    m::OffsetForLeaderEpochResponse: |answer, note| each!(note, answer.topics, partitions);
    m::RemoveRaftVoterResponse: |answer, note| note(answer.error_code);
    m::RenewDelegationTokenResponse: |answer, note| note(answer.error_code);
    m::SaslAuthenticateResponse: |answer, note| note(answer.error_code);
    m::SaslHandshakeResponse: |answer, note| note(answer.error_code);
    m::SyncGroupResponse: |answer, note| note(answer.error_code);
    m::TxnOffsetCommitResponse: |answer, note| each!(note, answer.topics, partitions);
    m::UnregisterBrokerResponse: |answer, note| note(answer.error_code);
    m::UpdateFeaturesResponse: |answer, note| note(answer.error_code);
    m::WriteTxnMarkersResponse: |answer, note| {
        let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
        let partitions = topics.flat_map(|topic| &topic.partitions);
        partitions.for_each(|partition| note(partition.error_code));
    };
    m::GetTelemetrySubscriptionsResponse: |answer, note| note(answer.error_code);
    m::PushTelemetryResponse: |answer, note| note(answer.error_code);
    m::ShareGroupHeartbeatResponse: |answer, note| note(answer.error_code);
    m::ShareGroupDescribeResponse: |answer, note| each!(note, answer.groups);
    m::AlterShareGroupOffsetsResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.responses, partitions);
    };
    m::DeleteShareGroupOffsetsResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.responses);
    };
    share::DescribeShareGroupOffsetsResponse: |answer, note| {
        each!(note, answer.groups);
        answer.groups.iter().for_each(|group| each!(note, group.topics, partitions));
    };
    share::ShareAcknowledgeResponse: |answer, note| {
        note(answer.error_code);
        each!(note, answer.topics, partitions);
    };
    super::share::ShareFetchReply: |answer, note| {
        note(answer.error_code);
        each!(note, answer.topics, partitions);
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.for_each(|partition| note(partition.acknowledge_error_code));
    };
    StateResponse<state::InitializeResult>: |answer, note| each!(note, answer.results, partitions);
    StateResponse<state::ReadResult>: |answer, note| each!(note, answer.results, partitions);
    StateResponse<state::WriteResult>: |answer, note| each!(note, answer.results, partitions);
    StateResponse<state::DeleteResult>: |answer, note| each!(note, answer.results, partitions);
    StateResponse<state::SummaryResult>: |answer, note| each!(note, answer.results, partitions);
    streams::StreamsGroupDescribeResponse: |answer, note| each!(note, answer.groups);
    streams::StreamsGroupHeartbeatResponse: |answer, note| note(answer.error_code);
}
