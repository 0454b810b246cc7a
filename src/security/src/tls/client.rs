//! The client's side of TLS.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, Error, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::pinned::{Pinned, ServerCheck};
use super::server::ServerTls;
use super::socket::Socket;
use super::source::{Trusted, unusable_verifier};
use super::{TlsConnection, TlsError, TlsSource, options};
use crate::stream::Stream;

/// A client's side of TLS. Clones share the sessions that can be resumed.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    verifier: Arc<ServerCheck>,
}

/// The certificate of a connected server. A connection may outlive it.
pub struct ServerCertificate {
    chain: Vec<CertificateDer<'static>>,
    host: ServerName<'static>,
}

impl ClientTls {
    pub fn new(source: &TlsSource) -> Result<Self, TlsError> {
        let Trusted { roots, pinned } = match source.trusted()? {
            Some(trusted) => trusted,
            None => public_authorities()?,
        };
        let provider = options::suites(source)?;
        let library = WebPkiServerVerifier::builder_with_provider(roots, provider.clone())
            .with_crls(source.revocation_lists()?)
            .allow_unknown_revocation_status()
            .build()
            .map_err(unusable_verifier)?;
        let verifier = Arc::new(ServerCheck {
            library,
            pinned,
            checks_host: !source.is_emptied("ssl.endpoint.identification.algorithm"),
        });
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&options::versions(source)?)
            .map_err(|e| TlsError::new("ssl.cipher.suites", e))?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone());
        let config = match source.identity()? {
            None => builder.with_no_client_auth(),
            Some(identity) => {
                let certified = identity.certified(&provider);
                let certified = certified.map_err(|e| TlsError::new("ssl.keystore.location", e))?;
                builder.with_client_cert_resolver(Arc::new(certified))
            }
        };
        Ok(Self {
            config: Arc::new(config),
            verifier,
        })
    }

    /// Begins TLS. The server's certificate must name `host`: a name, or an address with or without brackets.
    pub async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<Stream> {
        let (stream, _) = self.connect_with_certificate(stream, host).await?;
        Ok(stream)
    }

    /// The same, with the certificate that [`Self::check`] verifies later.
    pub async fn connect_with_certificate(
        &self,
        stream: TcpStream,
        host: &str,
    ) -> io::Result<(Stream, ServerCertificate)> {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned());
        let host = name.map_err(|_| io::Error::other(format!("{host} is no name of a host")))?;
        let connector = TlsConnector::from(self.config.clone());
        let stream = connector.connect(host.clone(), Socket::new(stream)).await?;
        let chain = stream
            .get_ref()
            .1
            .peer_certificates()
            .unwrap_or_default()
            .to_vec();
        Ok((
            Stream::Tls(TlsConnection::new(stream)),
            ServerCertificate { chain, host },
        ))
    }

    /// Fails if the certificate has expired or was revoked since the handshake. A CA that has left
    /// the trust store ends nothing, so connections survive the rotation of a CA.
    pub fn check(&self, certificate: &ServerCertificate) -> Result<(), &'static str> {
        let Some((leaf, intermediates)) = certificate.chain.split_first() else {
            return Ok(());
        };
        let (host, now) = (&certificate.host, UnixTime::now());
        match self
            .verifier
            .verify_server_cert(leaf, intermediates, host, &[], now)
        {
            Err(Error::InvalidCertificate(CertificateError::Revoked)) => {
                Err("the server's certificate is revoked (strandline.ssl.crl.location)")
            }
            Err(Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            )) => Err("the server's certificate has expired"),
            _ => Ok(()),
        }
    }

    /// Whether this client would accept a server's certificate, whatever the server's host.
    pub fn trusts(&self, server: &ServerTls) -> bool {
        let verifier = ServerCheck {
            library: self.verifier.library.clone(),
            pinned: self.verifier.pinned.clone(),
            checks_host: false,
        };
        let host = ServerName::from(Ipv4Addr::LOCALHOST);
        server
            .chain
            .split_first()
            .is_some_and(|(leaf, intermediates)| {
                verifier
                    .verify_server_cert(leaf, intermediates, &host, &[], UnixTime::now())
                    .is_ok()
            })
    }

    /// For HTTP clients.
    pub fn config(&self) -> ClientConfig {
        ClientConfig::clone(&self.config)
    }
}

/// The authorities that this machine trusts, for clients that were not given any.
fn public_authorities() -> Result<Trusted, TlsError> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let reason = "missing, and this machine has no certificates of public CAs";
        return Err(TlsError::new("ssl.truststore.location", reason));
    }
    Ok(Trusted {
        roots: Arc::new(roots),
        pinned: Pinned(Arc::from([])),
    })
}
