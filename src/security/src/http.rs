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
