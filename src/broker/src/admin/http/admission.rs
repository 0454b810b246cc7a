//! The identities that a connection may use. The HTTP listener is often open to monitoring, so by
//! default the console admits nobody whom the Kafka listeners and their ACLs would keep out.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, header};
use strandline_metadata::config::BrokerConfig;
use strandline_metadata::config::keys;
use strandline_node::security::{ListenerSecurity, has_authorizer};
use strandline_security::{Principal, SecurityProtocol};

use crate::admin::http::listener::Caller;
use crate::admin::http::origin::{host, is_cross_origin_behind_proxy};
use crate::console::ConsoleError;
use strandline_api::Services;

const ANONYMOUS: keys::BooleanKey = keys::STRANDLINE_CONSOLE_ANONYMOUS_ENABLE;
const HOSTS: &str = "strandline.console.allowed.hosts";
const LISTENERS: &str = "strandline.console.listeners";

/// A proxy on the broker's machine connects over loopback for clients elsewhere.
const PROXY_HEADERS: [&str; 6] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];

#[derive(Clone)]
pub(super) struct Admission {
    /// The user of a client certificate, or the anonymous one.
    pub without_login: Option<Principal>,
    /// The listeners whose SASL users may log in.
    pub login_listeners: Vec<Arc<ListenerSecurity>>,
}

impl Admission {
    /// The users of Kafka's listeners, which every route accepts on the same terms.
    pub fn of(
        broker: &Services,
        http: &Arc<ListenerSecurity>,
        caller: &Caller,
        headers: &HeaderMap,
    ) -> Self {
        let config = broker.node.config();
        let is_local = is_local(caller.address.ip(), headers);
        let named = list(&config, LISTENERS);
        // The HTTP listener's own users may be meant for metrics only.
        let denies_by_default =
            has_authorizer(&config) && !config.is_on(keys::ALLOW_EVERYONE_IF_NO_ACL_FOUND);
        let counts = |listener: &Arc<ListenerSecurity>| {
            if !named.is_empty() {
                named.contains(&listener.name.to_lowercase())
            } else if Arc::ptr_eq(listener, http) {
                denies_by_default
            } else {
                is_local || http.protocol != SecurityProtocol::Plaintext
            }
        };
        let mut login_listeners = Vec::new();
        let mut kafka_is_open = false;
        for listener in broker.listeners.securities() {
            let is_http = Arc::ptr_eq(&listener, http);
            // A password is not enough for a Kafka listener that also demands a certificate.
            if !counts(&listener) || !is_http && listener.check(None).is_err() {
                continue;
            }
            if listener.protocol.has_sasl() {
                login_listeners.push(listener);
            } else {
                kafka_is_open |= !is_http;
            }
        }
        let admits_anonymous = config.is_on(ANONYMOUS) || is_local && kafka_is_open;
        let without_login = match &caller.principal {
            None => None,
            Some(_) if http.protocol.has_sasl() => None,
            Some(user) if *user != Principal::anonymous() && counts(http) => Some(user.clone()),
            Some(_) => admits_anonymous.then(Principal::anonymous),
        };
        Self {
            without_login,
            login_listeners,
        }
    }

    /// The console serves browsers, and shows records.
    pub fn check_for_console(
        &self,
        broker: &Services,
        http: &ListenerSecurity,
        headers: &HeaderMap,
    ) -> Result<(), ConsoleError> {
        let host = check_request(headers)?;
        // Any site can point its own name at this listener, but has no certificate for it.
        if !http.protocol.has_tls() && !is_known_host(&host, broker, &broker.node.config()) {
            return Err(ConsoleError::Denied(format!(
                "the host name {host} is not in {HOSTS}"
            )));
        }
        if self.without_login.is_none() && self.login_listeners.is_empty() {
            return Err(ConsoleError::Denied(format!(
                "Without authentication, the console serves only a browser on the broker's own machine, and only if a Kafka listener \
                 admits anonymous clients. To let users log in, set strandline.http.security.protocol or {LISTENERS}. To admit \
                 everyone who reaches this port, set {ANONYMOUS}."
            )));
        }
        Ok(())
    }
}

/// Returns the host that the browser has addressed.
fn check_request(headers: &HeaderMap) -> Result<String, ConsoleError> {
    if is_cross_origin_behind_proxy(headers) {
        return Err(ConsoleError::Denied(
            "the request's Origin differs from its Host; a proxy must forward the browser's Host header".into(),
        ));
    }
    let content_type = headers.get(header::CONTENT_TYPE);
    if !content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/json")) {
        return Err(ConsoleError::Invalid(
            "the request's Content-Type must be application/json".into(),
        ));
    }
    let host = host(headers)
        .ok_or_else(|| ConsoleError::Invalid("the request has no valid Host".into()))?;
    Ok(host.host().trim_matches(['[', ']']).to_lowercase())
}

fn is_known_host(host: &str, broker: &Services, config: &BrokerConfig) -> bool {
    // An entry may be a whole URL.
    let is_allowed = |allowed: &String| {
        let place = allowed
            .split_once("://")
            .map_or(&**allowed, |(_, place)| place);
        place.split([':', '/']).next() == Some(host)
    };
    let advertised = broker.listeners.advertised.load();
    host == "localhost"
        || host.parse::<IpAddr>().is_ok()
        || list(config, HOSTS).iter().any(is_allowed)
        || advertised.iter().any(|l| l.host.eq_ignore_ascii_case(host))
}

pub(super) fn is_local(client: IpAddr, headers: &HeaderMap) -> bool {
    let is_loopback = |host: &str| {
        host.eq_ignore_ascii_case("localhost")
            || host
                .parse()
                .is_ok_and(|address: IpAddr| address.is_loopback() || address.is_unspecified())
    };
    client.is_loopback()
        && (!headers.contains_key(header::HOST)
            || host(headers).is_some_and(|host| is_loopback(host.host().trim_matches(['[', ']']))))
        && !PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
}

/// In lower case.
fn list(config: &BrokerConfig, key: &str) -> Vec<String> {
    let text = config.get(key).unwrap_or_default().to_lowercase();
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_direct_loopback_request_is_local() {
        for (client, host, header, expected) in [
            ("127.0.0.1", "localhost", "accept", true),
            ("::1", "[::1]", "accept", true),
            ("192.0.2.1", "localhost", "accept", false),
            ("127.0.0.6", "192.0.2.7", "accept", false),
            ("127.0.0.1", "localhost.example", "accept", false),
            ("127.0.0.1", "127.0.0.1", "x-forwarded-for", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("host", host.parse().unwrap());
            headers.insert(header, "x".parse().unwrap());
            assert_eq!(
                is_local(client.parse().unwrap(), &headers),
                expected,
                "{client} {host} {header}"
            );
        }
    }
}
