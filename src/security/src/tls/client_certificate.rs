//! The certificate of a connected client. A connection may outlive it: the certificate expires, or its authority revokes it.

use std::sync::{Arc, Weak};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error};
use strandline_types::sync::Mutex;
use x509_parser::prelude::{FromDer, X509Certificate};

#[derive(Debug)]
pub struct ClientCertificate {
    end_entity: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    /// Seconds since 1970.
    not_after: u64,
    /// The last verifier whose revocation lists did not name the chain.
    checked_by: Mutex<Weak<dyn ClientCertVerifier>>,
}

impl ClientCertificate {
    /// `verifier` has accepted the chain.
    pub(super) fn new(
        chain: &[CertificateDer<'static>],
        verifier: &Arc<dyn ClientCertVerifier>,
    ) -> Option<Self> {
        let (end_entity, intermediates) = chain.split_first()?;
        let (_, parsed) = X509Certificate::from_der(end_entity).ok()?;
        Some(Self {
            end_entity: end_entity.clone(),
            intermediates: intermediates.to_vec(),
            not_after: u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0),
            checked_by: Mutex::new(Arc::downgrade(verifier)),
        })
    }

    /// Verifies signatures once for each verifier. An authority that has left the trust store ends nothing, so connections survive
    /// the rotation of an authority.
    pub(super) fn check(&self, verifier: &Arc<dyn ClientCertVerifier>) -> Result<(), &'static str> {
        let now = UnixTime::now();
        if now.as_secs() > self.not_after {
            return Err("the client's certificate has expired");
        }
        let mut checked_by = self.checked_by.lock();
        if std::ptr::addr_eq(checked_by.as_ptr(), Arc::as_ptr(verifier))
            || !verifier.offer_client_auth()
        {
            return Ok(());
        }
        let verdict = verifier.verify_client_cert(&self.end_entity, &self.intermediates, now);
        if let Err(Error::InvalidCertificate(CertificateError::Revoked)) = verdict {
            return Err("the client's certificate is revoked (strandline.ssl.crl.location)");
        }
        *checked_by = Arc::downgrade(verifier);
        Ok(())
    }
}
