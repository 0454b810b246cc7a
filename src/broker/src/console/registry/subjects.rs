//! The pages of subjects and their versions, and the schemas with which a record can be produced.
//!
//! Another registry sees only the console's credentials, so the console applies the user's ACLs itself,
//! as the built-in registry does: a subject takes those of its topic.

use std::sync::LazyLock;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use strandline_decode::SchemaId;
use strandline_decode::lookup::{Get, Lookup};
use strandline_node::limits::fair_slots::{FairSlots, Slot};
use strandline_registry::topic_of;
use strandline_security::authorizer::Resource;
use strandline_types::acl::AclOperation;

use super::client::{LookupError, Registry, Requester, URL};
use crate::console::page::{name_filter, page_of};
use crate::console::{ConsoleError, Reply, UserClient};

/// Each may hold a long list, or parse a schema.
static READERS: LazyLock<FairSlots> = LazyLock::new(|| FairSlots::new(8, 2));

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SubjectsQuery {
    filter: String,
    page: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SubjectQuery {
    subject: String,
    /// The default is the latest.
    version: Option<i32>,
    /// The default is the version before.
    against: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SchemaQuery {
    id: String,
    /// The subject of the record's topic, which tells the id's context.
    subject: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicQuery {
    topic: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::console) struct SchemaChoice {
    subject: String,
    version: Option<i32>,
    message: Option<String>,
}

impl From<LookupError> for ConsoleError {
    fn from(error: LookupError) -> Self {
        match error {
            LookupError::Unavailable(reason) => {
                Self::Unavailable(format!("the schema registry is unavailable: {reason}"))
            }
            LookupError::Missing => {
                Self::NotFound("the schema registry has no such subject or version".into())
            }
            LookupError::Rejected(reason) | LookupError::Unusable(reason) => Self::Invalid(reason),
        }
    }
}

struct Reader {
    registry: Registry,
    slot: Slot,
}

impl Reader {
    async fn get<T: DeserializeOwned>(
        &self,
        segments: &[&str],
        query: &[(&'static str, &str)],
    ) -> Result<T, LookupError> {
        self.send(&Get::new(segments, query)).await
    }

    async fn send<T: DeserializeOwned>(&self, request: &Get) -> Result<T, LookupError> {
        let body = self.registry.get(request).await?;
        serde_json::from_slice(&body).map_err(|_| {
            LookupError::Unavailable(format!("its response is unexpected; check {URL}"))
        })
    }

    async fn version(&self, subject: &str, number: i32) -> Result<Value, LookupError> {
        let found: Value = self
            .get(
                &["subjects", subject, "versions", &number.to_string()],
                &[("deleted", "true")],
            )
            .await?;
        let field = |name: &str| found.get(name).filter(|value| !value.is_null()).cloned();
        Ok(json!({
            "version": number,
            "id": field("id"),
            "type": field("schemaType").unwrap_or(json!("AVRO")),
            "text": field("schema").unwrap_or(json!("")),
            "references": field("references").unwrap_or(json!([])),
        }))
    }
}

fn unless_missing<T>(result: Result<T, LookupError>) -> Result<Option<T>, LookupError> {
    match result {
        Err(LookupError::Missing) => Ok(None),
        other => other.map(Some),
    }
}

/// Without the prefix of a context.
fn topic_name(subject: &str) -> &str {
    let unqualified = subject
        .strip_prefix(":.")
        .and_then(|rest| rest.split_once(':'));
    topic_of(unqualified.map_or(subject, |(_, name)| name))
}

impl UserClient {
    async fn reader(&self) -> Result<Option<Reader>, ConsoleError> {
        let slot = READERS.take(self.peer.user()).await;
        let client = self.clone();
        let opening = tokio::task::spawn_blocking(move || {
            Ok::<_, LookupError>(
                Registry::of(&client, Requester::User)?.map(|registry| Reader { registry, slot }),
            )
        });
        Ok(opening
            .await
            .map_err(|error| ConsoleError::Unavailable(error.to_string()))??)
    }

    async fn reader_of(&self, subject: &str) -> Result<Reader, ConsoleError> {
        self.require(AclOperation::Describe, Resource::topic(topic_name(subject)))?;
        let missing = || {
            ConsoleError::NotFound(format!(
                "this broker has no schema registry: set strandline.registry.listener or {URL}"
            ))
        };
        self.reader().await?.ok_or_else(missing)
    }

    pub async fn list_subjects(self, query: SubjectsQuery) -> Reply {
        let reader = self.reader().await?;
        let mut subjects: Vec<String> = match &reader {
            Some(reader) => reader.get(&["subjects"], &[]).await?,
            None => Vec::new(),
        };
        let matches = name_filter(&query.filter);
        subjects.retain(|subject| matches(subject) && self.sees_topic(topic_name(subject)));
        subjects.sort_unstable();
        let (subjects, paging) = page_of(subjects, query.page);
        let rows = subjects
            .iter()
            .map(|subject| json!({"subject": subject, "topic": self.topic_of_subject(subject)}));
        Ok(
            json!({"subjects": rows.collect::<Vec<_>>(), "paging": paging, "has_registry": reader.is_some()}),
        )
    }

    pub async fn describe_subject(self, query: SubjectQuery) -> Reply {
        let subject = query.subject.as_str();
        let reader = self.reader_of(subject).await?;
        let path = ["subjects", subject, "versions"];
        let mut all: Vec<i32> = reader.get(&path, &[("deleted", "true")]).await?;
        all.sort_unstable();
        let live: Vec<i32> = unless_missing(reader.get(&path, &[]).await)?.unwrap_or_default();
        let number = query
            .version
            .or(live.iter().max().or(all.last()).copied())
            .ok_or(LookupError::Missing)?;
        let against = match query
            .against
            .or(all.iter().copied().rfind(|other| *other < number))
        {
            Some(other) => Some(reader.version(subject, other).await?),
            None => None,
        };
        // The console's user of another registry may lack the right to read settings.
        let config = reader
            .get::<Value>(&["config", subject], &[("defaultToGlobal", "true")])
            .await
            .ok();
        Ok(json!({
            "topic": self.topic_of_subject(subject),
            "versions": all,
            "live_versions": live,
            "compatibility": config.as_ref().and_then(|config| config.get("compatibilityLevel")),
            "schema": reader.version(subject, number).await?,
            "against": against,
        }))
    }

    /// The versions that have the schema of a record.
    pub async fn describe_schema(self, query: SchemaQuery) -> Reply {
        let reader = self.reader_of(&query.subject).await?;
        let id = SchemaId::parse(&query.id)
            .ok_or_else(|| ConsoleError::Invalid("the schema id is invalid".into()))?;
        let mut request = Get::by_id(id, &["versions"], &query.subject);
        request.query.push(("deleted", "true".into()));
        let mut found: Vec<Value> =
            unless_missing(reader.send(&request).await)?.unwrap_or_default();
        if found.is_empty() {
            request.query.retain(|(name, _)| *name != "subject");
            found = unless_missing(reader.send(&request).await)?.unwrap_or_default();
        }
        let subject_of = |version: &Value| {
            version
                .get("subject")
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        found.retain(|version| self.sees_topic(topic_name(&subject_of(version))));
        found.sort_by_key(|version| subject_of(version) != query.subject);
        Ok(json!({"versions": page_of(found, 0).0}))
    }

    /// Whether the registry has subjects for the keys and the values of a topic.
    pub async fn describe_topic_schemas(self, query: TopicQuery) -> Reply {
        let topic = self.topic(&query.topic)?;
        let reader = self.reader().await?;
        let has = async |part: &str| {
            let Some(reader) = &reader else {
                return Ok(false);
            };
            let versions = reader
                .get::<Vec<i32>>(
                    &["subjects", &format!("{}-{part}", topic.name), "versions"],
                    &[],
                )
                .await;
            unless_missing(versions).map(|versions| versions.is_some_and(|all| !all.is_empty()))
        };
        Ok(
            json!({"has_registry": reader.is_some(), "key": has("key").await?, "value": has("value").await?}),
        )
    }

    /// `part` is `key` or `value`.
    pub(in crate::console) async fn encode(
        &self,
        part: &'static str,
        choice: SchemaChoice,
        json: bytes::Bytes,
    ) -> Result<bytes::Bytes, ConsoleError> {
        let reader = self.reader_of(&choice.subject).await?;
        let version = choice
            .version
            .map_or("latest".into(), |number| number.to_string());
        let name = format!("version {version} of the subject {}", choice.subject);
        let lookup = match reader
            .registry
            .complete(|| Lookup::by_version(&choice.subject, &version))
            .await
        {
            Err(LookupError::Rejected(reason) | LookupError::Unusable(reason)) => {
                return Err(ConsoleError::Invalid(format!("{name}: {reason}")));
            }
            lookup => lookup?,
        };
        let encoding = tokio::task::spawn_blocking(move || {
            let _slot = reader.slot;
            let (id, schema) = lookup.finish()?;
            schema.encode(id, choice.message.as_deref(), &json)
        });
        let encoded = encoding
            .await
            .map_err(|error| ConsoleError::Unavailable(error.to_string()))?;
        let unfit =
            |error| ConsoleError::Invalid(format!("the {part} does not fit {name}: {error}"));
        encoded.map(Into::into).map_err(unfit)
    }

    fn topic_of_subject<'a>(&self, subject: &'a str) -> Option<&'a str> {
        Some(topic_name(subject)).filter(|name| self.image().topic(name).is_some())
    }
}
