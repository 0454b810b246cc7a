//! CA certificates, of the system and of `AWS_CA_BUNDLE`: HTTPS needs them, and a store at an `http://` endpoint works without.

use std::sync::LazyLock;

use object_store::Certificate;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::transport::is_plain_http;
use super::{RemoteStoreConfig, StoreError};

static ARE_INSTALLED: LazyLock<bool> =
    LazyLock::new(|| !rustls_native_certs::load_native_certs().certs.is_empty());

/// Without any, an HTTP client can only be built with an empty trust store.
pub(super) fn are_installed() -> bool {
    *ARE_INSTALLED
}

/// Refuses a store that is reached over HTTPS on a system without CA certificates. `endpoint` is
/// the one in effect, from a property or from the environment.
pub(super) fn check(config: &RemoteStoreConfig, endpoint: Option<&str>) -> Result<(), StoreError> {
    if is_plain_http(endpoint) || are_installed() {
        return Ok(());
    }
    Err(StoreError::Url(format!(
        "{} needs HTTPS, and this system has no CA certificates: install ca-certificates, or set SSL_CERT_FILE",
        config.url
    )))
}

/// The file that `AWS_CA_BUNDLE` names.
pub(super) struct CaBundle {
    pub pem: Vec<u8>,
    pub roots: Vec<Certificate>,
}

impl CaBundle {
    pub(super) const VARIABLE: &str = "AWS_CA_BUNDLE";

    /// Parses every certificate: AWS's SDK would panic on a bad one.
    pub(super) fn read(path: &str) -> Result<Self, StoreError> {
        let failed = |reason: &dyn std::fmt::Display| StoreError::Property {
            property: Self::VARIABLE,
            reason: format!("{path}: {reason}"),
        };
        let pem = std::fs::read(path).map_err(|e| failed(&e))?;
        let mut roots = Vec::new();
        for der in CertificateDer::pem_slice_iter(&pem) {
            let der = der.map_err(|e| failed(&e))?;
            roots.push(Certificate::from_der(&der).map_err(|e| failed(&e))?);
            RootCertStore::empty().add(der).map_err(|e| failed(&e))?;
        }
        if roots.is_empty() {
            return Err(failed(&"the file has no PEM certificate"));
        }
        Ok(Self { pem, roots })
    }
}
