//! X.509 version 1 certificates, which `openssl x509 -req` makes unless it is given extensions.
//!
//! webpki parses only version 3, which differs by a version field and optional extensions. So a
//! version 1 certificate is handed over with that field inserted, and the signature algorithms
//! remove the field again. webpki still decides everything: path, signature, validity, name
//! constraints and revocation. Such a certificate has no extensions, so it names no host and is no
//! intermediate CA.

use std::sync::LazyLock;

use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{Decode, Encode, Reader, SliceReader, Tag, Tagged};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

/// `[0] EXPLICIT INTEGER 2`
const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
/// The tag of the serial number, with which a version 1 certificate begins.
const INTEGER: u8 = 2;

/// The certificate as webpki can parse it; any but version 1 is unchanged.
pub(super) fn as_version3<'a>(certificate: &'a CertificateDer<'_>) -> CertificateDer<'a> {
    with_version(certificate).map_or_else(|| certificate.as_ref().into(), Into::into)
}

fn with_version(certificate: &[u8]) -> Option<Vec<u8>> {
    let parts = content(certificate)?;
    let signed = SliceReader::new(parts).ok()?.tlv_bytes().ok()?;
    let fields = content(signed).filter(|fields| fields.first() == Some(&INTEGER))?;
    let signature = parts.get(signed.len()..)?;
    sequence(&[&sequence(&[&VERSION_3, fields])?, signature])
}

/// The bytes that the CA has signed, if `signed` was made by [`with_version`].
fn without_version(signed: &[u8]) -> Option<Vec<u8>> {
    sequence(&[content(signed)?.strip_prefix(&VERSION_3)?])
}

fn content(der: &[u8]) -> Option<&[u8]> {
    let any = AnyRef::from_der(der).ok()?;
    (any.tag() == Tag::Sequence).then(|| any.value())
}

fn sequence(parts: &[&[u8]]) -> Option<Vec<u8>> {
    AnyRef::new(Tag::Sequence, &parts.concat())
        .ok()?
        .to_der()
        .ok()
}

/// The library's algorithms for signatures of certificates, adapted to [`as_version3`].
pub(super) fn algorithms() -> &'static [&'static dyn SignatureVerificationAlgorithm] {
    static ADAPTED: LazyLock<Vec<EitherVersion>> = LazyLock::new(|| {
        let all = aws_lc_rs::default_provider()
            .signature_verification_algorithms
            .all;
        all.iter().copied().map(EitherVersion).collect()
    });
    static ALL: LazyLock<Vec<&dyn SignatureVerificationAlgorithm>> =
        LazyLock::new(|| ADAPTED.iter().map(|algorithm| algorithm as _).collect());
    &ALL
}

#[derive(Debug)]
struct EitherVersion(&'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for EitherVersion {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let verify = |message: &[u8]| self.0.verify_signature(public_key, message, signature);
        verify(message).or_else(|error| verify(&without_version(message).ok_or(error)?))
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}
