//! The public keys of whoever signs tokens: a JSON Web Key Set (RFC 7517).

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The JWT library lacks this algorithm.
pub(super) const ES512: &str = "ES512";
const RSA_ALGORITHMS: &[&str] = &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"];

/// Keys that can prove a signature.
#[derive(Clone, Debug, Default)]
pub struct TokenKeys(Vec<TokenKey>);

#[derive(Clone, Debug)]
pub(super) struct TokenKey {
    id: Option<String>,
    /// The algorithms of its type and curve, or the only one that the set names.
    algorithms: Vec<&'static str>,
    key: DecodingKey,
}

#[derive(Deserialize)]
struct Set {
    keys: Vec<Value>,
}

impl TokenKeys {
    /// Reads a set. Keys of unknown kinds are left out: a set may have them for others.
    pub fn parse(set: &[u8]) -> Result<Self, String> {
        let set: Set =
            serde_json::from_slice(set).map_err(|e| format!("it is no JSON Web Key Set: {e}"))?;
        let keys = set.keys.iter().filter_map(Value::as_object);
        let keys: Vec<TokenKey> = keys.filter_map(usable).collect();
        if keys.is_empty() {
            return Err("the JSON Web Key Set has no public key for signatures".into());
        }
        Ok(Self(keys))
    }

    /// The key with this id, or without an id the first that fits.
    pub(super) fn find(&self, id: Option<&str>, algorithm: &str) -> Option<&TokenKey> {
        self.0.iter().find(|known| {
            (id.is_none() || known.id.as_deref() == id) && known.algorithms.contains(&algorithm)
        })
    }
}

impl TokenKey {
    pub(super) fn verifies(&self, algorithm: &str, message: &str, signature: &str) -> bool {
        let message = message.as_bytes();
        if algorithm != ES512 {
            let verify = |known| jsonwebtoken::crypto::verify(signature, message, &self.key, known);
            return matches!(algorithm.parse::<Algorithm>().and_then(verify), Ok(true));
        }
        let DecodingKeyKind::SecretOrDer(point) = self.key.kind() else {
            return false;
        };
        let key = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point);
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature);
        signature.is_ok_and(|signature| key.verify(message, &signature).is_ok())
    }
}

/// Issuers write numbers with padding, in the standard alphabet, or with more or fewer leading
/// zeros than RFC 7518 allows. Kafka reads them all, so each is written again in the strict form.
fn usable(key: &Map<String, Value>) -> Option<TokenKey> {
    let text = |name: &str| key.get(name).and_then(Value::as_str);
    let number = |name: &str, length: usize| {
        let strict = text(name)?.trim().trim_end_matches('=');
        let strict = strict.replace('+', "-").replace('/', "_");
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(strict).ok()?;
        let digits: Vec<_> = bytes.into_iter().skip_while(|byte| *byte == 0).collect();
        let zeros = vec![0; length.saturating_sub(digits.len())];
        Some(BASE64_URL_SAFE_NO_PAD.encode([zeros, digits].concat()))
    };
    let curve = text("crv");
    let point = |length| {
        Some(
            json!({"kty": "EC", "crv": curve, "x": number("x", length)?, "y": number("y", length)?}),
        )
    };
    let (strict, algorithms): (_, &[&str]) = match (text("kty")?, curve) {
        ("RSA", _) => (
            json!({"kty": "RSA", "n": number("n", 0)?, "e": number("e", 0)?}),
            RSA_ALGORITHMS,
        ),
        ("EC", Some("P-256")) => (point(32)?, &["ES256"]),
        ("EC", Some("P-384")) => (point(48)?, &["ES384"]),
        ("EC", Some("P-521")) => (point(66)?, &[ES512]),
        ("OKP", Some("Ed25519")) => (
            json!({"kty": "OKP", "crv": curve, "x": number("x", 32)?}),
            &["EdDSA"],
        ),
        _ => return None,
    };
    let strict: Jwk = serde_json::from_value(strict).ok()?;
    let mut algorithms = algorithms.to_vec();
    algorithms.retain(|one| text("alg").is_none_or(|only| only == *one));
    text("use")
        .is_none_or(|purpose| purpose == "sig")
        .then_some(TokenKey {
            id: text("kid").map(str::to_owned),
            algorithms,
            key: DecodingKey::from_jwk(&strict).ok()?,
        })
}
