//! Settings of topics, groups, brokers and clients: each resource has its own kind of right.

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_configs_response as alter;
use kafka_protocol::messages::describe_configs_response as describe;
use kafka_protocol::messages::incremental_alter_configs_response as incremental;
use strandline_types::acl::AclOperation::{self, AlterConfigs, DescribeConfigs};
use strandline_wire::ErrorCode::{
    self, ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed,
};

use super::{Rights, each_part};
use crate::configs::{GROUP as GROUP_CONFIGS, TOPIC as TOPIC_CONFIGS};
use crate::failure::WithError;

fn may(rights: &Rights, operation: AclOperation, kind: i8, name: &str) -> bool {
    match kind {
        TOPIC_CONFIGS => rights.topic(operation, name),
        GROUP_CONFIGS => rights.group(operation, name),
        _ => rights.cluster(operation),
    }
}

fn refusal(kind: i8) -> (ErrorCode, &'static str) {
    match kind {
        TOPIC_CONFIGS => (TopicAuthorizationFailed, "Topic authorization failed."),
        GROUP_CONFIGS => (GroupAuthorizationFailed, "Group authorization failed."),
        _ => (ClusterAuthorizationFailed, "Cluster authorization failed."),
    }
}

macro_rules! resources {
    ($($request:ident => $response:ident, $list:ident: $operation:expr, $refused:ty;)*) => {
        each_part! {$(
            m::$request[resources] => m::$response[$list]:
                |rights, asked| may(rights, $operation, asked.resource_type, &asked.resource_name),
                |asked| {
                    <$refused>::default()
                        .with_failure(refusal(asked.resource_type))
                        .with_resource_type(asked.resource_type)
                        .with_resource_name(asked.resource_name)
                };
        )*}
    };
}

resources! {
    DescribeConfigsRequest => DescribeConfigsResponse, results:
        DescribeConfigs, describe::DescribeConfigsResult;
    AlterConfigsRequest => AlterConfigsResponse, responses:
        AlterConfigs, alter::AlterConfigsResourceResponse;
    IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse, responses:
        AlterConfigs, incremental::AlterConfigsResourceResponse;
}
