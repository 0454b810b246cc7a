//! The HTTP layer under the clients of `object_store`: layers that change requests and responses,
//! and the few requests that Strandline sends itself.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use object_store::client::{HttpClient, HttpConnector, HttpRequest, HttpResponseBody};
use object_store::signer::Method;
use object_store::{Certificate, ClientOptions, HeaderValue};

use super::policy::{Retries, StorePolicy};
use super::pool::{Pool, PoolGeneration};
use super::responses::CheckedResponses;
use super::slow_requests::SlowRequests;
use super::timeouts::Timeouts;

/// The longest response to a request of [`send`]: a page of a listing, or an error.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

type Layer = Arc<dyn Fn(HttpClient) -> HttpClient + Send + Sync>;

/// Builds the HTTP clients of one store.
#[derive(Clone)]
pub(super) struct Connector {
    allow_http: bool,
    /// Trusted beside the system's certificates.
    roots: Vec<Certificate>,
    pools: PoolGeneration,
    pub policy: Arc<StorePolicy>,
    /// The layer nearest to the network comes first.
    layers: Vec<Layer>,
}

impl Connector {
    /// `silence` is how long the store may send nothing while it completes a multipart upload.
    pub(super) fn new(endpoint: Option<&str>, silence: Duration) -> object_store::Result<Self> {
        Self::trusting(Vec::new(), endpoint, silence)
    }

    pub(super) fn trusting(
        roots: Vec<Certificate>,
        endpoint: Option<&str>,
        silence: Duration,
    ) -> object_store::Result<Self> {
        let plain = Self {
            roots,
            pools: PoolGeneration::default(),
            policy: Arc::new(StorePolicy::of_http()),
            allow_http: is_plain_http(endpoint),
            layers: Vec::new(),
        };
        let unlimited = plain.options(&Timeouts::reads()).with_timeout_disabled();
        let patient = plain.connect(&unlimited)?;
        let pools = plain.pools.clone();
        let policy = plain.policy.clone();
        Ok(plain.with_layer(move |ordinary| {
            let inner = HttpClient::new(SlowRequests {
                ordinary,
                patient: patient.clone(),
                silence,
                pools: pools.clone(),
            });
            let policy = policy.clone();
            HttpClient::new(Retries { inner, policy })
        }))
    }

    /// Adds a layer that sees each request before the layers that were added earlier.
    pub(super) fn with_layer(
        &self,
        layer: impl Fn(HttpClient) -> HttpClient + Send + Sync + 'static,
    ) -> Self {
        let mut connector = self.clone();
        connector.layers.push(Arc::new(layer));
        connector
    }

    pub(super) fn options(&self, timeouts: &Timeouts) -> ClientOptions {
        let roots = self.roots.iter().cloned();
        roots.fold(
            timeouts.client(self.allow_http),
            ClientOptions::with_root_certificate,
        )
    }

    /// The client for [`send`].
    pub(super) fn direct(&self) -> object_store::Result<HttpClient> {
        self.connect(&self.options(&Timeouts::direct()))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let network = HttpClient::new(Pool::new(options, self.pools.clone())?);
        let network = HttpClient::new(CheckedResponses(network));
        Ok(self
            .layers
            .iter()
            .fold(network, |inner, layer| layer(inner)))
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

/// Whether a store is reached without TLS. Without an endpoint, every cloud uses HTTPS.
pub(super) fn is_plain_http(endpoint: Option<&str>) -> bool {
    endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"))
}

/// The status and body of a response to [`send`].
pub(super) struct Response {
    pub status: u16,
    pub body: String,
}

impl fmt::Display for Response {
    /// In the words of `object_store`, so that one function classifies the errors of both.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status code: {} {}", self.status, self.body)
    }
}

pub(super) fn failure(reason: impl fmt::Display) -> object_store::Error {
    object_store::Error::Generic {
        store: "HTTP",
        source: reason.to_string().into(),
    }
}

/// A request without authorization. An error does not repeat the URL, which may hold a signature.
pub(super) fn request(
    method: Method,
    url: &url::Url,
    body: String,
) -> object_store::Result<HttpRequest> {
    let length = HeaderValue::from(body.len());
    let mut request = HttpRequest::new(body.into());
    *request.method_mut() = method;
    *request.uri_mut() = url.as_str().parse().map_err(failure)?;
    // Some stores respond to a body without a length with 411, even to an empty one.
    request.headers_mut().insert("content-length", length);
    Ok(request)
}

/// Sends a request, and reads its whole response.
pub(super) async fn send(
    client: &HttpClient,
    request: HttpRequest,
) -> object_store::Result<Response> {
    let response = client.execute(request).await.map_err(failure)?;
    let status = response.status().as_u16();
    let mut chunks = response.into_body().bytes_stream();
    let mut body = Vec::new();
    while let Some(chunk) = chunks.try_next().await.map_err(failure)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_RESPONSE_BYTES {
            let reason = format!("the response is longer than {MAX_RESPONSE_BYTES} bytes");
            return Err(failure(reason));
        }
    }
    let body = String::from_utf8_lossy(&body).into_owned();
    Ok(Response { status, body })
}

/// The checksum of a request's body. The body is in memory and is not copied.
pub(super) async fn checksum_of(
    request: &HttpRequest,
    algorithm: crc_fast::CrcAlgorithm,
) -> Result<u64, object_store::client::HttpError> {
    let mut chunks = HttpResponseBody::new(request.body().clone()).bytes_stream();
    let mut digest = crc_fast::Digest::new(algorithm);
    while let Some(chunk) = chunks.try_next().await? {
        digest.update(&chunk);
    }
    Ok(digest.finalize())
}
