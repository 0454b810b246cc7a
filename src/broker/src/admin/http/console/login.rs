//! Exchanges Kafka credentials for a session cookie. No password or token is kept.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use serde::Deserialize;
use serde_json::json;
use strandline_metadata::SecurityImage;
use strandline_node::security::{ListenerSecurity, Users};
use strandline_security::Principal;
use strandline_security::sasl::{Credentials, Mechanism, check_password};

use super::sessions::ConsoleSession;
use super::{Visit, parse, read_body};
use crate::admin::http::access::refused;
use crate::admin::http::authentication::missing_keys;
use crate::admin::http::origin::host;
use crate::console::ConsoleError;

const MAX_LOGIN_BYTES: usize = 16 << 10;
const MAX_LIFETIME: Duration = Duration::from_secs(8 * 3600);

#[derive(Deserialize)]
#[serde(untagged)]
pub(in crate::admin::http) enum Login {
    Password { user: String, password: String },
    Token { token: String },
}

impl Visit<'_> {
    pub(super) async fn log_in(&self, body: Body) -> Result<Response, ConsoleError> {
        let login = parse(&read_body(body, MAX_LOGIN_BYTES).await?)?;
        let broker = self.handler.services();
        let listeners = self.admission.login_listeners.clone();
        let image = broker.node.quorum.image();
        let doubt = missing_keys(&login, &listeners);
        let check = move || authenticate(&login, &listeners, &image.security);
        let Some(session) = self.state.control.authenticate(self.caller, check).await else {
            return Ok(match doubt {
                Some(reason) => refused(StatusCode::SERVICE_UNAVAILABLE, reason),
                None => refused(StatusCode::UNAUTHORIZED, "authentication failed"),
            });
        };
        let fields = json!({"decision": "allowed", "mechanism": session.mechanism.name()});
        let peer = self.peer(session.principal.clone());
        broker
            .audit
            .note_named(&peer, "POST /console/api/login", fields);
        Ok(self.replace_cookie(&format!("{:032x}", self.state.sessions.begin(session))))
    }

    pub(super) fn log_out(&self) -> Response {
        self.replace_cookie("; Max-Age=0")
    }

    /// A session ends when its user is deleted or gets another password.
    pub(super) fn session_user(&self) -> Option<Principal> {
        let session = self.state.sessions.get(self.session_id()?)?;
        let mut listeners = self.admission.login_listeners.iter();
        let listener = listeners.find(|listener| listener.name == session.listener)?;
        let image = self.handler.services().node.quorum.image();
        let version = with_users(listener, &image.security, |users| {
            credential_version(users, session.mechanism, &session.principal)
        });
        (version == Some(session.credential_version)).then_some(session.principal)
    }

    /// Browsers share cookies between the ports of a host, and each port may be another broker.
    fn cookie_prefix(&self) -> String {
        let port = host(self.headers).and_then(|host| host.port_u16());
        format!("strandline_session_{}=", port.unwrap_or(0))
    }

    fn session_id(&self) -> Option<u128> {
        let prefix = self.cookie_prefix();
        // Another application's cookie need not be ASCII.
        let cookies = String::from_utf8_lossy(self.headers.get(header::COOKIE)?.as_bytes());
        let value = cookies
            .split(';')
            .find_map(|cookie| cookie.trim().strip_prefix(&prefix))?;
        u128::from_str_radix(value, 16).ok()
    }

    /// Also ends the session of the old cookie.
    fn replace_cookie(&self, value: &str) -> Response {
        if let Some(id) = self.session_id() {
            self.state.sessions.end(id);
        }
        let origin = self.headers.get(header::ORIGIN);
        let has_tls = self.state.control.pages.security.protocol.has_tls()
            || origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
        let secure = if has_tls { "; Secure" } else { "" };
        // Without a `Path`, the browser takes the API's directory, under whatever path a proxy has it.
        let cookie = format!(
            "{}{value}; HttpOnly; SameSite=Strict{secure}",
            self.cookie_prefix()
        );
        ([(header::SET_COOKIE, cookie)], Json(json!({}))).into_response()
    }
}

fn with_users<T>(
    listener: &ListenerSecurity,
    image: &SecurityImage,
    work: impl FnOnce(&Users<'_>) -> T,
) -> T {
    work(&Users {
        settings: &listener.sasl(),
        image,
        keys: &listener.keys,
        token_secret: None,
    })
}

/// Blocks. The error is for the log only.
pub(in crate::admin::http) fn authenticate(
    login: &Login,
    listeners: &[Arc<ListenerSecurity>],
    image: &SecurityImage,
) -> Result<ConsoleSession, String> {
    let mut reason = "no listener takes this kind of credential".to_owned();
    let session = listeners.iter().find_map(|listener| {
        with_users(listener, image, |users| {
            users.settings.mechanisms.iter().find_map(|&mechanism| {
                let (principal, lifetime) = verify(login, mechanism, users)?
                    .map_err(|error| reason = error)
                    .ok()?;
                let reauthentication = users.settings.lifetimes.get(&mechanism).copied();
                Some(ConsoleSession {
                    credential_version: credential_version(users, mechanism, &principal)?,
                    principal,
                    listener: listener.name.clone(),
                    mechanism,
                    began: Instant::now(),
                    lifetime: lifetime
                        .min(MAX_LIFETIME)
                        .min(reauthentication.unwrap_or(Duration::MAX)),
                })
            })
        })
    });
    session.ok_or(reason)
}

/// `None` if the mechanism takes another kind of credential.
fn verify(
    login: &Login,
    mechanism: Mechanism,
    users: &Users<'_>,
) -> Option<Result<(Principal, Duration), String>> {
    match (login, mechanism) {
        (Login::Token { token }, Mechanism::Bearer) => {
            let bearer = users
                .bearer(token.trim())
                .map_err(|error| error.to_string());
            Some(bearer.map(|bearer| (Principal::user(&bearer.user), bearer.lifetime)))
        }
        (Login::Password { user, password }, Mechanism::Plain | Mechanism::Scram(_)) => {
            let principal = check_password(&[mechanism], user, password, users)
                .map_err(|error| error.to_string());
            Some(principal.map(|principal| (principal, Duration::MAX)))
        }
        _ => None,
    }
}

/// `None` if the user or the mechanism is gone.
fn credential_version(users: &Users<'_>, mechanism: Mechanism, user: &Principal) -> Option<u64> {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let version = match mechanism {
        Mechanism::Plain => HASHER.hash_one(users.password(user.name())?.expose()),
        Mechanism::Scram(hash) => HASHER.hash_one(users.scram(user.name(), hash)?.stored_key),
        Mechanism::Bearer => 0,
    };
    let is_enabled = users.settings.mechanisms.contains(&mechanism);
    is_enabled.then_some(version)
}
