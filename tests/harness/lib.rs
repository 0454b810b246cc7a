//! Shared parts of the test suites: brokers in process on real sockets and files, and an S3 server that misbehaves on
//! demand.

mod broker;
mod broker_errors;
mod bystander;
mod cluster;
pub mod flush_shim;
mod forwarder;
pub mod golden;
mod isolation;
mod kill;
mod logs;
pub mod numbered;
pub mod page_cache;
mod priority;
mod process;
mod requests;
mod s3;
pub mod segment_files;
mod shared_tier;
mod wait;

// Only the tests use this crate, but a dev-dependency cannot be optional.
#[cfg(feature = "containers")]
use testcontainers as _;

pub use broker::{TestBroker, http_get};
pub use broker_errors::allow_error;
pub use bystander::Bystander;
pub use cluster::{PartitionState, TestCluster};
pub use forwarder::Forwarder;
pub use isolation::{in_own_process, with_flush_shim};
pub use logs::logged;
pub use priority::level_priorities;
pub use process::{BrokerProcess, Signal};
pub use requests::{
    commit_of, frame, frame_from, produce_idempotently, produce_of, topic_name, unlimited_fetch,
};
pub use s3::{Fault, S3Server};
pub use shared_tier::SharedTier;
pub use wait::{PATIENCE, eventually, eventually_blocking, within, within_blocking};
