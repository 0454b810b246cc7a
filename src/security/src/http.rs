//! Requests to the HTTP services that a properties file names: identity providers and schema registries.

use reqwest::{ClientBuilder, RequestBuilder, StatusCode};
use url::Url;

use crate::tls::TlsSource;
use crate::tls::client::ClientTls;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReceiveError {
    #[error("the response is longer than {0} bytes")]
    TooLong(u64),
    #[error("{0}")]
    Failed(String),
}

/// Without `tls`, HTTPS trusts the CAs of the machine.
pub fn client_for(url: &Url, tls: Option<&TlsSource>) -> Result<ClientBuilder, String> {
    let client = reqwest::Client::builder();
    if url.scheme() == "http" {
        // Loading the system's CA certificates fails where there are none.
        return Ok(client.tls_certs_only([]));
    }
    // A redirect must not leave TLS.
    let client = client.https_only(true);
    match tls.map(ClientTls::new) {
        None => Ok(client),
        Some(Ok(tls)) => Ok(client.tls_backend_preconfigured(tls.config())),
        Some(Err(error)) => Err(error.to_string()),
    }
}

/// Sends a request to `url`, and reads a JSON response of any status.
pub async fn receive(
    url: &Url,
    request: RequestBuilder,
    max_bytes: u64,
) -> Result<(StatusCode, Vec<u8>), ReceiveError> {
    let failed = |error| ReceiveError::Failed(describe(url, error));
    let sent = request.header("accept", "application/json").send().await;
    let mut response = sent.map_err(failed)?;
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() as u64 > max_bytes {
            return Err(ReceiveError::TooLong(max_bytes));
        }
    }
    Ok((response.status(), bytes))
}

/// An error with its causes, and without the URL's query, which may have a secret.
pub fn describe(url: &Url, error: reqwest::Error) -> String {
    let error: &dyn std::error::Error = &error.without_url();
    let causes = std::iter::successors(Some(error), |error| error.source());
    let texts: Vec<String> = causes.map(ToString::to_string).collect();
    format!(
        "{}: {}",
        url.host_str().unwrap_or_default(),
        texts.join(": ")
    )
}

/// The user of a schema registry.
#[doc(hidden)]
#[derive(Clone)]
pub enum Credentials {
    Basic(String, crate::Secret),
    Bearer(crate::Secret),
}

/// Why a registry's settings cannot be used.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error("{0}: is no URL that begins with http:// or https://")]
    NoUrl(String),
    #[error("{url}: credentials belong in {key}")]
    CredentialsInUrl { url: String, key: String },
    #[error("{0}")]
    Client(String),
}

/// One address of a schema registry. Follows no redirect, so the credentials go nowhere else.
#[doc(hidden)]
pub struct Service {
    address: Url,
    client: reqwest::Client,
    credentials: Option<Credentials>,
}

impl Service {
    /// `credentials_key` is the setting in which credentials belong.
    pub fn parse_address(text: &str, credentials_key: &str) -> Result<Url, ServiceError> {
        let shown = || strandline_types::redact_url(text);
        let url = Url::parse(text)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or_else(|| ServiceError::NoUrl(shown()))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(ServiceError::CredentialsInUrl {
                url: shown(),
                key: credentials_key.to_owned(),
            });
        }
        Ok(url)
    }

    /// May read the machine's CA certificates.
    pub fn new(
        address: Url,
        tls: Option<&TlsSource>,
        credentials: Option<Credentials>,
    ) -> Result<Self, ServiceError> {
        let client = client_for(&address, tls)
            .map_err(ServiceError::Client)?
            .redirect(reqwest::redirect::Policy::none())
            .build();
        let client = client.map_err(|error| ServiceError::Client(describe(&address, error)))?;
        Ok(Self {
            address,
            client,
            credentials,
        })
    }

    /// The caller sets the deadline.
    pub async fn get(
        &self,
        segments: &[String],
        query: &[(&str, String)],
        max_bytes: u64,
    ) -> Result<(StatusCode, Vec<u8>), ReceiveError> {
        let url = below(self.address.clone(), segments, query);
        let request = self.client.get(url.clone());
        let request = match &self.credentials {
            None => request,
            Some(Credentials::Basic(user, password)) => {
                request.basic_auth(user, Some(password.expose()))
            }
            Some(Credentials::Bearer(token)) => request.bearer_auth(token.expose()),
        };
        receive(&url, request, max_bytes).await
    }
}

/// Escapes each segment, so that a subject cannot lead to another path.
#[doc(hidden)]
pub fn below(mut url: Url, segments: &[String], query: &[(&str, String)]) -> Url {
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    if !query.is_empty() {
        url.query_pairs_mut().extend_pairs(query);
    }
    url
}

/// The codes 404xx name a missing subject, version or schema. A plain 404 is for a wrong path.
#[doc(hidden)]
pub fn is_missing_in_registry(body: &[u8]) -> bool {
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let code = body.get("error_code").and_then(serde_json::Value::as_i64);
    code.is_some_and(|code| (40_400..40_500).contains(&code))
}
