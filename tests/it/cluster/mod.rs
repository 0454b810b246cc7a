//! Membership, failover and the identity of nodes.

mod balancing;
mod cordon;
pub(crate) mod internal_topic_creation;
mod lost_quorum;
pub(crate) mod peer_identity;
mod replication_targets;
mod rolling_restart;
pub(crate) mod second_process;
pub(crate) mod three_brokers;
mod write_buffers;
