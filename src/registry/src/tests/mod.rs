//! Drives the registry as the broker does, with a list of records for its topic.

mod api;
mod compatibility;
mod histories;
mod hostile;
mod identities;
mod protobuf;

use serde_json::{Value, json};
use strandline_types::acl::AclOperation;

use crate::{Access, Context, Decision, Finished, Record, Registry, Request, Response};

/// Everything, or only the topics with these names.
struct Topics(Option<&'static [&'static str]>);

impl Access for Topics {
    fn may(&self, _: AclOperation, topic: Option<&str>) -> bool {
        self.0
            .is_none_or(|topics| topic.is_some_and(|topic| topics.contains(&topic)))
    }

    fn sees(&self, topic: &str) -> bool {
        self.may(AclOperation::Describe, Some(topic))
    }
}

#[derive(Default)]
struct Server {
    registry: Registry,
    log: Vec<Record>,
    topics: Option<&'static [&'static str]>,
}

impl Server {
    fn replay(log: impl IntoIterator<Item = Record>) -> Self {
        let mut server = Self::default();
        server.append(log);
        server
    }

    fn append(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            self.registry.apply(&record.key, record.value.as_deref());
            self.log.push(record);
        }
    }

    fn decide(&self, line: &str, body: &Value) -> Result<Decision, crate::RegistryError> {
        let (method, target) = line.split_once(' ').unwrap();
        let context = Context {
            registry: &self.registry,
            access: &Topics(self.topics),
        };
        Request::new(method, target, body.to_string().into())?.decide(context)
    }

    /// `None` if the decision is outdated.
    fn finish(&mut self, decision: Decision) -> Option<Response> {
        let change = match decision {
            Decision::Respond(response) => return Some(response),
            Decision::Change(change) => change,
        };
        match change.finish(
            &self.registry,
            Some(self.registry.highest_id() + 1),
            usize::MAX,
        ) {
            Ok(Finished::Records(records, response)) => {
                self.append(records);
                Some(response)
            }
            Ok(Finished::Outdated) => None,
            Ok(Finished::NeedsId) => panic!("it has an id"),
            Ok(Finished::Full(error)) | Err(error) => Some(error.into()),
        }
    }

    fn call(&mut self, line: &str, body: &Value) -> Value {
        let response = self
            .decide(line, body)
            .map_or_else(Into::into, |decision| self.finish(decision).unwrap());
        response
            .body
            .parse()
            .unwrap_or(Value::String(response.body))
    }

    fn get(&mut self, line: &str) -> Value {
        self.call(line, &Value::Null)
    }

    /// The id.
    fn register(&mut self, subject: &str, body: &Value) -> i64 {
        let response = self.call(&format!("POST /subjects/{subject}/versions"), body);
        response["id"]
            .as_i64()
            .unwrap_or_else(|| panic!("{body}: {response}"))
    }
}

fn avro(schema: &Value) -> Value {
    json!({"schema": schema.to_string()})
}

/// Compatible with every other number, in both directions.
fn numbered(number: usize) -> Value {
    avro(
        &json!({"type": "record", "name": "R", "fields": [{"name": format!("f{number}"), "type": "int", "default": 0}]}),
    )
}

fn json_schema(schema: &Value) -> Value {
    json!({"schemaType": "JSON", "schema": schema.to_string()})
}

fn proto(text: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": text})
}

fn referring(mut body: Value, name: &str, subject: &str, version: i32) -> Value {
    body["references"] = json!([{"name": name, "subject": subject, "version": version}]);
    body
}
