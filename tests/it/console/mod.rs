//! The console's API. `tests/it/security/console.rs` has its access rules, and `tests/system/console` its pages.

mod administration;
mod decoding;
mod filters;
mod groups;
mod partitions;
mod records;
mod resending;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use strandline_security::ClientSecurity;
use strandline_wire::batch::RecordHeader;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::*;

/// The requests of one browser.
#[derive(Clone)]
pub(crate) struct Browser {
    address: String,
    headers: std::collections::BTreeMap<&'static str, String>,
    pub security: ClientSecurity,
}

impl Browser {
    pub fn at(address: String) -> Self {
        let headers = [
            ("host", address.clone()),
            ("content-type", "application/json".into()),
        ];
        Self {
            address,
            headers: headers.into(),
            security: ClientSecurity::default(),
        }
    }

    pub fn with(&self, header: &'static str, value: &str) -> Self {
        let mut changed = self.clone();
        changed.headers.insert(header, value.into());
        changed
    }

    /// The head and the body of the response.
    async fn post(&self, operation: &str, parameters: &Value) -> (String, Value) {
        let stream = tokio::net::TcpStream::connect(&self.address).await.unwrap();
        let mut stream = self.security.secure(stream, "127.0.0.1").await.unwrap();
        let headers: String = self
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect();
        let body = parameters.to_string();
        let request = format!(
            "POST /console/api/{operation} HTTP/1.0\r\n{headers}content-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.into(), body.parse().unwrap_or_default())
    }

    /// The error has the status and the reason.
    pub async fn call(&self, operation: &str, parameters: Value) -> Result<Value, String> {
        let (head, body) = self.post(operation, &parameters).await;
        match head.split(' ').nth(1).unwrap() {
            "200" => Ok(body),
            status => Err(format!(
                "{status} {}",
                body["reason"].as_str().unwrap_or_default()
            )),
        }
    }

    pub async fn ok(&self, operation: &str, parameters: Value) -> Value {
        self.call(operation, parameters)
            .await
            .unwrap_or_else(|error| panic!("{operation}: {error}"))
    }

    pub async fn fails(&self, operation: &str, parameters: Value, expected: &str) {
        let result = self.call(operation, parameters).await;
        assert!(
            result.as_ref().is_err_and(|error| error.contains(expected)),
            "{operation}: {result:?} lacks {expected}"
        );
    }

    /// Repeats a request until the part of its response at `pointer` is `expected`.
    pub async fn until(&self, operation: &str, parameters: Value, pointer: &str, expected: Value) {
        let wanted = format!("{operation} {parameters}: {pointer} is {expected}");
        eventually(&wanted, || async {
            let response = self.call(operation, parameters.clone()).await.ok()?;
            (*response.pointer(pointer)? == expected).then_some(())
        })
        .await;
    }

    pub async fn log_in(&self, credentials: Value) -> Option<Self> {
        let (head, _) = self.post("login", &credentials).await;
        let cookie = head
            .lines()
            .find_map(|line| line.strip_prefix("set-cookie: "))?;
        assert!(cookie.contains("HttpOnly; SameSite=Strict"), "{cookie}");
        Some(self.with("cookie", cookie.split(';').next()?))
    }
}

/// A search of topic `t` from its start, with these changes.
pub(crate) fn search(changes: Value) -> Value {
    let mut search = json!({"topic": "t", "direction": "forward", "limit": 100, "max_bytes": 1 << 26, "max_seconds": 30});
    search
        .as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    search
}

pub(crate) fn values(found: &Value) -> Vec<Bytes> {
    let records = found["records"].as_array().unwrap().iter();
    records
        .map(|record| {
            STANDARD
                .decode(record["value"]["base64"].as_str().unwrap())
                .unwrap()
                .into()
        })
        .collect()
}

fn record(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[(&str, &[u8])]) -> RecordToWrite {
    let headers = headers.iter().map(|(key, value)| RecordHeader {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Some(Bytes::copy_from_slice(value)),
    });
    RecordToWrite {
        timestamp: timestamp(0),
        key: key.map(Bytes::copy_from_slice),
        value: value.map(Bytes::copy_from_slice),
        headers: headers.collect(),
    }
}

/// Appends to partition 0 of a topic, which it creates if need be.
async fn append(broker: &TestBroker, topic: &str, records: &[RecordToWrite]) {
    let mut client = broker.client().await;
    client.create_topic(topic, 1, &[]).await.unwrap();
    client
        .produce(topic, 0, Compression::Lz4, records)
        .await
        .unwrap();
}

fn offsets(found: &Value) -> Vec<u64> {
    let records = found["records"].as_array().unwrap().iter();
    records
        .map(|record| record["offset"].as_u64().unwrap())
        .collect()
}
