//! Strandline's own client and tools.

pub(crate) mod mirrored;
pub(crate) mod own_client;
pub(crate) mod tools;
