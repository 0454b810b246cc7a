//! Listeners, connections and malformed input.

pub(crate) mod bad_input;
pub(crate) mod bytes_after_the_last_field;
pub(crate) mod disconnects;
pub(crate) mod listens_everywhere;
pub(crate) mod silent_connections;
