//! AWS's credential chain: variables, profiles, SSO, processes, web identity, container and instance roles.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use async_trait::async_trait;
use aws_config::BehaviorVersion;
use aws_config::profile::ProfileFileCredentialsProvider;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider};
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::tls::{Provider, TlsContext, TrustStore};
use aws_smithy_http_client::{Builder, Connector};
use object_store::aws::AwsCredential;
use tokio::sync::Mutex;

use super::{Fetched, Source, failure};
use crate::address::{AddressError, check_header_value};

/// Rejects values that cannot be part of a header: `object_store` would panic on them.
pub(crate) fn aws_credential(
    id: &str,
    secret: &str,
    token: Option<&str>,
) -> Result<AwsCredential, AddressError> {
    [Some(id), token]
        .into_iter()
        .flatten()
        .try_for_each(check_header_value)?;
    Ok(AwsCredential {
        key_id: id.to_owned(),
        secret_key: secret.to_owned(),
        token: token.map(str::to_owned),
    })
}

/// The SDK reads the shared files once, so the chain is built again when they change.
pub(crate) struct AwsChain {
    /// PEM certificates that the SDK trusts beside the system's.
    ca_bundle: Option<Vec<u8>>,
    /// With the checksums of the shared files as they were before it was built.
    chain: Mutex<(Vec<Option<u32>>, Option<SharedCredentialsProvider>)>,
    /// Whether the last credentials were keys without an expiry.
    has_static_keys: AtomicBool,
}

impl AwsChain {
    pub async fn new(ca_bundle: Option<Vec<u8>>) -> Self {
        let chain = (shared_files().await, build(ca_bundle.as_deref()).await);
        let chain = Mutex::new(chain);
        Self {
            ca_bundle,
            chain,
            has_static_keys: AtomicBool::new(false),
        }
    }
}

async fn build(ca_bundle: Option<&[u8]>) -> Option<SharedCredentialsProvider> {
    let mut loader = aws_config::defaults(BehaviorVersion::latest());
    if let Some(pem) = ca_bundle {
        let roots = TrustStore::default().with_pem_certificate(pem);
        let context = TlsContext::builder().with_trust_store(roots).build().ok()?;
        // The SDK's default client, with this trust store.
        loader = loader.http_client(Builder::new().build_with_connector_fn(
            move |settings, components| {
                let tls = Provider::Rustls(CryptoMode::AwsLc);
                let mut connector = Connector::builder()
                    .tls_provider(tls)
                    .tls_context(context.clone());
                connector.set_connector_settings(settings.cloned());
                if let Some(components) = components {
                    connector.set_sleep_impl(components.sleep_impl());
                }
                connector.proxy_config(ProxyConfig::from_env()).build()
            },
        ));
    }
    loader.load().await.credentials_provider()
}

async fn profile_is_empty() -> bool {
    let profile = ProfileFileCredentialsProvider::builder().build();
    let loaded = profile.provide_credentials().await;
    matches!(loaded, Err(CredentialsError::CredentialsNotLoaded(_)))
}

/// The checksums of the shared credentials file and of the shared config file.
async fn shared_files() -> Vec<Option<u32>> {
    let home = std::env::home_dir().unwrap_or_default();
    let mut checksums = Vec::new();
    for (variable, default) in [
        ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"),
        ("AWS_CONFIG_FILE", "~/.aws/config"),
    ] {
        let path = std::env::var_os(variable).map_or_else(|| default.into(), PathBuf::from);
        let path = path
            .strip_prefix("~")
            .map_or_else(|_| path.clone(), |rest| home.join(rest));
        let bytes = tokio::fs::read(path).await.ok();
        checksums.push(bytes.map(|bytes| crate::crc32c(&bytes)));
    }
    checksums
}

#[async_trait]
impl Source for AwsChain {
    type Credential = AwsCredential;

    #[expect(
        clippy::disallowed_methods,
        reason = "turns an expiry into a moment of the monotonic clock, once"
    )]
    async fn fetch(&self) -> object_store::Result<Fetched<AwsCredential>> {
        let (mut chain, files) = (self.chain.lock().await, shared_files().await);
        if chain.0 != files {
            *chain = (files, build(self.ca_bundle.as_deref()).await);
        }
        let provider = chain
            .1
            .clone()
            .ok_or_else(|| failure("there is no provider"))?;
        drop(chain);
        let fresh = provider.provide_credentials().await.map_err(failure)?;
        // While a file is rewritten, the chain falls through to the machine's role.
        let replaces_keys =
            fresh.expiry().is_some() && self.has_static_keys.load(Ordering::Relaxed);
        if replaces_keys && profile_is_empty().await {
            return Err(failure("the shared files no longer hold credentials"));
        }
        self.has_static_keys
            .store(fresh.expiry().is_none(), Ordering::Relaxed);
        let credential = aws_credential(
            fresh.access_key_id(),
            fresh.secret_access_key(),
            fresh.session_token(),
        );
        let left = |at: SystemTime| at.duration_since(SystemTime::now()).unwrap_or_default();
        Ok(Fetched {
            credential: Arc::new(credential.map_err(failure)?),
            lifetime: fresh.expiry().map(left),
        })
    }

    async fn may_have_changed(&self) -> bool {
        let files = shared_files().await;
        self.chain.lock().await.0 != files
    }
}
