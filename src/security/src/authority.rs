//! A certificate authority of our own, for one machine (`strandline dev --secure`, tests) or for a cluster whose processes know one
//! secret. Its key is never written anywhere.

use aws_lc_rs::agreement::{ECDH_P256, PrivateKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, date_time_ymd,
};
use strandline_types::Secret;

/// Why a certificate could not be made: a name that is none, most likely.
pub use rcgen::Error as AuthorityError;

/// A certificate with its key, both in PEM.
#[derive(Clone)]
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

impl Issued {
    /// The text of a key store in PEM.
    pub fn key_store(&self) -> String {
        format!("{}{}", self.key, self.certificate)
    }
}

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

impl Authority {
    pub fn new(name: &str) -> Result<Self, AuthorityError> {
        Self::with_key(name, KeyPair::generate()?)
    }

    /// The authority that follows from a secret: whoever knows the secret makes the same one. Its certificate is no secret, so the
    /// secret must be too long to be guessed.
    pub fn from_secret(secret: &Secret) -> Result<Self, AuthorityError> {
        let key = key_from(secret).ok_or(AuthorityError::KeyGenerationUnavailable)?;
        let key = KeyPair::try_from(key)?;
        // Two authorities in one trust store need two names.
        let public = key.der_bytes().iter().rev().take(4);
        let mark: String = public.map(|byte| format!("{byte:02x}")).collect();
        Self::with_key(&format!("strandline {mark}"), key)
    }

    fn with_key(name: &str, key: KeyPair) -> Result<Self, AuthorityError> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self {
            issuer: Issuer::new(params, key),
            certificate,
        })
    }

    /// The authority's own certificate in PEM: what a trust store holds.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// A certificate for a server at `hosts`, and for a client whose principal is `User:CN=<name>`.
    pub fn issue(&self, name: &str, hosts: &[&str]) -> Result<Issued, AuthorityError> {
        self.issue_until(name, hosts, 2100)
    }

    /// The same, valid until the first day of a year.
    pub fn issue_until(
        &self,
        name: &str,
        hosts: &[&str],
        year: i32,
    ) -> Result<Issued, AuthorityError> {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.not_after = date_time_ymd(year, 1, 1);
        // Python 3.13 and later reject a certificate without it.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(Issued {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }
}

/// A key of P-256 in PKCS #8: the first number of the secret's HKDF (RFC 5869) that is one. One in four thousand million is none.
fn key_from(secret: &Secret) -> Option<Vec<u8>> {
    let derived =
        Salt::new(HKDF_SHA256, b"strandline authority").extract(secret.expose().as_bytes());
    (0..=u8::MAX).find_map(|number| {
        let mut scalar = [0; 32];
        let info = [&[number][..]];
        derived
            .expand(&info, HKDF_SHA256)
            .ok()?
            .fill(&mut scalar)
            .ok()?;
        let private = PrivateKey::from_private_key(&ECDH_P256, &scalar).ok()?;
        let public = private.compute_public_key().ok()?;
        let algorithm = &ECDSA_P256_SHA256_ASN1_SIGNING;
        let pair =
            EcdsaKeyPair::from_private_key_and_public_key(algorithm, &scalar, public.as_ref());
        Some(pair.ok()?.to_pkcs8v1().ok()?.as_ref().to_vec())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_knows_the_secret_has_the_same_authority() {
        let authority = |text: &str| {
            let made = Authority::from_secret(&Secret::new(text)).unwrap();
            made.issuer.key().der_bytes().to_vec()
        };
        assert_eq!(authority("one"), authority("one"));
        assert_ne!(authority("one"), authority("two"));
    }
}
