//! The built binary, run as a user runs it.

#![allow(clippy::disallowed_methods)]

mod check;
mod clouds;
mod cluster;
mod connections;
mod container;
mod debug_bundle;
mod dev;
mod drill;
mod dump_log;
mod founder;
mod guide;
mod inputs;
mod logging;
mod mistakes;
mod node;
mod restore;
mod secrets;
mod secured;
mod storage;
mod store_environment;
mod store_responses;
mod surface;
mod throttled;
mod throw_away;
mod tool_options;
mod whole_cluster;
