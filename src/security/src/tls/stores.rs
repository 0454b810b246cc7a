//! Key stores and trust stores: PEM, PKCS #12 and JKS, told apart by their first bytes and not by `ssl.keystore.type`, as Java does too.

use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, PrivatePkcs1KeyDer,
    PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::encrypted_key::decrypted;
use super::java_store::JavaStore;
use super::pem::{Section, sections};
use super::version1::as_version3;
use super::weaknesses::unusable_key;

/// A certificate with the chain up to its authority, and the key that belongs to it.
#[derive(Debug)]
pub(super) struct Identity {
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
}

impl Identity {
    /// The identity as rustls presents it, if the key is usable and belongs to the certificate.
    pub fn certified(self, provider: &CryptoProvider) -> Result<SingleCertAndKey, String> {
        let leaf = self.chain.first().ok_or("no certificate")?;
        let parsable = vec![as_version3(leaf).into_owned()];
        let certified = CertifiedKey::from_der(parsable, self.key, provider);
        let mut certified = certified.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                "the key does not belong to the certificate".into()
            }
            error => unusable_key(leaf, &error),
        })?;
        certified.cert = self.chain;
        Ok(certified.into())
    }
}

const JKS: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const JCEKS: [u8; 4] = [0xce; 4];
/// The first byte of every PKCS #12 file: a sequence in DER.
const SEQUENCE: u8 = 0x30;

enum Form<'a> {
    Pem(Vec<Section<'a>>),
    Pkcs12(KeyStore),
    Java(JavaStore),
}

fn read<'a>(bytes: &'a [u8], password: Option<&str>) -> Result<Form<'a>, String> {
    if bytes.starts_with(&JKS) {
        return JavaStore::read(bytes, password).map(Form::Java);
    }
    if bytes.starts_with(&JCEKS) {
        return Err(
            "the file is a JCEKS store, which only Java reads; convert it: keytool -importkeystore -srckeystore FILE \
             -destkeystore FILE.p12 -deststoretype PKCS12"
                .into(),
        );
    }
    if bytes.first() != Some(&SEQUENCE) {
        let text =
            std::str::from_utf8(bytes).map_err(|_| "the file is neither PEM, PKCS #12 nor JKS")?;
        return Ok(Form::Pem(sections(text)?));
    }
    let store = KeyStore::from_pkcs12(
        bytes,
        password.unwrap_or_default(),
        Pkcs12ImportPolicy::Relaxed,
    );
    store.map(Form::Pkcs12).map_err(|_| match password {
        Some(_) => "the password is wrong, or the PKCS #12 file is corrupt".into(),
        None => "the PKCS #12 file needs its password".into(),
    })
}

/// Reads a key with its certificates. `key_password` opens an encrypted key in a PEM or JKS file.
pub(super) fn identity(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Identity, String> {
    match read(bytes, password)? {
        Form::Pem(sections) => identity_of(sections, key_password),
        Form::Java(store) => {
            let (key, chain) =
                store.key_and_chain(key_password.or(password).unwrap_or_default())?;
            Ok(Identity {
                chain: chain.into_iter().map(Into::into).collect(),
                key: PrivatePkcs8KeyDer::from(key).into(),
            })
        }
        Form::Pkcs12(store) => {
            let (_, chain) = store.private_key_chain().ok_or("no private key")?;
            let certificates = chain.certs().iter();
            Ok(Identity {
                chain: certificates.map(|c| c.as_der().to_vec().into()).collect(),
                key: PrivatePkcs8KeyDer::from(chain.key().as_der().to_vec()).into(),
            })
        }
    }
}

fn identity_of(sections: Vec<Section<'_>>, password: Option<&str>) -> Result<Identity, String> {
    let mut chain = Vec::new();
    let mut key = None;
    for Section { label, der } in sections {
        let found = match label {
            "CERTIFICATE" => {
                chain.push(der.into());
                continue;
            }
            "PRIVATE KEY" => PrivatePkcs8KeyDer::from(der).into(),
            "RSA PRIVATE KEY" => PrivatePkcs1KeyDer::from(der).into(),
            "EC PRIVATE KEY" => PrivateSec1KeyDer::from(der).into(),
            "ENCRYPTED PRIVATE KEY" => {
                let password = password.ok_or("the key is encrypted: give ssl.key.password")?;
                PrivatePkcs8KeyDer::from(decrypted(&der, password)?).into()
            }
            _ => continue,
        };
        if key.replace(found).is_some() {
            return Err("more than one private key".into());
        }
    }
    if chain.is_empty() {
        return Err("no certificate".into());
    }
    let key = key.ok_or("no private key")?;
    Ok(Identity { chain, key })
}

/// Reads one revocation list in DER, or any number of them in PEM.
pub(super) fn revocation_lists(
    bytes: &[u8],
) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
    if bytes.first() == Some(&SEQUENCE) {
        return Ok(vec![bytes.to_vec().into()]);
    }
    let text = std::str::from_utf8(bytes).map_err(|_| "the file is neither PEM nor DER")?;
    let lists = sections(text)?
        .into_iter()
        .filter(|s| s.label == "X509 CRL");
    let lists: Vec<_> = lists.map(|section| section.der.into()).collect();
    if lists.is_empty() {
        return Err("no revocation list".into());
    }
    Ok(lists)
}

/// Reads the certificates that are trusted.
pub(super) fn trusted(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Vec<CertificateDer<'static>> = match read(bytes, password)? {
        Form::Pem(sections) => {
            let certificates = sections.into_iter().filter(|s| s.label == "CERTIFICATE");
            certificates.map(|section| section.der.into()).collect()
        }
        Form::Java(store) => store.certificates().map(Into::into).collect(),
        Form::Pkcs12(store) => {
            let entries = store.entries().filter_map(|(_, entry)| match entry {
                KeyStoreEntry::Certificate(certificate) => Some(certificate),
                KeyStoreEntry::PrivateKeyChain(chain) => chain.certs().first(),
                KeyStoreEntry::Secret(_) => None,
            });
            entries.map(|c| c.as_der().to_vec().into()).collect()
        }
    };
    if found.is_empty() {
        return Err("no certificate".into());
    }
    Ok(found)
}
