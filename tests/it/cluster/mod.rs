//! Membership, failover and the identity of nodes.

mod balancing;
pub(crate) mod internal_topic_creation;
pub(crate) mod peer_identity;
pub(crate) mod second_process;
pub(crate) mod three_brokers;
