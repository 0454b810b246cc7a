//! Keys of one listener: `listener.name.<listener>.<key>`, or `listener.name.<listener>.<mechanism>.<key>`.

use super::def::{ConfigDef, broker_def};

const MECHANISMS: [&str; 4] = ["plain.", "scram-sha-256.", "scram-sha-512.", "oauthbearer."];

/// The key without its listener and mechanism; `None` for a key of the whole broker.
pub fn without_listener(key: &str) -> Option<&str> {
    let (_, own) = key.strip_prefix("listener.name.")?.split_once('.')?;
    let bare = MECHANISMS.iter().find_map(|name| own.strip_prefix(name));
    Some(bare.unwrap_or(own))
}

/// The definition of a key of the broker or of one listener. A prefix changes neither the type of a key nor who may set it.
pub fn broker_or_listener_def(key: &str) -> Option<&'static ConfigDef> {
    broker_def(without_listener(key).unwrap_or(key))
}
