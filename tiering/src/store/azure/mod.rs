//! `az://`: the clients of Azure Blob Storage. A container is the bucket, and a block is a part.
//!
//! `object_store` sends no checksum and cannot create a container; this module adds both. Azure has
//! no request that aborts an upload: it discards uncommitted blocks after seven days.

mod account;
mod deletes;

use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use crc_fast::CrcAlgorithm;
use object_store::azure::{
    AzureAccessKey, AzureAuthorizer, AzureConfigKey, AzureCredential, AzureCredentialProvider,
};
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::signer::Method;
use object_store::{HeaderValue, StaticCredentialProvider};
use url::Url;

use super::bucket::BucketApi;
use super::corrupting::lying;
use super::environment::{Environment, is_true};
use super::proof::Way;
use super::slow_requests::is_completion;
use super::timeouts::{COMPLETION_SILENCE, Timeouts};
use super::transport::{Connector, checksum_of, failure, request};
use super::{Clients, RemoteStoreConfig, StoreError, certificates};
use crate::address::AddressError;
use crate::credentials::{KeyReader, ReferencedKeys, Renewed, Tokens};
use account::Account;
use deletes::SingleDeletes;

pub(super) fn connect(
    config: &RemoteStoreConfig,
    container: &str,
    environment: &Environment,
    keys: Option<KeyReader>,
) -> Result<Clients, StoreError> {
    let account = Account::find(config, environment)?;
    let endpoint = Some(account.endpoint.as_str());
    certificates::check(config, endpoint)?;
    let failed = |error| config.unusable(&error);
    let connector = Connector::new(endpoint, COMPLETION_SILENCE).map_err(failed)?;
    let common = account.builder.with_container_name(container);
    // All clients share one token.
    let credentials: AzureCredentialProvider =
        if is_true(common.get_config_value(&AzureConfigKey::SkipSignature)) {
            let anonymous = AzureCredential::SASToken(Vec::new());
            Arc::new(StaticCredentialProvider::new(anonymous))
        } else if let Some(read) = keys {
            let convert = |_account: &str, key: &str| {
                let key = AzureAccessKey::try_new(key).map(AzureCredential::AccessKey);
                key.map_err(|_| AddressError::ReferencedAccountKey)
            };
            Renewed::start(ReferencedKeys { read, convert })
        } else {
            let chain = common
                .clone()
                .with_retry(Timeouts::reads().retry())
                .with_client_options(connector.options(&Timeouts::reads()));
            let chain = chain.build().map_err(failed)?;
            Renewed::start(Tokens(chain.credentials().clone()))
        };
    let common = common
        .with_use_emulator(false)
        .with_credentials(credentials.clone());
    let build = |timeouts: Timeouts, connector: &Connector| {
        let builder = common
            .clone()
            .with_retry(timeouts.retry())
            .with_client_options(connector.options(&timeouts))
            .with_http_connector(connector.clone());
        builder.build().map(Arc::new).map_err(failed)
    };
    let url = Url::parse(&format!("{}/{container}", account.endpoint));
    let container = Container {
        url: url.map_err(|error| config.unusable(&error))?,
        account: account.name,
        credentials,
    };
    let signer = container.clone();
    let with_crc = move |inner| {
        let container = signer.clone();
        HttpClient::new(WithCrc64 { inner, container })
    };
    let liar = connector.with_layer(lying).with_layer(with_crc.clone());
    let way = Way {
        name: "CRC-64/NVME",
        client: build(Timeouts::uploads(), &connector.with_layer(with_crc))?,
        lying: build(Timeouts::reads(), &liar)?,
    };
    let direct = connector.direct().map_err(failed)?;
    Ok(Clients {
        policy: connector.policy.clone(),
        uploads: build(Timeouts::uploads(), &connector)?,
        reads: Arc::new(SingleDeletes {
            inner: build(Timeouts::reads(), &connector)?,
            container: container.clone(),
            direct: direct.clone(),
        }),
        ways: vec![way],
        single_deletes: None,
        direct,
        api: BucketApi::Azure(container),
        endpoint: Some(account.endpoint),
    })
}

/// Builds and authorizes requests to a container.
#[derive(Clone)]
pub(super) struct Container {
    url: Url,
    account: String,
    credentials: AzureCredentialProvider,
}

impl std::fmt::Debug for Container {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.url.as_str())
    }
}

impl Container {
    pub(super) async fn creation(&self) -> object_store::Result<HttpRequest> {
        let mut url = self.url.clone();
        url.set_query(Some("restype=container"));
        self.authorized(Method::PUT, &url).await
    }

    async fn deletion(&self, blob: &Path) -> object_store::Result<HttpRequest> {
        let mut url = self.url.clone();
        url.path_segments_mut()
            .map_err(|()| failure("the endpoint cannot have a path"))?
            .extend(blob.parts());
        self.authorized(Method::DELETE, &url).await
    }

    async fn authorized(&self, method: Method, url: &Url) -> object_store::Result<HttpRequest> {
        let mut request = request(method, url, String::new())?;
        let credential = self.credentials.get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        Ok(request)
    }

    /// Signs a request again after a header was added. Only a Shared Key signature covers headers.
    async fn sign_again(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let credential = self.credentials.get_credential().await?;
        if matches!(*credential, AzureCredential::AccessKey(_)) {
            request.headers_mut().remove("authorization");
            AzureAuthorizer::new(&credential, &self.account).try_authorize(request)?;
        }
        Ok(())
    }
}

/// Adds the CRC-64 of each blob and block, which Azure compares with the bytes.
#[derive(Debug)]
struct WithCrc64 {
    inner: HttpClient,
    container: Container,
}

#[async_trait]
impl HttpService for WithCrc64 {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() == Method::PUT && !is_completion(&request) {
            let crc = crc_header(&request).await?;
            request.headers_mut().insert("x-ms-content-crc64", crc);
            let signed = self.container.sign_again(&mut request).await;
            signed.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;
        }
        self.inner.execute(request).await
    }
}

async fn crc_header(request: &HttpRequest) -> Result<HeaderValue, HttpError> {
    let crc = checksum_of(request, CrcAlgorithm::Crc64Nvme).await?;
    let crc = BASE64_STANDARD.encode(crc.to_le_bytes());
    HeaderValue::try_from(crc).map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_checksum_of_a_body_is_its_little_endian_crc64_nvme() {
        let request = HttpRequest::new("123456789".to_owned().into());
        // 0xAE8B14860A799888 is the check value of CRC-64/NVME.
        assert_eq!(crc_header(&request).await.unwrap(), "iJh5CoYUi64=");
    }
}
