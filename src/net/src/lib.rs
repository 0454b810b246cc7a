//! Host names and outgoing TCP connections, for the quorum, the replica fetchers and the tools.

mod connector;
mod local_host;
mod resolver;

pub use connector::{Rotation, connect};
pub use local_host::LocalHost;
pub use resolver::resolve;
