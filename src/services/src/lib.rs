//! The components that a broker's request handlers call. Each module is a layer, and uses only
//! those that this list names after it.
//!
//! | layer | job |
//! |---|---|
//! | [`coordinators`] | group, share and transaction coordinators |
//! | [`balancing`] | decommissions, balances and the cluster's status |
//! | [`cluster`] | registration, the active controller's duties, producer ids, topic creation |
//!
//! This crate is internal to the server. Programs use what `strandline-broker` exports.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod balancing;
pub mod cluster;
pub mod coordinators;
