//! Credentials of a store, renewed in the background. `object_store` asks for them on every request,
//! and a request never waits for a renewal while the current ones are valid.
//!
//! The sources: `aws` is AWS's own chain, `keys` are keys behind references in the properties, and
//! `tokens` are the access tokens of Google and Azure.

mod aws;
mod keys;
#[cfg(test)]
mod tests;
mod tokens;

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use object_store::CredentialProvider;
use strandline_types::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::aws::{AwsChain, aws_credential};
pub use self::keys::KeyReader;
pub(crate) use self::keys::ReferencedKeys;
pub(crate) use self::tokens::Tokens;
use crate::store::one_line;

/// Between checks for changed or expiring credentials.
const POLL: Duration = Duration::from_secs(2);
/// The pause after a failure, and after a renewal that has brought no later expiry.
const RETRY: Duration = Duration::from_secs(10);
const FETCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Credentials are renewed when less than this is left. EC2 has the next ones by then.
const RENEW_BEFORE_EXPIRY: Duration = Duration::from_secs(300);

pub(crate) struct Fetched<C> {
    pub credential: Arc<C>,
    /// From now on; `None` if the credential does not expire.
    pub lifetime: Option<Duration>,
}

#[async_trait]
pub(crate) trait Source: Send + Sync + 'static {
    type Credential: Send + Sync + 'static;

    async fn fetch(&self) -> object_store::Result<Fetched<Self::Credential>>;

    /// Whether a fetch may bring other credentials, whatever the lifetime of the current ones.
    async fn may_have_changed(&self) -> bool;
}

fn failure(reason: impl fmt::Display) -> object_store::Error {
    object_store::Error::Generic {
        store: "credentials",
        source: reason.to_string().into(),
    }
}

struct Current<C> {
    credential: Arc<C>,
    /// On the monotonic clock: a wall clock that is set back must not revive expired credentials.
    expiry: Option<Instant>,
    fetched_at: Instant,
}

pub(crate) struct Renewed<S: Source> {
    source: S,
    current: Mutex<Option<Current<S::Credential>>>,
    /// Held during a fetch, which then serves all callers that wait.
    fetching: tokio::sync::Mutex<()>,
}

impl<S: Source> fmt::Debug for Renewed<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Renewed")
    }
}

impl<S: Source> Renewed<S> {
    /// Fetches nothing before the first request. The renewals end with the last reference.
    pub fn start(source: S) -> Arc<Self> {
        let renewed = Arc::new(Self {
            source,
            current: Mutex::new(None),
            fetching: tokio::sync::Mutex::new(()),
        });
        #[expect(clippy::disallowed_methods, reason = "ends with the store")]
        tokio::spawn(Self::keep_renewing(Arc::downgrade(&renewed)));
        renewed
    }

    fn valid(&self) -> Option<Arc<S::Credential>> {
        let current = self.current.lock();
        let current = current.as_ref()?;
        let is_valid = current.expiry.is_none_or(|at| Instant::now() < at);
        is_valid.then(|| current.credential.clone())
    }

    async fn fetch(&self) -> object_store::Result<Arc<S::Credential>> {
        let fetched = timeout(FETCH_TIMEOUT, self.source.fetch()).await;
        let Fetched {
            credential,
            lifetime,
        } = fetched.map_err(|_| failure("their source does not respond"))??;
        let now = Instant::now();
        *self.current.lock() = Some(Current {
            credential: credential.clone(),
            expiry: lifetime.and_then(|lifetime| now.checked_add(lifetime)),
            fetched_at: now,
        });
        Ok(credential)
    }

    async fn is_due(&self) -> bool {
        let Some((expiry, fetched_at)) = self
            .current
            .lock()
            .as_ref()
            .map(|c| (c.expiry, c.fetched_at))
        else {
            return false;
        };
        let is_expiring = expiry.is_some_and(|at| at < Instant::now() + RENEW_BEFORE_EXPIRY);
        is_expiring && fetched_at.elapsed() >= RETRY || self.source.may_have_changed().await
    }

    async fn keep_renewing(this: Weak<Self>) {
        let (mut pause, mut has_failed) = (POLL, false);
        loop {
            sleep(pause).await;
            let Some(this) = this.upgrade() else { return };
            if !has_failed && !this.is_due().await {
                continue;
            }
            let _turn = this.fetching.lock().await;
            let renewed = this.fetch().await;
            if let Some(error) = renewed.as_ref().err().filter(|_| !has_failed) {
                let error = one_line(&error.to_string());
                tracing::warn!(%error, "the credentials of the object store were not renewed; the current ones stay in use unless they have expired");
            }
            has_failed = renewed.is_err();
            pause = if has_failed { RETRY } else { POLL };
        }
    }
}

#[async_trait]
impl<S: Source> CredentialProvider for Renewed<S> {
    type Credential = S::Credential;

    async fn get_credential(&self) -> object_store::Result<Arc<S::Credential>> {
        if let Some(valid) = self.valid() {
            return Ok(valid);
        }
        let turn = timeout(FETCH_TIMEOUT, self.fetching.lock()).await;
        let _turn = turn.map_err(|_| failure("their source does not respond"))?;
        match self.valid() {
            Some(valid) => Ok(valid),
            None => self.fetch().await,
        }
    }
}
