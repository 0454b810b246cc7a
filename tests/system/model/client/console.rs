//! Searches of the web console, at any node.

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use strandline_wire::batch::{Record, RecordHeader};

use super::fetch::{payload, record_id};
use super::tier::http_with;
use super::{Client, Unavailable};
use crate::model::{Content, FetchedRecord};

impl Client<'_> {
    /// The first response that has reached the partition's leader, and its records by offset.
    pub fn search(&mut self, request: &Value) -> Result<(Value, Vec<FetchedRecord>)> {
        let found = self.retry("a search in the console", |client| {
            let nodes = client.run.cluster.nodes();
            client.turn += 1;
            let address = client.run.cluster.http_address(nodes[client.turn % nodes.len()]);
            let post = |operation: &str, cookie: &str, body: String| {
                let rest = format!("Content-Type: application/json\r\nCookie: {cookie}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                let response = http_with(address, "POST", &format!("/console/api/{operation}"), &rest);
                response.map_err(|error| Unavailable(error.to_string()))
            };
            let login = json!({"user": "Application", "password": "Application"}).to_string();
            let session = match client.run.cluster.security {
                Some(_) => post("login", "", login)?,
                None => String::new(),
            };
            let cookie = session.lines().find_map(|line| line.strip_prefix("set-cookie: "));
            let response = post("search", cookie.unwrap_or_default(), request.to_string())?;
            let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
            let mut found: Value = serde_json::from_str(body).unwrap_or_default();
            if let Some(logs) = found.get_mut("logs").and_then(Value::as_array_mut) {
                logs.retain(|log| log["partition"] == request["ranges"][0]["partition"]);
            }
            if found["logs"][0].is_null() {
                bail!(Unavailable(body.chars().take(500).collect()));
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
