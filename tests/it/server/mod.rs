//! Starts, stops, changed settings and upgrades.

pub(crate) mod changed_directories;
pub(crate) mod dynamic_settings;
pub(crate) mod frozen_formats;
pub(crate) mod kills;
pub(crate) mod levels;
mod logged_errors;
pub(crate) mod migration;
pub(crate) mod restore;
pub(crate) mod stops;
