//! The properties of TLS with the files that they name, as they are now.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::CertificateRevocationListDer;
use rustls::server::VerifierBuilderError;
use strandline_types::Secret;

use super::TlsError;
use super::pinned::{Pinned, may_issue};
use super::stores::{self, Identity};
use crate::files::read_limited;

/// Looks a property up by its name, for one listener or one client. Empty values are as good as none.
pub type Properties<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A key, its certificates and the authorities that are trusted, all in PEM: where no key store and no trust store is configured. Made
/// by the process itself, and no property of anybody's file.
pub const OWN_KEY: &str = "strandline.own.key";
pub const OWN_CHAIN: &str = "strandline.own.certificate.chain";
pub const OWN_AUTHORITY: &str = "strandline.own.authority";

/// A file of certificate revocation lists (RFC 5280, 5).
const REVOKED: &str = "strandline.ssl.crl.location";

const READ: [&str; 18] = [
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.key.password",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.certificates",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.endpoint.identification.algorithm",
    "ssl.principal.mapping.rules",
    "ssl.engine.factory.class",
    REVOKED,
    OWN_KEY,
    OWN_CHAIN,
    OWN_AUTHORITY,
];

/// Everything that TLS is configured by. Sources are equal when they lead to the same.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsSource {
    properties: BTreeMap<&'static str, Secret>,
    pub(super) key_store: Option<Vec<u8>>,
    pub(super) trust_store: Option<Vec<u8>>,
    revoked: Option<Vec<u8>>,
}

impl fmt::Debug for TlsSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSource").finish_non_exhaustive()
    }
}

impl TlsSource {
    /// Reads the files: a few milliseconds.
    pub fn read(properties: Properties<'_>) -> Result<Self, TlsError> {
        let given = READ.into_iter().filter_map(|key| {
            let value = properties(key)?;
            Some((key, Secret::new(value)))
        });
        let properties: BTreeMap<_, _> = given.collect();
        let file = |key: &str| {
            let path = properties.get(key).map(Secret::expose);
            let path = path.filter(|path| !path.is_empty());
            path.map(|path| read_file(key, Path::new(path))).transpose()
        };
        Ok(Self {
            key_store: file("ssl.keystore.location")?,
            trust_store: file("ssl.truststore.location")?,
            revoked: file(REVOKED)?,
            properties,
        })
    }

    /// A property's value, unless it is empty.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        let value = self.properties.get(key).map(Secret::expose);
        value.filter(|value| !value.trim().is_empty())
    }

    /// Whether a property was given as an empty text, which switches some things off.
    pub(super) fn is_emptied(&self, key: &str) -> bool {
        let value = self.properties.get(key).map(Secret::expose);
        value.is_some_and(|value| value.trim().is_empty())
    }

    pub(super) fn list(&self, key: &str) -> impl Iterator<Item = &str> {
        let value = self.get(key).unwrap_or_default();
        value
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
    }
}

fn read_file(property: &str, path: &Path) -> Result<Vec<u8>, TlsError> {
    let failed = |reason: String| TlsError::new(property, format!("{}: {reason}", path.display()));
    read_limited(path).map_err(failed)
}

impl TlsSource {
    /// The key and certificates of this side: from a file, or from the properties themselves (KIP-651).
    pub(super) fn identity(&self) -> Result<Option<Identity>, TlsError> {
        const LOCATION: &str = "ssl.keystore.location";
        const CHAIN: &str = "ssl.keystore.certificate.chain";
        const KEY: &str = "ssl.keystore.key";
        let key_password = self.get("ssl.key.password");
        let (property, bytes) = match (&self.key_store, self.get(CHAIN), self.get(KEY)) {
            (None, None, None) => match (self.get(OWN_CHAIN), self.get(OWN_KEY)) {
                (Some(chain), Some(key)) => (OWN_KEY, format!("{chain}\n{key}").into_bytes()),
                _ => return Ok(None),
            },
            (Some(file), None, None) => (LOCATION, file.clone()),
            (None, Some(chain), Some(key)) => (KEY, format!("{chain}\n{key}").into_bytes()),
            (None, Some(_), None) => return Err(TlsError::new(KEY, "missing beside the chain")),
            (None, None, Some(_)) => return Err(TlsError::new(CHAIN, "missing beside the key")),
            (Some(_), ..) => {
                return Err(TlsError::new(
                    LOCATION,
                    "given beside a key in the properties",
                ));
            }
        };
        let password = self.get("ssl.keystore.password");
        let found = stores::identity(&bytes, password, key_password);
        found.map(Some).map_err(|e| TlsError::new(property, e))
    }

    /// The certificates that this side trusts; `None` where nothing was said.
    pub(super) fn trusted(&self) -> Result<Option<Trusted>, TlsError> {
        const LOCATION: &str = "ssl.truststore.location";
        const TEXT: &str = "ssl.truststore.certificates";
        let (property, bytes) = match (&self.trust_store, self.get(TEXT)) {
            (None, None) => match self.get(OWN_AUTHORITY) {
                Some(text) => (OWN_AUTHORITY, text.as_bytes()),
                None => return Ok(None),
            },
            (Some(file), None) => (LOCATION, file.as_slice()),
            (None, Some(text)) => (TEXT, text.as_bytes()),
            (Some(_), Some(_)) => {
                return Err(TlsError::new(
                    LOCATION,
                    "given beside ssl.truststore.certificates",
                ));
            }
        };
        let password = self.get("ssl.truststore.password");
        let certificates = stores::trusted(bytes, password);
        let certificates = certificates.map_err(|e| TlsError::new(property, e))?;
        let mut roots = RootCertStore::empty();
        let (_, unreadable) = roots.add_parsable_certificates(certificates.iter().cloned());
        if unreadable > 0 {
            let reason = format!(
                "{unreadable} of {} certificates are corrupt",
                certificates.len()
            );
            return Err(TlsError::new(property, reason));
        }
        // Without its key an entry verifies no signature. Its name still tells clients what to send.
        for (root, certificate) in roots.roots.iter_mut().zip(&certificates) {
            if !may_issue(certificate) {
                root.subject_public_key_info = Vec::new().into();
            }
        }
        Ok(Some(Trusted {
            roots: Arc::new(roots),
            pinned: Pinned(certificates.into()),
        }))
    }

    /// An authority without a list has revoked nothing. A list stays in force after its `nextUpdate`.
    pub(super) fn revocation_lists(
        &self,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
        let lists = self.revoked.as_deref().map(stores::revocation_lists);
        let lists = lists.transpose().map_err(|e| TlsError::new(REVOKED, e))?;
        Ok(lists.unwrap_or_default())
    }
}

/// Names the property that a verifier cannot be built from.
pub(super) fn unusable_verifier(error: VerifierBuilderError) -> TlsError {
    match error {
        VerifierBuilderError::InvalidCrl(_) => TlsError::new(REVOKED, error),
        _ => TlsError::new("ssl.truststore.location", error),
    }
}

/// A trust store in both forms that are needed.
pub(super) struct Trusted {
    pub roots: Arc<RootCertStore>,
    pub pinned: Pinned,
}
