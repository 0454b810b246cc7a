//! The responses of single APIs.

pub(crate) mod beside_kafka;
pub(crate) mod derived_headers;
pub(crate) mod fetch_rules;
pub(crate) mod internal_topics;
pub(crate) mod newer_settings;
pub(crate) mod producers_shown;
pub(crate) mod time_look_ups;
