//! Key stores and trust stores: PEM and PKCS #12, told apart by their first bytes and not by `ssl.keystore.type`, as Java does too.

use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use pkcs8::pkcs5::pbes2::Kdf;
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, PrivatePkcs1KeyDer,
    PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use super::pem::{Section, sections};

/// A certificate with the chain up to its authority, and the key that belongs to it.
#[derive(Debug)]
pub(super) struct Identity {
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
}

impl Clone for Identity {
    fn clone(&self) -> Self {
        Self {
            chain: self.chain.clone(),
            key: self.key.clone_key(),
        }
    }
}

/// The first bytes of Java's own key stores: JKS and JCEKS.
const JAVA_STORES: [[u8; 4]; 2] = [[0xfe, 0xed, 0xfe, 0xed], [0xce, 0xce, 0xce, 0xce]];
/// The first byte of every PKCS #12 file: a sequence in DER.
const SEQUENCE: u8 = 0x30;

/// The most memory that scrypt may fill to decrypt a key. OpenSSL's keys need 16 MiB.
const MOST_SCRYPT_BYTES: u128 = 256 << 20;
/// The most iterations of PBKDF2: a few seconds. OpenSSL's keys need 2 048.
const MOST_ITERATIONS: u32 = 10_000_000;

enum Form<'a> {
    Pem(Vec<Section<'a>>),
    Pkcs12(KeyStore),
}

fn read<'a>(bytes: &'a [u8], password: Option<&str>) -> Result<Form<'a>, String> {
    if JAVA_STORES.iter().any(|magic| bytes.starts_with(magic)) {
        return Err(
            "the file is a Java key store (JKS), which only Java reads; convert it: keytool -importkeystore -srckeystore FILE \
             -destkeystore FILE.p12 -deststoretype PKCS12"
                .into(),
        );
    }
    if bytes.first() != Some(&SEQUENCE) {
        let text =
            std::str::from_utf8(bytes).map_err(|_| "the file is neither PEM nor PKCS #12")?;
        return Ok(Form::Pem(sections(text)?));
    }
    let password = password.ok_or("a PKCS #12 file needs its password")?;
    let store = KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Relaxed);
    store
        .map(Form::Pkcs12)
        .map_err(|_| "the password is wrong, or the PKCS #12 file is damaged".into())
}

/// Reads a key with its certificates. `key_password` opens an encrypted key in a PEM file.
pub(super) fn identity(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Identity, String> {
    match read(bytes, password)? {
        Form::Pem(sections) => identity_of(sections, key_password),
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

/// A key in PKCS #8 that was encrypted with a password.
fn decrypted(der: &[u8], password: &str) -> Result<Vec<u8>, String> {
    let encrypted = pkcs8::EncryptedPrivateKeyInfoRef::try_from(der)
        .map_err(|_| "the encrypted key is damaged")?;
    let scheme = encrypted.encryption_algorithm.pbes2();
    if scheme.is_some_and(|scheme| is_too_costly(&scheme.kdf)) {
        return Err("the key asks for too much memory or time to be decrypted".into());
    }
    let key = encrypted
        .decrypt(password)
        .map_err(|_| "the key cannot be decrypted: ssl.key.password is wrong")?;
    Ok(key.as_bytes().to_vec())
}

fn is_too_costly(derivation: &Kdf) -> bool {
    let bytes = derivation.scrypt().map_or(0, |scrypt| {
        let blocks = u128::from(scrypt.block_size) * u128::from(scrypt.parallelization);
        128 * blocks * u128::from(scrypt.cost_parameter)
    });
    let iterations = derivation.pbkdf2().map_or(0, |p| p.iteration_count);
    bytes > MOST_SCRYPT_BYTES || iterations > MOST_ITERATIONS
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
