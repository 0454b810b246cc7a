//! The built binary, run as a user runs it.

mod check;
mod clouds;
mod container;
mod dev;
mod dump_log;
mod founder;
mod guide;
mod inputs;
mod logging;
mod mistakes;
mod node;
mod restore;
mod secured;
mod storage;
mod store_environment;
mod surface;
