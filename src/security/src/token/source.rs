//! How a client gets the token that it shows: from a file that somebody keeps fresh, or for a client's id and secret (RFC 6749, 4.4).

use std::time::{Duration, Instant};

use serde::Deserialize;
use strandline_types::Secret;
use strandline_types::sync::Mutex;

use super::place::{Form, Place};

/// Tokens are used for this part of their time before the next one is fetched.
const USED_PERCENT: u64 = 80;

/// Where to ask, and as whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRequest {
    /// `sasl.oauthbearer.token.endpoint.url`
    pub place: Place,
    pub client_id: String,
    pub client_secret: Secret,
    pub scope: Option<String>,
}

/// Keeps a token while it counts.
#[derive(Debug)]
pub struct TokenSource {
    pub request: TokenRequest,
    /// The token, and until when it is used.
    known: Mutex<Option<(Secret, Instant)>>,
}

#[derive(Deserialize)]
struct Granted {
    access_token: String,
    /// Seconds.
    #[serde(default)]
    expires_in: u32,
}

impl TokenSource {
    pub const fn new(request: TokenRequest) -> Self {
        Self {
            request,
            known: Mutex::new(None),
        }
    }

    pub async fn token(&self) -> Result<Secret, String> {
        let request = &self.request;
        if request.place.is_file() {
            let file = request.place.read().await?;
            let text = String::from_utf8(file).map_err(|_| "the token is not UTF-8")?;
            return Ok(Secret::new(text.trim()));
        }
        let now = Instant::now();
        let known = self.known.lock().clone();
        if let Some((token, until)) = known
            && now < until
        {
            return Ok(token);
        }
        let mut fields = vec![("grant_type", "client_credentials")];
        fields.extend(request.scope.as_deref().map(|scope| ("scope", scope)));
        let form = Form {
            user: &request.client_id,
            password: &request.client_secret,
            fields,
        };
        let answer = request.place.fetch(Some(form)).await?;
        let granted: Granted = serde_json::from_slice(&answer)
            .map_err(|_| "the response has no access_token".to_owned())?;
        let token = Secret::new(&granted.access_token);
        let used = Duration::from_secs(u64::from(granted.expires_in) * USED_PERCENT / 100);
        let until = now.checked_add(used).unwrap_or(now);
        *self.known.lock() = Some((token.clone(), until));
        Ok(token)
    }
}
