//! Protocol versions and cipher suites by the names that Java has for them.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::{TlsError, TlsSource, provider};

const PROTOCOLS: &str = "ssl.enabled.protocols";
const SUITES: &str = "ssl.cipher.suites";

fn version(name: &str) -> Option<&'static SupportedProtocolVersion> {
    match name {
        "TLSv1.3" => Some(&TLS13),
        "TLSv1.2" => Some(&TLS12),
        _ => None,
    }
}

/// The supported entries of `ssl.enabled.protocols`; versions before TLS 1.2 are broken and are not there.
pub(super) fn versions(
    source: &TlsSource,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    if source.list(PROTOCOLS).next().is_none() {
        return Ok(vec![&TLS13, &TLS12]);
    }
    let versions: Vec<_> = source.list(PROTOCOLS).filter_map(version).collect();
    if versions.is_empty() {
        return Err(TlsError::new(
            PROTOCOLS,
            "names neither TLSv1.2 nor TLSv1.3",
        ));
    }
    Ok(versions)
}

/// Java's and IANA's name of a suite: `TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256`, `TLS_AES_128_GCM_SHA256`.
fn name(suite: &SupportedCipherSuite) -> String {
    let name = format!("{:?}", suite.suite());
    name.replacen("TLS13_", "TLS_", 1)
}

fn suite(provider: &CryptoProvider, wanted: &str) -> Option<SupportedCipherSuite> {
    let mut all = provider.cipher_suites.iter();
    all.find(|suite| name(suite) == wanted).copied()
}

/// The provider with the supported suites of `ssl.cipher.suites`, in that order; with all of them where the list is empty.
pub(super) fn suites(source: &TlsSource) -> Result<Arc<CryptoProvider>, TlsError> {
    let all = provider();
    if source.list(SUITES).next().is_none() {
        return Ok(all);
    }
    let chosen = source.list(SUITES).filter_map(|wanted| suite(&all, wanted));
    let chosen: Vec<_> = chosen.collect();
    if chosen.is_empty() {
        let known: Vec<String> = all.cipher_suites.iter().map(name).collect();
        return Err(TlsError::new(
            SUITES,
            format!("names none of {}", known.join(", ")),
        ));
    }
    Ok(Arc::new(CryptoProvider {
        cipher_suites: chosen,
        ..(*all).clone()
    }))
}

/// The entries of each list that are left out.
pub(super) fn unsupported(source: &TlsSource) -> [(&'static str, Vec<&str>); 2] {
    let all = provider();
    let versions = source
        .list(PROTOCOLS)
        .filter(|name| version(name).is_none());
    let suites = source
        .list(SUITES)
        .filter(|name| suite(&all, name).is_none());
    [(PROTOCOLS, versions.collect()), (SUITES, suites.collect())]
}
