//! The built binary, run as a user runs it.

mod check;
mod clouds;
mod dev;
mod founder;
mod guide;
mod mistakes;
mod secured;
mod storage;
mod surface;
