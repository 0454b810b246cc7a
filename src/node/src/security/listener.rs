//! One listener's demands. They follow the configuration, and the files that it names, while connections stay.

use std::io;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use strandline_metadata::config::BrokerConfig;
use strandline_security::tls::server::{Accepted, NameChanges, ServerTls};
use strandline_security::tls::{ClientCertificate, TlsError, TlsSource};
use strandline_security::{Principal, SecurityProtocol, Stream};
use strandline_types::sync::Mutex;
use tokio::net::TcpStream;

use super::SaslSettings;
use super::handshakes::Handshakes;
use super::token_keys::KnownKeys;
use crate::config::SettingsError;

pub struct ListenerSecurity {
    pub name: Arc<str>,
    pub protocol: SecurityProtocol,
    tls: ArcSwapOption<ServerTls>,
    /// The properties and files that `tls` was made from, or that were refused last.
    seen: Mutex<Option<TlsSource>>,
    sasl: ArcSwap<SaslSettings>,
    /// The keys for tokens of OAUTHBEARER.
    pub keys: KnownKeys,
    pub(super) handshakes: Handshakes,
}

impl ListenerSecurity {
    /// `config` has its secrets. The settings of the HTTP listener begin with `listener.name.http.`.
    pub fn new(
        name: &str,
        protocol: SecurityProtocol,
        config: &BrokerConfig,
    ) -> Result<Self, SettingsError> {
        let (mut tls, mut seen) = (None, None);
        if protocol.has_tls() {
            let source = read(name, config).map_err(|e| of_listener(name, e))?;
            let made = ServerTls::new(&source).map_err(|e| of_listener(name, e))?;
            (tls, seen) = (Some(Arc::new(made)), Some(source));
        }
        let sasl = SaslSettings::of(name, protocol, config)?;
        Ok(Self {
            name: name.into(),
            protocol,
            tls: ArcSwapOption::new(tls),
            seen: Mutex::new(seen),
            sasl: ArcSwap::from_pointee(sasl),
            keys: KnownKeys::default(),
            handshakes: Handshakes::default(),
        })
    }

    /// Begins TLS, where the listener has it. The kind of an error is `InvalidData` where the listener refuses the client.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Accepted> {
        let Some(tls) = self.tls.load_full() else {
            return Ok(Accepted {
                stream: Stream::Plain(stream),
                principal: Some(Principal::anonymous()),
                certificate: None,
            });
        };
        // Boxed: a connection that waits for its turn needs no memory for the handshake.
        let tls = &*tls;
        let begin = |stream| Box::pin(tls.accept(stream));
        self.handshakes.run(stream, begin).await
    }

    /// Fails, with the reason, if a client's certificate has expired or was revoked since its handshake, or has become necessary.
    pub fn check(&self, certificate: Option<&ClientCertificate>) -> Result<(), &'static str> {
        if !self.protocol.has_tls() {
            return Ok(());
        }
        match (self.tls.load().as_ref(), certificate) {
            (Some(tls), Some(certificate)) => tls.check(certificate),
            (Some(tls), None) if tls.requires_certificates() => {
                Err("the client has no certificate (ssl.client.auth)")
            }
            _ => Ok(()),
        }
    }

    pub fn tls(&self) -> Option<Arc<ServerTls>> {
        self.tls.load_full()
    }

    /// Why the certificate of `next` cannot replace this listener's while the broker runs.
    pub fn refuses(&self, next: &Self, config: &BrokerConfig) -> Option<String> {
        self.tls()?
            .refuses(&*next.tls()?, self.allowed_changes(config))
    }

    fn allowed_changes(&self, config: &BrokerConfig) -> NameChanges {
        let is_allowed = |key: &str| {
            let value = config.of_listener(&self.name, key);
            value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
        };
        NameChanges {
            subject: is_allowed("ssl.allow.dn.changes"),
            alternatives: is_allowed("ssl.allow.san.changes"),
        }
    }

    pub fn sasl(&self) -> Arc<SaslSettings> {
        self.sasl.load_full()
    }

    /// Reads the settings, which have their secrets, and the files again. A file that cannot be used is logged once, and changes nothing.
    pub fn follow(&self, config: &BrokerConfig) {
        match SaslSettings::of(&self.name, self.protocol, config) {
            Ok(sasl) => self.sasl.store(Arc::new(sasl)),
            Err(error) => {
                tracing::warn!(listener = %self.name, %error, "the SASL settings cannot be reloaded; those in use stay");
            }
        }
        let Some(current) = self.tls.load_full() else {
            return;
        };
        let mut seen = self.seen.lock();
        let next = read(&self.name, config).and_then(|source| {
            if seen.as_ref() == Some(&source) {
                return Ok(None);
            }
            let next = ServerTls::new(&source);
            *seen = Some(source);
            next.map(Some)
        });
        let listener = &self.name;
        match next {
            Ok(None) => {}
            Ok(Some(next)) => match current.refuses(&next, self.allowed_changes(config)) {
                None => {
                    self.tls.store(Some(Arc::new(next)));
                    tracing::info!(%listener, "the certificates were reloaded; new connections use them");
                }
                Some(reason) => {
                    tracing::error!(%listener, reason, "a certificate does not replace the one in use; restart the broker if it must");
                }
            },
            // A file that is being replaced may be missing for a moment.
            Err(error) => {
                tracing::warn!(%listener, %error, "the certificates cannot be reloaded; those in use stay");
            }
        }
    }
}

pub(super) fn read(name: &str, config: &BrokerConfig) -> Result<TlsSource, TlsError> {
    TlsSource::read(&|key| config.of_listener(name, key))
}

fn of_listener(name: &str, error: TlsError) -> SettingsError {
    SettingsError::Property {
        property: error.property,
        reason: format!("{} (listener {name})", error.reason),
    }
}
