//! The registry of the console: the one that the broker's file names, or else the built-in one.

use std::time::Duration;

use reqwest::{StatusCode, Url};
use strandline_api::registry::RegistryRequest;
use strandline_decode::lookup::{Get, Lookup};
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::registry::SCHEMAS_TOPIC;
use strandline_node::config::{SettingsError, invalid, secret};
use strandline_security::Secret;
use strandline_security::http::{
    Credentials, ReceiveError, Service, below, is_missing_in_registry,
};
use strandline_security::tls::TlsSource;
use strandline_security::tls::client::ClientTls;

use crate::console::UserClient;

pub(in crate::console) const URL: &str = "strandline.console.schema.registry.url";
const USER_INFO: &str = "strandline.console.schema.registry.basic.auth.user.info";
const PREFIX: &str = "strandline.console.schema.registry.";
const STORE_PASSWORD: &str = "strandline.console.schema.registry.ssl.keystore.password";
/// The registry has no such setting, so the password of the key store also opens its key.
const KEY_PASSWORD: &str = "ssl.key.password";
const TLS_KEYS: [&str; 4] = [
    "strandline.console.schema.registry.ssl.keystore.location",
    STORE_PASSWORD,
    "strandline.console.schema.registry.ssl.truststore.location",
    "strandline.console.schema.registry.ssl.truststore.password",
];

/// For a schema and its references, at each address.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ADDRESSES: usize = 5;
/// Enough for a list of 100 000 subjects.
const MAX_LIST_BYTES: u64 = 8 << 20;
/// JSON's escapes lengthen a schema.
const MAX_SCHEMA_BYTES: u64 = 2 * strandline_decode::Schema::MAX_TEXT_BYTES as u64;

pub(super) enum LookupError {
    /// No other schema would be served either.
    Unavailable(String),
    Missing,
    /// Concerns one request, and may pass.
    Rejected(String),
    Unusable(String),
}

pub(crate) struct RegistrySettings {
    /// The instances of one registry, in the order in which they are tried.
    addresses: Vec<Url>,
    credentials: Option<Credentials>,
    tls: Option<TlsSource>,
}

impl RegistrySettings {
    /// `None` without an address. Reads files.
    pub fn of(file: &BrokerConfig) -> Result<Option<Self>, SettingsError> {
        let list = file.get(URL).unwrap_or_default();
        let addresses = list
            .split(',')
            .map(str::trim)
            .filter(|text| !text.is_empty());
        let addresses: Vec<_> = addresses
            .map(|text| Service::parse_address(text, USER_INFO))
            .collect::<Result<_, _>>()
            .map_err(|error| invalid(URL, error.to_string()))?;
        if addresses.is_empty() {
            return Ok(None);
        } else if addresses.len() > MAX_ADDRESSES {
            return Err(invalid(
                URL,
                format!("has more than {MAX_ADDRESSES} addresses"),
            ));
        }
        let credentials = secret(file, USER_INFO)?.map(|info| {
            let (user, password) = info
                .split_once(':')
                .ok_or_else(|| invalid(USER_INFO, "must be USER:PASSWORD"))?;
            Ok::<_, SettingsError>(Credentials::Basic(user.to_owned(), Secret::new(password)))
        });
        let mut given = Vec::new();
        for key in TLS_KEYS {
            given.extend(secret(file, key)?.map(|value| (key, value)));
        }
        let tls = given.first().map(|(first, _)| {
            let value_of = |name: &str| {
                let found = given.iter().find(|(key, _)| match name {
                    KEY_PASSWORD => *key == STORE_PASSWORD,
                    name => key.strip_prefix(PREFIX) == Some(name),
                });
                found.map(|(_, value)| value.clone())
            };
            let source = TlsSource::read(&value_of);
            let checked = source.and_then(|source| ClientTls::new(&source).map(|_| source));
            checked.map_err(|error| {
                invalid(
                    first,
                    error.to_string().replace(KEY_PASSWORD, STORE_PASSWORD),
                )
            })
        });
        Ok(Some(Self {
            addresses,
            credentials: credentials.transpose()?,
            tls: tls.transpose()?,
        }))
    }
}

enum Instance {
    Remote(Service),
    BuiltIn(UserClient, Requester),
}

/// In whose name the built-in registry is asked.
#[derive(Clone, Copy)]
pub(super) enum Requester {
    /// The user's ACLs apply.
    User,
    Broker,
}

pub(super) struct Registry(Vec<Instance>);

/// The kind of registry that a broker's console uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::console) enum RegistryKind {
    Remote,
    BuiltIn,
}

impl RegistryKind {
    pub fn of(client: &UserClient) -> Option<Self> {
        let settings = &client.services().node.settings;
        if settings
            .file()
            .get(URL)
            .is_some_and(|url| url.split(',').any(|one| !one.trim().is_empty()))
        {
            return Some(Self::Remote);
        }
        let is_enabled = settings.registry_listener().is_some()
            || client.image().is_claimed_by_registry(SCHEMAS_TOPIC);
        is_enabled.then_some(Self::BuiltIn)
    }
}

impl Registry {
    /// Secrets and certificates are read each time, so they can change without a restart. Blocks.
    pub fn of(client: &UserClient, requester: Requester) -> Result<Option<Self>, LookupError> {
        let settings = RegistrySettings::of(&client.services().node.settings.file());
        let Some(settings) =
            settings.map_err(|error| LookupError::Unavailable(error.to_string()))?
        else {
            return Ok(RegistryKind::of(client)
                .map(|_| Self(vec![Instance::BuiltIn(client.clone(), requester)])));
        };
        let RegistrySettings {
            addresses,
            credentials,
            tls,
        } = settings;
        let services = addresses.into_iter().map(|address| {
            Service::new(address, tls.as_ref(), credentials.clone()).map(Instance::Remote)
        });
        Ok(Some(Self(services.collect::<Result<_, _>>().map_err(
            |error| LookupError::Unavailable(error.to_string()),
        )?)))
    }

    pub async fn get(&self, request: &Get) -> Result<Vec<u8>, LookupError> {
        let mut result = Err(LookupError::Unavailable("it has no address".into()));
        for instance in &self.0 {
            result = in_time(instance.get(request, MAX_LIST_BYTES)).await;
            if !matches!(result, Err(LookupError::Unavailable(_))) {
                break;
            }
        }
        result
    }

    /// Fetches a schema and all its references from one instance.
    pub async fn complete(&self, begin: impl Fn() -> Lookup) -> Result<Lookup, LookupError> {
        let mut result = Err(LookupError::Unavailable("it has no address".into()));
        for instance in &self.0 {
            result = in_time(instance.complete(begin())).await;
            if !matches!(result, Err(LookupError::Unavailable(_))) {
                break;
            }
        }
        result
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T, LookupError>>) -> Result<T, LookupError> {
    let late =
        |_| LookupError::Unavailable(format!("no response within {} s", LOOKUP_TIMEOUT.as_secs()));
    tokio::time::timeout(LOOKUP_TIMEOUT, work)
        .await
        .map_err(late)?
}

impl Instance {
    async fn complete(&self, mut lookup: Lookup) -> Result<Lookup, LookupError> {
        while let Some(request) = lookup.request() {
            let response = match self.send(request, MAX_SCHEMA_BYTES).await? {
                (status, _) if lookup.is_refusal_harmless(status.as_u16()) => {
                    Err(LookupError::Missing)
                }
                (status, body) => body_of(status, body),
            };
            let response = match response {
                Ok(body) => Ok(body),
                Err(LookupError::Missing) if matches!(self, Self::BuiltIn(..)) => Err(format!(
                    "the built-in registry does not have it; for another registry, set {URL}"
                )),
                Err(LookupError::Missing) => Err("the registry does not have it".into()),
                Err(error) => return Err(error),
            };
            lookup
                .receive(response.map_err(strandline_decode::DecodeError::new))
                .map_err(|error| LookupError::Unusable(error.to_string()))?;
        }
        Ok(lookup)
    }

    async fn get(&self, request: &Get, max_bytes: u64) -> Result<Vec<u8>, LookupError> {
        let (status, body) = self.send(request, max_bytes).await?;
        body_of(status, body)
    }

    async fn send(
        &self,
        request: &Get,
        max_bytes: u64,
    ) -> Result<(StatusCode, Vec<u8>), LookupError> {
        Ok(match self {
            Self::Remote(service) => match service
                .get(&request.segments, &request.query, max_bytes)
                .await
            {
                Ok(response) => response,
                Err(error @ ReceiveError::TooLong(_)) => {
                    return Err(LookupError::Unusable(error.to_string()));
                }
                Err(error) => return Err(LookupError::Unavailable(error.to_string())),
            },
            Self::BuiltIn(client, requester) => {
                let root = Url::parse("http://localhost")
                    .map_err(|error| LookupError::Unavailable(error.to_string()))?;
                let url = below(root, &request.segments, &request.query);
                let target = format!("{}?{}", url.path(), url.query().unwrap_or_default());
                let request = match requester {
                    Requester::User => RegistryRequest::api("GET", &target, Vec::new()),
                    Requester::Broker => RegistryRequest::Lookup(target),
                };
                let response = client.handler.call_registry(&client.peer, &request).await;
                (
                    StatusCode::from_u16(response.status).unwrap_or(StatusCode::BAD_GATEWAY),
                    response.body.into_bytes(),
                )
            }
        })
    }
}

/// The body of an error is not shown: every reader of a topic would see it.
fn body_of(status: StatusCode, body: Vec<u8>) -> Result<Vec<u8>, LookupError> {
    match status {
        StatusCode::OK if serde_json::from_slice::<serde::de::IgnoredAny>(&body).is_ok() => {
            Ok(body)
        }
        StatusCode::OK => Err(LookupError::Unavailable(format!(
            "the response is no schema; check {URL}"
        ))),
        StatusCode::NOT_FOUND if is_missing_in_registry(&body) => Err(LookupError::Missing),
        StatusCode::FORBIDDEN | StatusCode::INTERNAL_SERVER_ERROR => Err(LookupError::Rejected(
            format!("the registry responds with {status}"),
        )),
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => Err(LookupError::Unusable(
            format!("the registry responds with {status}"),
        )),
        StatusCode::UNAUTHORIZED => Err(LookupError::Unavailable(format!(
            "{status}; check {USER_INFO}"
        ))),
        _ if status.is_server_error() => Err(LookupError::Unavailable(status.to_string())),
        _ => Err(LookupError::Unavailable(format!("{status}; check {URL}"))),
    }
}
