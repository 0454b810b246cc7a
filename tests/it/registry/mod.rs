//! The schema registry in a broker. `src/registry` tests its API, and `tests/compat/registry` real clients.

mod console;
mod migration;
mod restores;
mod serving;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::*;

pub(crate) const LISTENER: (&str, &str) = ("strandline.registry.listener", "127.0.0.1:0");
pub(crate) const MORE_MEMORY: (&str, &str) = ("strandline.registry.memory.bytes", "8388608");
pub(crate) const TOPIC: &str = "_schemas";

#[derive(Clone)]
pub(crate) struct Registry {
    address: String,
    headers: String,
}

impl Registry {
    pub fn at(address: String) -> Self {
        Self {
            address,
            headers: String::new(),
        }
    }

    pub fn of(broker: &TestBroker) -> Self {
        Self::at(broker.registry_address())
    }

    pub fn with(&self, name: &str, value: &str) -> Self {
        Self {
            address: self.address.clone(),
            headers: format!("{}{name}: {value}\r\n", self.headers),
        }
    }

    pub fn as_user(&self, name: &str, password: &str) -> Self {
        self.with(
            "Authorization",
            &format!("Basic {}", STANDARD.encode(format!("{name}:{password}"))),
        )
    }

    /// The status and the body.
    pub async fn call(&self, line: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let Self { address, headers } = self;
        let request = format!(
            "{line} HTTP/1.0\r\nHost: {address}\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        (
            response[9..12].parse().unwrap(),
            response.split_once("\r\n\r\n").unwrap().1.parse().unwrap(),
        )
    }

    /// Repeats the request after 503, as clients do. Any other status must be 200.
    pub async fn ok(&self, line: &str, body: &Value) -> Value {
        eventually(line, || async {
            let (status, response) = self.call(line, body).await;
            assert!(matches!(status, 200 | 503), "{line}: {response}");
            (status == 200).then_some(response)
        })
        .await
    }

    pub async fn get(&self, line: &str) -> Value {
        self.ok(line, &Value::Null).await
    }

    pub async fn register(&self, subject: &str, body: &Value) -> i64 {
        self.ok(&format!("POST /subjects/{subject}/versions"), body)
            .await["id"]
            .as_i64()
            .unwrap()
    }

    pub async fn expect_schema(&self, id: i64, body: &Value) {
        assert_eq!(
            self.get(&format!("GET /schemas/ids/{id}")).await["schema"],
            body["schema"],
            "id {id}"
        );
    }

    pub async fn rejects(&self, line: &str, body: &Value, status: u16, expected: &str) {
        let found = self.call(line, body).await;
        assert!(
            found.0 == status && found.1.to_string().contains(expected),
            "{line}: {found:?}"
        );
    }
}

/// Compatible with every other number.
pub(crate) fn numbered(number: usize) -> Value {
    let schema = json!({"type": "record", "name": "R", "fields": [{"name": format!("f{number}"), "type": "int", "default": 0}]});
    json!({"schema": schema.to_string()})
}
