//! Cluster membership and balancing. Each module is a layer, and uses only the one after it.
//!
//! | layer | job |
//! |---|---|
//! | [`balancing`] | decommissions, balances and the cluster's status |
//! | [`membership`] | registration, failure detection, producer ids, topic creation |
//!
//! This crate is internal to the server, so its paths are hidden. `strandline-services` exports
//! the released items, which `tests/tidy/exports.tsv` therefore lists.

#![doc(hidden)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod balancing;
pub mod membership;
mod released;
