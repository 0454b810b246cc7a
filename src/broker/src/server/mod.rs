//! Starts, wires and stops a process. No other layer knows all components.
//!
//! `process` has the order of a start, `broker` that of a broker's components, `wiring` builds those, and
//! `metadata_publisher` hands each new image to them.

mod broker;
pub(crate) mod founding;
mod kafka_leftovers;
mod metadata_migration;
mod metadata_place;
mod metadata_publisher;
mod process;
mod quorum_options;
mod start_check;
mod start_error;
mod stop_lease;
mod wiring;

pub use process::Server;
pub use start_check::check_start;
pub use start_error::StartError;
