//! IAM authentication at Amazon MSK. The token is a presigned URL for `kafka-cluster:Connect`, and
//! is sent with OAUTHBEARER, which MSK's IAM listeners enable beside `AWS_MSK_IAM`.
//!
//! Each connection signs a new token, so only the credentials are cached. MSK ends a session when
//! its credentials expire, and the client replaces the connection before that.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use aws_config::default_provider::region::DefaultRegionChain;
use aws_config::profile::ProfileFileCredentialsProvider;
use aws_config::provider_config::ProviderConfig;
use aws_config::sts::AssumeRoleProvider;
use aws_config::{BehaviorVersion, Region};
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials;
use aws_sdk_secretsmanager::error::DisplayErrorContext;
use aws_sigv4::http_request::{
    SignableBody, SignableRequest, SignatureLocation, SigningSettings, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use strandline_types::Secret;
use strandline_types::sync::Mutex;
use thiserror::Error;
use tokio::time::timeout;
use url::form_urlencoded::byte_serialize;

use crate::client_security::ClientSecurityError;
use crate::jaas::JaasConfig;
use crate::tls::Properties;

/// The mechanism's name in the files of Java's clients.
pub(crate) const MECHANISM: &str = "AWS_MSK_IAM";
const HANDLER_PACKAGE: &str = "software.amazon.msk.auth.iam.";
const TOKEN_LIFETIME: Duration = Duration::from_mins(15);
/// Credentials are loaded again after this time, so that rotated keys take effect.
const RELOAD_INTERVAL: Duration = Duration::from_mins(5);
/// The pause after a failed load while the known credentials are valid.
const RELOAD_BACKOFF: Duration = Duration::from_secs(10);
/// Less than a connection may take to authenticate, so that the error names AWS.
const LOAD_TIMEOUT: Duration = Duration::from_secs(8);

/// The identity that the options of the login module select.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IamOptions {
    profile: Option<String>,
    role_arn: Option<String>,
    role_session_name: Option<String>,
    role_external_id: Option<Secret>,
    sts_region: Option<String>,
}

#[derive(Debug, Error)]
pub(crate) enum IamError {
    #[error("the broker's name has no AWS region; set AWS_REGION")]
    NoRegion,
    #[error("no AWS credentials: {0}")]
    Credentials(String),
    #[error("no AWS credentials within {LOAD_TIMEOUT:?}")]
    Timeout,
    #[error("the token cannot be signed: {0}")]
    Signing(String),
}

pub(crate) struct IamSigner {
    pub options: IamOptions,
    cache: Arc<CredentialCache>,
    /// Locked during a load, so that new connections share one request to AWS.
    loading: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct CredentialCache(Mutex<Option<CachedCredentials>>);

#[derive(Clone)]
struct CachedCredentials {
    credentials: Credentials,
    /// For a broker whose name has no region.
    region: Region,
    reload_at: Instant,
}

/// Whether the login module or a callback handler is one of AWS's library for Java.
pub(crate) fn is_selected(properties: Properties<'_>, config: Option<&JaasConfig>) -> bool {
    let is_of_aws = |key| properties(key).is_some_and(|c| c.trim().starts_with(HANDLER_PACKAGE));
    config.is_some_and(|config| config.module == "IAMLoginModule")
        || is_of_aws("sasl.login.callback.handler.class")
        || is_of_aws("sasl.client.callback.handler.class")
}

impl IamOptions {
    pub fn read(config: Option<&JaasConfig>) -> Result<Self, ClientSecurityError> {
        let mut options = Self::default();
        for (name, value) in config.iter().flat_map(|config| config.options_with("")) {
            let text = Some(value.expose().to_owned());
            match name {
                "awsProfileName" => options.profile = text,
                "awsRoleArn" => options.role_arn = text,
                "awsRoleSessionName" => options.role_session_name = text,
                "awsRoleExternalId" => options.role_external_id = Some(value.clone()),
                "awsStsRegion" => options.sts_region = text,
                // These options do not change the identity.
                "awsDebugCreds" | "awsMaxRetries" | "awsMaxBackOffTimeMs" => {}
                _ => {
                    return Err(ClientSecurityError::Login(format!(
                        "IAM authentication does not support the option {name}, only awsProfileName, awsRoleArn, awsRoleSessionName, awsRoleExternalId and awsStsRegion"
                    )));
                }
            }
        }
        Ok(options)
    }

    /// Builds the chain anew, because the SDK reads the shared files only once.
    async fn load(&self, region: Option<Region>) -> Result<(Credentials, Region), IamError> {
        let region = match region {
            Some(region) => region,
            None => self.configured_region().await?,
        };
        let mut loader = aws_config::defaults(BehaviorVersion::latest()).region(region.clone());
        if let Some(name) = &self.profile {
            // The default chain would prefer the variables to the named profile.
            let config = ProviderConfig::without_region().with_region(Some(region.clone()));
            let profile = ProfileFileCredentialsProvider::builder().configure(&config);
            let profile = profile.profile_name(name).build();
            loader = loader.profile_name(name).credentials_provider(profile);
        }
        let config = loader.load().await;
        let loaded = if let Some(arn) = &self.role_arn {
            let session = self.role_session_name.as_deref().unwrap_or("strandline");
            let mut role = AssumeRoleProvider::builder(arn).session_name(session);
            if let Some(id) = &self.role_external_id {
                role = role.external_id(id.expose());
            }
            if let Some(name) = &self.sts_region {
                role = role.region(Region::new(name.clone()));
            }
            let role = role.configure(&config).build().await;
            role.provide_credentials().await
        } else {
            let chain = config.credentials_provider();
            let chain = chain.ok_or_else(|| IamError::Credentials("no provider".into()))?;
            chain.provide_credentials().await
        };
        let failed = |error| IamError::Credentials(DisplayErrorContext(error).to_string());
        Ok((loaded.map_err(failed)?, region))
    }

    async fn configured_region(&self) -> Result<Region, IamError> {
        let mut chain = DefaultRegionChain::builder();
        if let Some(name) = &self.profile {
            chain = chain.profile_name(name);
        }
        chain.build().region().await.ok_or(IamError::NoRegion)
    }
}

impl IamSigner {
    pub fn new(options: IamOptions) -> Self {
        Self {
            options,
            cache: Arc::default(),
            loading: Arc::default(),
        }
    }

    /// A token for the broker at `host`.
    #[expect(clippy::disallowed_methods, reason = "a signature has a date")]
    pub async fn token(&self, host: &str) -> Result<Secret, IamError> {
        let region = region_of(host).map(|name| Region::new(name.to_owned()));
        let options = self.options.clone();
        let of_host = region.clone();
        let load = Box::pin(async move { options.load(of_host).await });
        let cached = self.credentials(load, SystemTime::now()).await?;
        let region = region.unwrap_or(cached.region);
        signed_token(cached.credentials, region.as_ref(), SystemTime::now())
    }

    /// Returns valid credentials at once, and runs `load` in the background if their reload is due.
    #[expect(clippy::disallowed_methods, reason = "LOAD_TIMEOUT ends the task")]
    async fn credentials(
        &self,
        load: impl Future<Output = Result<(Credentials, Region), IamError>> + Send + 'static,
        now: SystemTime,
    ) -> Result<CachedCredentials, IamError> {
        if let Some(known) = self.cache.valid_at(now) {
            if known.reload_at <= Instant::now()
                && let Ok(guard) = self.loading.clone().try_lock_owned()
            {
                let cache = self.cache.clone();
                tokio::spawn(async move {
                    match timeout(LOAD_TIMEOUT, load)
                        .await
                        .unwrap_or(Err(IamError::Timeout))
                    {
                        Ok((credentials, region)) => {
                            cache.store(credentials, region, now);
                        }
                        Err(error) => {
                            tracing::warn!(%error, "the cached AWS credentials stay in use");
                            cache.postpone_reload();
                        }
                    }
                    drop(guard);
                });
            }
            return Ok(known);
        }
        let loaded = timeout(LOAD_TIMEOUT, async {
            let _guard = self.loading.lock().await;
            if let Some(known) = self.cache.valid_at(now) {
                return Ok(known);
            }
            load.await
                .map(|(credentials, region)| self.cache.store(credentials, region, now))
        });
        loaded.await.unwrap_or(Err(IamError::Timeout))
    }
}

impl CredentialCache {
    fn valid_at(&self, now: SystemTime) -> Option<CachedCredentials> {
        let known = self.0.lock().clone();
        known.filter(|known| known.credentials.expiry().is_none_or(|at| at > now))
    }

    fn store(
        &self,
        credentials: Credentials,
        region: Region,
        now: SystemTime,
    ) -> CachedCredentials {
        let loaded = CachedCredentials {
            reload_at: Instant::now() + reload_after(credentials.expiry(), now),
            credentials,
            region,
        };
        *self.0.lock() = Some(loaded.clone());
        loaded
    }

    fn postpone_reload(&self) {
        if let Some(known) = self.0.lock().as_mut() {
            known.reload_at = Instant::now() + RELOAD_BACKOFF;
        }
    }
}

/// At most half of the remaining time, because MSK rejects credentials that are about to expire.
fn reload_after(expiry: Option<SystemTime>, now: SystemTime) -> Duration {
    let left = expiry.map(|at| at.duration_since(now).unwrap_or_default());
    left.map_or(RELOAD_INTERVAL, |left| RELOAD_INTERVAL.min(left / 2))
}

/// The region in a name such as `b-1.orders.abc123.c2.kafka.eu-west-1.amazonaws.com`.
fn region_of(host: &str) -> Option<&str> {
    let host = host.trim_end_matches('.');
    let domains = [".amazonaws.com", ".amazonaws.com.cn", ".api.aws"];
    let name = domains.iter().find_map(|end| host.strip_suffix(end))?;
    let mut labels = name.rsplit('.');
    let region = labels.next()?;
    labels.next()?.starts_with("kafka").then_some(region)
}

fn signed_token(
    credentials: Credentials,
    region: &str,
    now: SystemTime,
) -> Result<Secret, IamError> {
    let failed = |error: &dyn std::error::Error| IamError::Signing(error.to_string());
    if !region
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || c == '-')
    {
        return Err(IamError::Signing(format!("{region:?} is not a region")));
    }
    let mut url = format!("https://kafka.{region}.amazonaws.com/?Action=kafka-cluster%3AConnect");
    let mut settings = SigningSettings::default();
    settings.signature_location = SignatureLocation::QueryParams;
    settings.expires_in = Some(TOKEN_LIFETIME);
    let identity = credentials.into();
    let parameters = SigningParams::builder()
        .identity(&identity)
        .region(region)
        .name("kafka-cluster")
        .time(now)
        .settings(settings)
        .build();
    let parameters = parameters.map_err(|error| failed(&error))?.into();
    let request = SignableRequest::new("GET", &url, std::iter::empty(), SignableBody::Bytes(&[]));
    let request = request.map_err(|error| failed(&error))?;
    // The SDK's trace events contain the session token.
    let silent = tracing::Dispatch::none();
    let signed = tracing::dispatcher::with_default(&silent, || sign(request, &parameters));
    let (_, mut query) = signed.map_err(|e| failed(&e))?.into_parts().0.into_parts();
    // AWS's signers put the signature last, and do not sign the user agent.
    query.sort_by_key(|(name, _)| *name == "X-Amz-Signature");
    let agent = concat!("strandline/", env!("CARGO_PKG_VERSION"));
    query.push(("User-Agent", agent.into()));
    for (name, value) in query {
        url.extend(["&", name, "="]);
        url.extend(byte_serialize(value.as_bytes()));
    }
    Ok(Secret::new(BASE64_URL_SAFE_NO_PAD.encode(url)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The URLs are those of aws-msk-iam-sasl-signer-python 1.0.2, without its user agent.
    #[test]
    fn the_token_is_that_of_the_signer_of_aws() {
        let start = "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect\
            &X-Amz-Algorithm=AWS4-HMAC-SHA256\
            &X-Amz-Credential=AKIDEXAMPLE%2F20231114%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
            &X-Amz-Date=20231114T221320Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host";
        for (session_token, rest) in [
            (
                None,
                "&X-Amz-Signature=060fe1a81bf734111a07f5dedbee2868afb23dcfb5786f01088168a9bca8c84f",
            ),
            (
                Some("a/b+c=".to_owned()),
                "&X-Amz-Security-Token=a%2Fb%2Bc%3D\
                 &X-Amz-Signature=927018e3c6f391759418b4b68bedc494b6d288960f88a3824ffbb8e790b3c411",
            ),
        ] {
            let secret = "secret/of+the=test";
            let credentials = Credentials::new("AKIDEXAMPLE", secret, session_token, None, "test");
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
            let token = signed_token(credentials, "eu-west-1", now).unwrap();
            let url = BASE64_URL_SAFE_NO_PAD.decode(token.expose()).unwrap();
            let url = String::from_utf8(url).unwrap();
            let (signed, _) = url.split_once("&User-Agent=strandline%2F").unwrap();
            assert_eq!(signed, format!("{start}{rest}"));
        }
    }

    #[tokio::test]
    async fn valid_credentials_do_not_wait_for_the_one_reload() {
        let keys = |id: &str| Credentials::new(id, "s", None, None, "test");
        let region = || Region::new("eu-west-1");
        let now = SystemTime::UNIX_EPOCH;
        let signer = IamSigner::new(IamOptions::default());
        *signer.cache.0.lock() = Some(CachedCredentials {
            credentials: keys("old"),
            region: region(),
            reload_at: Instant::now(),
        });
        let mut sources = Vec::new();
        for _ in 0..2 {
            let (source, loaded) = tokio::sync::oneshot::channel::<(Credentials, Region)>();
            sources.push(source);
            let load = async move { loaded.await.map_err(|_| IamError::Timeout) };
            let known = timeout(Duration::ZERO, signer.credentials(load, now)).await;
            assert_eq!(known.unwrap().unwrap().credentials.access_key_id(), "old");
        }
        assert!(sources[1].is_closed(), "a second reload has started");
        sources.remove(0).send((keys("new"), region())).unwrap();
        drop(timeout(LOAD_TIMEOUT, signer.loading.lock()).await.unwrap());
        let known = signer.cache.valid_at(now).unwrap();
        assert_eq!(known.credentials.access_key_id(), "new");
    }

    #[test]
    fn the_region_is_read_from_the_names_of_msk_only() {
        for (host, region) in [
            (
                "b-1.a.b.c2.kafka.eu-west-1.amazonaws.com",
                Some("eu-west-1"),
            ),
            (
                "boot-a.c1.kafka-serverless.us-east-2.amazonaws.com.",
                Some("us-east-2"),
            ),
            (
                "b-1.a.b.c2.kafka.cn-north-1.amazonaws.com.cn",
                Some("cn-north-1"),
            ),
            ("ec2-1-2-3-4.compute-1.amazonaws.com", None),
            ("kafka.eu-west-1.example.com", None),
            ("", None),
        ] {
            assert_eq!(region_of(host), region, "{host}");
        }
    }

    #[test]
    fn credentials_are_loaded_again_well_before_they_expire() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_hours(1);
        let after = |minutes| reload_after(Some(now + Duration::from_mins(minutes)), now);
        assert_eq!(after(60), RELOAD_INTERVAL);
        assert_eq!(after(4), Duration::from_mins(2));
        assert_eq!(reload_after(None, now), RELOAD_INTERVAL);
        assert!(reload_after(Some(SystemTime::UNIX_EPOCH), now).is_zero());
    }
}
