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
            for groups in [&mut link.promoting_groups, &mut link.promoted_groups] {
                groups.retain(|group| self.may(Describe, Resource::group(group)));
            }
            link.objections.retain(|one| match one.subject() {
                Some(group) if one.concerns_group() => self.may(Describe, Resource::group(group)),
                topic => topic.is_none_or(|topic| self.sees_topic(topic)),
            });
        }
        Ok(json!({"links": links}))
    }
}
