//! The overview and the brokers.

use std::collections::BTreeMap;

use serde_json::json;
use strandline_security::authorizer::Resource;
use strandline_types::acl::AclOperation;
use strandline_types::is_internal_topic;

use super::{NoParameters, Reply, UserClient};

impl UserClient {
    pub async fn describe_cluster(self, _: NoParameters) -> Reply {
        self.require(AclOperation::Describe, Resource::CLUSTER)?;
        let status = self.services().balancer.status().await;
        let image = self.image();
        let listeners = image.brokers.values().map(|broker| {
            let named = broker
                .listeners
                .iter()
                .filter_map(|l| Some(format!("{}://{}", l.name, broker.address(&l.name)?)));
            (broker.id.0, named.collect())
        });
        let remote_bytes = image
            .remote_logs()
            .filter(|(id, _)| image.topic_by_id(id.topic_id).is_some())
            .map(|(_, log)| log.readable_bytes());
        Ok(json!({
            "status": status,
            "denial": self.cluster_denial(),
            "topics": image.topics().filter(|topic| !is_internal_topic(&topic.name)).count(),
            "remote_bytes": remote_bytes.fold(0, u64::saturating_add),
            "listeners": listeners.collect::<BTreeMap<_, Vec<_>>>(),
        }))
    }
}
