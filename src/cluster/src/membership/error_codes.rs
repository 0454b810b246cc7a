//! Kafka's error codes for commands that the controller has rejected or has not committed.

use strandline_metadata::controller::Refusal;
use strandline_quorum::SubmitError;
use strandline_wire::ErrorCode;

/// Kafka's error code for a command that the controller has rejected.
pub fn controller_error_code(error: &Refusal) -> ErrorCode {
    match error {
        Refusal::InvalidTopic(_) => ErrorCode::InvalidTopicException,
        Refusal::TopicExists(_) => ErrorCode::TopicAlreadyExists,
        Refusal::UnknownTopic | Refusal::NoSuchTopic(_) | Refusal::NoSuchPartition(_) => {
            ErrorCode::UnknownTopicOrPartition
        }
        Refusal::UnknownTopicId => ErrorCode::UnknownTopicId,
        Refusal::InvalidPartitions(_) => ErrorCode::InvalidPartitions,
        Refusal::InvalidReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
        Refusal::InvalidReplicaAssignment(_) => ErrorCode::InvalidReplicaAssignment,
        Refusal::InvalidConfig(_) => ErrorCode::InvalidConfig,
        Refusal::InvalidRequest(_) => ErrorCode::InvalidRequest,
        Refusal::Fenced(_) => ErrorCode::FencedLeaderEpoch,
        Refusal::NotController => ErrorCode::NotController,
        Refusal::InvalidUpdateVersion | Refusal::InvalidFeatureLevel(_) => {
            ErrorCode::InvalidUpdateVersion
        }
        Refusal::StaleBrokerEpoch(_) => ErrorCode::StaleBrokerEpoch,
        Refusal::IneligibleReplica(_) => ErrorCode::IneligibleReplica,
        Refusal::InconsistentClusterId(_) => ErrorCode::InconsistentClusterId,
        Refusal::BrokerIdNotRegistered(_) => ErrorCode::BrokerIdNotRegistered,
        Refusal::ElectionNotNeeded => ErrorCode::ElectionNotNeeded,
        Refusal::PreferredLeaderNotAvailable => ErrorCode::PreferredLeaderNotAvailable,
        Refusal::EligibleLeadersNotAvailable => ErrorCode::EligibleLeadersNotAvailable,
        Refusal::NoReassignmentInProgress => ErrorCode::NoReassignmentInProgress,
        Refusal::ResourceNotFound(_) => ErrorCode::ResourceNotFound,
        Refusal::UnacceptableCredential(_) => ErrorCode::UnacceptableCredential,
        Refusal::DuplicateBroker(_) => ErrorCode::DuplicateBrokerRegistration,
    }
}

/// The error code and message for a command that was not committed.
pub fn submit_error(error: &SubmitError) -> (ErrorCode, String) {
    match error {
        SubmitError::Refused(cause) => (controller_error_code(cause), cause.to_string()),
        SubmitError::Unavailable(reason) => (ErrorCode::RequestTimedOut, reason.clone()),
    }
}
