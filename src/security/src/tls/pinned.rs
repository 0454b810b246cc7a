//! Whom TLS trusts: chains to a trusted authority, by the library's own rules; and, as in Java, a certificate that is itself in the
//! trust store, such as one that signed itself.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate, X509Version};

use super::version1::as_version3;

/// The certificates of a trust store.
#[derive(Clone, Debug)]
pub(super) struct Pinned(pub Arc<[CertificateDer<'static>]>);

impl Pinned {
    /// Accepts a certificate of the trust store within its time, unless it is revoked; for any other the library's verdict counts.
    fn or(&self, verdict: Error, certificate: &[u8], now: UnixTime) -> Result<(), Error> {
        let is_revoked = verdict == CertificateError::Revoked.into();
        if is_revoked || !self.0.iter().any(|known| known.as_ref() == certificate) {
            return Err(verdict);
        }
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| verdict.clone())?;
        let now = i64::try_from(now.as_secs()).ok();
        let now = now.and_then(|now| ASN1Time::from_timestamp(now).ok());
        let validity = parsed.validity();
        match now {
            Some(now) if now < validity.not_before => Err(CertificateError::NotValidYet.into()),
            Some(now) if now <= validity.not_after => Ok(()),
            _ => Err(CertificateError::Expired.into()),
        }
    }
}

/// Whether a certificate of a trust store may issue others. The library takes every entry for a CA,
/// so the owner of a trusted client certificate could issue one for any name. As in Java, version 1
/// cannot say, and counts as a CA.
pub(super) fn may_issue(certificate: &[u8]) -> bool {
    X509Certificate::from_der(certificate).is_ok_and(|(_, parsed)| {
        let signs = parsed.key_usage();
        let signs = signs.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        parsed.version() != X509Version::V3 || parsed.is_ca() && signs
    })
}

/// The library does not read the key usage of an end entity.
fn may_sign(certificate: &[u8]) -> bool {
    X509Certificate::from_der(certificate).is_ok_and(|(_, parsed)| {
        let usage = parsed.key_usage();
        usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.digital_signature()))
    })
}

/// How a client checks its server.
#[derive(Debug)]
pub(super) struct ServerCheck {
    pub library: Arc<WebPkiServerVerifier>,
    pub pinned: Pinned,
    /// `ssl.endpoint.identification.algorithm` is `https`: the certificate must name the host.
    pub checks_host: bool,
}

impl ServerCertVerifier for ServerCheck {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsable = as_version3(end_entity);
        let found = self.library.verify_server_cert(
            &parsable,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );
        let verdict = match found {
            Ok(verified) => return Ok(verified),
            // The chain was found good before the name was looked at.
            Err(Error::InvalidCertificate(
                error @ (CertificateError::NotValidForName
                | CertificateError::NotValidForNameContext { .. }),
            )) => {
                return if self.checks_host {
                    Err(error.into())
                } else {
                    Ok(ServerCertVerified::assertion())
                };
            }
            Err(verdict) => verdict,
        };
        self.pinned.or(verdict, end_entity, now)?;
        if self.checks_host {
            verify_server_name(&ParsedCertificate::try_from(&parsable)?, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.library
            .verify_tls12_signature(message, &as_version3(cert), dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.library
            .verify_tls13_signature(message, &as_version3(cert), dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.library.supported_verify_schemes()
    }
}

/// How a server checks its clients.
#[derive(Debug)]
pub(super) struct ClientCheck {
    pub library: Arc<dyn ClientCertVerifier>,
    pub pinned: Pinned,
}

impl ClientCertVerifier for ClientCheck {
    fn offer_client_auth(&self) -> bool {
        self.library.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.library.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.library.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let library = &self.library;
        let found = library.verify_client_cert(&as_version3(end_entity), intermediates, now);
        let found = found.and_then(|verified| {
            let verified = may_sign(end_entity).then_some(verified);
            verified.ok_or(CertificateError::InvalidPurpose.into())
        });
        found.or_else(|verdict| {
            self.pinned.or(verdict, end_entity, now)?;
            Ok(ClientCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.library
            .verify_tls12_signature(message, &as_version3(cert), dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.library
            .verify_tls13_signature(message, &as_version3(cert), dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.library.supported_verify_schemes()
    }
}
