//! `gs://`: the clients of Google Cloud Storage, through its XML API.
//!
//! Credentials are Application Default Credentials. `object_store` sends no checksum and cannot
//! list multipart uploads or create a bucket; this module adds all three.

use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use crc_fast::CrcAlgorithm;
use object_store::HeaderValue;
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::gcp::{
    GcpCredentialProvider, GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey,
};
use object_store::signer::Method;
use url::Url;

use super::bucket::BucketApi;
use super::corrupting::lying;
use super::environment::{Environment, check_value, is_true};
use super::error_text::one_line;
use super::proof::Way;
use super::timeouts::{COMPLETION, Timeouts};
use super::transport::{Connector, checksum_of, failure, request};
use super::{Clients, RemoteStoreConfig, StoreError, certificates};
use crate::address::{check_endpoint, check_header_value, check_host};
use crate::credentials::{Renewed, Tokens};

const DEFAULT_ENDPOINT: &str = "https://storage.googleapis.com";
const PROJECT: &str = "GOOGLE_CLOUD_PROJECT";

pub(super) fn connect(
    config: &RemoteStoreConfig,
    bucket: &str,
    environment: &Environment,
) -> Result<Clients, StoreError> {
    let (chain, endpoint) = configure(config, environment)?;
    certificates::check(config, endpoint.as_deref())?;
    let failed = |error| config.unusable(&error);
    // Cloud Storage does not promise to send anything until the object is assembled.
    let connector = Connector::new(endpoint.as_deref(), COMPLETION).map_err(failed)?;
    let chain = chain
        .with_bucket_name(bucket)
        .with_retry(Timeouts::reads().retry())
        .with_client_options(connector.options(&Timeouts::reads()));
    let chain = chain.build().map_err(|error| StoreError::Property {
        property: "GOOGLE_APPLICATION_CREDENTIALS",
        reason: one_line(&error.to_string()),
    })?;
    // All clients share one token.
    let credentials: GcpCredentialProvider = Renewed::start(Tokens(chain.credentials().clone()));
    let base_url = endpoint.as_deref().unwrap_or(DEFAULT_ENDPOINT);
    let build = |timeouts: Timeouts, connector: &Connector| {
        let builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(bucket)
            .with_base_url(base_url)
            .with_credentials(credentials.clone())
            .with_signing_credentials(chain.signing_credentials().clone())
            .with_retry(timeouts.retry())
            .with_client_options(connector.options(&timeouts))
            .with_http_connector(connector.clone());
        builder.build().map(Arc::new).map_err(failed)
    };
    let with_crc = |inner| HttpClient::new(WithCrc32c { inner });
    let liar = connector.with_layer(lying);
    let way = Way {
        name: "CRC-32C",
        client: build(Timeouts::uploads(), &connector.with_layer(with_crc))?,
        lying: build(Timeouts::reads(), &liar.with_layer(with_crc))?,
    };
    let uploads = build(Timeouts::uploads(), &connector)?;
    let url = Url::parse(&format!("{base_url}/{bucket}"));
    Ok(Clients {
        policy: connector.policy.clone(),
        reads: build(Timeouts::reads(), &connector)?,
        ways: vec![way],
        single_deletes: None,
        direct: connector.direct().map_err(failed)?,
        api: BucketApi::Google(GoogleBucket {
            client: uploads.clone(),
            url: url.map_err(|error| config.unusable(&error))?,
            project: environment.get(PROJECT).map(str::to_owned),
            location: config.region.clone(),
        }),
        uploads,
        endpoint,
    })
}

/// The builder that finds the credentials, and the endpoint unless it is Google's.
fn configure(
    config: &RemoteStoreConfig,
    environment: &Environment,
) -> Result<(GoogleCloudStorageBuilder, Option<String>), StoreError> {
    for name in ["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"] {
        // `object_store` reads these itself, and uses an empty value too.
        check_value(name, std::env::var(name).ok().as_deref(), check_host)?;
    }
    environment.check(PROJECT, check_header_value)?;
    environment.check("GOOGLE_BEARER_TOKEN", check_header_value)?;
    environment.check("GOOGLE_BASE_URL", check_endpoint)?;
    let mut builder = GoogleCloudStorageBuilder::new();
    for (key, value) in environment.options("GOOGLE_") {
        builder = builder.with_config(key, value);
    }
    if is_true(builder.get_config_value(&GoogleConfigKey::SkipSignature)) {
        // Uploads ignore that option, and would ask the metadata server for a token.
        builder = builder.with_bearer_token("");
    }
    let in_key = endpoint_in_key(&builder);
    check_value("GOOGLE_SERVICE_ACCOUNT", in_key.as_deref(), check_endpoint)?;
    let endpoint = config.endpoint.clone();
    let endpoint = endpoint.or_else(|| builder.get_config_value(&GoogleConfigKey::BaseUrl));
    let endpoint = endpoint.or(in_key);
    let endpoint = endpoint.map(|endpoint| endpoint.trim_end_matches('/').to_owned());
    Ok((builder, endpoint))
}

/// The endpoint that `object_store` accepts in the key of a service account. The builder reports a
/// key that cannot be read.
fn endpoint_in_key(builder: &GoogleCloudStorageBuilder) -> Option<String> {
    let key = match builder.get_config_value(&GoogleConfigKey::ServiceAccount) {
        Some(path) => std::fs::read_to_string(path).ok()?,
        None => builder.get_config_value(&GoogleConfigKey::ServiceAccountKey)?,
    };
    let key: serde_json::Value = serde_json::from_str(&key).ok()?;
    Some(key.get("gcs_base_url")?.as_str()?.to_owned())
}

/// Adds the CRC-32C of each object and part, which Cloud Storage compares with the bytes.
#[derive(Debug)]
struct WithCrc32c {
    inner: HttpClient,
}

#[async_trait]
impl HttpService for WithCrc32c {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() == Method::PUT {
            let hash = hash_header(&request).await?;
            request.headers_mut().insert("x-goog-hash", hash);
        }
        self.inner.execute(request).await
    }
}

async fn hash_header(request: &HttpRequest) -> Result<HeaderValue, HttpError> {
    let crc = checksum_of(request, CrcAlgorithm::Crc32Iscsi).await? as u32;
    let hash = format!("crc32c={}", BASE64_STANDARD.encode(crc.to_be_bytes()));
    HeaderValue::try_from(hash).map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
}

/// Builds requests to the bucket itself.
#[derive(Debug)]
pub(super) struct GoogleBucket {
    pub client: Arc<GoogleCloudStorage>,
    url: Url,
    project: Option<String>,
    location: Option<String>,
}

impl GoogleBucket {
    pub(super) async fn creation(&self) -> object_store::Result<HttpRequest> {
        let body = self.location.as_ref().map(|location| {
            format!(
                "<CreateBucketConfiguration><LocationConstraint>{location}</LocationConstraint>\
                 </CreateBucketConfiguration>"
            )
        });
        let creation = self.request(Method::PUT, &[], body.unwrap_or_default());
        let mut creation = creation.await?;
        if let Some(project) = &self.project {
            let project = HeaderValue::try_from(project).map_err(failure)?;
            creation.headers_mut().insert("x-goog-project-id", project);
        }
        Ok(creation)
    }

    pub(super) async fn request(
        &self,
        method: Method,
        query: &[(&str, &str)],
        body: String,
    ) -> object_store::Result<HttpRequest> {
        let mut url = self.url.clone();
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let mut request = request(method, &url, body)?;
        let token = self.client.credentials().get_credential().await?;
        if !token.bearer.is_empty() {
            let bearer = HeaderValue::try_from(format!("Bearer {}", token.bearer));
            let mut bearer = bearer.map_err(failure)?;
            bearer.set_sensitive(true);
            request.headers_mut().insert("authorization", bearer);
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use object_store::PutPayload;

    use super::*;
    use crate::store::tests::config;

    #[tokio::test]
    async fn the_hash_of_a_body_in_several_chunks_is_its_big_endian_crc32c() {
        let body: PutPayload = ["1234", "56789"].map(Bytes::from).into_iter().collect();
        let hash = hash_header(&HttpRequest::new(body.into())).await.unwrap();
        // 0xE3069283 is the check value of CRC-32C.
        assert_eq!(hash, "crc32c=4waSgw==");
    }

    #[test]
    fn the_property_chooses_the_endpoint_before_the_environment() {
        let key = (
            "GOOGLE_SERVICE_ACCOUNT_KEY",
            r#"{"gcs_base_url":"http://key"}"#,
        );
        let variable = ("GOOGLE_BASE_URL", "http://variable/");
        for (property, variables, expected) in [
            (None, vec![], None),
            (None, vec![key], Some("http://key")),
            (None, vec![key, variable], Some("http://variable")),
            (
                Some("https://own/"),
                vec![key, variable],
                Some("https://own"),
            ),
        ] {
            let mut config = config("gs://bucket");
            config.endpoint = property.map(str::to_owned);
            let (_, endpoint) = configure(&config, &Environment::of(&variables)).unwrap();
            assert_eq!(endpoint.as_deref(), expected);
        }
    }

    #[test]
    fn an_invalid_variable_is_an_error_with_its_name() {
        let mut config = config("gs://bucket");
        config.endpoint = Some("http://127.0.0.1:1".into());
        for (name, value) in [
            ("GOOGLE_BEARER_TOKEN", "token\n"),
            ("GOOGLE_BASE_URL", "localhost:4443"),
            (PROJECT, "my project"),
            ("GOOGLE_APPLICATION_CREDENTIALS", "/dev/null"),
            ("GOOGLE_APPLICATION_CREDENTIALS", "/no/such/file"),
        ] {
            let connected = connect(&config, "bucket", &Environment::of(&[(name, value)]));
            let error = connected.err().unwrap();
            assert!(error.to_string().starts_with(name), "{error}");
            assert!(!error.is_transient());
        }
    }
}
