//! OAUTHBEARER (RFC 7628, KIP-255): the client shows a token.
//!
//! `n,a=<authorization id>,^Aauth=Bearer <token>^A<extensions>^A^A`, where `^A` is the byte 1.

use super::{Authenticated, Credentials, Reply, SaslError};
use crate::principal::Principal;

/// Told before the exchange fails, as the RFC wants; the client answers with one byte 1.
const REFUSED: &str = r#"{"status":"invalid_token"}"#;
const SEPARATOR: char = '\u{1}';

#[derive(Debug, Default)]
pub struct BearerServer {
    refused: Option<SaslError>,
}

impl BearerServer {
    pub fn answer(
        &mut self,
        message: &[u8],
        credentials: &impl Credentials,
    ) -> Result<Reply, SaslError> {
        if let Some(error) = self.refused.take() {
            return Err(error);
        }
        let malformed = SaslError::Malformed("it has no token");
        let message = std::str::from_utf8(message).map_err(|_| malformed.clone())?;
        let (authorization_id, token) = parts(message).ok_or(malformed)?;
        let bearer = match credentials.bearer(token) {
            Ok(bearer) => bearer,
            Err(error) => {
                self.refused = Some(SaslError::Token(error));
                return Ok(Reply::Challenge(REFUSED.into()));
            }
        };
        if !authorization_id.is_empty() && authorization_id != bearer.user {
            return Err(SaslError::AuthorizationId {
                user: bearer.user,
                authorization_id: authorization_id.to_owned(),
            });
        }
        Ok(Reply::Authenticated(Authenticated {
            principal: Principal::user(&bearer.user),
            last: Vec::new(),
            lifetime: Some(bearer.lifetime),
            delegation_token: None,
        }))
    }
}

/// The authorization id and the token.
fn parts(message: &str) -> Option<(&str, &str)> {
    let mut parts = message.split(SEPARATOR);
    let header = parts.next()?.strip_prefix("n,")?.strip_suffix(',')?;
    let authorization_id = match header.strip_prefix("a=") {
        Some(id) => id,
        None if header.is_empty() => "",
        None => return None,
    };
    let token = parts.find_map(|part| {
        let (scheme, token) = part.strip_prefix("auth=")?.split_once(' ')?;
        scheme
            .eq_ignore_ascii_case("bearer")
            .then_some(token.trim())
    });
    let token = token.filter(|token| !token.is_empty())?;
    message
        .ends_with("\u{1}\u{1}")
        .then_some((authorization_id, token))
}
