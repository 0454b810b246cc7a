//! TLS by Kafka's `ssl.*` properties, for servers and clients.
//!
//! [`TlsSource`] reads the properties and the files that they name; two sources that are equal lead to the same connections, so a
//! certificate that was renewed is found by reading again. [`server::ServerTls`] and [`client::ClientTls`] are made from a source.

pub mod client;
mod client_certificate;
mod connection;
mod distinguished_name;
mod encrypted_key;
mod java_store;
mod options;
mod pem;
mod pinned;
pub mod principal_rules;
pub mod server;
mod socket;
mod source;
mod stores;
mod version1;
mod weaknesses;

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use thiserror::Error;

pub use client_certificate::ClientCertificate;
pub use connection::{TlsConnection, Wake};
pub use distinguished_name::subject_name;
pub use source::{OWN_AUTHORITY, OWN_CHAIN, OWN_KEY, Properties, TlsSource};
pub use weaknesses::{Weakness, WeaknessKind};

/// A property that TLS cannot begin with. Neither field has a secret.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{property}: {reason}")]
pub struct TlsError {
    pub property: String,
    pub reason: String,
}

impl TlsError {
    fn new(property: &str, reason: impl ToString) -> Self {
        Self {
            property: property.to_owned(),
            reason: reason.to_string(),
        }
    }
}

/// One provider for the whole process, whatever others have installed.
fn provider() -> Arc<CryptoProvider> {
    let mut provider = aws_lc_rs::default_provider();
    provider.signature_verification_algorithms.all = version1::algorithms();
    Arc::new(provider)
}
