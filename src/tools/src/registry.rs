//! Reads a schema registry for the console tools and for `strandline registry import`.

use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use strandline_decode::json::is_json;
use strandline_decode::lookup::{Get, Lookup};
use strandline_decode::{DecodeError, Schema, SchemaId};
use strandline_security::Secret;
use strandline_security::http::{Credentials, Service, is_missing_in_registry};
use strandline_security::tls::TlsSource;

use crate::command::Failure;
use crate::properties::Properties;

pub const REGISTRY_VARIABLE: &str = "SCHEMA_REGISTRY_URL";
const URL: &str = "schema.registry.url";
const USER_INFO: &str = "basic.auth.user.info";
const TOKEN: &str = "bearer.auth.token";
/// Confluent's clients accept this prefix too.
const PREFIX: &str = "schema.registry.";

/// Longer than the built-in registry waits for a leader.
const TIMEOUT: Duration = Duration::from_secs(15);
const ATTEMPTS: usize = 3;
const PAUSE: Duration = Duration::from_millis(500);
const MAX_RESPONSE_BYTES: u64 = 64 << 20;

#[derive(Clone, Debug, thiserror::Error)]
pub enum RegistryFailure {
    /// The user's properties are wrong.
    #[error("{0}")]
    Settings(String),
    #[error("the schema registry is unavailable: {0}")]
    Unavailable(String),
    #[error("the registry does not have it")]
    Missing,
    #[error("the registry responds with {reason}")]
    Refused { status: u16, reason: String },
    /// Concerns only one resource or record.
    #[error("{0}")]
    Unusable(String),
}

impl RegistryFailure {
    /// Whether the record is at fault. A wrong address or a missing ACL must not cost a record.
    pub(crate) fn concerns_one_schema(&self) -> bool {
        matches!(
            self,
            Self::Missing
                | Self::Refused {
                    status: 400 | 422,
                    ..
                }
                | Self::Unusable(_)
        )
    }
}

impl From<RegistryFailure> for Failure {
    fn from(failure: RegistryFailure) -> Self {
        Self::stderr(failure.to_string())
    }
}

fn settings(reason: impl std::fmt::Display) -> RegistryFailure {
    RegistryFailure::Settings(reason.to_string())
}

fn unusable(reason: impl std::fmt::Display) -> RegistryFailure {
    RegistryFailure::Unusable(reason.to_string())
}

pub struct RegistryClient {
    /// The instances of one registry, in the order in which they are tried.
    services: Vec<Service>,
}

impl RegistryClient {
    /// Whether a property of a formatter or a reader is meant for the registry.
    pub(crate) fn reads(key: &str) -> bool {
        [PREFIX, "ssl.", "basic.auth.", "bearer.auth."]
            .iter()
            .any(|prefix| key.starts_with(prefix))
    }

    pub fn with_file(url: &str, file: Option<&Path>) -> Result<Self, RegistryFailure> {
        let properties = Properties::of_client(file, &[])
            .map_err(|failure| settings(failure.stderr.unwrap_or_default()))?;
        Self::at(url, &properties.resolved().map_err(settings)?)
    }

    pub(crate) fn of(properties: &Properties) -> Result<Self, RegistryFailure> {
        let url = properties
            .get(URL)
            .map(str::to_owned)
            .or_else(|| std::env::var(REGISTRY_VARIABLE).ok());
        Self::at(
            &url.unwrap_or_default(),
            &properties.resolved_where(Self::reads).map_err(settings)?,
        )
    }

    fn at(urls: &str, properties: &Properties) -> Result<Self, RegistryFailure> {
        let value = |key: &str| {
            Some(
                properties
                    .get(&format!("{PREFIX}{key}"))
                    .or(properties.get(key))?
                    .trim()
                    .to_owned(),
            )
        };
        let credentials = match (value(USER_INFO), value(TOKEN)) {
            (Some(info), _) => {
                let (user, password) = info
                    .split_once(':')
                    .ok_or_else(|| settings(format!("{USER_INFO} must be USER:PASSWORD")))?;
                Some(Credentials::Basic(user.to_owned(), Secret::new(password)))
            }
            (None, token) => token.map(|token| Credentials::Bearer(Secret::new(token))),
        };
        let has_tls = properties
            .iter()
            .any(|(key, _)| key.trim_start_matches(PREFIX).starts_with("ssl."));
        let tls = has_tls
            .then(|| TlsSource::read(&value))
            .transpose()
            .map_err(settings)?;
        let urls = urls.split(',').map(str::trim).filter(|url| !url.is_empty());
        let services = urls.map(|url| {
            Service::new(
                Service::parse_address(url, USER_INFO)?,
                tls.as_ref(),
                credentials.clone(),
            )
        });
        let services: Vec<_> = services.collect::<Result<_, _>>().map_err(settings)?;
        if services.is_empty() {
            return Err(settings(format!(
                "the schema registry has no address: set the property {URL}, or {REGISTRY_VARIABLE}"
            )));
        }
        Ok(Self { services })
    }

    /// `None` if the registry has no such subject, version or setting.
    pub async fn get<T: DeserializeOwned>(
        &self,
        segments: &[&str],
        query: &[(&'static str, &str)],
    ) -> Result<Option<T>, RegistryFailure> {
        let path = segments.join("/");
        match self.send(&Get::new(segments, query)).await {
            Ok(body) => serde_json::from_slice(&body)
                .map_err(|error| unusable(format!("/{path}: unexpected response: {error}"))),
            Err(RegistryFailure::Missing) => Ok(None),
            Err(failure @ RegistryFailure::Refused { .. }) => {
                Err(unusable(format!("/{path}: {failure}")))
            }
            Err(failure) => Err(failure),
        }
    }

    pub(crate) async fn load(
        &self,
        mut lookup: Lookup,
    ) -> Result<(SchemaId, Schema), RegistryFailure> {
        while let Some(request) = lookup.request() {
            let response = match self.send(request).await {
                Ok(body) => Ok(body),
                Err(failure @ RegistryFailure::Missing) => Err(DecodeError::new(failure)),
                Err(failure @ RegistryFailure::Refused { status, .. })
                    if lookup.is_refusal_harmless(status) =>
                {
                    Err(DecodeError::new(failure))
                }
                Err(failure) => return Err(failure),
            };
            lookup.receive(response).map_err(unusable)?;
        }
        lookup.finish().map_err(unusable)
    }

    async fn send(&self, request: &Get) -> Result<Vec<u8>, RegistryFailure> {
        let mut failure = String::new();
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                tokio::time::sleep(PAUSE).await;
            }
            for service in &self.services {
                let response = service.get(&request.segments, &request.query, MAX_RESPONSE_BYTES);
                failure = match tokio::time::timeout(TIMEOUT, response).await {
                    Err(_) => format!("no response within {} s", TIMEOUT.as_secs()),
                    Ok(Err(error)) => error.to_string(),
                    Ok(Ok((status, body))) => match status.as_u16() {
                        200 if is_json(&body) => return Ok(body),
                        200 => {
                            return Err(settings(
                                "the response is not JSON, so the address is not that of a schema registry",
                            ));
                        }
                        401 => {
                            return Err(settings(format!(
                                "the schema registry responds with {status}; check {USER_INFO}"
                            )));
                        }
                        404 if is_missing_in_registry(&body) => {
                            return Err(RegistryFailure::Missing);
                        }
                        429 | 500 | 502.. => format!("{status}{}", message_of(&body)),
                        // A plain 404 must not pass for a missing subject.
                        code => {
                            return Err(RegistryFailure::Refused {
                                status: code,
                                reason: format!("{status}{}", message_of(&body)),
                            });
                        }
                    },
                };
            }
        }
        Err(RegistryFailure::Unavailable(failure))
    }
}

fn message_of(body: &[u8]) -> String {
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let message = body.get("message").and_then(serde_json::Value::as_str);
    message.map_or(String::new(), |message| {
        format!(": {}", message.escape_debug())
    })
}
