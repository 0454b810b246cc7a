//! Host names, outgoing TCP connections and the pauses between retries, for the quorum, the replica fetchers and the tools.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod backoff;
mod connector;
mod local_host;
mod resolver;

pub use backoff::Backoff;
pub use connector::{Rotation, connect};
pub use local_host::LocalHost;
pub use resolver::{host_and_port, resolve};
