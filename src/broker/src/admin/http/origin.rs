//! Recognises requests that a page of another site makes through an operator's browser.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, header};

/// Browsers send `Origin` with every POST and DELETE; other clients send neither header.
pub(super) fn is_cross_origin(headers: &HeaderMap) -> bool {
    has_other_origin(headers, |origin, host| origin == host)
}

/// The same, but a proxy may have dropped the port, as nginx's `$host` does. Only for requests that
/// a page at another port cannot send without a CORS preflight.
pub(super) fn is_cross_origin_behind_proxy(headers: &HeaderMap) -> bool {
    has_other_origin(headers, |origin, host| {
        origin == host || host.port().is_none() && origin.host().eq_ignore_ascii_case(host.host())
    })
}

fn has_other_origin(headers: &HeaderMap, is_same: fn(&Authority, &Authority) -> bool) -> bool {
    let site = headers.get("sec-fetch-site");
    site.is_some_and(|site| site != "same-origin" && site != "none")
        || headers.get(header::ORIGIN).is_some_and(|origin| {
            let origin = origin
                .to_str()
                .ok()
                .and_then(|origin| origin.split_once("://")?.1.parse::<Authority>().ok());
            let both = origin.zip(host(headers));
            !both.is_some_and(|(origin, host)| is_same(&origin, &host))
        })
}

/// Whether a browser uses a DNS name. Any site can point its own name at this listener, and then has the same origin.
pub(super) fn may_be_rebound(headers: &HeaderMap) -> bool {
    let is_address = |host: Authority| {
        let name = host.host();
        name == "localhost" || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    };
    headers.contains_key(header::ORIGIN) && !host(headers).is_some_and(is_address)
}

pub(super) fn host(headers: &HeaderMap) -> Option<Authority> {
    headers.get(header::HOST)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_origins_and_rebound_names_are_recognised() {
        for (host, name, value, expected) in [
            ("broker:9644", "accept", "*/*", (false, false)),
            ("[::1]:9644", "origin", "http://[::1]:9644", (false, false)),
            (
                "localhost:9644",
                "origin",
                "http://localhost:9644",
                (false, false),
            ),
            (
                "localhost:9644",
                "origin",
                "http://localhost:3000",
                (true, false),
            ),
            ("127.0.0.1:9644", "origin", "null", (true, false)),
            (
                "127.0.0.1:9644",
                "sec-fetch-site",
                "same-site",
                (true, false),
            ),
            (
                "site.example:9644",
                "origin",
                "http://site.example:9644",
                (false, true),
            ),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("host", host.parse().unwrap());
            headers.insert(name, value.parse().unwrap());
            assert_eq!(
                (is_cross_origin(&headers), may_be_rebound(&headers)),
                expected,
                "{value}"
            );
        }
    }
}
