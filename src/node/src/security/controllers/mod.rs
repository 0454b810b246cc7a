//! The security of the controller listeners, and of this node's connections to controllers.
//!
//! The settings come from the properties file, because the quorum must form before it can tell any
//! dynamic value. Only a dynamic revocation list is added later. `greeting.rs` authenticates a
//! peer, and `peer.rs` authorizes it.

mod credentials;
mod greeting;
mod peer;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use futures::future::join_all;
use strandline_client::{ClientError, authenticate};
use strandline_metadata::MetadataRecord;
use strandline_metadata::config::BrokerConfig;
use strandline_quorum::{ConnectionGuard, CurrentImage, Quorum, SecuredConnection};
use strandline_security::{ClientSecurity, SecurityProtocol, Stream};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::credentials::FirstUsers;
use self::peer::{AccessRules, DialledController};
use super::dynamic::{CRL, is_checked, node_config, reason_to_ignore};
use super::inter_broker::controller_client_security;
use super::{ListenerSecurity, follow_keys, read_first_keys};
use crate::config::{Settings, SettingsError, with_secrets};

/// Between two looks at the files.
const LOOK: Duration = Duration::from_secs(5);
const TLS_TIMEOUT: Duration = Duration::from_secs(2);
const SASL_TIMEOUT: Duration = Duration::from_secs(5);

pub struct ControllerGuard {
    /// In the order of [`Settings::controller_listeners`].
    listeners: Vec<Arc<ListenerSecurity>>,
    client: Arc<ArcSwap<ClientSecurity>>,
    rules: Arc<AccessRules>,
}

impl ControllerGuard {
    /// `first_records` are those of `kafka-storage format`, which may add SCRAM users.
    pub fn new(
        settings: &Settings,
        first_records: &[MetadataRecord],
    ) -> Result<Self, SettingsError> {
        let config = listener_config(settings, None)?;
        let listeners = secure_listeners(settings, &config)?;
        let client = Arc::new(ArcSwap::new(controller_client_security(settings, &config)?));
        let first_users = FirstUsers::new(first_records);
        Ok(Self {
            listeners,
            client,
            rules: Arc::new(AccessRules::new(settings.file(), first_users)),
        })
    }

    pub async fn read_first_keys(&self) {
        join_all(
            self.listeners
                .iter()
                .map(|listener| read_first_keys(listener)),
        )
        .await;
    }

    /// Reads the files again.
    fn follow(&self, settings: &Settings, stored: &BrokerConfig) -> Result<(), SettingsError> {
        let config = listener_config(settings, Some(stored))?;
        self.listeners
            .iter()
            .for_each(|listener| listener.follow(&config));
        let client = controller_client_security(settings, &config)?;
        if !client.is_same(&self.client.load()) {
            self.client.store(client);
        }
        Ok(())
    }
}

/// Fails if the controller connections cannot use a dynamic revocation list.
pub(super) fn check_dynamic(
    settings: &Settings,
    stored: &BrokerConfig,
) -> Result<(), SettingsError> {
    if stored.dynamic.contains_key(CRL) {
        let config = listener_config(settings, Some(stored))?;
        secure_listeners(settings, &config)?;
        controller_client_security(settings, &config)?;
    }
    Ok(())
}

fn secure_listeners(
    settings: &Settings,
    config: &BrokerConfig,
) -> Result<Vec<Arc<ListenerSecurity>>, SettingsError> {
    let listeners = settings.controller_listeners().map(|endpoint| {
        ListenerSecurity::new(&endpoint.name, settings.protocol(&endpoint.name), config)
            .map(Arc::new)
    });
    listeners.collect()
}

/// The file with its secrets. An SSL controller listener always requires a certificate.
fn listener_config(
    settings: &Settings,
    stored: Option<&BrokerConfig>,
) -> Result<BrokerConfig, SettingsError> {
    let mut config = with_secrets(&settings.file())?;
    for endpoint in settings.controller_listeners() {
        if settings.protocol(&endpoint.name) == SecurityProtocol::Ssl {
            let key = format!(
                "listener.name.{}.ssl.client.auth",
                endpoint.name.to_lowercase()
            );
            config.file.insert(key, "required".into());
        }
    }
    if let Some(stored) = stored
        && let Some(path) = stored.dynamic.get(CRL)
        && is_checked(stored, CRL, path)
        && reason_to_ignore(stored, CRL, path).is_none()
    {
        config.file.insert(CRL.to_owned(), path.clone());
    }
    Ok(config)
}

#[async_trait]
impl ConnectionGuard for ControllerGuard {
    async fn accept(
        &self,
        stream: TcpStream,
        listener: usize,
        image: CurrentImage,
    ) -> io::Result<SecuredConnection> {
        let listener = self
            .listeners
            .get(listener)
            .ok_or(io::ErrorKind::NotFound)?;
        greeting::accept(stream, listener, &self.rules, &image).await
    }

    async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<SecuredConnection> {
        let client = self.client.load_full();
        // Fetches a token, which may take longer than the handshakes.
        client
            .login()
            .await
            .map_err(|reason| refused(format!("no token: {reason}")))?;
        let (stream, certificate) = match client.tls() {
            Some(tls) => {
                let (stream, certificate) =
                    timeout(TLS_TIMEOUT, tls.connect_with_certificate(stream, host)).await??;
                (stream, Some(certificate))
            }
            None => (Stream::Plain(stream), None),
        };
        let authenticated = timeout(SASL_TIMEOUT, authenticate(stream, host, &client)).await?;
        let (stream, renew_at) = authenticated.map_err(|error| match error {
            ClientError::Io { source, .. } => source,
            error => refused(error),
        })?;
        let client = self.client.clone();
        Ok(SecuredConnection {
            stream,
            peer: Arc::new(DialledController {
                client,
                certificate,
            }),
            renew_at,
        })
    }
}

fn refused(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}

/// Takes over certificates, passwords and token keys that have changed.
pub async fn follow_controllers(
    guard: Arc<ControllerGuard>,
    settings: Settings,
    quorum: Arc<Quorum>,
    stop: CancellationToken,
) {
    let settings = Arc::new(settings);
    let files = async {
        loop {
            let stored = node_config(&settings, &quorum.image());
            let (guard, settings) = (guard.clone(), settings.clone());
            let following = tokio::task::spawn_blocking(move || guard.follow(&settings, &stored));
            if let Ok(Err(error)) = following.await {
                tracing::warn!(%error, "the settings of the controller listeners stay as they were");
            }
            tokio::time::sleep(LOOK).await;
        }
    };
    let keys = join_all(guard.listeners.iter().map(|listener| follow_keys(listener)));
    stop.run_until_cancelled(async { tokio::join!(files, keys) })
        .await;
}
