//! Requests to the schema registry, at any node.

use anyhow::{Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::tier::http_with;
use super::{Client, Unavailable};

impl Client<'_> {
    /// The first response whose status is below 500. Each password is the name of its user.
    pub fn call_registry(
        &mut self,
        user: &str,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Result<Value> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let login = STANDARD.encode(format!("{user}:{user}"));
        let rest = format!(
            "Authorization: Basic {login}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.retry(&format!("{method} {path} of the registry"), |client| {
            let nodes = client.run.cluster.nodes();
            client.turn += 1;
            let address = client
                .run
                .cluster
                .registry_address(nodes[client.turn % nodes.len()]);
            let page = http_with(address, method, path, &rest)
                .map_err(|error| Unavailable(error.to_string()))?;
            let (head, body) = page.split_once("\r\n\r\n").unwrap_or_default();
            match serde_json::from_str(body) {
                Ok(value) if !head.starts_with("HTTP/1.1 5") => Ok(value),
                _ => bail!(Unavailable(body.to_owned())),
            }
        })
    }
}
