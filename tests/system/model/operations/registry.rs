//! Applications register schemas and produce records with them. An id never names two schemas, and
//! every record decodes, after kills and restores too.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::RngExt;
use rand::seq::IteratorRandom;
use serde_json::{Value, json};

use super::Worker;
use crate::client::Unavailable;
use crate::layout::{FRAMED, name_of};
use crate::settings::TopicSettings;
use crate::violation::Rule;

#[derive(Default)]
pub struct Schemas {
    /// The number of each id's schema, also of deleted and lost ones.
    numbers: BTreeMap<i64, u32>,
    /// The ids that must be readable.
    kept: Vec<i64>,
    /// The number of each acknowledged record's schema, by offset.
    records: BTreeMap<i64, u32>,
}

/// Compatible with every other number.
fn schema(number: u32) -> Value {
    let schema = json!({"type": "record", "name": "R", "fields": [{"name": format!("f{number}"), "type": "long", "default": 0}]});
    json!({"schema": schema.to_string()})
}

fn datum(number: u32) -> String {
    json!({format!("f{number}"): number}).to_string()
}

impl Worker<'_> {
    pub fn create_framed_topic(&mut self) -> Result<()> {
        let nodes = self.run.cluster.nodes();
        let settings = TopicSettings {
            segment_bytes: 1 << 20,
            segment_ms: 2000,
            codec: "producer",
            min_insync_replicas: nodes.len().min(2),
            ..TopicSettings::default()
        };
        self.client.create_topic(FRAMED, &nodes, &settings)
    }

    /// Returns the response.
    fn register(&mut self, subject: &str, number: u32) -> Result<Value> {
        let path = format!("/subjects/{subject}/versions");
        let response = self
            .client
            .call_registry("Application", "POST", &path, &schema(number))?;
        let id = response["id"]
            .as_i64()
            .with_context(|| format!("schema {number}: {response}"))?;
        self.detail(format!("schema {number} has the id {id}"));
        let other = *self.run.schemas().numbers.entry(id).or_insert(number);
        if other != number {
            bail!(Rule::SchemaId.broken(format!(
                "the id {id} names the schemas {other} and {number}"
            )));
        }
        Ok(response)
    }

    pub(super) fn register_and_produce(&mut self) -> Result<()> {
        let number = self.rng.random();
        let subject = format!("s{}", number % 3);
        let registered = self.register(&subject, number)?;
        self.run.schemas().kept.extend(registered["id"].as_i64());
        let choice = json!({"subject": subject, "version": registered["version"]});
        let record = json!({"topic": name_of(FRAMED), "value": STANDARD.encode(datum(number)), "value_schema": choice});
        let response = self
            .client
            .call_console("produce", &record)
            .unwrap_or_default();
        if let Some(offset) = response["offset"].as_i64() {
            self.run.schemas().records.insert(offset, number);
            self.run.count("(records with a schema)");
        } else if ["no such subject", "does not have it", "does not fit"]
            .iter()
            .any(|text| response.to_string().contains(text))
        {
            bail!(Rule::SchemaLost.broken(format!("{registered}: {response}")));
        }
        Ok(())
    }

    /// The highest id then has no version.
    pub(super) fn register_and_delete(&mut self) -> Result<()> {
        let number = self.rng.random();
        let subject = format!("deleted{number}");
        let id = self.register(&subject, number)?["id"].take();
        for query in ["", "?permanent=true"] {
            let response = self.client.call_registry(
                "Operator",
                "DELETE",
                &format!("/subjects/{subject}{query}"),
                &Value::Null,
            )?;
            // An earlier attempt may have succeeded.
            if response != json!([1])
                && response["error_code"] != 40404
                && response["error_code"] != 40401
            {
                bail!("the deletion of {subject}: {response}");
            }
        }
        let found = self.client.call_registry(
            "Application",
            "GET",
            &format!("/subjects/{subject}/versions?deleted=true"),
            &Value::Null,
        )?;
        if found["error_code"] != 40401 {
            bail!(Rule::DeletedKeyReturned.broken(format!("the schema {id} was deleted: {found}")));
        }
        Ok(())
    }

    pub(super) fn read_schema(&mut self) -> Result<()> {
        let id = self
            .run
            .schemas()
            .kept
            .iter()
            .copied()
            .choose(&mut self.rng);
        id.map_or(Ok(()), |id| self.check_schema(id))
    }

    fn check_schema(&mut self, id: i64) -> Result<()> {
        let number = self.run.schemas().numbers[&id];
        let found = self.client.call_registry(
            "Application",
            "GET",
            &format!("/schemas/ids/{id}"),
            &Value::Null,
        )?;
        if found["schema"] != schema(number)["schema"] {
            bail!(Rule::SchemaLost.broken(format!("the id {id} of schema {number}: {found}")));
        }
        Ok(())
    }

    /// Registers schemas that no restore point has, and that a restored cluster must not know by their ids.
    pub fn register_unsaved_schemas(&mut self) -> Result<()> {
        for _ in 0..3 {
            let number = self.rng.random();
            self.register("unsaved", number)?;
        }
        Ok(())
    }

    pub fn audit_schemas(&mut self) -> Result<()> {
        let kept = self.run.schemas().kept.clone();
        kept.into_iter().try_for_each(|id| self.check_schema(id))?;
        let mut unseen = self.run.schemas().records.clone();
        while let Some((start, _)) = unseen.first_key_value() {
            let start = *start;
            let request = json!({
                "topic": name_of(FRAMED), "direction": "forward", "from": {"offset": start},
                "limit": 500, "max_bytes": 1 << 24, "max_seconds": 4,
            });
            let records = self.client.retry("the decoded records", |client| {
                let found = client.call_console("search", &request)?;
                let is_complete =
                    found["records"][0].is_object() && !found.to_string().contains("unavailable");
                let records = found["records"].as_array().filter(|_| is_complete).cloned();
                Ok(records
                    .ok_or_else(|| Unavailable(found.to_string().chars().take(500).collect()))?)
            })?;
            for record in records {
                // A record without an acknowledgement must decode too.
                let text = &record["value"]["decoded"]["text"];
                let number = record["offset"]
                    .as_i64()
                    .and_then(|offset| unseen.remove(&offset));
                if text.is_null() || number.is_some_and(|number| *text != datum(number)) {
                    bail!(
                        Rule::SchemaLost
                            .broken(format!("the record of schema {number:?} is {record}"))
                    );
                }
            }
            if unseen.contains_key(&start) {
                bail!(Rule::MissingRecord.broken(format!("t{FRAMED} lacks offset {start}")));
            }
        }
        Ok(())
    }
}
