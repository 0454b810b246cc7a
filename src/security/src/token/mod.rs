//! Tokens of OAUTHBEARER (RFC 7519), which another party has signed: the broker knows that party by its public keys.
//!
//! [`TokenRules`] checks a token with [`TokenKeys`]; [`TokenSource`] gets one for a client. Both read from a [`Place`].

mod keys;
mod place;
mod source;

use std::time::{Duration, SystemTime};

use jsonwebtoken::{Algorithm, Validation, decode, decode_header};
use serde_json::{Map, Value};
use thiserror::Error;

pub use keys::TokenKeys;
pub use place::Place;
pub use source::{TokenRequest, TokenSource};

/// Signatures by public keys. A shared secret (HS256) proves nothing: a public key could be taken for it.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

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
        let header = decode_header(token).map_err(|e| TokenError::Malformed(e.to_string()))?;
        if !ALGORITHMS.contains(&header.alg) {
            return Err(TokenError::Algorithm(header.alg));
        }
        let id = header.kid.as_deref();
        let unknown = || TokenError::UnknownKey(id.unwrap_or_default().chars().take(40).collect());
        let key = keys.find(id, header.alg).ok_or_else(unknown)?;
        let claims = decode::<Map<String, Value>>(token, key, &self.validation(header.alg));
        let claims = claims
            .map_err(|e| TokenError::Refused(e.to_string()))?
            .claims;
        if self.audiences.is_empty() && claims.get("aud").is_some_and(|aud| !aud.is_null()) {
            let reason = "it has an audience, and sasl.oauthbearer.expected.audience is not set";
            return Err(TokenError::Refused(reason.into()));
        }
        let user = claims.get(&self.subject_claim).and_then(Value::as_str);
        let user = user.filter(|user| !user.trim().is_empty());
        let user = user.ok_or_else(|| TokenError::Subject(self.subject_claim.clone()))?;
        Ok(Bearer {
            user: user.to_owned(),
            lifetime: self.time_left(claims.get("exp").and_then(Value::as_f64)),
        })
    }

    fn validation(&self, algorithm: Algorithm) -> Validation {
        let mut validation = Validation::new(algorithm);
        validation.leeway = self.skew.as_secs();
        validation.validate_nbf = true;
        validation.validate_aud = !self.audiences.is_empty();
        if !self.audiences.is_empty() {
            validation.set_audience(&self.audiences);
            validation.required_spec_claims.insert("aud".into());
        }
        if let Some(issuer) = &self.issuer {
            validation.set_issuer(&[issuer]);
            validation.required_spec_claims.insert("iss".into());
        }
        validation
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "a signed token names the time of its expiry"
    )]
    fn time_left(&self, ends_at: Option<f64>) -> Duration {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = now.unwrap_or_default();
        let ends_at = Duration::try_from_secs_f64(ends_at.unwrap_or_default());
        let ends_at = ends_at.unwrap_or(Duration::MAX).saturating_add(self.skew);
        ends_at.saturating_sub(now)
    }
}

#[cfg(test)]
mod tests;
