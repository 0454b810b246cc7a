//! The keys of whoever signs the tokens of a listener (OAUTHBEARER): read before the first client comes, then by the clock, and when
//! a token names a key that is not there.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use strandline_net::Backoff;
use strandline_security::token::TokenKeys;
use thiserror::Error;
use tokio::sync::Notify;

use super::ListenerSecurity;
use super::sasl::TokenSettings;

/// Files are looked at this often: the clock is all there is.
const LOOK: Duration = Duration::from_secs(5);
/// Tokens with unknown keys, of which anybody can send any number, lead to no more than one request in this time.
const LEAST: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
enum KeySetError {
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Malformed(String),
}

#[derive(Default)]
pub struct KnownKeys {
    keys: ArcSwap<TokenKeys>,
    are_read: AtomicBool,
    missed: Notify,
}

impl KnownKeys {
    pub fn get(&self) -> arc_swap::Guard<std::sync::Arc<TokenKeys>> {
        self.keys.load()
    }

    /// Whether the keys were ever read. Until then no token can be checked.
    #[doc(hidden)]
    pub fn are_read(&self) -> bool {
        self.are_read.load(Ordering::Acquire)
    }

    /// A token names a key that is not there.
    pub fn miss(&self) {
        self.missed.notify_one();
    }

    /// Reads the keys. Known keys stay where nothing can be read.
    async fn read(&self, settings: &TokenSettings) -> Result<(), KeySetError> {
        let set = settings
            .keys_at
            .read()
            .await
            .map_err(KeySetError::Unavailable)?;
        let keys = TokenKeys::parse(&set).map_err(KeySetError::Malformed)?;
        self.keys.store(keys.into());
        self.are_read.store(true, Ordering::Release);
        Ok(())
    }
}

/// The first attempt, before the listener accepts.
pub async fn read_first_keys(listener: &ListenerSecurity) {
    if let Some(settings) = &listener.sasl().tokens
        && let Err(error) = listener.keys.read(settings).await
    {
        tracing::error!(listener = %listener.name, %error, "OAUTHBEARER authentication is unavailable: the keys of sasl.oauthbearer.jwks.endpoint.url cannot be read; they are tried again");
        listener.keys.miss();
    }
}

/// Keeps the keys fresh for as long as the broker runs.
pub async fn follow_keys(listener: &ListenerSecurity) {
    // `None` while the last attempt has succeeded.
    let mut retries = None::<Backoff>;
    loop {
        let Some(settings) = listener.sasl().tokens.clone() else {
            // The mechanism may be enabled later.
            tokio::time::sleep(LOOK).await;
            continue;
        };
        let wait = if let Some(backoff) = &mut retries {
            backoff.next_pause()
        } else if settings.keys_at.is_file() {
            LOOK
        } else {
            settings.refresh
        };
        let missed = async {
            tokio::time::sleep(LEAST).await;
            listener.keys.missed.notified().await;
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = missed => {}
        }
        match listener.keys.read(&settings).await {
            Ok(()) => retries = None,
            Err(error) => {
                if retries.is_none() {
                    tracing::warn!(listener = %listener.name, %error, "the keys for tokens cannot be reloaded; those that are known stay");
                    let (first, longest) = settings.retry_backoff;
                    retries = Some(Backoff::new(first.saturating_mul(2), longest));
                }
            }
        }
    }
}
