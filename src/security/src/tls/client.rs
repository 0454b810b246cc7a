//! The client's side of TLS.

use std::io;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::pinned::{Pinned, ServerCheck};
use super::socket::Socket;
use super::source::{Trusted, unusable_verifier};
use super::{TlsConnection, TlsError, TlsSource, options};
use crate::stream::Stream;

/// A client's side of TLS. Clones share the sessions that can be resumed.
#[derive(Clone)]
pub struct ClientTls(Arc<ClientConfig>);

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
        let check = ServerCheck {
            library,
            pinned,
            checks_host: !source.is_emptied("ssl.endpoint.identification.algorithm"),
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&options::versions(source)?)
            .map_err(|e| TlsError::new("ssl.cipher.suites", e))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(check));
        let config = match source.identity()? {
            None => builder.with_no_client_auth(),
            Some(identity) => builder
                .with_client_auth_cert(identity.chain, identity.key)
                .map_err(|e| TlsError::new("ssl.keystore.location", e))?,
        };
        Ok(Self(Arc::new(config)))
    }

    /// Begins TLS. The server's certificate must name `host`: a name, or an address with or without brackets.
    pub async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<Stream> {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_| io::Error::other(format!("{host} is no name of a host")))?;
        let connecting = TlsConnector::from(self.0.clone()).connect(name, Socket::new(stream));
        Ok(Stream::Tls(TlsConnection::new(connecting.await?)))
    }
}

/// The authorities that this machine trusts, for clients that were not given any.
fn public_authorities() -> Result<Trusted, TlsError> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let reason = "missing, and this machine has no certificates of public authorities";
        return Err(TlsError::new("ssl.truststore.location", reason));
    }
    Ok(Trusted {
        roots: Arc::new(roots),
        pinned: Pinned(Arc::from([])),
    })
}
