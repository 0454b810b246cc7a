//! Checks the credentials of an HTTP request: a password by the Basic scheme (RFC 7617), or a bearer
//! token (RFC 6750).

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use strandline_node::security::ListenerSecurity;
use strandline_node::telemetry::disconnects::{Cause, Disconnect};
use strandline_security::Principal;

use super::access::AccessControl;
use super::console::{Login, authenticate};
use super::listener::Caller;

fn parse(authorization: &str) -> Option<Login> {
    let (scheme, value) = authorization.trim().split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Login::Token {
            token: value.to_owned(),
        });
    }
    let text = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
    let (user, password) = text
        .split_once(':')
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    Some(Login::Password {
        user: user.to_owned(),
        password: password.to_owned(),
    })
}

/// The reason why a token that is rejected now may be valid.
pub(super) fn missing_keys(login: &Login, listeners: &[Arc<ListenerSecurity>]) -> Option<String> {
    let listener = listeners
        .iter()
        .find(|listener| listener.sasl().tokens.is_some() && !listener.keys.are_read())
        .filter(|_| matches!(login, Login::Token { .. }))?;
    Some(format!(
        "tokens cannot be checked yet: the keys of sasl.oauthbearer.jwks.endpoint.url have not been read (listener {})",
        listener.name
    ))
}

/// The credentials in the header `Authorization`.
pub(super) fn given_login(headers: &HeaderMap) -> Option<Login> {
    parse(headers.get(header::AUTHORIZATION)?.to_str().ok()?)
}

impl AccessControl {
    /// The user of one of these listeners that the request proves to be.
    pub async fn login(
        &self,
        caller: &Caller,
        headers: &HeaderMap,
        listeners: Vec<Arc<ListenerSecurity>>,
    ) -> Option<Principal> {
        if !headers.contains_key(header::AUTHORIZATION) || listeners.is_empty() {
            return None;
        }
        let login = given_login(headers);
        let doubt = if self.pages.knows_users() {
            ""
        } else {
            " (the process is starting, and does not know all users yet)"
        };
        let image = self.pages.quorum.get()?.image();
        let check = move || {
            let login =
                login.ok_or("the header Authorization is neither of Basic nor of Bearer")?;
            let session = authenticate(&login, &listeners, &image.security);
            Ok(session.map_err(|reason| reason + doubt)?.principal)
        };
        self.authenticate(caller, check).await
    }

    /// Runs a blocking check of credentials. A failure is logged, audited and delayed.
    pub async fn authenticate<T: Send + 'static>(
        &self,
        caller: &Caller,
        check: impl FnOnce() -> Result<T, String> + Send + 'static,
    ) -> Option<T> {
        let turn = self.checking.take(caller.address.ip().to_string()).await;
        let checking = tokio::task::spawn_blocking(move || {
            // The thread keeps the turn even if the client disconnects.
            let _turn = turn;
            check()
        });
        let reason = match checking.await {
            Ok(Ok(user)) => return Some(user),
            Ok(Err(reason)) => reason,
            Err(error) => error.to_string(),
        };
        let disconnect = Disconnect {
            cause: Cause::Authentication,
            api: None,
            reason,
        };
        let name = &self.pages.security.name;
        self.disconnects.note(caller.address, name, &disconnect);
        if let Some(broker) = self.pages.services() {
            broker
                .audit
                .note_disconnect(caller.address, name, &disconnect);
        }
        // A listener without SASL has no settings of SASL, but the console authenticates there too.
        let delay_ms = self
            .config()
            .of_listener(name, "connection.failed.authentication.delay.ms");
        let delay_ms = delay_ms.and_then(|ms| ms.trim().parse().ok());
        tokio::time::sleep(Duration::from_millis(delay_ms.unwrap_or(0))).await;
        None
    }
}
