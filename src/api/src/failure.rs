//! An error code with its message, and the parts of responses that carry both.

use kafka_protocol::messages as m;
use strandline_coordinator::GroupError;
use strandline_wire::{ErrorCode, StrBytes, text};

pub(crate) type Failure = (ErrorCode, String);

pub(crate) fn invalid_request<T>(reason: impl Into<String>) -> Result<T, Failure> {
    Err((ErrorCode::InvalidRequest, reason.into()))
}

/// A response, or a part of one, that has an error code and an error message.
pub(crate) trait WithError: Sized {
    fn with_error(self, code: ErrorCode, message: Option<StrBytes>) -> Self;

    fn with_failure(self, (code, reason): (ErrorCode, impl Into<String>)) -> Self {
        self.with_error(code, Some(text(reason)))
    }

    fn with_group_error(self, error: GroupError) -> Self {
        self.with_error(error.code, error.message.map(text))
    }

    /// The message of a success is null.
    fn with_outcome(self, outcome: Result<(), Failure>) -> Self {
        match outcome {
            Ok(()) => self.with_error(ErrorCode::None, None),
            Err(failure) => self.with_failure(failure),
        }
    }
}

macro_rules! with_error {
    ($($part:ty,)*) => {$(
        impl WithError for $part {
            fn with_error(self, code: ErrorCode, message: Option<StrBytes>) -> Self {
                self.with_error_code(code.code()).with_error_message(message)
            }
        }
    )*};
}

with_error! {
    m::AddRaftVoterResponse,
    m::AlterPartitionReassignmentsResponse,
    m::AlterShareGroupOffsetsResponse,
    m::ConsumerGroupHeartbeatResponse,
    m::DeleteShareGroupOffsetsResponse,
    m::DescribeAclsResponse,
    m::FindCoordinatorResponse,
    m::RemoveRaftVoterResponse,
    m::ShareGroupHeartbeatResponse,
    m::UnregisterBrokerResponse,
    m::alter_client_quotas_response::EntryData,
    m::alter_configs_response::AlterConfigsResourceResponse,
    m::alter_user_scram_credentials_response::AlterUserScramCredentialsResult,
    m::consumer_group_describe_response::DescribedGroup,
    m::create_acls_response::AclCreationResult,
    m::create_partitions_response::CreatePartitionsTopicResult,
    m::delete_topics_response::DeletableTopicResult,
    m::describe_configs_response::DescribeConfigsResult,
    m::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult,
    m::incremental_alter_configs_response::AlterConfigsResourceResponse,
    m::share_group_describe_response::DescribedGroup,
}
