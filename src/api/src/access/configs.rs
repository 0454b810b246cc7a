//! Settings of topics, groups, brokers and clients: each resource has its own kind of right.

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_configs_response as alter;
use kafka_protocol::messages::describe_configs_response as describe;
use kafka_protocol::messages::incremental_alter_configs_response as incremental;
use strandline_types::acl::AclOperation::{self, AlterConfigs, DescribeConfigs};
use strandline_wire::StrBytes;

use super::{CLUSTER, GROUP, Guarded, Rights, TOPIC, Verdict, take_refused};
use crate::configs::{GROUP as GROUP_CONFIGS, TOPIC as TOPIC_CONFIGS};
use crate::text;

fn may(rights: &Rights, operation: AclOperation, kind: i8, name: &str) -> bool {
    match kind {
        TOPIC_CONFIGS => rights.topic(operation, name),
        GROUP_CONFIGS => rights.group(operation, name),
        _ => rights.cluster(operation),
    }
}

fn refusal(kind: i8) -> (i16, Option<StrBytes>) {
    let (code, reason) = match kind {
        TOPIC_CONFIGS => (TOPIC, "Topic authorization failed."),
        GROUP_CONFIGS => (GROUP, "Group authorization failed."),
        _ => (CLUSTER, "Cluster authorization failed."),
    };
    (code, Some(text(reason)))
}

macro_rules! resources {
    ($($request:ident => $response:ident, $list:ident: $operation:expr, $refused:ty;)*) => {$(
        impl Guarded for m::$request {
            type Response = m::$response;

            fn guard(&mut self, rights: &Rights) -> Verdict<m::$response> {
                let refused = take_refused(&mut self.resources, |resource| {
                    let (kind, name) = (resource.resource_type, &resource.resource_name);
                    may(rights, $operation, kind, name)
                });
                Verdict::without(refused, |response: &mut Self::Response, refused| {
                    response.$list.extend(refused.into_iter().map(|resource| {
                        let (code, reason) = refusal(resource.resource_type);
                        <$refused>::default()
                            .with_error_code(code)
                            .with_error_message(reason)
                            .with_resource_type(resource.resource_type)
                            .with_resource_name(resource.resource_name)
                    }));
                })
            }
        }
    )*};
}

resources! {
    DescribeConfigsRequest => DescribeConfigsResponse, results:
        DescribeConfigs, describe::DescribeConfigsResult;
    AlterConfigsRequest => AlterConfigsResponse, responses:
        AlterConfigs, alter::AlterConfigsResourceResponse;
    IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse, responses:
        AlterConfigs, incremental::AlterConfigsResourceResponse;
}
