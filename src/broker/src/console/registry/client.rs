//! The settings of the schema registry, and the requests for one schema and its references.

use std::collections::BTreeSet;
use std::time::Duration;

use reqwest::{Client, StatusCode, Url, redirect};
use serde::Deserialize;
use strandline_decode::{Schema, SchemaId};
use strandline_metadata::config::BrokerConfig;
use strandline_node::config::{SettingsError, invalid, secret};
use strandline_security::tls::TlsSource;
use strandline_security::tls::client::ClientTls;
use strandline_security::{Secret, http};
use strandline_types::redact_url;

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
const MAX_REFERENCES: usize = 100;
/// JSON's escapes lengthen a schema.
const MAX_RESPONSE_BYTES: u64 = 2 * Schema::MAX_TEXT_BYTES as u64;

pub(super) enum LookupError {
    /// No other schema would be served either.
    Unavailable(String),
    Unusable(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registered {
    schema: String,
    /// Missing for Avro.
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

pub(crate) struct Registry {
    /// The instances of one registry, in the order in which they are tried.
    addresses: Vec<Url>,
    credentials: Option<(String, Secret)>,
    tls: Option<TlsSource>,
}

impl Registry {
    /// `None` without an address. Reads files.
    pub fn of(file: &BrokerConfig) -> Result<Option<Self>, SettingsError> {
        let list = file.get(URL).unwrap_or_default();
        let addresses = list
            .split(',')
            .map(str::trim)
            .filter(|text| !text.is_empty());
        let addresses: Vec<_> = addresses.map(parse_address).collect::<Result<_, _>>()?;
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
            Ok::<_, SettingsError>((user.to_owned(), Secret::new(password)))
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

    /// Blocks. Has a runtime of its own, because its thread may outlive the broker's.
    pub(super) fn load(&self, id: SchemaId) -> Result<Schema, LookupError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| LookupError::Unavailable(error.to_string()))?;
        let mut result = Err(LookupError::Unavailable("it has no address".into()));
        for address in &self.addresses {
            result = runtime.block_on(async {
                let loaded =
                    tokio::time::timeout(LOOKUP_TIMEOUT, self.load_from(address, id)).await;
                let late = || format!("no response within {} s", LOOKUP_TIMEOUT.as_secs());
                loaded.map_err(|_| LookupError::Unavailable(late()))?
            });
            if !matches!(result, Err(LookupError::Unavailable(_))) {
                break;
            }
        }
        // A DNS lookup may still be running.
        runtime.shutdown_background();
        let (root, references) = result?;
        let schema_type = root.schema_type.as_deref().unwrap_or("AVRO");
        Schema::parse(schema_type, &root.schema, &references)
            .map_err(|error| LookupError::Unusable(error.to_string()))
    }

    /// Returns the names and texts of the references too, each after its own references.
    async fn load_from(
        &self,
        address: &Url,
        id: SchemaId,
    ) -> Result<(Registered, Vec<(String, String)>), LookupError> {
        let client =
            http::client_for(address, self.tls.as_ref()).map_err(LookupError::Unavailable)?;
        let client = client.redirect(redirect::Policy::none()).build();
        let client = client.map_err(|e| LookupError::Unavailable(http::describe(address, e)))?;
        let mut root = self
            .get(&client, below(address, id.path().split('/')))
            .await?;
        if root.schema_type.as_deref() == Some("JSON") {
            return Ok((root, Vec::new()));
        }
        let mut bytes = root.schema.len();
        let mut seen = BTreeSet::new();
        let mut loaded = Vec::new();
        let mut stack = vec![(None, root.references.take().unwrap_or_default())];
        while let Some((_, waiting)) = stack.last_mut() {
            let Some(Reference {
                name,
                subject,
                version,
            }) = waiting.pop()
            else {
                loaded.extend(stack.pop().and_then(|(complete, _)| complete));
                continue;
            };
            if !seen.insert((subject.clone(), version)) {
                continue;
            }
            if seen.len() > MAX_REFERENCES || bytes > Schema::MAX_TEXT_BYTES {
                return Err(LookupError::Unusable(format!(
                    "it has more than {MAX_REFERENCES} references, or they are too large"
                )));
            }
            let mut url = below(
                address,
                ["subjects", &subject, "versions", &version.to_string()],
            );
            // Records outlive the soft deletion of their schemas.
            url.set_query(Some("deleted=true"));
            let found = self.get(&client, url).await.map_err(|error| match error {
                LookupError::Unusable(reason) => {
                    LookupError::Unusable(format!("its reference {name}: {reason}"))
                }
                error @ LookupError::Unavailable(_) => error,
            })?;
            bytes += name.len() + found.schema.len();
            stack.push((
                Some((name, found.schema)),
                found.references.unwrap_or_default(),
            ));
        }
        Ok((root, loaded))
    }

    async fn get(&self, client: &Client, url: Url) -> Result<Registered, LookupError> {
        let mut request = client.get(url.clone());
        if let Some((user, password)) = &self.credentials {
            request = request.basic_auth(user, Some(password.expose()));
        }
        let (status, body) = match http::receive(&url, request, MAX_RESPONSE_BYTES).await {
            Ok(response) => response,
            Err(error @ http::ReceiveError::TooLong(_)) => {
                return Err(LookupError::Unusable(error.to_string()));
            }
            Err(error) => return Err(LookupError::Unavailable(error.to_string())),
        };
        // The body is not shown: every reader of a topic would see it.
        match status {
            StatusCode::OK => serde_json::from_slice(&body).map_err(|_| {
                LookupError::Unavailable(format!("the response is no schema; check {URL}"))
            }),
            StatusCode::NOT_FOUND if is_registry_error(&body) => Err(LookupError::Unusable(
                "the registry does not have it".into(),
            )),
            StatusCode::FORBIDDEN | StatusCode::INTERNAL_SERVER_ERROR | StatusCode::BAD_REQUEST => {
                Err(LookupError::Unusable(format!(
                    "the registry responds with {status}"
                )))
            }
            StatusCode::UNAUTHORIZED => Err(LookupError::Unavailable(format!(
                "{status}; check {USER_INFO}"
            ))),
            _ if status.is_server_error() => Err(LookupError::Unavailable(status.to_string())),
            _ => Err(LookupError::Unavailable(format!("{status}; check {URL}"))),
        }
    }
}

/// The codes 404xx name a missing subject, version or schema. A plain 404 is for a wrong path.
fn is_registry_error(body: &[u8]) -> bool {
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let code = body.get("error_code").and_then(serde_json::Value::as_i64);
    code.is_some_and(|code| (40_400..40_500).contains(&code))
}

fn parse_address(text: &str) -> Result<Url, SettingsError> {
    let wrong = |reason: &str| invalid(URL, format!("{}: {reason}", redact_url(text)));
    let url = Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(|| wrong("is no URL that begins with http:// or https://"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(wrong(&format!("credentials belong in {USER_INFO}")));
    }
    Ok(url)
}

/// Escapes each segment, so that a subject cannot lead to another path.
fn below<'a>(address: &Url, segments: impl IntoIterator<Item = &'a str>) -> Url {
    let mut url = address.clone();
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    url
}
