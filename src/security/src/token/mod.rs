//! Tokens of OAUTHBEARER (RFC 7519), which another party has signed: the broker knows that party by its public keys.
//!
//! [`TokenRules`] checks a token with [`TokenKeys`]; [`TokenSource`] gets one for a client. Both read from a [`Place`].

mod keys;
mod place;
mod source;

use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use thiserror::Error;

pub use keys::TokenKeys;
pub use place::Place;
pub use source::{TokenRequest, TokenSource};

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// The extensions that a recipient must understand (RFC 7515, section 4.1.11).
    crit: Option<Vec<String>>,
    /// Whether the payload is encoded (RFC 7797).
    b64: Option<bool>,
}

type Claims = Map<String, Value>;

/// The demands of a listener on tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRules {
    /// `sasl.oauthbearer.expected.audience`: the token is for one of these; empty: the token has no audience.
    pub audiences: Vec<String>,
    /// `sasl.oauthbearer.expected.issuer`
    pub issuer: Option<String>,
    /// `sasl.oauthbearer.clock.skew.seconds`
    pub skew: Duration,
    /// `sasl.oauthbearer.sub.claim.name`: the claim that names the user.
    pub subject_claim: String,
}

/// The bearer of a token that was accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bearer {
    pub user: String,
    /// How long the token counts.
    pub lifetime: Duration,
}

/// Why a token is refused, for the log. Nothing of the token but the id of its key is shown.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TokenError {
    #[error("the token is no signed JSON web token: {0}")]
    Malformed(String),
    #[error("the token is signed by {0:?}; only public-key signatures are accepted")]
    Algorithm(Algorithm),
    #[error("no key for the token is known (its key has the id {0:?})")]
    UnknownKey(String),
    #[error("the token is refused: {0}")]
    Refused(String),
    #[error("the token has no claim {0} that names a user")]
    Subject(String),
}

impl TokenRules {
    pub fn check(&self, token: &str, keys: &TokenKeys) -> Result<Bearer, TokenError> {
        self.check_claims(&signed_claims(token, keys)?)
    }

    /// The same, but a token may name any audience while none is expected.
    #[doc(hidden)]
    pub fn check_for_any_audience(
        &self,
        token: &str,
        keys: &TokenKeys,
    ) -> Result<Bearer, TokenError> {
        let mut claims = signed_claims(token, keys)?;
        if self.audiences.is_empty() {
            claims.remove("aud");
        }
        self.check_claims(&claims)
    }

    fn check_claims(&self, claims: &Claims) -> Result<Bearer, TokenError> {
        let refused = |reason: &str| TokenError::Refused(reason.into());
        let lifetime = self.lifetime(claims).map_err(refused)?;
        self.check_parties(claims).map_err(refused)?;
        let user = claims.get(&self.subject_claim).and_then(Value::as_str);
        let user = user.filter(|user| !user.trim().is_empty());
        let user = user.ok_or_else(|| TokenError::Subject(self.subject_claim.clone()))?;
        Ok(Bearer {
            user: user.to_owned(),
            lifetime,
        })
    }

    fn check_parties(&self, claims: &Claims) -> Result<(), &'static str> {
        let names_one_of = |claim: &str, expected: &[String]| {
            let is_expected = |named: &Value| expected.iter().any(|one| named == one);
            match claims.get(claim) {
                Some(Value::Array(all)) => all.iter().any(is_expected),
                named => named.is_some_and(is_expected),
            }
        };
        if self.issuer.is_some() && !names_one_of("iss", self.issuer.as_slice()) {
            Err("its issuer is not sasl.oauthbearer.expected.issuer")
        } else if self.audiences.is_empty() && claims.get("aud").is_some_and(|aud| !aud.is_null()) {
            Err("it has an audience, and sasl.oauthbearer.expected.audience is not set")
        } else if !self.audiences.is_empty() && !names_one_of("aud", &self.audiences) {
            Err("its audience is not in sasl.oauthbearer.expected.audience")
        } else {
            Ok(())
        }
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "a signed token names the time of its expiry"
    )]
    fn lifetime(&self, claims: &Claims) -> Result<Duration, &'static str> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = now.unwrap_or_default();
        let time = |claim: &Value| Duration::try_from_secs_f64(claim.as_f64()?).ok();
        if let Some(start) = claims.get("nbf").filter(|start| !start.is_null())
            && time(start).is_none_or(|start| start > now.saturating_add(self.skew))
        {
            return Err("it is not valid yet");
        }
        let end = claims.get("exp").and_then(time);
        let end = end.ok_or("it has no time of expiry")?;
        let left = end.saturating_add(self.skew).checked_sub(now);
        left.ok_or("it has expired")
    }
}

/// The claims of a token whose signature one of the keys proves.
fn signed_claims(token: &str, keys: &TokenKeys) -> Result<Claims, TokenError> {
    let malformed = || TokenError::Malformed("it lacks its three parts".into());
    let (message, signature) = token.rsplit_once('.').ok_or_else(malformed)?;
    let (header, claims) = message.split_once('.').ok_or_else(malformed)?;
    let Header {
        alg,
        kid,
        crit,
        b64,
    } = decoded(header, "header")?;
    if b64 == Some(false) || crit.is_some_and(|names| names != ["b64"] || b64.is_none()) {
        return Err(TokenError::Malformed("it needs an extension".into()));
    }
    match alg.parse::<Algorithm>() {
        // A shared secret proves nothing: a public key could be taken for it.
        Ok(shared) if shared.family() == AlgorithmFamily::Hmac => {
            return Err(TokenError::Algorithm(shared));
        }
        Err(_) if alg != keys::ES512 => {
            return Err(TokenError::Malformed("its algorithm is unknown".into()));
        }
        _ => {}
    }
    let id = kid.as_deref();
    let unknown = || TokenError::UnknownKey(id.unwrap_or_default().chars().take(40).collect());
    let key = keys.find(id, &alg).ok_or_else(unknown)?;
    if !key.verifies(&alg, message, signature) {
        return Err(TokenError::Refused("its signature is invalid".into()));
    }
    decoded(claims, "payload")
}

fn decoded<T: DeserializeOwned>(part: &str, name: &str) -> Result<T, TokenError> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(part).ok();
    let value = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    value.ok_or_else(|| TokenError::Malformed(format!("its {name} cannot be read")))
}

#[cfg(test)]
mod tests;
