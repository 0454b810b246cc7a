//! Requests about ACLs and passwords.

use anyhow::{Context, Result};
use kafka_protocol::messages as m;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use strandline_wire::{ErrorCode, text};

use super::{Client, Connection, Unavailable, check, only, tolerate};
use crate::cluster::NodeId;
use crate::security::{ACLS, CLUSTER, USERS_KEY, User, users};

const ANY: i8 = 1;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;
pub(super) const BROKER_RESOURCE: i8 = 4;

impl Client<'_> {
    /// Returns when every node has the ACLs.
    pub fn create_acls(&mut self) -> Result<()> {
        let creations = ACLS.map(|(user, resource, operation)| {
            AclCreation::default()
                .with_principal(text(format!("User:{user}")))
                .with_host(text("*"))
                .with_resource_type(resource)
                .with_resource_name(text(if resource == CLUSTER {
                    "kafka-cluster"
                } else {
                    "*"
                }))
                .with_resource_pattern_type(LITERAL)
                .with_operation(operation)
                .with_permission_type(ALLOW)
        });
        let request = m::CreateAclsRequest::default().with_creations(creations.into());
        self.retry("CreateAcls", |client| {
            client
                .call_any(2, &request)?
                .results
                .iter()
                .try_for_each(|result| check(result.error_code))
        })?;
        let request = m::DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        for node in self.run.cluster.nodes() {
            self.retry("DescribeAcls", |client| {
                let resources = client.call(node, 2, &request)?.resources;
                let is_complete =
                    resources.iter().map(|r| r.acls.len()).sum::<usize>() == ACLS.len();
                is_complete
                    .then_some(())
                    .ok_or(Unavailable("ACLs are missing".into()).into())
            })?;
        }
        Ok(())
    }

    pub fn set_guest_password(&mut self, node: NodeId, generation: u32) -> Result<()> {
        let config = AlterableConfig::default()
            .with_name(text(USERS_KEY))
            .with_value(Some(text(users(generation))));
        let resource = AlterConfigsResource::default()
            .with_resource_type(BROKER_RESOURCE)
            .with_resource_name(text(node.to_string()))
            .with_configs(vec![config]);
        let request = m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        self.retry("a change of the users", |client| {
            let result = only(client.call(node, 1, &request)?.responses)?;
            check(result.error_code).with_context(|| format!("{:?}", result.error_message))
        })
    }

    /// Retries until the node responds, so a node that starts is asked at its first moment.
    pub fn admits_guest(&mut self, node: NodeId, generation: u32) -> Result<bool> {
        self.retry("authentication of the guest", |client| {
            let opened = Connection::open(&client.run.cluster, node, User::Guest(generation));
            Ok(tolerate(opened, &[ErrorCode::SaslAuthenticationFailed])?.is_some())
        })
    }
}
