//! The state of the cluster links.

use serde_json::json;
use strandline_security::authorizer::Resource;
use strandline_types::acl::AclOperation::Describe;

use super::{ConsoleError, NoParameters, Reply, UserClient};

impl UserClient {
    pub async fn list_links(self, _: NoParameters) -> Reply {
        self.require(Describe, Resource::CLUSTER)?;
        let links = self.services().links.status(None).await;
        let mut links = links.map_err(|error| ConsoleError::Unavailable(error.to_string()))?;
        for link in &mut links {
            link.mirrors.retain(|mirror| self.sees_topic(&mirror.topic));
            link.groups
                .retain(|one| self.may(Describe, Resource::group(&one.group)));
        }
        Ok(json!({"links": links}))
    }
}
