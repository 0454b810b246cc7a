//! Finds the parts of a TLS configuration that peers will refuse, before a peer connects.

use x509_parser::oid_registry::{
    OID_PKCS1_MD5WITHRSAENC, OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA,
};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

use super::{TlsError, TlsSource, distinguished_name, options};

const MIN_RSA_BITS: usize = 2048;
/// `ecdsa-with-SHA1`
const ECDSA_SHA1: &str = "1.2.840.10045.4.1";
const REMEDY: &str = "make another: openssl req -x509 -newkey rsa:2048 -sha256 -noenc -days 365 -CA ca.crt -CAkey ca.key \
                      -subj /CN=NAME -addext subjectAltName=DNS:HOST -addext basicConstraints=CA:FALSE -keyout new.key -out new.crt";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WeaknessKind {
    /// No Strandline node or tool accepts the certificate of this side.
    Refused,
    /// The certificate of this side fails host name verification.
    NoHostName,
    /// A part of the configuration is unusable, and the rest works.
    Partial,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Weakness {
    pub kind: WeaknessKind,
    pub finding: TlsError,
}

impl TlsSource {
    /// The weaknesses of a server's configuration. A store that cannot be read is an error elsewhere.
    pub fn weaknesses(&self) -> Vec<Weakness> {
        let mut found = Vec::new();
        let mut note = |kind, property: &str, reason: String| {
            let finding = TlsError::new(property, reason);
            found.push(Weakness { kind, finding });
        };
        for (property, entries) in options::unsupported(self) {
            if !entries.is_empty() {
                let reason = format!("not supported, and left out: {}", entries.join(", "));
                note(WeaknessKind::Partial, property, reason);
            }
        }
        let chain = self
            .identity()
            .ok()
            .flatten()
            .map(|identity| identity.chain);
        let chain = chain.unwrap_or_default();
        for (index, certificate) in chain.iter().filter_map(|der| parsed(der)).enumerate() {
            const KEY: &str = "ssl.keystore.location";
            if let Some(flaw) = short_key(&certificate).or_else(|| weak_signature(&certificate)) {
                note(WeaknessKind::Refused, KEY, described(&certificate, &flaw));
            } else if index == 0 && !matches!(certificate.subject_alternative_name(), Ok(Some(_))) {
                let flaw = "has no subjectAltName, and a host named only in the CN fails host name verification";
                note(WeaknessKind::NoHostName, KEY, described(&certificate, flaw));
            }
        }
        let trusted = self
            .trusted()
            .ok()
            .flatten()
            .map(|trusted| trusted.pinned.0);
        for certificate in trusted
            .iter()
            .flat_map(|all| all.iter())
            .filter_map(|der| parsed(der))
        {
            if let Some(flaw) = short_key(&certificate) {
                note(
                    WeaknessKind::Partial,
                    "ssl.truststore.location",
                    described(&certificate, &flaw),
                );
            }
        }
        found
    }
}

/// Why the key of a certificate cannot be loaded.
pub(super) fn unusable_key(certificate: &[u8], error: &rustls::Error) -> String {
    let Some(certificate) = parsed(certificate) else {
        return "the certificate is corrupt".into();
    };
    let flaw = short_key(&certificate).unwrap_or_else(|| format!("cannot be used ({error})"));
    described(&certificate, &flaw)
}

fn parsed(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der)
        .ok()
        .map(|(_, parsed)| parsed)
}

fn described(certificate: &X509Certificate<'_>, flaw: &str) -> String {
    let subject = distinguished_name::text(certificate.subject());
    format!("the certificate {subject} {flaw}; {REMEDY}")
}

fn short_key(certificate: &X509Certificate<'_>) -> Option<String> {
    let Ok(PublicKey::RSA(key)) = certificate.public_key().parsed() else {
        return None;
    };
    let bits = key.key_size();
    (bits < MIN_RSA_BITS)
        .then(|| format!("has an RSA key of {bits} bits, and the minimum is {MIN_RSA_BITS}"))
}

/// The signature of a self-signed certificate is never verified.
fn weak_signature(certificate: &X509Certificate<'_>) -> Option<String> {
    let algorithm = &certificate.signature_algorithm.algorithm;
    let weak = [
        OID_PKCS1_MD5WITHRSAENC,
        OID_PKCS1_SHA1WITHRSA,
        OID_SHA1_WITH_RSA,
    ];
    let is_weak = weak.contains(algorithm) || algorithm.to_id_string() == ECDSA_SHA1;
    let is_verified = certificate.subject() != certificate.issuer();
    (is_weak && is_verified).then(|| "is signed with SHA-1 or MD5, which is refused".into())
}
