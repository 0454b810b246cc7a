//! The server's side of TLS.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, WebPkiClientVerifier};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::pinned::ClientCheck;
use super::principal_rules::PrincipalRules;
use super::socket::Socket;
use super::source::unusable_verifier;
use super::{
    ClientCertificate, TlsConnection, TlsError, TlsSource, distinguished_name, options,
    subject_name,
};
use crate::principal::Principal;
use crate::stream::Stream;

/// Whether clients show a certificate (`ssl.client.auth`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientCertificates {
    None,
    Requested,
    Required,
}

/// TLS of one listener.
#[derive(Clone)]
pub struct ServerTls {
    config: Arc<ServerConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
    rules: PrincipalRules,
    names: Names,
    pub(super) chain: Vec<CertificateDer<'static>>,
}

/// A client after its handshake.
pub struct Accepted {
    pub stream: Stream,
    /// The user of the certificate; `None` if no rule maps the certificate to a user.
    pub principal: Option<Principal>,
    pub certificate: Option<Arc<ClientCertificate>>,
}

/// Names that a certificate may lose when it is replaced (`ssl.allow.dn.changes`, `ssl.allow.san.changes`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NameChanges {
    pub subject: bool,
    pub alternatives: bool,
}

/// Whom a certificate names.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Names {
    subject: String,
    alternatives: BTreeSet<String>,
}

impl Names {
    fn of(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let alternatives = certificate.subject_alternative_name().ok()?;
        let alternatives = alternatives.iter().flat_map(|a| &a.value.general_names);
        Some(Self {
            subject: distinguished_name::text(certificate.subject()),
            alternatives: alternatives.map(ToString::to_string).collect(),
        })
    }
}

impl ServerTls {
    pub fn new(source: &TlsSource) -> Result<Self, TlsError> {
        const LOCATION: &str = "ssl.keystore.location";
        let identity = source.identity()?;
        let identity = identity
            .ok_or_else(|| TlsError::new(LOCATION, "missing: a listener with TLS has a key"))?;
        let provider = options::suites(source)?;
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&options::versions(source)?)
            .map_err(|e| TlsError::new("ssl.cipher.suites", e))?;
        let certificates = match source.get("ssl.client.auth").map_or("none", str::trim) {
            auth if auth.eq_ignore_ascii_case("required") => ClientCertificates::Required,
            auth if auth.eq_ignore_ascii_case("requested") => ClientCertificates::Requested,
            auth if auth.eq_ignore_ascii_case("none") => ClientCertificates::None,
            _ => {
                return Err(TlsError::new(
                    "ssl.client.auth",
                    "must be required, requested or none",
                ));
            }
        };
        let verifier: Arc<dyn ClientCertVerifier> = if certificates == ClientCertificates::None {
            Arc::new(NoClientAuth)
        } else {
            let property = "ssl.truststore.location";
            let trusted = source.trusted()?.ok_or_else(|| {
                let reason =
                    "missing: ssl.client.auth needs the CAs whose certificates are accepted";
                TlsError::new(property, reason)
            })?;
            let verifier =
                WebPkiClientVerifier::builder_with_provider(trusted.roots, provider.clone())
                    .with_crls(source.revocation_lists()?)
                    .allow_unknown_revocation_status();
            let verifier = if certificates == ClientCertificates::Requested {
                verifier.allow_unauthenticated()
            } else {
                verifier
            };
            let library = verifier.build().map_err(unusable_verifier)?;
            let pinned = trusted.pinned;
            Arc::new(ClientCheck { library, pinned })
        };
        let names = identity.chain.first().and_then(|c| Names::of(c));
        let names = names.ok_or_else(|| TlsError::new(LOCATION, "the certificate is corrupt"))?;
        let chain = identity.chain.clone();
        let certified = identity.certified(&provider);
        let certified = certified.map_err(|reason| TlsError::new(LOCATION, reason))?;
        let mut config = builder
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(Arc::new(certified));
        config.ticketer = Ticketer::new().map_err(|e| TlsError::new(LOCATION, e))?;
        let rules = source.get("ssl.principal.mapping.rules");
        Ok(Self {
            config: Arc::new(config),
            verifier,
            rules: PrincipalRules::parse(rules.unwrap_or("DEFAULT"))?,
            names,
            chain,
        })
    }

    pub fn config(&self) -> Arc<ServerConfig> {
        self.config.clone()
    }

    /// Begins TLS with a client. The kind of an error is `InvalidData` where the two sides do not agree.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Accepted> {
        let accepting = TlsAcceptor::from(self.config()).accept(Socket::new(stream));
        let stream = accepting.await.map_err(in_words)?;
        let (_, session) = stream.get_ref();
        let chain = session.peer_certificates().unwrap_or_default();
        let certificate = ClientCertificate::new(chain, &self.verifier);
        // A resumed session may be older than the end of its certificate.
        if let Some(Err(reason)) = certificate.as_ref().map(|known| self.check(known)) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(Accepted {
            principal: self.principal(chain.first().map(AsRef::as_ref)),
            certificate: certificate.map(Arc::new),
            stream: Stream::Tls(TlsConnection::new(stream)),
        })
    }

    /// Fails, with the reason, if the certificate has expired or was revoked since the handshake.
    pub fn check(&self, certificate: &ClientCertificate) -> Result<(), &'static str> {
        certificate.check(&self.verifier)
    }

    pub fn requires_certificates(&self) -> bool {
        self.verifier.client_auth_mandatory()
    }

    /// Without a certificate, nobody in particular.
    fn principal(&self, certificate: Option<&[u8]>) -> Option<Principal> {
        let Some(certificate) = certificate else {
            return Some(Principal::anonymous());
        };
        let user = self.rules.apply(&subject_name(certificate)?)?;
        Some(Principal::user(&user))
    }

    /// Why a certificate cannot take the place of this one while the server runs. Clients know a server by these names, so a file
    /// that was swapped by mistake must not cut them off.
    pub fn refuses(&self, next: &Self, allowed: NameChanges) -> Option<String> {
        if !allowed.subject && self.names.subject != next.names.subject {
            return Some(format!(
                "its subject is {}, and was {}",
                next.names.subject, self.names.subject
            ));
        }
        let missing: Vec<&str> = self
            .names
            .alternatives
            .difference(&next.names.alternatives)
            .map(String::as_str)
            .collect();
        (!allowed.alternatives && !missing.is_empty())
            .then(|| format!("it does not name {} any more", missing.join(", ")))
    }
}

/// The library tells which part of a message is wrong. Mostly, the client speaks another protocol.
fn in_words(error: io::Error) -> io::Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    match inner {
        Some(rustls::Error::InvalidMessage(_)) => {
            io::Error::new(error.kind(), "the client does not speak TLS")
        }
        _ => error,
    }
}
