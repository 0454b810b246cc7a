//! The formats and the decisions of backups. The core of this crate does not import this module.
//! `strandline-remote` executes the decisions, in its own `backup`.

pub mod restore;
pub mod restore_point;
