//! Metrics and readiness.

pub(crate) mod monitoring;
pub(crate) mod readiness;
