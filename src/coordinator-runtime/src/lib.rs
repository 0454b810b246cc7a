//! Runs the pure coordinators of `strandline-coordinator` on the partitions of their topics. Each
//! module is a layer, and uses only those that this list names after it.
//!
//! | layer | job |
//! |---|---|
//! | [`transactions`] | transaction coordinators, verification and markers |
//! | [`share`] | share sessions, share partitions and share coordinators |
//! | [`groups`] | group coordinators |
//! | [`runtime`] | loads a coordinator, passes requests to it, and appends its records |
//!
//! This crate is internal to the server, so its paths are hidden. `strandline-services` exports
//! the released items, which `tests/tidy/exports.tsv` therefore lists.

#![doc(hidden)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod groups;
pub mod runtime;
pub mod share;
pub mod transactions;
