//! Requests about restore points and clones.

use anyhow::Result;
use kafka_protocol::messages as m;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use serde_json::Value;
use strandline_wire::{ErrorCode, text};

use super::security::BROKER_RESOURCE;
use super::tier::http;
use super::{Client, REQUEST_TIMEOUT_MS, Unavailable, check, only, tolerate, topic_name};
use crate::model::TopicId;

impl Client<'_> {
    pub fn configure_brokers(&mut self, key: &str, value: &str) -> Result<()> {
        self.set(BROKER_RESOURCE, "", key, value)
    }

    pub fn set_topic_setting(&mut self, topic: TopicId, key: &str, value: &str) -> Result<()> {
        self.set(super::admin::TOPIC_RESOURCE, &topic_name(topic), key, value)
    }

    fn set(&mut self, resource_type: i8, name: &str, key: &str, value: &str) -> Result<()> {
        let config = AlterableConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)));
        let resource = AlterConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_configs(vec![config]);
        let request = m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        self.retry(key, |client| {
            check(only(client.call_any(1, &request)?.responses)?.error_code)
        })
    }

    pub fn delete_topic(&mut self, topic: TopicId) -> Result<()> {
        let request = m::DeleteTopicsRequest::default()
            .with_topic_names(vec![topic_name(topic)])
            .with_timeout_ms(REQUEST_TIMEOUT_MS);
        // A node with old metadata does not know the topic either, so all are asked.
        self.run.cluster.nodes().into_iter().try_for_each(|node| {
            self.retry("DeleteTopics", |client| {
                let deleted = check(only(client.call(node, 5, &request)?.responses)?.error_code);
                tolerate(
                    deleted,
                    &[
                        ErrorCode::UnknownTopicOrPartition,
                        ErrorCode::UnknownTopicId,
                    ],
                )
                .map(drop)
            })
        })
    }

    /// One attempt, at the next node.
    pub fn call_route(&mut self, method: &str, path: &str) -> Result<Value> {
        let nodes = self.run.cluster.nodes();
        self.turn += 1;
        let page = http(
            self.run
                .cluster
                .http_address(nodes[self.turn % nodes.len()]),
            method,
            path,
        )
        .map_err(|e| Unavailable(e.to_string()))?;
        let (head, body) = page.split_once("\r\n\r\n").unwrap_or_default();
        let value = serde_json::from_str(body)
            .ok()
            .filter(|_| head.starts_with("HTTP/1.1 200"));
        Ok(value.ok_or_else(|| Unavailable(body.to_owned()))?)
    }

    pub fn take_restore_point(&mut self) -> Result<()> {
        self.retry("a complete restore point", |client| {
            let point = client.call_route("POST", "/tier/restore-points")?;
            Ok((point["complete"] == true)
                .then_some(())
                .ok_or(Unavailable(point.to_string()))?)
        })
    }

    pub fn create_from_restore_point(&mut self, path: &str) -> Result<()> {
        self.retry(path, |client| match client.call_route("POST", path) {
            Err(error) if error.to_string().contains("already exists") => Ok(()),
            result => result.map(drop),
        })
    }
}
