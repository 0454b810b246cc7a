//! Searches and deletions in the web console, at any node.

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use strandline_wire::batch::{Record, RecordHeader};

use super::fetch::{payload, record_id};
use super::tier::http_with;
use super::{Client, Unavailable};
use crate::layout::{name_of, partition_of};
use crate::model::{Content, FetchedRecord, TopicId};

impl Client<'_> {
    pub fn call_console(&mut self, operation: &str, request: &Value) -> Result<Value> {
        let nodes = self.run.cluster.nodes();
        self.turn += 1;
        let address = self
            .run
            .cluster
            .http_address(nodes[self.turn % nodes.len()]);
        let post = |operation: &str, cookie: &str, body: String| {
            let rest = format!(
                "Content-Type: application/json\r\nCookie: {cookie}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            let response = http_with(address, "POST", &format!("/console/api/{operation}"), &rest);
            response.map_err(|error| Unavailable(error.to_string()))
        };
        let login = json!({"user": "Application", "password": "Application"}).to_string();
        let session = match self.run.cluster.security {
            Some(_) => post("login", "", login)?,
            None => String::new(),
        };
        let cookie = session
            .lines()
            .find_map(|line| line.strip_prefix("set-cookie: "));
        let response = post(operation, cookie.unwrap_or_default(), request.to_string())?;
        let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        Ok(serde_json::from_str(body).unwrap_or_else(|_| body.into()))
    }

    /// One attempt at the preview and the deletion. Returns whether the console has confirmed it.
    pub fn delete_records_in_console(&mut self, topic: TopicId, offset: i64) -> Result<bool> {
        let (name, partition) = (name_of(topic), partition_of(topic));
        let query = json!({"topic": name, "partition": partition, "before": {"offset": offset}});
        let preview = self
            .call_console("preview_record_deletion", &query)
            .unwrap_or_default();
        let Some(before) = preview["partitions"][0]["before"].as_i64() else {
            return Ok(false);
        };
        ensure!(
            before <= offset,
            "the preview of a deletion below {offset} is {preview}"
        );
        let deletion = json!({"topic": name, "topic_id": preview["topic_id"], "offsets": {partition.to_string(): before}});
        let response = self.call_console("delete_records", &deletion);
        Ok(before == offset && response.is_ok_and(|response| response == json!({})))
    }

    /// The first response that has reached the partition's leader, and its records by offset.
    pub fn search(&mut self, request: &Value) -> Result<(Value, Vec<FetchedRecord>)> {
        let found = self.retry("a search in the console", |client| {
            let mut found = client.call_console("search", request)?;
            if let Some(logs) = found.get_mut("logs").and_then(Value::as_array_mut) {
                logs.retain(|log| log["partition"] == request["ranges"][0]["partition"]);
            }
            if found["logs"][0].is_null() {
                bail!(Unavailable(found.to_string().chars().take(500).collect()));
            }
            Ok(found)
        })?;
        let records = found["records"].as_array().context("no records")?;
        let mut records = records.iter().map(decode).collect::<Result<Vec<_>>>()?;
        if request["direction"] == "backward" {
            records.reverse();
        }
        Ok((found, records))
    }
}

fn decode(record: &Value) -> Result<FetchedRecord> {
    let bytes = |field: &Value| {
        STANDARD
            .decode(field["base64"].as_str()?)
            .ok()
            .map(Bytes::from)
    };
    let headers = record["headers"].as_array().into_iter().flatten();
    let headers = headers.map(|header| RecordHeader {
        key: bytes(&header[0]).unwrap_or_default(),
        value: bytes(&header[1]),
    });
    let record = Record {
        offset: record["offset"].as_i64().context("no offset")?,
        timestamp: record["timestamp"].as_i64().context("no timestamp")?,
        key: bytes(&record["key"]),
        value: bytes(&record["value"]),
        headers: headers.collect(),
    };
    Ok(FetchedRecord {
        offset: record.offset,
        content: Content::Visible(record_id(&record)?, payload(record)),
    })
}
