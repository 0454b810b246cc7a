//! JKS files, read by the `jks` crate. The crate allocates from the lengths in a file and indexes
//! into keys without checks, so the file's structure is verified first.

use bytes::Buf;
use jks::{KeyStore, KeyStoreError, KeyStoreOptions};
use pkcs8::der::Decode;
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;

const CORRUPT: &str = "the JKS file is corrupt";
const VERSION: u32 = 2;
const KEY_ENTRY: u32 = 1;

pub(super) struct JavaStore(KeyStore);

impl JavaStore {
    /// Without a password the file's checksum is not verified, as in Java.
    pub fn read(bytes: &[u8], password: Option<&str>) -> Result<Self, String> {
        check_structure(bytes).ok_or(CORRUPT)?;
        let mut store = KeyStore::with_options(KeyStoreOptions {
            ordered_aliases: true,
            case_exact_aliases: true,
            ..KeyStoreOptions::default()
        });
        match store.load(bytes, &latin1(password.unwrap_or_default())?) {
            Err(KeyStoreError::InvalidDigest) if password.is_some() => {
                Err("the password is wrong, or the JKS file is corrupt".into())
            }
            Ok(()) | Err(KeyStoreError::InvalidDigest) => Ok(Self(store)),
            Err(_) => Err(CORRUPT.into()),
        }
    }

    /// The first key by alias, in PKCS #8, and its certificates.
    pub fn key_and_chain(&self, password: &str) -> Result<(Vec<u8>, Vec<Vec<u8>>), String> {
        let mut aliases = self.0.aliases().into_iter();
        let alias = aliases.find(|alias| self.0.is_private_key_entry(alias));
        let entry = self
            .0
            .get_private_key_entry(&alias.ok_or("no private key")?, &latin1(password)?);
        let entry = entry.map_err(|_| "the key cannot be decrypted: ssl.key.password is wrong")?;
        let chain = entry.certificate_chain.into_iter();
        Ok((entry.private_key, chain.map(|c| c.content).collect()))
    }

    /// The certificates that Java trusts: those of their own, and the first of each key.
    pub fn certificates(&self) -> impl Iterator<Item = Vec<u8>> {
        self.0.aliases().into_iter().filter_map(|alias| {
            let trusted = self.0.get_trusted_certificate_entry(&alias).ok();
            let of_key = || {
                let chain = self.0.get_private_key_entry_certificate_chain(&alias);
                chain.ok()?.into_iter().next()
            };
            let certificate = trusted.map(|entry| entry.certificate).or_else(of_key)?;
            Some(certificate.content)
        })
    }
}

/// The crate takes each byte of a password as one of Java's characters.
fn latin1(password: &str) -> Result<Vec<u8>, &'static str> {
    let bytes: Result<_, _> = password.chars().map(u8::try_from).collect();
    bytes.map_err(|_| "the password of a JKS file may only have Latin-1 characters")
}

/// `Some` if every entry lies within the file and every key is well-formed DER.
fn check_structure(mut rest: &[u8]) -> Option<()> {
    fn text<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
        let length = rest.try_get_u16().ok()?;
        rest.split_off(..usize::from(length))
    }
    fn blob<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
        let length = rest.try_get_u32().ok()?;
        rest.split_off(..length as usize)
    }
    let _magic = rest.try_get_u32().ok()?;
    (rest.try_get_u32().ok()? == VERSION).then_some(())?;
    for _ in 0..rest.try_get_u32().ok()? {
        let kind = rest.try_get_u32().ok()?;
        let (_alias, _created) = (text(&mut rest)?, rest.try_get_u64().ok()?);
        let certificates = if kind == KEY_ENTRY {
            EncryptedPrivateKeyInfo::from_der(blob(&mut rest)?).ok()?;
            rest.try_get_u32().ok()?
        } else {
            1
        };
        for _ in 0..certificates {
            let (_format, _der) = (text(&mut rest)?, blob(&mut rest)?);
        }
    }
    Some(())
}
