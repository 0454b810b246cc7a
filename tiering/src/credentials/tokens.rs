//! The access tokens of Google and Azure. `object_store` caches them, hides their expiry, and makes
//! every caller wait while it renews one, which it does four or five minutes before the expiry.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::azure::AzureCredential;
use object_store::gcp::GcpCredential;

use super::{Fetched, Source};
use crate::address::check_header_value;

/// A token from that cache is valid for at least this long.
const LEAST_LIFETIME: Duration = Duration::from_secs(180);

/// A credential that may hold an access token.
pub(crate) trait AccessToken: Send + Sync + 'static {
    /// The name that `object_store` gives the service in its errors.
    const STORE: &'static str;

    fn token(&self) -> Option<&str>;
}

impl AccessToken for GcpCredential {
    const STORE: &'static str = "GCS";

    fn token(&self) -> Option<&str> {
        Some(self.bearer.as_str()).filter(|token| !token.is_empty())
    }
}

impl AccessToken for AzureCredential {
    const STORE: &'static str = "MicrosoftAzure";

    fn token(&self) -> Option<&str> {
        match self {
            Self::BearerToken(token) => Some(token),
            Self::AccessKey(_) | Self::SASToken(_) => None,
        }
    }
}

pub(crate) struct Tokens<T>(pub Arc<dyn CredentialProvider<Credential = T>>);

#[async_trait]
impl<T: AccessToken> Source for Tokens<T> {
    type Credential = T;

    /// Rejects a token that cannot be part of a header: `object_store` would panic on it.
    async fn fetch(&self) -> object_store::Result<Fetched<T>> {
        let credential = self.0.get_credential().await?;
        let checked = credential.token().map_or(Ok(()), check_header_value);
        checked.map_err(|reason| object_store::Error::Generic {
            store: T::STORE,
            source: format!("the token in the token response {reason}").into(),
        })?;
        Ok(Fetched {
            credential,
            lifetime: Some(LEAST_LIFETIME),
        })
    }

    async fn may_have_changed(&self) -> bool {
        true
    }
}
