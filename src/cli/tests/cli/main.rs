//! The built binary, run as a user runs it.

mod check;
mod clouds;
mod dev;
mod dump_log;
mod founder;
mod guide;
mod inputs;
mod mistakes;
mod secured;
mod storage;
mod surface;
