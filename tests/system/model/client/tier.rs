//! Requests about a topic's remote segments.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::Result;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DescribeConfigsRequest, MetadataRequest};
use serde_json::Value;
use strandline_wire::special_timestamp::LATEST_TIERED;
use strandline_wire::text;

use super::admin::TOPIC_RESOURCE;
use super::{Client, Unavailable, check, only, topic_name};
use crate::layout::{name_of, partition_of};
use crate::model::{Isolation, TopicId};

const HTTP_TIMEOUT: Duration = Duration::from_secs(5);
/// A clone takes a restore point first, and begins again if its caller has given up.
const CLONE_TIMEOUT: Duration = Duration::from_secs(25);

impl Client<'_> {
    /// The topic's id, as the keys of its objects have it.
    pub fn topic_id(&mut self, topic: TopicId) -> Result<String> {
        Ok(self.topic_uuid(topic)?.simple().to_string())
    }

    pub(super) fn topic_uuid(&mut self, topic: TopicId) -> Result<uuid::Uuid> {
        let wanted = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
        self.retry("Metadata", |client| {
            let described = only(client.call_any(12, &request)?.topics)?;
            check(described.error_code)?;
            Ok(described.topic_id)
        })
    }

    /// The last remote offset of a leader that has described the topic as not tiered before.
    pub fn last_remote_offset_once_disabled(&mut self, topic: TopicId) -> Result<i64> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(topic_name(topic).0)
            .with_configuration_keys(Some(vec![text("remote.storage.enable")]));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        self.retry("the leader's settings", |client| {
            let leader = client.leader(topic)?;
            let described = only(client.call(leader.0, 4, &request)?.results)?;
            check(described.error_code)?;
            let is_disabled = only(described.configs)?.value.as_deref() == Some("false");
            let (last, _) = client.list_offset(topic, LATEST_TIERED, Isolation::ReadUncommitted)?;
            if is_disabled && client.leader(topic)? == leader {
                return Ok(last);
            }
            Err(Unavailable("the leader is behind, or has changed".into()).into())
        })
    }

    /// Shows in the summary whether the seeds reach the rewrites of remote segments.
    pub fn count_rewrites(&self, node: crate::cluster::NodeId) -> Result<()> {
        let page = http(self.run.cluster.http_address(node), "GET", "/metrics")?;
        for (metric, name) in [
            (
                "compaction_written_bytes",
                "(brokers that compacted remote segments)",
            ),
            ("converted_bytes", "(brokers that converted segments)"),
            ("merged_bytes", "(brokers that merged bundled segments)"),
        ] {
            if page.lines().any(|line| {
                line.starts_with(&format!("strandline_remote_{metric}_total"))
                    && !line.ends_with(" 0")
            }) {
                self.run.count(name);
            }
        }
        Ok(())
    }

    /// One attempt to get the bytes of the readable remote segments from the leader's status page.
    pub fn remote_bytes(&mut self, topic: TopicId) -> Result<usize> {
        let (leader, _) = self.leader(topic)?;
        let address = self.run.cluster.http_address(leader);
        let page = http(address, "GET", "/tier/status").map_err(|e| Unavailable(e.to_string()))?;
        let (_, body) = page.split_once("\r\n\r\n").unwrap_or_default();
        let partitions: Vec<Value> = serde_json::from_str(body)?;
        let name = name_of(topic);
        let status = partitions
            .iter()
            .find(|status| status["topic"] == *name && status["partition"] == partition_of(topic));
        let bytes = status.and_then(|status| status["remote_bytes"].as_u64());
        let bytes = bytes.ok_or_else(|| Unavailable(format!("{name} has no status")))?;
        Ok(bytes.try_into()?)
    }
}

pub(super) fn http(address: SocketAddr, method: &str, path: &str) -> std::io::Result<String> {
    http_with(address, method, path, "\r\n")
}

/// `rest` has further headers, the empty line and the body.
pub(super) fn http_with(
    address: SocketAddr,
    method: &str,
    path: &str,
    rest: &str,
) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, HTTP_TIMEOUT)?;
    let is_clone = path.starts_with("/tier/clone");
    stream.set_read_timeout(Some(if is_clone {
        CLONE_TIMEOUT
    } else {
        HTTP_TIMEOUT
    }))?;
    let request =
        format!("{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{rest}");
    stream.write_all(request.as_bytes())?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    Ok(page)
}
